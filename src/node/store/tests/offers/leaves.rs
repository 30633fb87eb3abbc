//! When the sum of a Merkle leaf may stand for the records of a page.

use std::ops::Bound;

use super::*;
use crate::antientropy::tree::Sum;
use crate::replica::scan::PageRequest;

impl Node {
    fn leaf_sum(&self) -> Option<Sum> {
        let TreeId { partition, keyspace } = self.tree;
        let suffix = &self.write.storage_key[schema::range_prefix(partition, keyspace).len()..];
        let only = Bound::Included(suffix.to_vec());
        self.committer.leaf_sum(&PageRequest {
            partition,
            keyspace,
            from: only.clone(),
            to: only,
            reverse: false,
            items: 1,
        })
    }

    fn damage_and_rebuild(&self) {
        let mut batch = Batch::new();
        batch.put(self.write.storage_key.to_vec(), &b"junk"[..]);
        self.storage.write(&batch).expect("written");
        let writer = self.committer.writer();
        writer.forest.lock().written_over_damage(&self.write.storage_key);
        assert_eq!(self.leaf_sum(), None, "the region is being rebuilt");
        let step = writer.rebuild(None).expect("readable");
        assert!(writer.rebuild(step).expect("readable").is_none());
        assert!(writer.forest.lock().is_whole(self.tree));
    }
}

#[test]
fn a_leaf_has_the_same_sum_only_for_the_same_versions() {
    let one = Node::new();
    let other = Node::on(Arc::new(MemoryStorage::default()), Some(one.zero));
    assert_eq!(one.leaf_sum(), Some(Sum::default()));
    one.receive(5, Origin::Copy).expect("stored");
    other.receive(4, Origin::Copy).expect("stored");
    assert_ne!(one.leaf_sum(), other.leaf_sum());
    other.receive(5, Origin::Copy).expect("stored");
    assert_eq!(one.leaf_sum(), other.leaf_sum());
}

/// The sum would equal that of a replica which has missed the write.
#[test]
fn a_leaf_that_leaves_out_a_damaged_record_has_no_sum() {
    let node = Node::new();
    node.receive(5, Origin::Copy).expect("stored");
    node.damage_and_rebuild();
    assert_eq!(node.leaf_sum(), None);

    assert_eq!(node.run(|done| Job::SetAside(node.write.storage_key.to_vec(), done)), Ok(true));
    let node = node.restarted();
    assert_eq!(node.leaf_sum(), None, "the record still waits to be healed");
}

#[test]
fn a_leaf_has_no_sum_while_a_range_is_lost() {
    let storage = Arc::new(MemoryStorage::default());
    let node = Node::on(storage.clone(), None);
    storage.lose(&crate::replica::lost::span_of(node.tree), Vec::new());
    assert_eq!(node.leaf_sum(), None);
}
