//! Code that the verbs for reading and writing keys share. It turns arguments into requests, and keys and
//! siblings into JSON.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::client::{Client, Kv, Users};
use super::output::{self, CliError, Exit, Op};
use crate::proto;
use crate::text::escape::{escape, excerpt};
use crate::types::error::Invalid;
use crate::types::key::Key;
use crate::types::policy::{Conflicts, Level};
pub use crate::types::time::millis;

/// Decodes an argument to bytes. If `b64` is set, the argument is base64.
pub fn arg_bytes(field: &str, argument: &OsString, b64: bool) -> Result<Bytes, Invalid> {
    if !b64 {
        return Ok(argument.clone().into_vec().into());
    }
    Ok(output::parse_base64(field, &argument.to_string_lossy())?.into())
}

/// Converts a consistency level to the type that `GetRequest` needs.
pub fn read_level(level: Level) -> proto::get_request::Answers {
    match wire_level(level) {
        Ok(count) => proto::get_request::Answers::R(count),
        Err(name) => proto::get_request::Answers::RLevel(name.into()),
    }
}

/// Converts a consistency level to the type that `PutRequest` needs.
pub fn put_level(level: Level) -> proto::put_request::Acks {
    match wire_level(level) {
        Ok(count) => proto::put_request::Acks::W(count),
        Err(name) => proto::put_request::Acks::WLevel(name.into()),
    }
}

/// Converts a consistency level to the type that `DeleteRequest` needs.
pub fn delete_level(level: Level) -> proto::delete_request::Acks {
    match wire_level(level) {
        Ok(count) => proto::delete_request::Acks::W(count),
        Err(name) => proto::delete_request::Acks::WLevel(name.into()),
    }
}

/// Splits a consistency level into a number of replicas or the name of a level.
pub fn wire_level(level: Level) -> Result<u32, proto::Level> {
    match level {
        Level::Count(count) => Ok(count),
        Level::One => Err(proto::Level::One),
        Level::Quorum => Err(proto::Level::Quorum),
        Level::All => Err(proto::Level::All),
    }
}

/// Converts a consistency level to the type of `quoral-client`.
pub fn client_level(level: Level) -> quoral_client::Level {
    match level {
        Level::Count(count) => quoral_client::Level::Count(count),
        Level::One => quoral_client::Level::One,
        Level::Quorum => quoral_client::Level::Quorum,
        Level::All => quoral_client::Level::All,
    }
}

/// Converts a key to the type of `quoral-client`.
pub fn client_key(key: &Key) -> quoral_client::Key {
    quoral_client::Key { partition: key.partition_key().clone(), sort: key.sort_key().clone() }
}

/// A key for a message: escaped, and cut if it is long.
pub fn show_key(key: &Key) -> String {
    let mut text = excerpt(key.partition_key());
    if !key.sort_key().is_empty() {
        text = format!("{text} / {}", excerpt(key.sort_key()));
    }
    text
}

/// Warns that an answer about `subject` came from a sloppy quorum, and says what follows from that.
pub fn note_sloppy(subject: &str, consequence: &str) {
    output::note(format!(
        "quoral: {subject}: too few home replicas have answered (sloppy quorum), so {consequence}"
    ));
}

/// Fails for a policy of a newer release, because the right way to write there is unknown.
pub fn conflicts(info: &proto::KeyspaceInfo) -> Result<Conflicts, CliError> {
    let proto::KeyspaceInfo { name, conflicts, .. } = info;
    conflicts.parse().map_err(|_| {
        CliError::error(format!(
            "keyspace {name:?} has conflicts = {conflicts:?}, which needs a newer `quoral`"
        ))
    })
}

/// Lists the keyspaces on which the caller has a right.
pub async fn keyspaces(client: &Client) -> Result<proto::ListKeyspacesResponse, CliError> {
    client
        .call_cluster(Op::Read, |mut cluster| async move {
            cluster.list_keyspaces(proto::ListKeyspacesRequest {}).await
        })
        .await
}

/// Finds a keyspace by its name. Returns an error if it does not exist. `right` is the one that the command needs there.
pub async fn keyspace(client: &Client, name: &str, right: &str) -> Result<proto::KeyspaceInfo, CliError> {
    let find = |list: proto::ListKeyspacesResponse| list.keyspaces.into_iter().find(|info| info.name == name);
    if let Some(info) = find(keyspaces(client).await?) {
        return Ok(info);
    }
    if exists_unlisted(client, name).await? {
        return find(keyspaces(client).await?).ok_or_else(|| not_listed_yet(name));
    }
    // A node lists only the keyspaces on which the caller has a right.
    let user = who_am_i(client).await.ok().and_then(|answer| answer.user).unwrap_or_default();
    let sees_all = |of: &proto::UserRight| of.keyspace == "*" || matches!(&*of.right, "admin" | "monitor");
    if user.name.is_empty() || user.rights.iter().any(sees_all) {
        let error = CliError::error(format!("keyspace: there is no keyspace {name:?}"));
        return Err(CliError { code: "NOT_FOUND", ..error });
    }
    let user = user.name;
    let text =
        format!("user {user:?} lacks the right `{right}` on keyspace {name:?}, or there is no such keyspace");
    Err(CliError::new(Exit::Denied, text))
}

/// Whether a keyspace exists that a node has not listed. A node lists what its own cluster map has, but it refuses a get only after it has
/// compared that map with a majority. Fails if no node can tell.
pub async fn exists_unlisted(client: &Client, name: &str) -> Result<bool, CliError> {
    let timeout_ms = millis(client.timeout());
    let probe =
        proto::GetRequest { keyspace: name.into(), key: "?".into(), timeout_ms, ..Default::default() };
    match get(client, probe).await {
        Ok(_) => Ok(true),
        Err(error) if error.exit == Exit::Unavailable => Err(error),
        Err(_) => Ok(false),
    }
}

/// The error for a keyspace that exists, but that the node does not list.
pub fn not_listed_yet(name: &str) -> CliError {
    CliError::new(Exit::Unavailable, format!("the node does not list the keyspace {name:?} yet; try again"))
}

/// Changes the exit code of an error to 3 if the keyspace, user or token that a command is about does not exist.
pub fn not_found(error: CliError) -> CliError {
    let exit = if error.code == "NOT_FOUND" { Exit::NotFound } else { error.exit };
    CliError { exit, ..error }
}

/// Asks as whom the node sees the caller.
pub async fn who_am_i(client: &Client) -> Result<proto::WhoAmIResponse, CliError> {
    let send = |mut users: Users, request| async move { users.who_am_i(request).await };
    client.call_with(Op::Read, proto::WhoAmIRequest {}, send).await
}

/// Sends one get and returns the answer.
pub async fn get(client: &Client, request: proto::GetRequest) -> Result<proto::GetResponse, CliError> {
    let send = |mut kv: Kv| {
        let request = request.clone();
        async move { kv.get(request).await }
    };
    client.call_kv(Op::Read, send).await
}

/// Makes the JSON object `{"key","sort"}` for a key. Bytes that are not UTF-8 are in base64, under `key_b64`
/// or `sort_b64`.
pub fn key_object(key: &[u8], sort: &[u8]) -> Map<String, Value> {
    let mut object = Map::new();
    output::insert_bytes(&mut object, "key", key);
    output::insert_bytes(&mut object, "sort", sort);
    object
}

/// A value as one field of a line. A collection is shown as `\(hash, 20 bytes)`, which no escaped string can equal.
pub fn value_text(sibling: &proto::Sibling) -> String {
    match sibling.r#type.as_bytes() {
        [] => escape(&sibling.value),
        collection => format!("\\({}, {} bytes)", escape(collection), sibling.value.len()),
    }
}

/// Makes the JSON list of the siblings of a key: `[{"value"|"value_b64","stamp"}]`, with `expires_at_ms` if
/// the value has a time to live, and `type` if it is a collection. A stamp is a string of digits, because jq, browsers
/// and others read numbers above 2^53 as floating point and round them.
pub fn siblings_json(siblings: &[proto::Sibling]) -> Value {
    siblings.iter().map(sibling_json).collect()
}

/// One element of [`siblings_json`].
pub fn sibling_json(sibling: &proto::Sibling) -> Value {
    let mut object = Map::new();
    output::insert_bytes(&mut object, "value", &sibling.value);
    object.insert("stamp".into(), sibling.stamp.to_string().into());
    if !sibling.r#type.is_empty() {
        object.insert("type".into(), sibling.r#type.clone().into());
    }
    if sibling.expires_at_ms > 0 {
        object.insert("expires_at_ms".into(), sibling.expires_at_ms.into());
    }
    Value::Object(object)
}
