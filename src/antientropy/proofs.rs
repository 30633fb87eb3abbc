//! Remembers the *proofs* of anti-entropy: when this node and each peer were last known to have equal trees.
//!
//! Proofs are stored from time to time, in one value for each peer and keyspace, if they have changed. A
//! proof says that two trees were equal at some time, so a restart does not make it wrong. But a loss of data
//! does. So if a peer comes back with another disk or another incarnation, all proofs with it are deleted.
//! And a node does not read the proofs that it stored in an earlier incarnation.
//!
//! A keyspace that is empty on both nodes has one proof for all of its trees, whichever of them the two nodes share.
//!
//! Invariant: with one peer, a keyspace has either such a proof or proofs of its trees.
//!
//! Caveat: a complete exchange that is not a proof yet (`exchanged`) is not stored, and a stored value that
//! can't be read is ignored. The next pass makes new proofs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::duties::{Duties, Pair};
use crate::ring::layout::ClusterMap;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::ids::{Incarnation, KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::time::WallMs;

/// Stands in place of the time of a proof if there is nothing to prove, because the partition has only one
/// replica.
pub const ALONE: WallMs = WallMs(0);
/// Stands in place of the time of a proof if there is none, or if the node that would know it can't be asked.
pub const UNPROVED: WallMs = WallMs(1);

/// What this node knows about one tree and one peer.
#[derive(Debug, Clone, Copy, Default)]
struct Known {
    /// When the two trees were last known to be equal.
    proved: Option<WallMs>,
    /// When an exchange after the last proof was complete. That exchange may have missed a difference by
    /// chance, so it is not a proof yet.
    exchanged: Option<WallMs>,
}

/// The proofs with one peer for one keyspace, as they are stored. They are grouped by time, because most
/// trees are proved together. A time without partitions is the proof of an empty keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredProofs {
    incarnation: Incarnation,
    proved: BTreeMap<WallMs, BTreeSet<PartitionId>>,
}

#[derive(Debug, Default)]
struct State {
    known: BTreeMap<(NodeId, TreeId), Known>,
    /// When a keyspace was last empty here and on a peer.
    empty: BTreeMap<(NodeId, KeyspaceId), WallMs>,
    /// The peers and keyspaces whose proofs have changed since they were stored.
    changed: BTreeSet<(NodeId, KeyspaceId)>,
    /// The proofs of `known` again, the oldest first. So a status need not look at each keyspace of each partition.
    by_age: BTreeMap<Pair, BTreeSet<(WallMs, KeyspaceId)>>,
    /// The proofs that this node must find, by the map of the last [`Proofs::by_partition`].
    duties: Duties,
    /// The keys of `known` that are not among `duties`. They stay only if the next map has them.
    unchecked: BTreeSet<(NodeId, TreeId)>,
}

impl State {
    /// Changes what is known about a tree and a peer. Returns whether the time of the proof has changed.
    fn change(&mut self, peer: NodeId, tree_id: TreeId, change: impl FnOnce(&mut Known)) -> bool {
        if !self.duties.contains(peer, tree_id) {
            self.unchecked.insert((peer, tree_id));
        }
        let known = self.known.entry((peer, tree_id)).or_default();
        let before = known.proved;
        change(known);
        let by_age = self.by_age.entry((peer, tree_id.partition)).or_default();
        if let Some(before) = before {
            by_age.remove(&(before, tree_id.keyspace));
        }
        by_age.extend(known.proved.map(|at| (at, tree_id.keyspace)));
        known.proved != before
    }

    /// Forgets what is known about all trees that are not among these duties.
    fn follow(&mut self, duties: Duties) {
        let mut ended = self.duties.ended_by(&duties);
        let unchecked = std::mem::take(&mut self.unchecked).into_iter();
        ended.extend(unchecked.filter(|(peer, tree_id)| !duties.contains(*peer, *tree_id)));
        ended.into_iter().for_each(|(peer, tree_id)| self.remove(peer, tree_id));
        let is_ended = |&(peer, keyspace): &_, _: &mut _| duties.trees(peer, keyspace).next().is_none();
        self.changed.extend(self.empty.extract_if(.., is_ended).map(|(which, _)| which));
        self.by_age.retain(|_, by_age| !by_age.is_empty());
        self.duties = duties;
    }

    /// If a keyspace was proved as empty, gives that proof to each of its trees instead.
    fn divide(&mut self, peer: NodeId, keyspace: KeyspaceId) {
        let Some(at) = self.empty.remove(&(peer, keyspace)) else { return };
        for tree_id in Vec::from_iter(self.duties.trees(peer, keyspace)) {
            self.change(peer, tree_id, |known| known.proved = Some(at));
        }
        self.changed.insert((peer, keyspace));
    }

    fn remove(&mut self, peer: NodeId, tree_id: TreeId) {
        let Some(known) = self.known.remove(&(peer, tree_id)) else { return };
        self.changed.insert((peer, tree_id.keyspace));
        if let (Some(at), Some(by_age)) = (known.proved, self.by_age.get_mut(&(peer, tree_id.partition))) {
            by_age.remove(&(at, tree_id.keyspace));
        }
    }
}

/// The last proofs: when each tree of this node was last known to be equal to that of each peer.
#[derive(Debug)]
pub struct Proofs {
    incarnation: Incarnation,
    state: Mutex<State>,
}

fn key_of((peer, keyspace): (NodeId, KeyspaceId)) -> Vec<u8> {
    schema::meta_key(&format!("{}{peer}/{keyspace}", schema::META_PROOFS))
}

fn split_key(key: &[u8]) -> Option<(NodeId, KeyspaceId)> {
    let rest = key.strip_prefix(&schema::meta_key(schema::META_PROOFS)[..])?;
    let (peer, keyspace) = std::str::from_utf8(rest).ok()?.split_once('/')?;
    Some((peer.parse().ok()?, KeyspaceId(keyspace.parse().ok()?)))
}

/// Decodes the stored proofs with one peer for one keyspace. `None` if they can't be decoded, or were stored
/// in another incarnation.
fn decode(key: &[u8], value: &[u8], incarnation: Incarnation) -> Option<StoredProofs> {
    let stored: StoredProofs = postcard::from_bytes(schema::open(key, value).ok()?).ok()?;
    (stored.incarnation == incarnation).then_some(stored)
}

impl Proofs {
    /// Reads the stored proofs. Leaves out proofs with a time in the future: the clock was wrong when they
    /// were made, or is wrong now.
    pub fn load(
        storage: &dyn Storage,
        incarnation: Incarnation,
        now: WallMs,
    ) -> Result<Proofs, StorageError> {
        let from = schema::meta_key(schema::META_PROOFS);
        let mut state = State::default();
        let to = schema::prefix_end(&from);
        let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        storage.scan(Bound::Included(&from), to, false, &mut |key, value| {
            let Some((peer, keyspace)) = split_key(key) else { return true };
            let Some(stored) = decode(key, value, incarnation) else {
                // A stored value that can't be used is ignored. The next time that proofs are stored, it is
                // overwritten or deleted.
                state.changed.insert((peer, keyspace));
                return true;
            };
            for (at, partitions) in stored.proved.into_iter().filter(|(at, _)| *at <= now) {
                if partitions.is_empty() {
                    state.empty.insert((peer, keyspace), at);
                }
                for partition in partitions {
                    state.change(peer, TreeId { partition, keyspace }, |known| known.proved = Some(at));
                }
            }
            true
        })?;
        Ok(Proofs { incarnation, state: Mutex::new(state) })
    }

    fn change(&self, peer: NodeId, tree_id: TreeId, change: impl FnOnce(&mut Known)) {
        let mut state = self.state.lock();
        state.divide(peer, tree_id.keyspace);
        if state.change(peer, tree_id, change) {
            state.changed.insert((peer, tree_id.keyspace));
        }
    }

    /// Notes that this node's tree was equal to that of `peer` at the time `at`.
    pub fn prove(&self, peer: NodeId, tree_id: TreeId, at: WallMs) {
        self.change(peer, tree_id, |known| {
            known.proved = known.proved.max(Some(at));
            known.exchanged = None;
        });
    }

    /// Notes that these keyspaces were empty here and on `peer` at the time `at`. It ignores a keyspace of which the two nodes share no
    /// tree. Call [`Proofs::by_partition`] first, because its map says which trees they share.
    pub fn prove_empty(&self, peer: NodeId, keyspaces: &BTreeSet<KeyspaceId>, at: WallMs) {
        let mut state = self.state.lock();
        let mut emptied = BTreeSet::new();
        for &keyspace in keyspaces {
            if state.duties.trees(peer, keyspace).next().is_none() {
                continue;
            }
            state.changed.insert((peer, keyspace));
            if state.empty.insert((peer, keyspace), at).is_none() {
                emptied.insert(keyspace);
            }
        }
        if !emptied.is_empty() {
            let is_replaced =
                |(node, tree_id): &(NodeId, TreeId)| *node == peer && emptied.contains(&tree_id.keyspace);
            let replaced = Vec::from_iter(state.known.keys().copied().filter(is_replaced));
            replaced.into_iter().for_each(|(_, tree_id)| state.remove(peer, tree_id));
        }
    }

    /// Notes that an exchange has repaired all differences that this tree and that of `peer` had at the time
    /// `at`, unless it missed one by chance. The exchange has also found everything that the exchange before
    /// it missed, so the time of the earlier one is now a proof.
    pub fn exchanged(&self, peer: NodeId, tree_id: TreeId, at: WallMs) {
        self.change(peer, tree_id, |known| {
            known.proved = known.proved.max(known.exchanged);
            known.exchanged = Some(at);
        });
    }

    /// Forgets all proofs with a peer that may have lost data. Returns the batch that deletes them from
    /// storage.
    pub fn forget(&self, peer: NodeId) -> Batch {
        let mut state = self.state.lock();
        let State { known, empty, changed, by_age, .. } = &mut *state;
        changed.extend(empty.extract_if(.., |(node, _), _| *node == peer).map(|(which, _)| which));
        let of_peer = known.keys().filter(|(node, _)| *node == peer);
        changed.extend(of_peer.map(|(node, tree_id)| (*node, tree_id.keyspace)));
        known.retain(|(node, _), _| *node != peer);
        by_age.retain(|(node, _), _| *node != peer);
        let mut batch = Batch::new();
        changed.iter().filter(|(node, _)| *node == peer).for_each(|which| batch.delete(key_of(*which)));
        batch
    }

    /// The batch that stores all changed proofs, and the peers and keyspaces in it. `None` if nothing has
    /// changed.
    pub fn changes(&self) -> Option<(Batch, BTreeSet<(NodeId, KeyspaceId)>)> {
        let mut state = self.state.lock();
        let changed = std::mem::take(&mut state.changed);
        if changed.is_empty() {
            return None;
        }
        let mut all: BTreeMap<(NodeId, KeyspaceId), StoredProofs> = BTreeMap::new();
        for ((peer, tree_id), known) in &state.known {
            let which = (*peer, tree_id.keyspace);
            if let Some(at) = known.proved.filter(|_| changed.contains(&which)) {
                let none = || StoredProofs { incarnation: self.incarnation, proved: BTreeMap::new() };
                let stored = all.entry(which).or_insert_with(none);
                stored.proved.entry(at).or_default().insert(tree_id.partition);
            }
        }
        for (which, at) in state.empty.iter().filter(|(which, _)| changed.contains(which)) {
            let proved = BTreeMap::from([(*at, BTreeSet::new())]);
            all.insert(*which, StoredProofs { incarnation: self.incarnation, proved });
        }
        let mut batch = Batch::new();
        for which in &changed {
            let key = key_of(*which);
            match all.get(which) {
                Some(stored) => {
                    // Encoding can't fail: a Vec grows as needed, and serializing proofs never returns an
                    // error.
                    let body = postcard::to_extend(stored, Vec::new()).expect("a Vec takes it");
                    batch.put(key.clone(), schema::seal(&key, &body));
                }
                None => batch.delete(key),
            }
        }
        Some((batch, changed))
    }

    /// Notes that the batch of [`Proofs::changes`] could not be written. So the next batch contains the same
    /// changes again.
    pub fn not_stored(&self, changes: BTreeSet<(NodeId, KeyspaceId)>) {
        self.state.lock().changed.extend(changes);
    }

    /// The oldest proof of each partition. Of two nodes, the one with the lower id has to find the proofs. So
    /// only the proofs with peers of higher ids are counted. Also forgets the proofs of trees that are not in
    /// the cluster map any more.
    pub fn by_partition(&self, map: &ClusterMap, me: NodeId) -> Vec<WallMs> {
        let mut oldest = vec![ALONE; map.partitions.count() as usize];
        let duties = Duties::of(map, me);
        let mut state = self.state.lock();
        state.follow(duties);
        for (pair @ (_, partition), needs) in state.duties.needs(&state.empty) {
            let by_age = state.by_age.get(&pair);
            let first = by_age
                .and_then(BTreeSet::first)
                .map(|(at, _)| *at)
                .into_iter()
                .chain(needs.oldest_whole)
                .min();
            let is_complete = by_age.map_or(0, BTreeSet::len) == needs.trees;
            add(&mut oldest[usize::from(partition.0)], first.filter(|_| is_complete).unwrap_or(UNPROVED));
        }
        oldest
    }
}

/// Returns the older one of two proofs. `all` is the oldest proof so far.
pub fn add(all: &mut WallMs, one: WallMs) {
    *all = if *all == ALONE || one == ALONE { one.max(*all) } else { one.min(*all) };
}

#[cfg(test)]
#[path = "proofs_tests.rs"]
mod tests;
