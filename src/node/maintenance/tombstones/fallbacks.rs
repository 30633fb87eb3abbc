//! Asks all members again and again for the reports of `src/tombstone/fallbacks.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::parts::ReaperParts;
use crate::canary::{self, Canary};
use crate::node::hinted::members_of;
use crate::rpc::messages::status::AskHints;
use crate::tombstone::fallbacks::Reports;
use crate::types::ids::NodeId;
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::time::Mono;

/// What the last round of questions has found.
#[derive(Debug, Default)]
pub struct Fallbacks {
    /// See [`Reports::all_gone`].
    pub all_gone: Mono,
    /// The members that have not answered, or keep only copies.
    pub awaited: BTreeSet<NodeId>,
}

/// Whether the purge of a keyspace waits for the fallbacks. Any request may ask for a sloppy quorum, except in a `cas` keyspace.
pub(super) fn has_fallbacks(keyspace: &Keyspace) -> bool {
    let is_skipped = canary::is_on(Canary::FallbacksNotAwaited) || canary::is_on(Canary::OnlyCopiesAge);
    keyspace.conflicts != Conflicts::Cas && !is_skipped
}

impl ReaperParts {
    /// Runs for as long as the node does.
    pub(super) async fn ask_fallbacks(self: Arc<Self>) {
        let mut reports = Reports::default();
        loop {
            let members = members_of(&self.consensus.maps.current());
            reports.follow(&members);
            let asked_at = self.clock.mono();
            let answers = members.nodes.iter().map(async |node| match *node == self.me {
                true => Some(self.hints.answer()),
                false => self.consensus.links.ask(*node, AskHints, self.answer_within()).await.ok(),
            });
            let mut awaited = BTreeSet::new();
            for (node, answer) in members.nodes.iter().zip(join_all(answers).await) {
                if answer.as_ref().is_none_or(|answer| answer.only_copies() > 0) {
                    awaited.insert(*node);
                }
                if let Some(answer) = answer {
                    reports.hear(*node, asked_at, answer.report);
                }
            }
            *self.fallbacks.lock() = Fallbacks { all_gone: reports.all_gone(), awaited };
            tokio::time::sleep(self.times.spacing()).await;
        }
    }
}
