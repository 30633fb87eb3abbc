//! Completes the result of a write that was sent more than once, from the annexes that the replicas keep
//! (`src/version/cas/annex.rs`). The coordinator of a repeat finds only a receipt, or not even that on a busy key.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::Consensus;
use crate::replica::promises::KeyHash;
use crate::ring::route::Route;
use crate::rpc::messages::cas::AskAnnexes;
use crate::storage::schema;
use crate::types::error::{Applied, Failure};
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::cas::annex::Topic;
use crate::version::cas::command::{CasWrite, Command, CommandResult, Mutation};
use crate::version::cas::receipts::Obstacle;

impl Consensus {
    /// Runs a write as [`Consensus::run`] does. The result stays incomplete only if no replica that answers has the rest.
    /// `write` is as its client has sent it, and `is_in_doubt` says whether an earlier call with it may have taken effect.
    pub async fn write(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        write: &CasWrite,
        is_in_doubt: bool,
        deadline: Mono,
    ) -> Result<CommandResult, Failure> {
        let mut sent = write.clone();
        sent.attempt.is_first &= !is_in_doubt;
        let mut result = self.run(route, key, Command::Write(sent), deadline).await?.result;
        if result.outcome == Err(Obstacle::Forgotten) {
            let topic = Topic::outcome_of(write.attempt.id, write.fingerprint());
            result =
                Box::pin(self.look_up(route, key, topic, deadline)).await.ok().flatten().unwrap_or(result);
        }
        Ok(self.with_details(route, key, write, result, deadline).await)
    }

    /// Steps 1 and 2 of `src/version/cas/retry.rs`. The outcome is [`Obstacle::Forgotten`] if no earlier attempt of `write` is known.
    pub async fn recall(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        write: &CasWrite,
        deadline: Mono,
    ) -> Result<CommandResult, Failure> {
        let id = write.attempt.id;
        let mut result = self.dispatch(route, key, &Command::Recall(id), &mut false, deadline).await?.result;
        if result.outcome == Err(Obstacle::Forgotten) {
            let topic = Topic::outcome_of(id, write.fingerprint());
            result = self.look_up(route, key, topic, deadline).await?.unwrap_or(result);
        }
        Ok(self.with_details(route, key, write, result, deadline).await)
    }

    async fn with_details(
        &self,
        route: &Route,
        key: &Key,
        write: &CasWrite,
        result: CommandResult,
        deadline: Mono,
    ) -> CommandResult {
        // The protocol promises a client that repeats a get-and-touch what the key holds now.
        let wants_details = write.attempt.is_first || write.mutation != Mutation::GetAndTouch;
        if wants_details
            && !result.has_details()
            && let Ok(outcome) = result.outcome
            && let Some(topic) = Topic::details_of(write, outcome)
            && let Ok(Some(whole)) = Box::pin(self.look_up(route, key, topic, deadline)).await
        {
            return whole;
        }
        result
    }

    /// Each entry of an annex is true, so the first one that any replica has is taken. A decided annex has reached a majority, so
    /// `None` needs the answers of one.
    async fn look_up(
        &self,
        route: &Route,
        key: &Key,
        topic: Topic,
        deadline: Mono,
    ) -> Result<Option<CommandResult>, Failure> {
        let keyspace = route.keyspace.id;
        let hash = KeyHash::of(&schema::record_key(route.partition, keyspace, key));
        let own = self.acceptor.annexes.lock().find(hash, topic);
        if own.is_some() {
            return Ok(own);
        }
        let left = Duration::from_micros(deadline.micros_since(self.acceptor.clock.mono()));
        let heard = AtomicU8::new(route.homes.contains(&self.me).into());
        let has_majority = || heard.load(Ordering::Relaxed) >= route.replicas.owners.quorum.usual().w;
        let mut answers = FuturesUnordered::new();
        for node in route.homes.iter().filter(|node| **node != self.me) {
            answers.push(self.links.ask_unless_silent(
                *node,
                AskAnnexes { keyspace, key: key.clone(), topic },
                left,
                has_majority,
            ));
        }
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Some(result)) => return Ok(Some(result)),
                Ok(None) => _ = heard.fetch_add(1, Ordering::Relaxed),
                Err(_) => {}
            }
        }
        if !has_majority() {
            return Err(self.no_majority(route, Applied::No));
        }
        Ok(None)
    }
}
