//! Remembers for which Merkle trees an anti-entropy exchange is going on, so that two exchanges don't bring
//! one node the same records.
//!
//! In an exchange one node asks and the other answers, and both note it here. The node that answers gets no
//! message when the exchange ends. It assumes that the exchange has ended when the other node asks about
//! another tree, compares roots, or is silent for [`IDLE`]. If another exchange of the tree is going on, the
//! node that wants to ask tries again a little later. No node waits for one tree while it holds another, so
//! there is no deadlock.
//!
//! This only saves work: two exchanges of one tree at the same time do no harm.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::types::ids::{NodeId, TreeId};
use crate::types::time::Mono;

/// How long the node that asks may be silent before its exchange counts as ended. It may be busy storing the
/// records that it received.
const IDLE: Duration = Duration::from_secs(1);

/// The current exchanges, by the node that asks. Each node asks in one exchange at a time.
#[derive(Debug, Default)]
pub struct Engaged {
    all: Mutex<BTreeMap<NodeId, (TreeId, Mono)>>,
}

impl Engaged {
    /// Notes that `asker` asks about a tree. Returns false if another node already has an exchange of this
    /// tree.
    pub fn enter(&self, now: Mono, asker: NodeId, tree_id: TreeId) -> bool {
        let mut all = self.all.lock();
        let is_taken = |(other, (at, last)): (&NodeId, &(TreeId, Mono))| {
            *other != asker && *at == tree_id && now < *last + IDLE
        };
        if all.iter().any(is_taken) {
            return false;
        }
        all.insert(asker, (tree_id, now));
        true
    }

    /// Notes that `asker` continues its exchange of a tree. Does nothing if it has none.
    pub fn stay(&self, now: Mono, asker: NodeId, tree_id: TreeId) {
        if let Some((at, last)) = self.all.lock().get_mut(&asker)
            && *at == tree_id
        {
            *last = now;
        }
    }

    /// Notes that `asker`'s exchange has ended.
    pub fn leave(&self, asker: NodeId) {
        self.all.lock().remove(&asker);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::{KeyspaceId, PartitionId};

    #[test]
    fn a_tree_is_for_one_at_a_time() {
        let engaged = Engaged::default();
        let tree_id = |partition| TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(1) };
        let at = |ms: u64| Mono(ms * 1_000);
        let enter = |ms, node, partition| engaged.enter(at(ms), NodeId(node), tree_id(partition));
        assert!(enter(0, 1, 7) && enter(0, 2, 8));
        assert!(!enter(100, 2, 7), "taken, and so it keeps what it had");
        assert!(enter(900, 1, 7) && !enter(1_800, 3, 7) && !enter(900, 3, 8));
        assert!(enter(1_800, 1, 9), "goes on to another");
        assert!(enter(1_800, 3, 7));
        engaged.leave(NodeId(1));
        assert!(enter(1_800, 2, 9));
        assert!(enter(2_800, 1, 7), "silent for long");
        // When a node sends a record, its exchange counts as active for longer, but only if the record
        // belongs to the same tree.
        engaged.stay(at(3_700), NodeId(1), tree_id(7));
        engaged.stay(at(3_700), NodeId(2), tree_id(9));
        assert!(!enter(4_000, 2, 7) && !enter(4_600, 2, 7) && enter(4_700, 3, 9));
        engaged.stay(at(4_650), NodeId(1), tree_id(8));
        engaged.stay(at(4_650), NodeId(4), tree_id(8));
        assert!(enter(4_700, 2, 7) && enter(4_700, 5, 8));
    }
}
