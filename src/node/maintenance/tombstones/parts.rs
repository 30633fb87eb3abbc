//! What the purge uses of its node, and the task that keeps the probations going.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::canary::{self, Canary};
use crate::net::transport::BoxFuture;
use crate::node::admission::Admission;
use crate::node::cluster::site_marks::KnownMarks;
use crate::node::consensus::Consensus;
use crate::node::hinted::Hints;
use crate::node::host::env::Clock;
use crate::node::store::Committer;
use crate::ring::route::Route;
use crate::tombstone::probation::{Now, PurgeTimes};
use crate::types::error::Failure;
use crate::types::ids::NodeId;
use crate::types::key::Key;
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::time::Mono;
use crate::version::cas::version::Register;

/// The longest time that a peer may take for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Reads the decided register of a `cas` key, with its hold.
pub type ReadWithHold =
    Box<dyn Fn(Route, Key, Mono) -> BoxFuture<'static, Result<Register, Failure>> + Send + Sync>;

/// What the members have last reported (`fallbacks.rs`).
#[derive(Debug, Default)]
pub struct Fallbacks {
    /// The hints that fallbacks had at this moment are gone.
    pub all_gone: Mono,
    /// The members that have not answered, or whose only copies are not known to be gone.
    pub awaited: BTreeSet<NodeId>,
}

/// Whether the purge of a keyspace waits for the fallbacks. Any request may ask for a sloppy quorum, except in a `cas` keyspace.
pub(super) fn has_fallbacks(keyspace: &Keyspace) -> bool {
    let is_skipped = canary::is_on(Canary::FallbacksNotAwaited) || canary::is_on(Canary::OnlyCopiesAge);
    keyspace.conflicts != Conflicts::Cas && !is_skipped
}

pub struct ReaperParts {
    pub me: NodeId,
    pub committer: Committer,
    /// It decides the tombstones of `cas` keyspaces, and knows the cluster map and the other nodes.
    pub consensus: Arc<Consensus>,
    pub read_with_hold: ReadWithHold,
    /// The marks of the other sites. A tombstone is purged only when all of them have it.
    pub sites: Arc<KnownMarks>,
    pub hints: Arc<Hints>,
    pub fallbacks: Mutex<Fallbacks>,
    pub admission: Arc<Admission>,
    pub clock: Arc<dyn Clock>,
    pub times: PurgeTimes,
}

impl ReaperParts {
    /// After this time a peer refuses a request.
    pub(super) fn answer_within(&self) -> Duration {
        ANSWER_WITHIN.min(self.times.message_age)
    }

    /// Runs for as long as the node does. It runs beside the purge, because other leaders must not wait while this one waits for an answer.
    pub async fn keep_probations(self: Arc<Self>) {
        let mut maps = self.consensus.maps.watch();
        loop {
            let map = maps.borrow_and_update().clone();
            let mirrored =
                Vec::from_iter(map.keyspaces.iter().map(|keyspace| self.sites.mirrored(keyspace.id)));
            let cutoff = self.times.cutoff(self.clock.wall_range().earliest);
            let all_gone = self.fallbacks.lock().all_gone;
            {
                // A probation must not count from before the moment when it hears of writes.
                let mut probations = self.committer.probations().lock();
                let (mono, wall) = (self.clock.mono(), self.clock.wall());
                let mut keyspaces = BTreeMap::new();
                for (keyspace, mirrored) in map.keyspaces.iter().zip(mirrored) {
                    let hints_gone = if has_fallbacks(keyspace) { all_gone } else { mono };
                    keyspaces.insert(keyspace.id, (Now { mono, wall, cutoff, hints_gone }, mirrored));
                }
                probations.advance(&keyspaces);
            }
            tokio::select! {
                biased;
                changed = maps.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(self.times.spacing()) => {}
            }
        }
    }
}
