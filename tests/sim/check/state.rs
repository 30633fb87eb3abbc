//! G5, G7 and F23: what the nodes store in the end, and what is watched while the simulation runs.
//!
//! Without anti-entropy, keys become equal when they are read. So the calm phase reads every key from all its
//! replicas through every node, before the stores are compared. With anti-entropy they are compared before
//! any read too. The comparison covers the *whole* store of every node, and also finds records on nodes that
//! are no home replica, and keys that no client used.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use quoral::hinted::queue::{self, Hint};
use quoral::replica::stored::{self, Stored};
use quoral::ring::layout::ClusterMap;
use quoral::ring::preflist::homes;
use quoral::storage::{Storage, schema};
use quoral::types::ids::{KeyspaceId, MapVersion, NodeId};
use quoral::types::time::WallMs;
use quoral::version::codec;
use quoral::version::record::Record;

use super::Finding;
use crate::history::Creation;

/// The records of one node: for each storage key a digest, or what is wrong with the record.
pub type Holding = BTreeMap<Vec<u8>, Result<String, String>>;

/// Reads all records of a node.
pub fn holding(storage: &dyn Storage) -> Holding {
    let mut found = Holding::new();
    let from = [schema::RECORD_TAG];
    let to = schema::prefix_end(&from).expect("it is not the last byte");
    let visited = storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, value| {
        let digest =
            stored::split(key, value).map(|(_, record)| blake3::hash(record).to_hex()[..16].to_owned());
        found.insert(key.to_vec(), digest.map_err(|error| error.to_string()));
        true
    });
    visited.expect("memory can be read");
    found
}

/// G7: all home replicas of each key hold the same bytes, and no other node holds the key.
pub fn g7_converges(map: &ClusterMap, nodes: &[(NodeId, Holding)]) -> Vec<Finding> {
    let keys: BTreeSet<&Vec<u8>> = nodes.iter().flat_map(|(_, holding)| holding.keys()).collect();
    let mut wrong = Vec::new();
    for storage_key in keys {
        let Some((partition, keyspace, key)) = schema::split_record_key(storage_key) else {
            wrong.push(Finding::new("G7", format!("not the key of a record: {storage_key:?}")));
            continue;
        };
        let Some(keyspace) = map.keyspace_by_id(keyspace) else {
            wrong.push(Finding::new(
                "G7",
                format!("a record of keyspace {keyspace}, which is not in the cluster map"),
            ));
            continue;
        };
        let homes = homes(map, keyspace, partition);
        let held =
            |node: &NodeId| nodes.iter().find(|(id, _)| id == node).and_then(|(_, h)| h.get(storage_key));
        let distinct: BTreeSet<_> = homes.iter().map(held).collect();
        let strays =
            nodes.iter().filter(|(id, holding)| !homes.contains(id) && holding.contains_key(storage_key));
        let name = String::from_utf8_lossy(key.partition_key()).into_owned();
        let place = Some((keyspace.name.clone(), name));
        let finding = |text: String| Finding { rule: "G7", text, place: place.clone(), guilty: Vec::new() };
        if distinct.len() > 1 || distinct.iter().any(|held| matches!(held, Some(Err(_)))) {
            let all: Vec<_> = homes.iter().map(|node| (node, held(node))).collect();
            wrong.push(finding(format!("the replicas of {place:?} differ: {all:?}")));
        }
        wrong.extend(
            strays.map(|(id, _)| finding(format!("{place:?} is on {id}, which is not a home replica"))),
        );
    }
    wrong
}

/// G5: the tombstones and expired values that one node still stores.
pub fn g5_purged(node: NodeId, storage: &dyn Storage, now: WallMs) -> Vec<Finding> {
    g5_purged_in(node, storage, now, |_, _| true)
}

/// The same as [`g5_purged`], for some records.
pub fn g5_purged_in(
    node: NodeId,
    storage: &dyn Storage,
    now: WallMs,
    is_wanted: impl Fn(KeyspaceId, &Record) -> bool,
) -> Vec<Finding> {
    let mut left = Vec::new();
    let from = [schema::RECORD_TAG];
    let to = schema::prefix_end(&from).expect("it is not the last byte");
    let visited = storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, value| {
        if let Ok(Stored { record, .. }) = stored::decode(key, value)
            && let Some(since) = record.dead_since().filter(|since| *since <= now)
            && let Some((_, keyspace, key)) = schema::split_record_key(key)
            && is_wanted(keyspace, &record)
        {
            let name = String::from_utf8_lossy(key.partition_key()).into_owned();
            let for_ms = now.0 - since.0;
            let text = format!(
                "{node} still has {name} of keyspace {keyspace}, which has been dead for {for_ms} ms"
            );
            left.push(Finding::new("G5", text));
        }
        true
    });
    visited.expect("memory can be read");
    left
}

/// F23: the cluster map that a node uses never gets older, also over restarts.
#[derive(Default)]
pub struct MapWatch(BTreeMap<NodeId, MapVersion>);

impl MapWatch {
    /// Records which version a node uses now.
    pub fn saw(&mut self, node: NodeId, version: MapVersion) -> Option<Finding> {
        let before = self.0.insert(node, version).filter(|before| *before > version)?;
        Some(Finding::new("F23", format!("node {node} went back from map {before} to {version}")))
    }

    /// Forgets what a node had, because its disk is lost.
    pub fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }
}

/// G7: when a hint is deleted from its log, its target holds the write. This is checked at once, before a
/// read can repair the target.
#[derive(Default)]
pub struct HintWatch {
    logs: BTreeMap<NodeId, BTreeMap<Vec<u8>, Hint>>,
    /// Nodes that lost their disks. The writes that were delivered to them may be gone.
    lost: BTreeSet<NodeId>,
}

impl HintWatch {
    /// Looks at the hint log of `keeper`. `disk` returns the disk of a node. `is_over` says whether a hint
    /// may be deleted without being delivered, because it is too old or its keyspace was dropped.
    pub fn saw<'a>(
        &mut self,
        keeper: NodeId,
        log: &dyn Storage,
        disk: impl Fn(NodeId) -> Option<&'a dyn Storage>,
        is_over: impl Fn(&Hint) -> bool,
    ) -> Vec<Finding> {
        let known = self.logs.entry(keeper).or_default();
        let (from, to) = schema::hint_range(None);
        let mut keys = BTreeSet::new();
        let visited = log.scan(Bound::Included(&from), Bound::Excluded(&to), false, &mut |key, _| {
            keys.insert(key.to_vec());
            true
        });
        visited.expect("memory can be read");
        for key in keys.iter().filter(|key| !known.contains_key(*key)).cloned().collect::<Vec<_>>() {
            let Some((target, seq)) = schema::split_hint_key(&key) else { continue };
            let page = queue::page(log, target, seq - 1, 1, u64::MAX).expect("memory can be read");
            page.hints.into_iter().for_each(|hint| drop(known.insert(key.clone(), hint)));
        }
        let gone: Vec<Vec<u8>> = known.keys().filter(|key| !keys.contains(*key)).cloned().collect();
        let mut wrong = Vec::new();
        for key in gone {
            let (hint, target) = (known.remove(&key), schema::split_hint_key(&key).map(|(target, _)| target));
            let (Some(hint), Some(target)) = (hint, target) else { continue };
            let is_lost = self.lost.contains(&target);
            if !is_lost && !is_over(&hint) && !disk(target).is_some_and(|disk| holds(disk, &hint)) {
                let text = format!(
                    "{keeper} deleted a hint whose write {target} does not hold, number {}, key {}",
                    hint.seq,
                    hint.storage_key.escape_ascii()
                );
                wrong.push(Finding::new("G7", text));
            }
        }
        wrong
    }

    /// Forgets what was seen of a log, because its node has crashed and lost unsynced data.
    pub fn forget(&mut self, keeper: NodeId) {
        self.logs.remove(&keeper);
    }

    /// Records that a node has lost its disk: its own hints, and the writes that were delivered to it.
    pub fn lost(&mut self, node: NodeId) {
        self.forget(node);
        self.lost.insert(node);
    }
}

/// Whether a disk holds everything that is in a hint, or what replaced it.
fn holds(disk: &dyn Storage, hint: &Hint) -> bool {
    let (Ok(Some(held)), Ok(record)) =
        (stored::load(disk, &hint.storage_key), codec::decode_record(&hint.record))
    else {
        return false;
    };
    let mut merged = held.record;
    merged.merge(&record) == Ok(false)
}

/// F23: all nodes have the same cluster map. It contains every keyspace whose creation succeeded, as the
/// client wanted it.
pub fn f23_one_map(maps: &[(NodeId, ClusterMap)], creations: &[Creation]) -> Vec<Finding> {
    let Some((_, map)) = maps.iter().max_by_key(|(_, map)| map.version) else { return Vec::new() };
    let mut wrong = Vec::new();
    for (node, other) in maps.iter().filter(|(_, other)| other != map) {
        let theirs = other.version;
        let newest = map.version;
        wrong.push(Finding::new("F23", format!("node {node} holds another map: {theirs}, not {newest}")));
    }
    for creation in creations {
        let Some(id) = creation.made else { continue };
        let found = map.keyspace(&creation.space.name).filter(|found| {
            let wanted = &creation.space;
            found.id.0 == id
                && (found.conflicts, found.n, found.r, found.w)
                    == (wanted.conflicts, wanted.n, wanted.r, wanted.w)
        });
        if found.is_none() {
            wrong.push(Finding::new("F23", format!("not in the map: {creation:?}")));
        }
    }
    wrong
}
