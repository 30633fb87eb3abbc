//! Asks the replicas whether a repeated `lww` write took effect before another version won. `src/quorum/inquiry.rs` has the rules. Only a
//! cluster below level 11 needs this.

use std::time::Duration;

use tokio::task::JoinSet;

use super::Coordinator;
use super::checked::CheckedWrite;
use crate::machine::Machine;
use crate::quorum::inquiry::{Event, Fate, Inquiry};
use crate::quorum::recall::Memory;
use crate::types::ids::RequestId;

impl Coordinator {
    pub(super) async fn fate(&self, write: &CheckedWrite<'_>, id: RequestId) -> Fate {
        let owners = &write.route.replicas.owners.nodes;
        let within = self.left(write.terms.deadline) / 2;
        let mut answers = JoinSet::new();
        for node in owners.iter().copied().filter(|node| *node != self.me) {
            let links = self.links.clone();
            let request = write.find_request(id, true, None);
            answers.spawn(async move {
                match links.ask_unless_silent(node, request, within, || true).await {
                    Ok(None) => Event::Unaware,
                    Ok(Some(entry)) => Event::Witness(entry.outcome.stamp),
                    Err(_) => Event::Failed,
                }
            });
        }
        let mut inquiry = Inquiry::new(owners.len());
        let mut effects = Vec::new();
        if owners.contains(&self.me) {
            let own = self.own_answer(write, id, within).await;
            inquiry.checked_step(self.clock.mono(), own, &mut effects);
        }
        while effects.is_empty() {
            let answer = answers.join_next().await.and_then(Result::ok).unwrap_or(Event::Failed);
            inquiry.checked_step(self.clock.mono(), answer, &mut effects);
        }
        effects[0]
    }

    async fn own_answer(&self, write: &CheckedWrite<'_>, id: RequestId, within: Duration) -> Event {
        let storage_key = write.key.storage_key.clone();
        let read = self
            .committer
            .read(within, move |committer, storage| committer.testify(storage, &storage_key, id));
        let is_whole = self.committer.request_memory(write.route.tree(), None) == Memory::Whole;
        match read.await {
            Ok(Ok((Event::Unaware, _))) if !is_whole => Event::Failed,
            Ok(Ok((answer, _))) => answer,
            Ok(Err(_)) | Err(_) => Event::Failed,
        }
    }
}
