//! Tells the DynamoDB front end what it can't read from this node's cluster map.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::clients::NodeService;
use crate::api::TableHandler;
use crate::net::transport::BoxFuture;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::types::error::Failure;
use crate::types::ids::{KeyspaceId, NodeId};
use crate::types::sizes::KeyspaceSize;

/// Whether these nodes are a majority of the owners in each partition of the route's keyspace.
fn are_enough(route: &Route, nodes: &BTreeSet<NodeId>) -> bool {
    let has_majority = |list: &OwnerList| {
        2 * list.nodes.iter().filter(|node| nodes.contains(node)).count() > list.nodes.len()
    };
    route
        .map
        .partitions
        .all()
        .all(|partition| route.in_partition(partition).replicas.lists().all(has_majority))
}

impl TableHandler for NodeService {
    fn fetch_map(&self) -> BoxFuture<'_, Arc<ClusterMap>> {
        Box::pin(self.maps.newest(&self.coordinator.links))
    }

    fn decided_map(&self) -> BoxFuture<'_, Result<Arc<ClusterMap>, Failure>> {
        Box::pin(self.history.decided_map())
    }

    fn size_of(&self, keyspace: KeyspaceId) -> BoxFuture<'_, KeyspaceSize> {
        Box::pin(self.standing.size_of(keyspace))
    }

    fn index_sizes(&self, table: KeyspaceId, size: KeyspaceSize) -> BTreeMap<String, KeyspaceSize> {
        self.standing.samples.borrow().get(&table).map(|sample| sample.indexes_in(size)).unwrap_or_default()
    }

    fn building_indexes(&self, map: Arc<ClusterMap>, table: KeyspaceId) -> BoxFuture<'_, BTreeSet<String>> {
        Box::pin(async move {
            let mut building = BTreeSet::new();
            let Some(indexes) = map.modes.indexes.get(&table) else { return building };
            let Some(route) = Route::of_key(map.clone(), table, &[]) else { return building };
            let answers = self.builds(&map).await;
            for (id, index) in indexes {
                let mut finished = BTreeSet::new();
                let mut is_any_building = false;
                for (member, (_, builds)) in map.layout.members.iter().zip(&answers) {
                    let Ok(builds) = builds else { continue };
                    if builds.get(id).is_some_and(|build| build.partitions >= map.partitions.count()) {
                        finished.insert(member.id);
                    } else {
                        is_any_building = true;
                    }
                }
                if is_any_building && !are_enough(&route, &finished) {
                    building.insert(index.name.clone());
                }
            }
            building
        })
    }
}
