//! Decides what happens to a hint if its target has left the cluster: it goes to the current home replicas of
//! its key, its *heirs*.
//!
//! The node does not know which heirs lack the record. That does not matter, because an heir merges the
//! record with its own. The new hints have the age of the old one, and if reads could find the old hint, they
//! can find the new ones too.
//!
//! Invariants:
//! 1. Either all heirs get the hint, or it stays: one batch deletes it and writes the new ones.
//! 2. If a limit is reached, the old hint stays, and this is tried again later. Neither the hints for the former target nor the
//!    new ones of this hint count for the limits on all hints together. Otherwise a node that is full could never get rid of them.

use crate::ring::layout::ClusterMap;
use crate::ring::preflist::homes;
use crate::storage::{Batch, schema};
use crate::types::ids::NodeId;
use crate::types::time::WallMs;

use super::queue::{Body, Book, Hint, NoHint, forget};

/// What must happen to a hint whose target has left the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HintAction {
    /// The hint can be deleted, because its keyspace was dropped.
    Dropped,
    /// The hint must wait, because this node does not know the keyspace yet.
    Wait,
    /// The hint goes to the current home replicas of its key.
    Heirs {
        /// The home replicas other than this node.
        others: Vec<NodeId>,
        /// Whether this node is a home replica too. Then it stores the record itself.
        own: bool,
    },
}

/// Decides what must happen to a hint for the record `storage_key` whose target is not in the cluster map
/// `map`. `me` is this node.
pub fn hint_action(map: &ClusterMap, me: NodeId, storage_key: &[u8]) -> HintAction {
    let Some((partition, keyspace)) = schema::split_range(storage_key) else { return HintAction::Dropped };
    if map.has_dropped(keyspace) {
        return HintAction::Dropped;
    }
    let Some(keyspace) = map.keyspace_by_id(keyspace) else { return HintAction::Wait };
    let mut others = homes(map, keyspace, partition);
    let own = others.contains(&me);
    others.retain(|node| *node != me);
    HintAction::Heirs { others, own }
}

/// The result of replacing the hint for a former member by hints for its heirs. The new hints are counted
/// already, but not written yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandedOn {
    /// The batch that deletes the old hint and writes the new ones.
    pub batch: Batch,
    /// The target, the sequence number and the bytes of each new hint. If the batch can't be written, the caller must subtract
    /// these hints from the counts.
    pub counted: Vec<(NodeId, u64, u64)>,
}

impl Book {
    /// Counts a new hint for each heir of a hint for `from`, or returns the reason why one of the heirs must
    /// not get one.
    pub fn hand_on(
        &mut self,
        now: WallMs,
        from: NodeId,
        hint: &Hint,
        heirs: &[NodeId],
    ) -> Result<HandedOn, NoHint> {
        let mut handed_on = HandedOn { batch: forget(from, hint), counted: Vec::new() };
        let Hint { at, stands_in, .. } = *hint;
        let body = Body { at, storage_key: &hint.storage_key, record: &hint.record, stands_in };
        let waiting = self.accounts().get(&from).map_or(0, |account| account.bytes);
        let excess = waiting + hint.bytes * heirs.len() as u64;
        for heir in heirs {
            match self.add_of(now, *heir, &body, excess) {
                Ok(new) => {
                    handed_on.batch.writes.extend(new.batch.writes);
                    handed_on.counted.push((*heir, new.seq, new.bytes));
                }
                Err(why) => {
                    for (heir, seq, bytes) in handed_on.counted {
                        self.strike(heir, seq, bytes, stands_in);
                    }
                    return Err(why);
                }
            }
        }
        if stands_in {
            self.renumbered = self.last();
        }
        assert_eq!(handed_on.counted.len(), heirs.len(), "a hint is only deleted when each heir gets one");
        Ok(handed_on)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::hinted::queue::{Limits, kept_for_key, page};
    use crate::ring::keyspaces::KeyspaceChange;
    use crate::ring::layout::NewKeyspace;
    use crate::ring::samples::{changed, map};
    use crate::storage::Storage;
    use crate::storage::memory::MemoryStorage;
    use crate::types::ids::{KeyspaceId, PartitionId};
    use crate::types::key::Key;
    use crate::types::policy::Conflicts;

    const NOW: WallMs = WallMs(1_700_000_000_000);
    const GONE: NodeId = NodeId(9);

    fn storage_key(partition: u16, keyspace: u32) -> Vec<u8> {
        let key = Key::new(&b"k"[..], &b""[..]).expect("a valid key");
        schema::record_key(PartitionId(partition), KeyspaceId(keyspace), &key)
    }

    #[test]
    fn a_departed_nodes_hints_go_to_the_homes_of_now() {
        let map = map(4);
        let mut own = 0;
        for partition in 0..16 {
            let keyspace = map.keyspace("default").expect("there");
            let homes = homes(&map, keyspace, PartitionId(partition));
            let HintAction::Heirs { others, own: mine } =
                hint_action(&map, NodeId(1), &storage_key(partition, 1))
            else {
                panic!("it has heirs");
            };
            assert_eq!(mine, homes.contains(&NodeId(1)));
            assert_eq!(others.len() + usize::from(mine), homes.len());
            assert!(others.iter().all(|node| homes.contains(node) && *node != NodeId(1)));
            own += usize::from(mine);
        }
        assert!((1..16).contains(&own), "{own} of 16");
        assert_eq!(hint_action(&map, NodeId(1), &storage_key(3, 2)), HintAction::Wait, "not known yet");
        let carts = NewKeyspace::with_defaults("carts", Conflicts::Lww);
        let map = changed(&map, KeyspaceChange::Create(carts));
        assert!(matches!(hint_action(&map, NodeId(1), &storage_key(3, 2)), HintAction::Heirs { .. }));
        let map = changed(&map, KeyspaceChange::Drop("carts".into()));
        assert_eq!(hint_action(&map, NodeId(1), &storage_key(3, 2)), HintAction::Dropped);
        assert_eq!(hint_action(&map, NodeId(1), b"junk"), HintAction::Dropped);
    }

    #[test]
    fn a_node_that_is_full_of_hints_for_a_former_member_hands_them_on() {
        let storage = MemoryStorage::default();
        let window = Duration::from_secs(60);
        let limits = Limits { window, target_bytes: 10_000, total_bytes: 500, disk_percent: 10 };
        let mut book = Book::load(&storage, limits.clone()).expect("readable");
        while let Ok(new) = book.add(NOW, GONE, b"dkey", b"record", true) {
            storage.write(&new.batch).expect("written");
        }
        let hints = page(&storage, GONE, 0, 2, u64::MAX).expect("readable").hints;
        let mut book = Book::load(&storage, Limits { total_bytes: 1, ..limits }).expect("readable");
        let heirs = [2, 3, 4].map(NodeId);
        book.hand_on(NOW, GONE, &hints[0], &heirs).expect("one hint goes on, even under a lower limit");
        book.strike(GONE, hints[0].seq, hints[0].bytes, true);
        assert_eq!(book.hand_on(NOW, GONE, &hints[1], &heirs), Err(NoHint::TotalBytes));
    }

    /// Either all heirs get the hint or none. If the node keeps the hint as a fallback, reads find the record
    /// both before and after that.
    #[test]
    fn a_hint_is_handed_on_whole_or_stays() {
        let storage = MemoryStorage::default();
        let window = Duration::from_secs(60);
        let limits = Limits { window, target_bytes: 300, total_bytes: 10_000, disk_percent: 10 };
        let mut book = Book::load(&storage, limits).expect("readable");
        let new = book.add(NOW, GONE, b"dkey", b"record", true).expect("kept");
        storage.write(&new.batch).expect("written");
        let pages = |target| page(&storage, target, 0, 10, u64::MAX).expect("readable").hints;
        let hint = pages(GONE).remove(0);
        let later = WallMs(NOW.0 + 30_000);
        // The log for one heir is full, so no hint is counted for the other heir either.
        while book.add(later, NodeId(3), b"dkey", b"other", true).is_ok() {}
        let before = book.clone();
        assert_eq!(book.hand_on(later, GONE, &hint, &[NodeId(2), NodeId(3)]), Err(NoHint::TargetBytes));
        assert_eq!((book.bytes(), pages(GONE).len()), (before.bytes(), 1));

        let handed_on = book.hand_on(later, GONE, &hint, &[NodeId(2), NodeId(4)]).expect("there is room");
        storage.write(&handed_on.batch).expect("written");
        book.strike(GONE, hint.seq, hint.bytes, true);
        assert_eq!((pages(GONE), book.accounts()[&GONE].bytes), (vec![], 0));
        for heir in [NodeId(2), NodeId(4)] {
            let theirs = pages(heir);
            assert_eq!((theirs.len(), theirs[0].at, theirs[0].stands_in), (1, NOW, true), "as old as it was");
            assert_eq!(theirs[0].record, hint.record);
            assert_eq!(book.accounts()[&heir].bytes, theirs[0].bytes);
        }
        assert_eq!(kept_for_key(&storage, b"dkey", &|_| false).expect("readable").len(), 2);
    }
}
