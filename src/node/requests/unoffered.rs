//! Coordinates a write that makes no offers: one in a `siblings` keyspace, with a small `w`, or for fallbacks.
//!
//! Its coordinator makes the version alone. So if the write has a request id, it first asks whether an earlier attempt was carried out
//! (`src/quorum/recall.rs`), and makes the version only while that answer holds (`src/quorum/lease.rs`).
//!
//! A strict `lww` write comes here if it has no request id and the node has no room to give it one. It reads the newest stamp
//! of a majority, and draws a greater one. So its stamp is high enough, at the price of a round trip. But an attempt that has failed can
//! still replace a later write, if its coordinator's clock was ahead. A replica that is refilled answers no read, so while one is refilled and another
//! is down, such a write fails.
//!
//! Two attempts on two sides of a network partition can't know of each other, and make two versions. In a `siblings` keyspace the two count
//! as one version when the records merge, because they have the same request id.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Coordinator;
use super::checked::CheckedWrite;
use super::lease_driver::{self, LeaseDriver};
use super::put_news::PutEnd;
use crate::api::WriteDone;
use crate::quorum::lease::Lease;
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::RequestId;
use crate::types::limits::{RECALL_VALID, RETRY_DELAY};
use crate::types::time::Mono;
use crate::version::codec::ClientContext;
use crate::version::hlc::Stamp;

impl Coordinator {
    /// `alone_until` says until when this is the only attempt of the write, if the client has told that.
    pub(super) async fn coordinate_unoffered(
        self: &Arc<Self>,
        write: CheckedWrite<'_>,
        alone_until: Option<Mono>,
        lease: &mut Lease,
    ) -> Result<WriteDone, Failure> {
        // A stamp that is drawn before the recall can't get too late, so it needs no lease.
        if write.id.is_none() || write.is_strict() {
            return self.recall_and_put(write, alone_until, None).await;
        }
        let lease = LeaseDriver::begin(lease, &*self.clock, alone_until);
        tokio::select! {
            biased;
            done = self.recall_and_put(write, alone_until, Some(&lease)) => done,
            never = lease_driver::keep_renewing(&lease) => match never {},
        }
    }

    async fn recall_and_put(
        self: &Arc<Self>,
        write: CheckedWrite<'_>,
        alone_until: Option<Mono>,
        lease: Option<&LeaseDriver<'_>>,
    ) -> Result<WriteDone, Failure> {
        debug_assert!(write.id.is_none() || !write.is_strict(), "a strict write with an id makes offers");
        let mut put = write.put();
        if let Some(id) = write.id {
            put.turn = Some(self.take_turn(&write, id).await?);
        }
        let mut may_be_too_low = false;
        if write.is_strict() {
            let newest = Box::pin(self.newest_of_majority(&write)).await?;
            may_be_too_low = newest.is_none();
            put.drawn = Some(
                self.committer.draw(self.clock.wall(), write.seen.stamp.max(newest.unwrap_or_default())),
            );
        }
        if let Some(id) = write.id {
            let has_fallbacks = !write.plan.fallbacks.is_empty();
            put.write.lease = lease.map(|lease| lease.ask(self.recall_valid(write.route), has_fallbacks));
            let is_first = alone_until.is_some_and(|until| lease.is_some() || self.clock.mono() < until);
            if let Some(earlier) = self.earlier_attempt(&write, id, is_first).await? {
                return Box::pin(self.repeat(&write, id, earlier.outcome, Some(earlier.node))).await;
            }
            self.check_new(id, &write.seen)?;
        }
        let PutEnd::Stored(mut stored) = self.put(&write, put).await? else {
            unreachable!("only offers find an earlier attempt")
        };
        stored.done.sloppy |= may_be_too_low;
        Ok(self.acknowledge(write, stored))
    }

    /// Reads the newest stamp of a majority. A write with fallbacks goes on without it, and gets `None`.
    async fn newest_of_majority(
        self: &Arc<Self>,
        write: &CheckedWrite<'_>,
    ) -> Result<Option<Stamp>, Failure> {
        let has_fallbacks = !write.plan.fallbacks.is_empty();
        let deadline = write.terms.deadline;
        let stand_in_at = self.clock.mono() + write.plan.stand_in_after;
        let until = if has_fallbacks { deadline.min(stand_in_at) } else { deadline };
        match self.newest_stamp(write.route, &write.key, until).await {
            Ok(newest) => Ok(Some(newest)),
            Err(failure) if matches!(failure.cause, Cause::OwnersChanged(_)) => Err(failure),
            Err(_) if has_fallbacks => Ok(None),
            Err(failure) => {
                let unavailable =
                    self.unanswered(write.route, write.w, Cause::Unavailable, Applied::No, failure.silent);
                Err(Failure { refusals: failure.refusals, ..unavailable })
            }
        }
    }

    /// How long the answers about a request id are valid, from the time of the peer request. Distant nodes need more time for
    /// them.
    fn recall_valid(&self, route: &Route) -> Duration {
        let others = route.homes.iter().filter(|node| **node != self.me);
        let slowest = others.filter_map(|node| self.links.usual_answer_time(*node)).max();
        RECALL_VALID + slowest.unwrap_or_default() * 2
    }

    /// Refuses a new write if this node already remembers too many request ids, or if the client's context
    /// says that the write was carried out.
    pub(super) fn check_new(&self, id: RequestId, seen: &ClientContext) -> Result<(), Failure> {
        if self.metrics.requests_remembered.get() >= self.request_ids_max.load(Ordering::Relaxed) {
            return Err(Failure::early(Cause::Overloaded(RETRY_DELAY)));
        }
        if seen.dots.has_request(id) {
            let problem = "is covered by the context: the write was carried out, and is not remembered";
            return Err(Failure::from(Invalid::new("request_id", problem)).in_doubt());
        }
        Ok(())
    }
}
