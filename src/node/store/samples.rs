//! The parts of a commit thread, for tests.

use std::sync::Arc;

use tokio::sync::watch;

use super::writer::Parts;
use crate::antientropy::forest::Forest;
use crate::node::host::env::SystemClock;
use crate::replica::mint::Minter;
use crate::replica::partition_copies::PartitionCopies;
use crate::replica::quarantine::Quarantine;
use crate::replica::stamp_cache::StampCache;
use crate::ring::layout::ClusterMap;
use crate::storage::Storage;
use crate::tombstone::probation::PurgeTimes;
use crate::types::ids::{Incarnation, NodeId};
use crate::types::limits::{CLOCK_SKEW_DEFAULT, MESSAGE_AGE_MAX, TOMBSTONE_GRACE_DEFAULT};
use crate::types::policy::Durability;
use crate::types::time::WallMs;
use crate::version::hlc::{Hlc, Stamp};

/// What the node 1 needs for its commit thread if it is new, and syncs each write.
pub fn parts(storage: Arc<dyn Storage>, map: watch::Receiver<Arc<ClusterMap>>) -> Parts {
    let clock = Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT);
    let me = NodeId(1);
    let known = map.borrow().clone();
    let copies = PartitionCopies::load(&*storage, me, known, WallMs(0)).expect("readable");
    Parts {
        storage,
        minter: Minter::new(me, Incarnation(1), clock, 0),
        forest: Forest::default(),
        quarantine: Quarantine::default(),
        copies,
        refill: Arc::default(),
        stamps: StampCache::new(1 << 20),
        durability: Durability::Always,
        purge_times: PurgeTimes { grace: TOMBSTONE_GRACE_DEFAULT, message_age: MESSAGE_AGE_MAX },
        clock: Arc::new(SystemClock::default()),
        metrics: Arc::default(),
        map,
        shards: 1,
    }
}
