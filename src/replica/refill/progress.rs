//! Reports how far a refill is, and which requests the node refuses meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Refill, RefillView, State};
use crate::ring::layout::ClusterMap;
use crate::ring::preflist::{homes, with_same_homes};
use crate::ring::served::{Gap, Gaps};
use crate::types::ids::{KeyspaceId, NodeId, PartitionId, TreeId};
use crate::types::policy::{Conflicts, Keyspace};

/// The partitions of which a node is a home replica, each with the other home replicas.
type Owned = BTreeMap<PartitionId, Vec<NodeId>>;

/// Calls `visit` for each keyspace. The home replicas are looked up only once for all keyspaces that have the same ones.
fn for_each_keyspace(map: &ClusterMap, me: NodeId, mut visit: impl FnMut(&Keyspace, &Owned)) {
    for group in with_same_homes(map) {
        let all = map.partitions.all().map(|partition| (partition, homes(map, group[0], partition)));
        let mut owned: Owned = all.filter(|(_, homes)| homes.contains(&me)).collect();
        owned.values_mut().for_each(|homes| homes.retain(|home| *home != me));
        group.into_iter().for_each(|keyspace| visit(keyspace, &owned));
    }
}

impl State {
    /// Those of the `owned` partitions of a keyspace that are not back yet.
    fn missing<'a>(
        &'a self,
        keyspace: KeyspaceId,
        owned: &'a Owned,
    ) -> impl Iterator<Item = (&'a PartitionId, &'a Vec<NodeId>)> {
        let done = self.stored.as_ref().and_then(|stored| stored.done.get(&keyspace));
        owned.iter().filter(move |(partition, _)| done.is_none_or(|done| !done.contains(partition)))
    }
}

impl Refill {
    /// How far the refill of this node is; `None` if the node is not being refilled.
    pub fn view(&self, map: &ClusterMap, me: NodeId) -> Option<RefillView> {
        let state = self.state.lock();
        if !state.is_filling() {
            return None;
        }
        let mut view = RefillView { records: state.records, ..RefillView::default() };
        for_each_keyspace(map, me, |keyspace, owned| {
            view.trees += owned.len() as u64;
            view.done += owned.len() as u64;
            for (partition, others) in state.missing(keyspace.id, owned) {
                view.done -= 1;
                let taken = state.taken.get(&TreeId { partition: *partition, keyspace: keyspace.id });
                view.waits_for.extend(others.iter().filter(|home| taken.is_none_or(|by| !by.contains(home))));
            }
        });
        Some(view)
    }

    /// Where this node refuses reads (rule 1) and writes (rule 4).
    pub fn gaps(&self, map: &ClusterMap, me: NodeId) -> Gaps {
        let state = self.state.lock();
        let mut gaps = Gaps::new();
        if !state.is_filling() {
            return gaps;
        }
        let mut distinct: BTreeSet<Arc<Gap>> = BTreeSet::new();
        for_each_keyspace(map, me, |keyspace, owned| {
            let missing = || state.missing(keyspace.id, owned);
            let unheard =
                missing().filter(|(_, others)| others.iter().any(|home| !state.heard.contains_key(home)));
            let unwritable = match keyspace.conflicts {
                Conflicts::Lww => unheard.map(|(partition, _)| *partition).collect(),
                Conflicts::Siblings => BTreeSet::new(),
                Conflicts::Cas => missing().map(|(partition, _)| *partition).collect(),
            };
            let gap = Gap { unreadable: missing().map(|(partition, _)| *partition).collect(), unwritable };
            if !gap.unreadable.is_empty() {
                let gap = distinct.get(&gap).cloned().unwrap_or_else(|| Arc::new(gap));
                distinct.insert(gap.clone());
                gaps.insert(keyspace.id, gap);
            }
        });
        gaps
    }
}
