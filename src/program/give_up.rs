//! `give-up`: gives up damaged records that nothing can heal, in the data directory of a stopped node.
//!
//! The command accepts only records of keyspaces with one replica (`n = 1`). With more replicas, a node that
//! answers "not found" for a write that it acknowledged would break read quorums. In such a keyspace the
//! other replicas heal the record. If none of them has a version, a new write of the key replaces it.
//!
//! `--all` also gives up lost ranges. One that has other replicas needs `--replicated`, because no write can replace it.
//!
//! Without `--yes` the command changes nothing and says what would be lost. With `-o json` it prints one
//! object:
//!
//! ```text
//! {"node","given_up","records":[{"key","sort"?,"keyspace","partition","why","raw_bytes","raw_hex","left"}],
//!  "refused":[{"key","sort"?,"keyspace","partition","why"}],"ranges":[{"keyspace","partition","refused"}],
//!  "held":[{"key","sort"?,"keyspace","partition","transaction","deletes","value"?}]}
//! ```
//!
//! `raw_hex` has the first bytes of the damaged record. `left` says whether a newer version has arrived
//! since. That version then takes the place of the damaged record. `held` has the writes that are dropped
//! because the decision of their transaction is given up.
//!
//! Exit code 1: some records are refused. Exit code 2: `--yes` is missing.

mod holds;
mod place;
mod ranges;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;
use serde_json::Value;

use self::holds::HeldWrite;
use self::place::place_json;
use self::ranges::LostPart;
use super::inspect::offline::{Offline, storage_error};
use super::inspect::record::hex;
use crate::antientropy::forest::Forest;
use crate::cli::columns;
use crate::cli::explain::key_text;
use crate::cli::global::Global;
use crate::cli::output::{self, CliError, CliResult, Exit, note};
use crate::clock::{Clock as _, SystemClock};
use crate::node::lifecycle::local_loss;
use crate::replica::lost::{all_records, scan_around};
use crate::replica::quarantine::{self, Quarantine, QuarantineEntry};
use crate::replica::stored::{self, Damage, LoadError, RecordState};
use crate::ring::preflist::homes;
use crate::storage::span::Span;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Key;
use crate::types::limits::SCRUB_BYTES;
use crate::types::policy::Conflicts;

/// Abandon damaged records that have no other replica.
///
/// The records are in the data directory of a stopped node.
#[derive(Debug, Args)]
#[command(after_help = "Says what would be lost, and changes nothing without --yes.

Examples:
  quoral give-up cart --keyspace carts --data-dir /var/lib/quoral
  quoral give-up cart --keyspace carts --data-dir /var/lib/quoral --yes
  quoral give-up --all --data-dir /var/lib/quoral -o json")]
pub struct GiveUpArgs {
    /// Partition key of the record.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    key: Option<OsString>,
    /// Sort key of the record.
    #[arg(long, value_name = "SORT", requires = "key")]
    sort: Option<OsString>,
    /// Abandon all damaged records and lost ranges of the node, or of --keyspace.
    #[arg(long)]
    all: bool,
    /// Also abandon lost ranges that have other replicas. Use it only if `status` says that none of them is complete.
    #[arg(long, conflicts_with = "key")]
    replicated: bool,
    /// Data directory of the stopped node.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Abandon the records. Without this option nothing is changed.
    #[arg(long)]
    yes: bool,
}

/// A damaged record that can be given up.
struct Lost {
    storage_key: Vec<u8>,
    place: (PartitionId, KeyspaceId, Key),
    keyspace: String,
    damage: Damage,
    /// What the quarantine has stored about the record, if the node has set the record aside.
    entry: Option<QuarantineEntry>,
}

/// A damaged record that must not be given up, and the reason.
struct Refused {
    place: (PartitionId, KeyspaceId, Key),
    keyspace: String,
    why: String,
}

impl Lost {
    fn why(&self) -> &str {
        self.entry.as_ref().map_or(&self.damage.why, |entry| &entry.why)
    }

    fn found(&self) -> (&[u8], u64) {
        match (&self.damage.found, &self.entry) {
            (Some(found), _) => (found, found.len() as u64),
            (None, Some(entry)) => (&entry.found, entry.bytes),
            (None, None) => (&[], 0),
        }
    }

    fn to_json(&self) -> Value {
        let mut object = place_json(&self.place, &self.keyspace);
        let (found, bytes) = self.found();
        object.insert("why".into(), self.why().into());
        object.insert("raw_bytes".into(), bytes.into());
        object.insert("raw_hex".into(), hex(found).into());
        object.insert("left".into(), self.damage.since.is_some().into());
        Value::Object(object)
    }

    fn row(&self) -> Vec<String> {
        let left = if self.damage.since.is_some() { "a newer version" } else { "nothing" };
        let cells = [&self.keyspace, &key_text(&self.place.2), &self.found().1.to_string(), left, self.why()];
        cells.map(str::to_string).to_vec()
    }
}

impl GiveUpArgs {
    /// Finds the damaged records, and gives them up if `--yes` was given.
    pub fn run(self, global: &Global) -> CliResult {
        let offline = Offline::open(&self.data_dir)?;
        let mut lost = Vec::new();
        let mut refused = Vec::new();
        for storage_key in self.storage_keys(&offline, global)? {
            match judge(&offline, storage_key)? {
                Some(Ok(one)) => lost.push(one),
                Some(Err(one)) => refused.push(one),
                None => {}
            }
        }
        let parts = match self.all {
            true => ranges::find(&offline, only_keyspace(&offline, global)?, self.replicated),
            false => Vec::new(),
        };
        let ranges = parts.iter().filter(|part| !part.is_refused).count();
        let records = lost.iter().map(|one| Span::through(&one.storage_key, &one.storage_key));
        let abandoned = Vec::from_iter(records.chain(parts.iter().filter_map(LostPart::abandoned)));
        let held = holds::find(&offline, &abandoned).map_err(|error| storage_error(&error))?;
        let is_done = self.yes && lost.len() + ranges > 0;
        if is_done {
            // The damage may also have hit the Merkle trees or the quarantine, which the next steps read.
            local_loss::mend(&*offline.storage, &offline.map, SystemClock::default().wall())
                .map_err(|error| storage_error(&error))?;
            ranges::give_up(&offline, &parts).map_err(|error| storage_error(&error))?;
            give_up(&offline, &lost).map_err(|error| storage_error(&error))?;
        }
        show(global, &offline, &lost, &refused, &parts, &held, is_done)?;
        match (lost.len() + ranges, self.yes) {
            (_, true) | (0, _) if !refused.is_empty() || ranges < parts.len() => Ok(Exit::Error),
            (0, _) => {
                note("give-up: no damaged record was found");
                Ok(if self.all { Exit::Done } else { Exit::Error })
            }
            (_, true) => Ok(Exit::Done),
            (_, false) if global.json() => Ok(Exit::Usage),
            (many, false) => {
                let what = if ranges > 0 { "records or ranges of keys" } else { "records" };
                let problem = format!("{many} {what} would be lost permanently; add --yes to abandon them");
                Err(CliError::usage(format!("give-up: {problem}")))
            }
        }
    }

    /// The storage keys of the record that was named, or of all damaged records.
    fn storage_keys(&self, offline: &Offline, global: &Global) -> Result<Vec<Vec<u8>>, CliError> {
        if let Some(key) = self.key.clone() {
            let sort = self.sort.clone().map(OsStringExt::into_vec).unwrap_or_default();
            let key =
                Key::new(key.into_vec(), sort).map_err(|invalid| CliError::usage(invalid.to_string()))?;
            let place = offline.place(global.keyspace(), &key)?;
            return Ok(vec![schema::record_key(place.partition, place.keyspace.id, &key)]);
        }
        let only = only_keyspace(offline, global)?;
        salvage_files(&*offline.storage).map_err(|error| storage_error(&error))?;
        let mut damaged = Vec::new();
        let read = scan_around(&*offline.storage, &all_records(), &mut |key, value| {
            let is_wanted =
                only.is_none_or(|only| schema::split_range(key).is_some_and(|(_, id)| id == only));
            if is_wanted && stored::decode(key, value).is_err() {
                damaged.push(key.to_vec());
            }
            true
        });
        read.map(|()| damaged).map_err(|error| storage_error(&error))
    }
}

/// Finds the damage that the node has not met yet, as its scrub would. Nothing readable is lost by that. A scan is not enough,
/// because it steps over lost ranges, where another file may be damaged too.
fn salvage_files(storage: &dyn Storage) -> Result<(), StorageError> {
    let Some(upkeep) = storage.upkeep() else { return Ok(()) };
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        next = upkeep.check_files(&from, SCRUB_BYTES)?.next;
    }
    Ok(())
}

/// The keyspace of `--keyspace`, if that was given.
fn only_keyspace(offline: &Offline, global: &Global) -> Result<Option<KeyspaceId>, CliError> {
    let only = global.keyspace.as_deref().map(|name| {
        let none = || CliError::error(format!("keyspace: there is no keyspace {name:?}"));
        offline.map.keyspace(name).map(|keyspace| keyspace.id).ok_or_else(none)
    });
    only.transpose()
}

/// Decides whether one record can be given up. `None` if the record is not damaged.
fn judge(offline: &Offline, storage_key: Vec<u8>) -> Result<Option<Result<Lost, Refused>>, CliError> {
    let Some(place) = schema::split_record_key(&storage_key) else { return Ok(None) };
    let (partition, id, _) = &place;
    let keyspace = offline.map.keyspace_by_id(*id);
    let name = keyspace.map_or_else(|| format!("(id {id})"), |keyspace| keyspace.name.clone());
    let refuse = |place, why| Ok(Some(Err(Refused { place, keyspace: name.clone(), why })));
    let damage = match stored::place(&*offline.storage, &storage_key) {
        Ok(RecordState::Damaged(damage)) => damage,
        Ok(RecordState::Nothing | RecordState::Sound(_)) => return Ok(None),
        Err(LoadError::Damaged(why)) => return refuse(place, format!("it is not damaged: {why}")),
        Err(LoadError::Storage(StorageError::Lost)) => {
            return refuse(place, "it lies in a lost range, which only --all abandons".into());
        }
        Err(LoadError::Storage(error)) => return Err(storage_error(&error)),
    };
    let Some(keyspace) = keyspace else {
        return refuse(place, "its keyspace was dropped: the node deletes the record when it runs".into());
    };
    if keyspace.n > 1 {
        let me = offline.identity.node_id;
        let others = homes(&offline.map, keyspace, *partition).into_iter().filter(|home| *home != me);
        let name_of = |id| {
            let member = offline.map.layout.members.iter().find(|member| member.id == id);
            member.map_or_else(|| id.to_string(), |member| member.name.clone())
        };
        let others: Vec<String> = others.map(name_of).collect();
        let write = match keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => {
                "; if none of them has a version, a new write heals it (`put --w 1`)"
            }
            // Such a keyspace refuses `--w 1`.
            Conflicts::Cas => "",
        };
        return refuse(
            place,
            format!(
                "it has other replicas, on {}: once all of them are up, they heal it{write}",
                others.join(", ")
            ),
        );
    }
    let key = schema::quarantine_key(&storage_key);
    let entry = offline.storage.get(&key).map_err(|error| storage_error(&error))?;
    let entry =
        entry.and_then(|value| QuarantineEntry::read(&key, &value).ok()).filter(|_| damage.found.is_none());
    Ok(Some(Ok(Lost { storage_key, place, keyspace: name, damage, entry })))
}

/// Gives up the records in the same steps as a running node: each record is first set aside, so that its
/// bytes are kept.
fn give_up(offline: &Offline, lost: &[Lost]) -> Result<(), StorageError> {
    let storage = &*offline.storage;
    let mut quarantine = Quarantine::load(storage)?;
    let forest = Forest::default();
    let now = SystemClock::default().wall();
    for Lost { storage_key, damage, .. } in lost {
        // The region of the Merkle tree that covers the record is marked as "in doubt", so that the node
        // rebuilds it at its next start.
        let mut writes: Vec<_> = forest.before_write(storage_key).into_iter().collect();
        if let Some(found) = &damage.found {
            writes.extend(quarantine.add(storage_key, now, &damage.why, found));
            writes.push(quarantine::mark(storage_key, None));
        }
        storage.write(&Batch { writes })?;
        let unreadable = |error: LoadError| StorageError::Corrupt(error.to_string());
        if let Some(batch) = quarantine::give_up(storage, storage_key).map_err(unreadable)? {
            storage.write(&batch)?;
        }
        let writes = quarantine.healed(storage, storage_key, now, Some("given up"))?;
        storage.write(&Batch { writes })?;
    }
    storage.sync()
}

fn show(
    global: &Global,
    offline: &Offline,
    lost: &[Lost],
    refused: &[Refused],
    parts: &[LostPart],
    held: &[HeldWrite],
    is_done: bool,
) -> Result<(), CliError> {
    if global.json() {
        let refused = refused.iter().map(|one| {
            let mut object = place_json(&one.place, &one.keyspace);
            object.insert("why".into(), one.why.as_str().into());
            Value::Object(object)
        });
        let records: Vec<Value> = lost.iter().map(Lost::to_json).collect();
        return output::print_json(&serde_json::json!({
            "node": offline.identity.node_id.to_string(),
            "given_up": is_done,
            "records": records,
            "ranges": parts.iter().map(LostPart::to_json).collect::<Vec<Value>>(),
            "held": held.iter().map(HeldWrite::to_json).collect::<Vec<Value>>(),
            "refused": refused.collect::<Vec<Value>>(),
        }));
    }
    if !lost.is_empty() {
        let rows: Vec<Vec<String>> = lost.iter().map(Lost::row).collect();
        output::print(columns::table(&["KEYSPACE", "KEY", "BYTES", "LEAVES", "WHY"], &rows))?;
    }
    for one in refused {
        let key = key_text(&one.place.2);
        note(format!("give-up: refused: {key} in keyspace {:?}: {}", one.keyspace, one.why));
    }
    parts.iter().for_each(|part| note(format!("give-up: {}", part.line())));
    held.iter().for_each(|write| note(format!("give-up: {}", write.line())));
    let ranges = parts.iter().filter(|part| !part.is_refused).count();
    if is_done && ranges > 0 {
        note(format!("give-up: {ranges} ranges were abandoned"));
    }
    if is_done && !lost.is_empty() {
        note(format!(
            "give-up: {} records were abandoned; `quoral inspect quarantine --data-dir DIR` shows what is kept of them",
            lost.len()
        ));
    }
    Ok(())
}
