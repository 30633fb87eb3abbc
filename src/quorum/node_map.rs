//! A map for the few nodes that one request asks. It has the order of a `BTreeMap`, but usually needs no allocation.

use smallvec::SmallVec;

use crate::types::ids::NodeId;

/// A value for each of a few nodes, sorted by node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct NodeMap<V>(SmallVec<[(NodeId, V); 3]>);

impl<V> NodeMap<V> {
    pub fn new() -> NodeMap<V> {
        NodeMap(SmallVec::new())
    }

    fn position(&self, node: &NodeId) -> Result<usize, usize> {
        self.0.binary_search_by_key(node, |(node, _)| *node)
    }

    pub fn insert(&mut self, node: NodeId, value: V) {
        match self.position(&node) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => self.0.insert(at, (node, value)),
        }
    }

    pub fn remove(&mut self, node: &NodeId) {
        self.0.retain(|(other, _)| other != node);
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    pub fn contains_key(&self, node: &NodeId) -> bool {
        self.position(node).is_ok()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &V)> {
        self.0.iter().map(|(node, value)| (node, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &NodeId> {
        self.0.iter().map(|(node, _)| node)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn it_behaves_like_a_btree_map(changes in prop::collection::vec((0..6_u64, any::<Option<u8>>()), 0..30)) {
            let mut map = NodeMap::new();
            let mut model = BTreeMap::new();
            for (node, value) in changes {
                let node = NodeId(node);
                if let Some(value) = value {
                    map.insert(node, value);
                    model.insert(node, value);
                } else {
                    map.remove(&node);
                    model.remove(&node);
                }
                prop_assert!(map.iter().eq(&model));
                prop_assert_eq!((map.len(), map.contains_key(&node)), (model.len(), value.is_some()));
            }
        }
    }
}
