//! `inspect quarantine`: the damaged records that a stopped node has set aside. `inspect` describes the JSON.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value, json};

use super::offline::{Offline, storage_error};
use super::record::hex;
use crate::cli::columns;
use crate::cli::explain::key_text;
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::replica::lost;
use crate::replica::quarantine::{self, QuarantineEntry};
use crate::replica::stored;
use crate::storage::schema;
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Key;
use crate::types::limits::QUARANTINE_ENTRIES;

/// Arguments of `inspect quarantine`.
#[derive(Debug, Args)]
pub struct QuarantineArgs {
    /// Data directory of the stopped node.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

/// An entry of the quarantine, which is the list of damaged records that the node has set aside.
struct Shown {
    /// The key of the damaged record. `None` if the storage key of the entry can't be decoded.
    place: Option<(PartitionId, KeyspaceId, Key)>,
    /// What the node has stored about the damaged record, or why the entry can't be read.
    entry: Result<QuarantineEntry, String>,
}

impl Shown {
    /// Whether the record is not healed yet.
    fn waits(&self) -> bool {
        // An entry that can't be read does not prove that the record is healed.
        self.entry.as_ref().map_or(true, |entry| entry.healed_at.is_none())
    }

    fn to_json(&self, keyspace: &dyn Fn(KeyspaceId) -> String) -> Value {
        let mut object = Map::new();
        if let Some((partition, id, key)) = &self.place {
            output::insert_bytes(&mut object, "key", key.partition_key());
            if !key.sort_key().is_empty() {
                output::insert_bytes(&mut object, "sort", key.sort_key());
            }
            object.insert("keyspace".into(), keyspace(*id).into());
            object.insert("partition".into(), partition.0.into());
        }
        let fields = match &self.entry {
            Ok(entry) => vec![
                ("why", json!(entry.why)),
                ("found_at", entry.found_at.utc().into()),
                ("healed_at", entry.healed_at.map(|at| at.utc()).into()),
                ("raw_bytes", entry.bytes.into()),
                ("raw_hex", hex(&entry.found).into()),
            ],
            Err(why) => vec![("damaged", why.as_str().into())],
        };
        object.extend(fields.into_iter().map(|(name, value)| (name.to_string(), value)));
        Value::Object(object)
    }

    fn row(&self, keyspace: &dyn Fn(KeyspaceId) -> String) -> Vec<String> {
        let (name, key) = match &self.place {
            Some((_, id, key)) => (keyspace(*id), key_text(key)),
            None => ("-".to_string(), "-".to_string()),
        };
        match &self.entry {
            Ok(entry) => {
                let healed = entry.healed_at.map_or_else(|| "not yet".to_string(), |at| at.utc());
                vec![name, key, entry.found_at.utc(), healed, entry.bytes.to_string(), entry.why.clone()]
            }
            Err(why) => vec![name, key, "-".into(), "-".into(), "-".into(), format!("DAMAGED: {why}")],
        }
    }
}

/// The number of damaged records that did not fit into the quarantine. To count them, this function reads all
/// records.
fn not_kept(offline: &Offline, kept: &BTreeSet<Vec<u8>>) -> Result<usize, CliError> {
    let mut count = 0;
    let read = lost::scan_around(&*offline.storage, &lost::all_records(), &mut |key, value| {
        count += usize::from(stored::decode(key, value).is_err() && !kept.contains(key));
        true
    });
    read.map_err(|error| storage_error(&error))?;
    Ok(count)
}

impl QuarantineArgs {
    pub(super) fn run(self, global: &Global) -> CliResult {
        let offline = Offline::open(&self.data_dir)?;
        let mut all = Vec::new();
        let mut kept = BTreeSet::new();
        let read = quarantine::visit(&*offline.storage, &mut |storage_key, entry| {
            kept.insert(storage_key.to_vec());
            all.push(Shown { place: schema::split_record_key(storage_key), entry });
        });
        read.map_err(|error| storage_error(&error))?;
        let not_kept = if all.len() < QUARANTINE_ENTRIES { 0 } else { not_kept(&offline, &kept)? };
        let keyspace = |id: KeyspaceId| match offline.map.keyspace_by_id(id) {
            Some(keyspace) => keyspace.name.clone(),
            None => format!("(id {id})"),
        };
        if global.json() {
            let records: Vec<Value> = all.iter().map(|shown| shown.to_json(&keyspace)).collect();
            let node = offline.identity.node_id.to_string();
            output::print_json(&json!({ "node": node, "quarantine": records, "not_kept": not_kept }))?;
        } else if all.is_empty() {
            output::print("the node has set no damaged record aside\n")?;
        } else {
            let head = ["KEYSPACE", "KEY", "FOUND", "HEALED", "BYTES", "WHY"];
            let rows: Vec<Vec<String>> = all.iter().map(|shown| shown.row(&keyspace)).collect();
            output::print(columns::table(&head, &rows))?;
        }
        if not_kept > 0 {
            note(format!("{not_kept} more records are damaged, but the quarantine had no room for them"));
        }
        Ok(if not_kept > 0 || all.iter().any(Shown::waits) { Exit::Error } else { Exit::Done })
    }
}
