//! Lets the verbs that read a DynamoDB table take and show its numeric keys as numbers ([`crate::text::number_keys`]).
//!
//! Programs rely on the stored form. So the field `sort` and the lines in a pipe keep it, and JSON has `sort_number` beside it.

use std::io::{self, IsTerminal as _};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::client::Client;
use super::output::{self, CliError};
use super::request::{key_object, keyspaces};
use crate::dynamodb::keys::KeySchema;
use crate::proto::KeyspaceInfo;
use crate::text::number_keys::{NamedKey, NumberKeys};
use crate::types::key::Key;

/// The rest of a schema is ignored, so that the tables of a newer release can be read too.
#[derive(Deserialize)]
struct Schema {
    key: KeySchema,
}

/// A keyspace that is not in the list is no error here, because the request itself reports that.
pub fn among(keyspaces: &[KeyspaceInfo], name: &str) -> NumberKeys {
    let info = keyspaces.iter().find(|info| info.name == name);
    let schema = info.and_then(|info| serde_json::from_str::<Schema>(&info.table).ok());
    schema.map(|schema| NumberKeys::of(&schema.key)).unwrap_or_default()
}

/// A proxy may allow only the calls that read and write keys. Then no table is known, and all keys count as stored forms.
pub async fn known_keyspaces(client: &Client) -> Result<Vec<KeyspaceInfo>, CliError> {
    match keyspaces(client).await {
        Err(error) if matches!(error.code, "UNIMPLEMENTED" | "PERMISSION_DENIED" | "UNAUTHENTICATED") => {
            Ok(Vec::new())
        }
        answer => Ok(answer?.keyspaces),
    }
}

pub async fn ask(client: &Client, keyspace: &str) -> Result<NumberKeys, CliError> {
    Ok(among(&known_keyspaces(client).await?, keyspace))
}

/// Finds out which key the user means. Only a key with a number in it costs a request.
pub async fn ask_named(client: &Client, keyspace: &str, typed: Key) -> Result<NamedKey, CliError> {
    let mut numbers = NumberKeys::default();
    if NumberKeys::may_apply(typed.partition_key(), typed.sort_key()) {
        numbers = ask(client, keyspace).await?;
    }
    named(numbers, typed)
}

/// Also prints the remark, if there is one.
pub fn named(numbers: NumberKeys, typed: Key) -> Result<NamedKey, CliError> {
    let key = numbers.named(typed)?;
    tell(key.remark.as_deref());
    Ok(key)
}

/// The stored form of a typed sort key. Also prints the remark, if there is one.
pub fn sort_key(numbers: NumberKeys, typed: &Bytes) -> Bytes {
    let (stored, remark) = numbers.sort_key(typed);
    tell(remark.as_deref());
    stored
}

/// The stored form of the start or the end of a scan. Also prints the remark, if there is one.
pub fn bound(numbers: NumberKeys, typed: &Bytes) -> Bytes {
    let (stored, remark) = numbers.bound(typed);
    tell(remark.as_deref());
    stored
}

fn tell(remark: Option<&str>) {
    if let Some(remark) = remark {
        output::note(format!("quoral: {remark}"));
    }
}

/// The number is a string, because many readers of JSON would round its 38 digits.
pub fn insert_number(object: &mut Map<String, Value>, sort_number: Option<String>) {
    if let Some(number) = sort_number {
        object.insert("sort_number".into(), number.into());
    }
}

/// Writes the keys of the rows that a verb prints to stdout.
#[derive(Default)]
pub struct KeyFormat {
    numbers: NumberKeys,
    is_terminal: bool,
}

impl KeyFormat {
    pub fn new(numbers: NumberKeys) -> KeyFormat {
        KeyFormat { numbers, is_terminal: io::stdout().is_terminal() }
    }

    /// Whether the keys of a table are printed otherwise than those of other keyspaces.
    pub fn needs_schema(is_json: bool) -> bool {
        is_json || io::stdout().is_terminal()
    }

    pub fn object(&self, key: &[u8], sort: &[u8]) -> Map<String, Value> {
        let mut object = key_object(key, sort);
        insert_number(&mut object, self.numbers.sort_number(sort));
        object
    }

    /// For a line of text. It is not escaped yet.
    pub fn sort(&self, sort: &Bytes) -> Bytes {
        if self.is_terminal { self.numbers.shown(sort) } else { sort.clone() }
    }
}
