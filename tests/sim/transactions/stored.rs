//! Finds the holds and ledger records of transactions. It reads the storage directly, because a request would release the holds.

use quoral::quorum::transaction::ledger::Entry;
use quoral::replica::stored;
use quoral::ring::ledger::LEDGER;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::KeyspaceId;
use quoral::version::cas::version::Register;

use crate::cas::stage::Stage;

fn storage_keys(stage: &Stage, node: usize, id: Option<KeyspaceId>) -> Vec<Vec<u8>> {
    let all = quoral::replica::lost::all_records();
    let mut keys = Vec::new();
    let scanned =
        stage.cluster.hosts[node].storage.scan(all.bounds().0, all.bounds().1, false, &mut |key, _| {
            if schema::split_range(key).is_some_and(|(_, of)| Some(of) == id) {
                keys.push(key.to_vec());
            }
            true
        });
    scanned.expect("memory can be read");
    keys
}

/// Flips a bit in each of a node's records of a keyspace. The node may be down.
pub fn damage(stage: &Stage, node: usize, keyspace: &str) {
    let id = stage.cluster.newest_map().keyspace(keyspace).map(|found| found.id);
    let storage = &*stage.cluster.hosts[node].storage;
    let mut batch = Batch::new();
    for key in storage_keys(stage, node, id) {
        let mut bytes = storage.get(&key).unwrap().expect("the scan has found it");
        *bytes.last_mut().expect("a record has bytes") ^= 1;
        batch.put(key, bytes);
    }
    assert!(!batch.writes.is_empty(), "{keyspace} has no records");
    storage.write(&batch).unwrap();
}

/// The sound records of a `cas` keyspace on a node that serves.
pub fn registers(stage: &Stage, node: usize, keyspace: &str) -> Vec<Register> {
    let id = stage.service(node).maps.current().keyspace(keyspace).map(|found| found.id);
    let storage = &*stage.cluster.hosts[node].storage;
    let keys = storage_keys(stage, node, id);
    let register =
        |key: &Vec<u8>| Some(stored::load(storage, key).ok()??.record.cas().ok()?.register.clone());
    keys.iter().filter_map(register).collect()
}

pub fn entries(stage: &Stage, node: usize) -> Vec<Entry> {
    let records = registers(stage, node, LEDGER);
    records.iter().filter_map(Register::value).map(|value| Entry::decode(value).expect("an entry")).collect()
}

/// Describes a hold in the keyspace, or a transaction that is unfinished by the ledger or by the metric.
pub fn leftover(stage: &Stage, nodes: &[usize], keyspace: &str) -> Option<String> {
    nodes.iter().copied().find_map(|node| {
        let name = &stage.cluster.hosts[node].name;
        if stage.service(node).coordinator.metrics.transactions.unfinished.get() > 0 {
            return Some(format!("{name} reports unfinished transactions"));
        }
        if let Some(entry) = entries(stage, node).iter().find(|entry| entry.needs_finishing()) {
            return Some(format!("{name} has the unfinished {entry:?}"));
        }
        let held = registers(stage, node, keyspace).into_iter().find(|register| register.hold.is_some())?;
        Some(format!("{name} has the held {held:?}"))
    })
}
