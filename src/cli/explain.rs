//! `explain`: shows where a key is stored, and which version each replica holds now.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::Args;
use serde_json::{Map, Value, json};

use super::client::Cluster;
use super::global::Global;
use super::number_keys;
use super::output::{self, CliError, CliResult, Exit, Op};
use crate::cli::columns;
use crate::proto;
use crate::text::number_keys::NamedKey;
use crate::types::key::Key;
use crate::types::time::WallMs;

/// Show which nodes store a key, and which version each one holds now.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quoral explain greeting
  quoral explain user:7 --sort 2026-01-01 --keyspace carts -o json")]
pub struct ExplainArgs {
    /// Partition key.
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// Sort key.
    #[arg(long, value_name = "SORT", allow_negative_numbers = true)]
    sort: Option<OsString>,
}

impl ExplainArgs {
    /// Asks one node, which asks the replicas, and prints the answer.
    pub async fn run(self, global: &Global) -> CliResult {
        let key = self.key.into_vec();
        let key = Key::new(key, self.sort.map(OsStringExt::into_vec).unwrap_or_default())?;
        let (key, answer) = ask(global, key).await?;
        show(global, &key, &answer)?;
        Ok(Exit::Done)
    }
}

/// Asks one node where a key is stored. That node asks the replicas for their versions.
pub async fn ask(global: &Global, typed: Key) -> Result<(NamedKey, proto::ExplainResponse), CliError> {
    let client = global.client()?;
    let key = number_keys::ask_named(&client, global.keyspace(), typed).await?;
    let request = proto::ExplainRequest {
        keyspace: global.keyspace().to_owned(),
        key: key.stored.partition_key().clone(),
        sort: key.stored.sort_key().clone(),
    };
    let ask = |mut cluster: Cluster| {
        let request = request.clone();
        async move { cluster.explain(request).await }
    };
    Ok((key, client.call_cluster(Op::Read, ask).await?))
}

/// Prints the answer of [`ask`].
pub fn show(global: &Global, key: &NamedKey, answer: &proto::ExplainResponse) -> Result<(), CliError> {
    match global.json() {
        true => output::print_json(&to_json(key, answer)),
        false => output::print(to_text(&key.typed, answer)),
    }
}

fn to_json(named: &NamedKey, answer: &proto::ExplainResponse) -> Value {
    let key = &named.stored;
    let mut object = Map::new();
    number_keys::insert_number(&mut object, named.sort_number.clone());
    output::insert_bytes(&mut object, "key", key.partition_key());
    if !key.sort_key().is_empty() {
        output::insert_bytes(&mut object, "sort", key.sort_key());
    }
    object.insert("keyspace".into(), answer.keyspace.clone().into());
    object.insert("partition".into(), answer.partition.into());
    object.insert("position".into(), answer.position.clone().into());
    object.insert("layout_version".into(), answer.layout_version.into());
    let replica = |replica: &proto::ReplicaView| {
        json!({
            "node": replica.node_id,
            "name": replica.name,
            "zone": replica.zone,
            "role": replica.role,
            "state": replica.state,
            "version": replica.version,
            "stale": replica.stale,
        })
    };
    object.insert("replicas".into(), answer.replicas.iter().map(replica).collect());
    if answer.purge_due_ms > 0 {
        object.insert("purge_due_ms".into(), answer.purge_due_ms.into());
    }
    Value::Object(object)
}

/// The text for people. They know nodes by their names, so these stand in the place of the ids in versions too.
fn to_text(key: &Key, answer: &proto::ExplainResponse) -> String {
    let mut replicas: Vec<&proto::ReplicaView> = answer.replicas.iter().collect();
    replicas.sort_by_key(|replica| (replica.role != "home", columns::by_name(&replica.name)));
    let with_names = |version: &str| {
        let named = replicas.iter().filter(|replica| !replica.name.is_empty());
        named.fold(version.to_owned(), |version, replica| version.replace(&replica.node_id, &replica.name))
    };
    let row = |replica: &&proto::ReplicaView| {
        let proto::ReplicaView { name, zone, role, state, version, .. } = replica;
        let version = with_names(version) + if replica.stale { " (stale)" } else { "" };
        [name, zone, role, columns::show_state(state), &version].map(str::to_owned).to_vec()
    };
    let rows: Vec<Vec<String>> = replicas.iter().map(row).collect();
    let mut text =
        place_text(key, answer) + &columns::table(&["NODE", "ZONE", "ROLE", "STATE", "VERSION"], &rows);
    if answer.purge_due_ms > 0 {
        let due = WallMs(answer.purge_due_ms).utc();
        text += &columns::wrap(
            columns::WIDTH,
            &format!(
                "the key is deleted or expired. Its tombstone is due to be purged at {due}, if all replicas have it"
            ),
        );
    }
    text
}

/// Says in which partition a key is.
pub fn place_text(key: &Key, answer: &proto::ExplainResponse) -> String {
    let proto::ExplainResponse { keyspace, partition, position, .. } = answer;
    let text =
        format!("{} in keyspace {keyspace}: partition {partition}, position {position}", key_text(key));
    columns::wrap(columns::WIDTH, &text)
}

/// The name of a key in messages for people.
pub fn key_text(key: &Key) -> String {
    let text = format!("key {:?}", output::show_bytes(key.partition_key()));
    match key.sort_key().is_empty() {
        true => text,
        false => format!("{text}, sort key {:?}", output::show_bytes(key.sort_key())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_is_that_of_the_contract() {
        let key = Key::new("k", &[0xff][..]).expect("within the limits");
        let answer = proto::ExplainResponse {
            keyspace: "default".into(),
            partition: 7,
            position: "07ff000000000000".into(),
            layout_version: 1,
            purge_due_ms: 0,
            replicas: vec![proto::ReplicaView {
                node_id: "00000000000000a1".into(),
                name: "n1".into(),
                zone: "z".into(),
                role: "home".into(),
                state: "alive".into(),
                version: "1700000000123.0@00000000000000a1".into(),
                stale: true,
            }],
        };
        let expected = json!({
            "key": "k", "sort_b64": "/w==", "keyspace": "default", "partition": 7,
            "position": "07ff000000000000", "layout_version": 1,
            "replicas": [{"node": "00000000000000a1", "name": "n1", "zone": "z", "role": "home",
                "state": "alive", "version": "1700000000123.0@00000000000000a1", "stale": true}],
        });
        let named = NamedKey { typed: key.clone(), stored: key.clone(), sort_number: None, remark: None };
        assert_eq!(to_json(&named, &answer), expected);
        let text = "key \"k\", sort key \"base64:/w==\" in keyspace default: partition 7, position\n  07ff000000000000\n\
                    NODE  ZONE  ROLE  STATE  VERSION\nn1    z     home  alive  1700000000123.0@n1 (stale)\n";
        assert_eq!(to_text(&key, &answer), text);
    }
}
