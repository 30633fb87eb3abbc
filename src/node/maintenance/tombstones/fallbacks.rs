//! Asks all members again and again for the reports of `src/hinted/reports.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::parts::{Fallbacks, ReaperParts};
use crate::hinted::reports::Reports;
use crate::node::hinted::members_of;
use crate::rpc::messages::status::AskHints;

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
                if answer
                    .as_ref()
                    .is_none_or(|answer| answer.report.is_some_and(|report| report.holds_up_purges()))
                {
                    awaited.insert(*node);
                }
                if let Some(report) = answer.and_then(|answer| answer.report) {
                    reports.hear(*node, asked_at, report);
                }
            }
            *self.fallbacks.lock() = Fallbacks { all_gone: reports.all_gone(), awaited };
            tokio::time::sleep(self.times.spacing()).await;
        }
    }
}
