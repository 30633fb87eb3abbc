//! Remembers the *proofs* of anti-entropy: when this node and each peer were last known to have equal trees.
//!
//! Proofs are stored from time to time, in one value for each peer and keyspace, if they have changed. A
//! proof says that two trees were equal at some time, so a restart does not make it wrong. But a loss of data
//! does. So if a peer comes back with another disk or another incarnation, all proofs with it are deleted.
//! And a node does not read the proofs that it stored in an earlier incarnation.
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
/// trees are proved together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StoredProofs {
    incarnation: Incarnation,
    proved: BTreeMap<WallMs, BTreeSet<PartitionId>>,
}

#[derive(Debug, Default)]
struct State {
    known: BTreeMap<(NodeId, TreeId), Known>,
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
        for (peer, tree_id) in ended {
            let Some(known) = self.known.remove(&(peer, tree_id)) else { continue };
            self.changed.insert((peer, tree_id.keyspace));
            if let (Some(at), Some(by_age)) = (known.proved, self.by_age.get_mut(&(peer, tree_id.partition)))
            {
                by_age.remove(&(at, tree_id.keyspace));
            }
        }
        self.by_age.retain(|_, by_age| !by_age.is_empty());
        self.duties = duties;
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
        let State { known, changed, by_age, .. } = &mut *state;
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
        let counts = duties.counts();
        let mut state = self.state.lock();
        state.follow(duties);
        for (pair @ (_, partition), keyspaces) in counts {
            let complete = state.by_age.get(&pair).filter(|by_age| by_age.len() == keyspaces);
            let first = complete.and_then(BTreeSet::first);
            add(&mut oldest[usize::from(partition.0)], first.map_or(UNPROVED, |(at, _)| *at));
        }
        oldest
    }
}

/// Returns the older one of two proofs. `all` is the oldest proof so far.
pub fn add(all: &mut WallMs, one: WallMs) {
    *all = if *all == ALONE || one == ALONE { one.max(*all) } else { one.min(*all) };
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::antientropy::shared::{Selection, shared_trees};
    use crate::ring::keyspaces::KeyspaceChange;
    use crate::ring::layout::NewKeyspace;
    use crate::ring::samples::{changed, map};
    use crate::ring::transition::tables::Owners;
    use crate::storage::memory::MemoryStorage;
    use crate::types::policy::Conflicts;

    fn loaded(storage: &MemoryStorage, incarnation: u64, now: u64) -> Proofs {
        Proofs::load(storage, Incarnation(incarnation), WallMs(now)).expect("readable")
    }

    fn store(proofs: &Proofs, storage: &MemoryStorage) -> usize {
        let Some((batch, _)) = proofs.changes() else { return 0 };
        storage.write(&batch).expect("written");
        batch.writes.len()
    }

    #[test]
    fn the_oldest_proof_counts_and_what_was_never_proved_is_oldest() {
        let mut all = ALONE;
        for (one, expected) in
            [(ALONE, ALONE), (WallMs(70), WallMs(70)), (ALONE, WallMs(70)), (WallMs(60), WallMs(60))]
        {
            add(&mut all, one);
            assert_eq!(all, expected);
        }
        add(&mut all, UNPROVED);
        assert_eq!(all, UNPROVED);
    }

    #[test]
    fn a_partition_is_proved_when_all_pairs_are() {
        let map = map(3);
        let proofs = loaded(&MemoryStorage::default(), 1, 1_000);
        let tree_id = TreeId { partition: PartitionId(5), keyspace: KeyspaceId(map.keyspaces[0].id.0) };
        let of = |me: u64| proofs.by_partition(&map, NodeId(me))[5];
        assert_eq!((of(1), of(2), of(3)), (UNPROVED, UNPROVED, ALONE));
        proofs.prove(NodeId(2), tree_id, WallMs(80));
        assert_eq!(of(1), UNPROVED, "not yet with the third");
        proofs.prove(NodeId(3), tree_id, WallMs(90));
        proofs.prove(NodeId(3), tree_id, WallMs(40));
        assert_eq!(of(1), WallMs(80));
        // Each complete exchange turns the exchange before it into a proof.
        for (at, proved) in [(100, 80), (120, 100), (110, 120)] {
            [2, 3].into_iter().for_each(|peer| proofs.exchanged(NodeId(peer), tree_id, WallMs(at)));
            assert_eq!(of(1), WallMs(proved));
        }
        let of_keyspace_gone = TreeId { keyspace: KeyspaceId(77), ..tree_id };
        proofs.prove(NodeId(3), of_keyspace_gone, WallMs(10));
        assert_eq!((of(1), proofs.state.lock().known.len()), (WallMs(120), 2));
    }

    fn with_keyspace(map: &ClusterMap, n: u8) -> ClusterMap {
        let name = format!("space{}", map.keyspaces.len());
        let conflicts = Conflicts::Lww;
        let new = NewKeyspace {
            modes: Default::default(),
            name,
            conflicts,
            n: Some(n),
            r: None,
            w: None,
            sloppy: false,
            ttl_ms: None,
        };
        changed(map, KeyspaceChange::Create(new))
    }

    #[test]
    fn the_oldest_proofs_are_those_that_a_look_at_each_tree_finds_while_the_map_changes() {
        let few = with_keyspace(&map(4), 2);
        let many = with_keyspace(&with_keyspace(&few, 3), 4);
        let mut moved = with_keyspace(&with_keyspace(&map(5), 3), 2);
        moved.layout.owners = Owners::Tables(moved.layout.owners.to_tables(&moved.keyspaces));
        let maps = [few, many, moved];
        let me = NodeId(2);
        let trees = |map: &ClusterMap| -> Vec<(NodeId, TreeId)> {
            let with = |peer| {
                shared_trees(map, me, peer, Selection::default()).into_iter().map(move |it| (peer, it.tree))
            };
            (3..=5).map(NodeId).flat_map(with).collect()
        };
        let proofs = loaded(&MemoryStorage::default(), 1, 1_000);
        let mut model = BTreeMap::new();
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..100 {
            for (peer, tree_id) in trees(&maps[rng.random_range(0..3)]) {
                if rng.random_bool(0.8) {
                    let at = WallMs(rng.random_range(10..1_000));
                    proofs.prove(peer, tree_id, at);
                    model.entry((peer, tree_id)).and_modify(|known| *known = at.max(*known)).or_insert(at);
                }
            }
            let map = &maps[rng.random_range(0..3)];
            let wanted = trees(map);
            model.retain(|key, _| wanted.contains(key));
            let mut expected = vec![ALONE; 16];
            for key in wanted {
                add(
                    &mut expected[usize::from(key.1.partition.0)],
                    model.get(&key).copied().unwrap_or(UNPROVED),
                );
            }
            assert_eq!(proofs.by_partition(map, me), expected);
            assert!(proofs.state.lock().known.keys().eq(model.keys()));
        }
    }

    /// The oldest proofs that node 1 has for the partitions 0 to 3.
    fn of_first(proofs: &Proofs) -> Vec<u64> {
        proofs.by_partition(&map(3), NodeId(1)).iter().take(4).map(|at| at.0).collect()
    }

    #[test]
    fn what_is_proved_survives_a_restart_and_nothing_else_does() {
        let storage = MemoryStorage::default();
        let keyspace = map(3).keyspaces[0].id;
        let proofs = loaded(&storage, 7, 1_000);
        assert_eq!(store(&proofs, &storage), 0);
        let prove = |proofs: &Proofs, peer: u64, partition: u16, at: u64| {
            proofs.prove(NodeId(peer), TreeId { partition: PartitionId(partition), keyspace }, WallMs(at));
        };
        for (partition, at) in [(0, 500), (1, 500), (2, 600), (3, 2_000)] {
            prove(&proofs, 2, partition, at);
            prove(&proofs, 3, partition, at);
        }
        let half = TreeId { partition: PartitionId(4), keyspace };
        proofs.exchanged(NodeId(2), half, WallMs(600));
        assert_eq!(of_first(&proofs), [500, 500, 600, 2_000]);
        assert_eq!((store(&proofs, &storage), store(&proofs, &storage)), (2, 0), "one value for each peer");
        prove(&proofs, 3, 0, 400);
        assert_eq!(store(&proofs, &storage), 0, "it was proved later");
        prove(&proofs, 3, 0, 700);
        assert_eq!(store(&proofs, &storage), 1);

        // After a restart, a proof with a time in the future is ignored. A complete exchange that was not a
        // proof yet was not stored.
        let again = loaded(&storage, 7, 1_000);
        assert_eq!(of_first(&again), [500, 500, 600, UNPROVED.0]);
        again.exchanged(NodeId(2), half, WallMs(800));
        assert_eq!(again.state.lock().known[&(NodeId(2), half)].proved, None);
        // A new incarnation of the node may have lost data, so it begins without proofs. The proofs that it
        // stores replace the old ones.
        let other = loaded(&storage, 8, 1_000);
        assert_eq!(of_first(&other), [UNPROVED.0; 4]);
        prove(&other, 3, 0, 900);
        assert_eq!(store(&other, &storage), 2);
        assert_eq!(loaded(&storage, 8, 1_000).state.lock().known.len(), 1);
    }

    #[test]
    fn a_peer_that_may_have_lost_what_was_proved_is_forgotten() {
        let storage = MemoryStorage::default();
        let keyspace = map(3).keyspaces[0].id;
        let tree_id = TreeId { partition: PartitionId(0), keyspace };
        let proofs = loaded(&storage, 7, 1_000);
        [2, 3].iter().for_each(|peer| proofs.prove(NodeId(*peer), tree_id, WallMs(500)));
        store(&proofs, &storage);
        storage.write(&proofs.forget(NodeId(3))).expect("written");
        assert_eq!(of_first(&proofs)[0], UNPROVED.0);
        let again = loaded(&storage, 7, 1_000);
        assert_eq!(again.state.lock().known.keys().collect::<Vec<_>>(), [&(NodeId(2), tree_id)]);

        // Node 9 is not in the cluster map, so its proofs are deleted when proofs are stored the next time.
        proofs.prove(NodeId(9), tree_id, WallMs(500));
        store(&proofs, &storage);
        of_first(&proofs);
        store(&proofs, &storage);
        assert_eq!(loaded(&storage, 7, 1_000).state.lock().known.len(), 1);
        // A stored value that can't be decoded is ignored, and deleted when proofs are stored the next time.
        let key = key_of((NodeId(2), keyspace));
        let mut batch = Batch::new();
        batch.put(key.clone(), b"junk");
        storage.write(&batch).expect("written");
        let again = loaded(&storage, 7, 1_000);
        assert_eq!(again.state.lock().known.len(), 0);
        assert_eq!(store(&again, &storage), 1);
        assert_eq!(storage.get(&key), Ok(None));
    }

    #[test]
    fn what_was_not_stored_is_stored_later() {
        let proofs = loaded(&MemoryStorage::default(), 7, 1_000);
        let tree_id = TreeId { partition: PartitionId(0), keyspace: KeyspaceId(1) };
        proofs.prove(NodeId(2), tree_id, WallMs(500));
        let (batch, changed) = proofs.changes().expect("a change");
        assert!(proofs.changes().is_none());
        proofs.not_stored(changed);
        assert_eq!(proofs.changes().map(|(batch, _)| batch), Some(batch));
    }
}
