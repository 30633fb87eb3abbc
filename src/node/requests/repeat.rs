//! Acknowledges a write that an earlier attempt has stored.
//!
//! A repeated write makes no new version. It is acknowledged when `w` replicas hold the earlier version, or
//! one that has replaced it. That is a read which writes back what it finds.
//!
//! An attempt of a sloppy `lww` write may have stored a stamp to which no majority had consented. So if another version has won, that may be a
//! write which had ended earlier, and the answer says `sloppy`.

use std::sync::Arc;

use super::Coordinator;
use super::checked::CheckedWrite;
use super::context::context_of_write;
use super::read_driver::Repairs;
use super::readings::KeyReading;
use super::session::RequestSession;
use crate::api::WriteDone;
use crate::quorum::page::Single;
use crate::quorum::read;
use crate::replica::requests::WriteOutcome;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{NodeId, RequestId};
use crate::types::policy::{Conflicts, Level};
use crate::version::record::Record;
use crate::version::session::Floor;

impl Coordinator {
    /// Brings the version with this outcome, or a newer one, to `w` replicas. `holder` is a node that probably has it.
    pub(super) async fn repeat(
        self: &Arc<Self>,
        write: &CheckedWrite<'_>,
        id: RequestId,
        outcome: WriteOutcome,
        holder: Option<NodeId>,
    ) -> Result<WriteDone, Failure> {
        let CheckedWrite { route, w, .. } = *write;
        self.metrics.requests_repeated.inc();
        let mut done = self.spread(write, id, outcome, holder, w).await?;
        // Another write can have the very same stamp. Then the ids of their nodes decide, and only a replica that has this write knows its node.
        if let Some(Record::Lww(winner)) = done.answer.as_deref()
            && winner.request != Some(id)
            && winner.stamp == outcome.stamp
        {
            done = self.spread(write, id, outcome, holder, u8::MAX).await?;
        }
        // Fallbacks that have no hint for the key answer as well, but they hold nothing.
        if done.holders < u32::from(w) {
            return Err(Failure { received: done.holders, ..self.unknown_fate(write) });
        }
        // What fallbacks hold is not on any home replica yet.
        let is_known = done.answer.is_some() && !done.sloppy && route.replicas.second.is_none();
        let holders = if is_known { done.holders } else { 0 };
        let session =
            write.token.clone().map(|token| token.read(self.clock.wall(), done.answer.as_deref(), holders));
        let is_replaced =
            matches!(done.answer.as_deref(), Some(Record::Lww(winner)) if winner.request != Some(id));
        Ok(WriteDone {
            context: context_of_write(write.seen.clone(), outcome, Some(id)),
            w: w.into(),
            acks: done.holders,
            sloppy: done.sloppy || (write.is_sloppy && is_replaced),
            stamp: outcome.stamp.0,
            session: session.unwrap_or_default(),
            clock: None,
            conditional: None,
        })
    }

    /// Reads the key from at least `answers` replicas of each list, until it finds the write or a newer one. Writes that back to `w` replicas.
    async fn spread(
        self: &Arc<Self>,
        write: &CheckedWrite<'_>,
        id: RequestId,
        outcome: WriteOutcome,
        holder: Option<NodeId>,
        answers: u8,
    ) -> Result<read::Done<Single>, Failure> {
        let CheckedWrite { route, w, terms, .. } = *write;
        // The client's session may have seen more than this write. Then the answer must contain that too.
        let need = write.token.as_ref().map(RequestSession::need).unwrap_or_default();
        let answers = answers.max(need.answers.min(route.n()));
        let mut plan =
            self.read_plan(route, Some(Level::One), answers, &write.plan.fallbacks, terms.deadline)?;
        // A fallback that remembers the write may have delivered its hint already, and then it has no record.
        if let Some(holder) = holder
            && route.homes.contains(&holder)
        {
            plan.candidates.retain(|other| *other != holder);
            plan.candidates.insert(0, holder);
        }
        plan.holders = w;
        if let (Some(second), Some(list)) = (&mut plan.second, &route.replicas.second) {
            second.holders = list.w(terms.level)?;
            second.r = second.r.max(second.holders);
        }
        let floor = match (route.keyspace.conflicts, outcome.dot) {
            // It is not known any more which node has stamped the version, so the lowest node id stands for
            // it.
            (Conflicts::Lww, _) => Some(Floor::Lww(outcome.stamp, NodeId(0))),
            (Conflicts::Siblings, Some(dot)) => Some(Floor::Siblings(vec![(dot, Some(id))])),
            (Conflicts::Siblings, None) | (Conflicts::Cas, _) => None,
        };
        plan.floor = match (floor, need.floor) {
            (Some(write), Some(session)) => Some(write.and(session)),
            (one, other) => one.or(other),
        };
        let reading = KeyReading { is_repeat: true, ..self.key_reading(route, write.key.clone(), false) };
        // The first attempt was stored, so the outcome is in doubt if this fails.
        self.read(plan, reading, Repairs::Always).await.map_err(Failure::in_doubt)
    }

    /// The failure of a repeated write of which it can't be said whether it has taken effect.
    fn unknown_fate(&self, write: &CheckedWrite<'_>) -> Failure {
        self.unanswered(write.route, write.w, Cause::TooFewAcks, Applied::Maybe, write.route.homes.to_vec())
    }
}
