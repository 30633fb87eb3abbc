//! Which answers a query needs (rule 7 of `src/quorum/query.rs`). Working that out for all partitions takes long, so the
//! last results are kept.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::quorum::query::Need;
use crate::ring::route::Route;
use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, MapVersion, PartitionId};
use crate::types::policy::Level;

const RESULTS_KEPT: usize = 16;

/// All that a result depends on.
type Asked = (MapVersion, KeyspaceId, Option<Level>);

pub(super) fn of_partition(
    route: &Route,
    partition: PartitionId,
    r: Option<Level>,
) -> Result<Vec<Need>, Invalid> {
    Need::of(
        partition,
        route.map.replicas(&route.keyspace, partition).expect("the map has this partition"),
        r,
    )
}

/// The newest result comes first.
#[derive(Debug, Default)]
pub struct KnownNeeds(Mutex<VecDeque<(Asked, Vec<Need>)>>);

impl KnownNeeds {
    pub(super) fn of_keyspace(&self, route: &Route, r: Option<Level>) -> Result<Vec<Need>, Invalid> {
        let asked = (route.map.version, route.keyspace.id, r);
        if let Some((_, needs)) = self.0.lock().iter().find(|(known, _)| *known == asked) {
            return Ok(needs.clone());
        }
        let each: Result<Vec<_>, _> =
            route.map.partitions.all().map(|at| of_partition(route, at, r)).collect();
        let needs = Need::merged(each?.concat());
        let mut known = self.0.lock();
        known.truncate(RESULTS_KEPT - 1);
        known.push_front((asked, needs.clone()));
        Ok(needs)
    }
}
