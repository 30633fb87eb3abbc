//! Restores keyspaces from their histories, as they were at one moment. `src/history/cut.rs` says how.

use crate::ring::layout::ClusterMap;
pub use crate::ring::new_restore::{RestoreError, RestoreOf, RestoreRequest};
use crate::ring::restores::Part;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::types::time::WallMs;

/// A restore whose targets are still closed. The cluster forgets a restore when it opens them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreView {
    /// The version of the cluster map that began it.
    pub id: u64,
    pub at: WallMs,
    pub began: WallMs,
    /// The name of each source, with that of its target.
    pub keyspaces: Vec<(String, String)>,
    /// The partitions of all sources together.
    pub partitions: u64,
    /// When all partitions are copied, the changes since `at` are undone.
    pub copied_partitions: u64,
    pub copied_items: u64,
    pub read_changes: u64,
    /// Why it can never end. Its targets then stay closed until they are dropped.
    pub problem: Option<String>,
}

impl RestoreView {
    /// `None` if the map has no such restore.
    pub fn of(map: &ClusterMap, id: MapVersion) -> Option<RestoreView> {
        let restore = map.modes.restores.get(&id)?;
        let names = |(target, part): (&KeyspaceId, &Part)| {
            Some((part.source.clone(), map.keyspace_by_id(*target)?.name.clone()))
        };
        let sum = |of: fn(&Part) -> u64| restore.parts.values().map(of).sum::<u64>();
        Some(RestoreView {
            id: id.0,
            at: restore.at,
            began: restore.began,
            keyspaces: restore.parts.iter().filter_map(names).collect(),
            partitions: u64::from(map.partitions.count()) * restore.parts.len() as u64,
            copied_partitions: sum(|part| part.copied_partitions.into()),
            copied_items: sum(|part| part.copied_items),
            read_changes: sum(|part| part.read_changes),
            problem: map.restore_problem(restore),
        })
    }
}
