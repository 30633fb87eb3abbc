//! Gets commands past the holds of transactions, and carries out the calls of the machines in `src/quorum/transaction`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::Consensus;
use crate::machine::Machine as _;
use crate::net::transport::BoxFuture;
use crate::quorum::cas::messages::Decision;
use crate::quorum::transaction::finisher::{Effect, Ending, Finisher, Goal, MetHold};
use crate::quorum::transaction::ledger::{Call, CallResult, Participant};
use crate::ring::layout::ClusterMap;
use crate::ring::ledger::LEDGER;
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::holder::{Holder, Release, Token};
use crate::version::cas::receipts::Obstacle;

/// The pause before a write is tried again, while a running transaction holds its key.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(2);
/// A backup waits for many holds at once, so its pauses grow up to this. Each read of the ledger competes with the commit.
const BACKUP_ASKS_WITHIN: Duration = Duration::from_millis(16);

/// The failure of a request, after a step that it needed has failed. Whatever became of that step, the request has this outcome.
pub fn caused_by(step: Failure, applied: Applied) -> Failure {
    match (applied, &step.cause) {
        (Applied::Maybe, _) => Failure::with_text(Cause::TooFewAcks, step.problem()).in_doubt(),
        (Applied::No, Cause::TooFewAcks | Cause::InDoubt(_)) => {
            Failure::with_text(Cause::Unavailable, step.problem())
        }
        (Applied::No, _) => Failure { applied, ..step },
    }
}

fn outdated_map() -> Failure {
    Failure::with_text(Cause::Unavailable, "this node does not have the newest cluster map yet")
}

impl Consensus {
    /// Runs a command, on any node. If a transaction holds the key, a read follows rule 7 of `src/quorum/transaction/mod.rs`, and a
    /// write waits. It fails as [`Cause::Conflict`] if its time is nearly up, or at once if it must not wait.
    pub async fn run(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        command: Command,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let is_read = command == Command::Read;
        let mut is_in_doubt = false;
        let mut last_try = None;
        let mut first_holder = None;
        let failure = loop {
            let mut decision = self.dispatch(route, key, &command, &mut is_in_doubt, deadline).await?;
            let holder = match (decision.result.outcome, decision.result.found.hold.take()) {
                (Err(Obstacle::Held(holder)), _) => holder,
                (_, Some(hold)) if is_read && *first_holder.get_or_insert(hold.holder) == hold.holder => {
                    hold.holder
                }
                _ => return Ok(decision),
            };
            // A write with very little time would end as "may have been applied".
            let now = self.acceptor.clock.mono();
            let last_try = *last_try
                .get_or_insert(deadline.minus(Duration::from_micros(deadline.micros_since(now) / 5)));
            if now >= last_try || !(is_read || command.waits()) {
                break Failure::early(Cause::Conflict);
            }
            match self.finish(holder.token, self.goal_for(route, key, holder, is_read), deadline).await {
                Ok(Ending::Uncommitted) if is_read => return Ok(decision),
                Ok(Ending::Uncommitted) => sleep(ASK_AGAIN_AFTER).await,
                Ok(Ending::Done) => {}
                Err(failure) => break failure,
            }
        };
        Err(caused_by(failure, if is_in_doubt && !is_read { Applied::Maybe } else { Applied::No }))
    }

    /// Reads a key for a backup (rule 1 of `src/quorum/whole/mod.rs`). It waits for the first hold that it meets, like a write.
    /// A later one stays in the result.
    pub async fn read_decided(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let mut first_holder = None;
        loop {
            let decision = self.dispatch(route, key, &Command::Read, &mut false, deadline).await?;
            let holder = match decision.result.found.holder() {
                Some(holder) if *first_holder.get_or_insert(holder) == holder => holder,
                Some(_) | None => return Ok(decision),
            };
            let mut pause = ASK_AGAIN_AFTER;
            loop {
                if self.acceptor.clock.mono() + pause >= deadline {
                    return Err(Failure::early(Cause::Conflict));
                }
                let ending =
                    self.finish(holder.token, self.goal_for(route, key, holder, false), deadline).await;
                match ending.map_err(|failure| caused_by(failure, Applied::No))? {
                    Ending::Done => break,
                    Ending::Uncommitted => sleep(pause).await,
                }
                pause = BACKUP_ASKS_WITHIN.min(pause * 2);
            }
        }
    }

    fn goal_for(&self, route: &Route, key: &Key, holder: Holder, is_read: bool) -> Goal {
        let members = route.map.layout.members.iter().map(|member| member.id);
        Goal::Key(MetHold {
            key: Participant { keyspace: route.keyspace.id, key: key.clone() },
            attempt: holder.attempt,
            is_read,
            now: self.acceptor.clock.wall(),
            away: members.filter(|node| !self.is_reachable(*node) || self.links.is_silent(*node)).collect(),
        })
    }

    /// Runs a [`Finisher`].
    pub fn finish<'a>(
        self: &'a Arc<Self>,
        token: Token,
        goal: Goal,
        deadline: Mono,
    ) -> BoxFuture<'a, Result<Ending, Failure>> {
        Box::pin(async move {
            let mut machine = Finisher::new(token, goal);
            let mut effects = vec![Effect::Call(Call::Read)];
            loop {
                let result = match effects.pop().expect("each event has an effect") {
                    Effect::Call(call) => self.call(token, &call, deadline).await?,
                    Effect::End(ending) => return Ok(ending),
                };
                machine.checked_step(self.acceptor.clock.mono(), result, &mut effects);
            }
        })
    }

    /// Makes one call for the transaction with this token.
    pub async fn call(
        self: &Arc<Self>,
        token: Token,
        call: &Call,
        deadline: Mono,
    ) -> Result<CallResult, Failure> {
        let result = match call {
            Call::Read => {
                CallResult::of_read(&self.on_ledger(token, Command::Read, deadline).await?.result.found)
            }
            Call::Swap(swap) => {
                let write = Command::Write(swap.write(self.new_attempt()));
                swap.result(&self.on_ledger(token, write, deadline).await?.result)
            }
            Call::Release(keys, release) => {
                let results = join_all(keys.iter().map(|key| self.release(key, *release, deadline))).await;
                results.into_iter().collect::<Result<(), Failure>>()?;
                Some(CallResult::Released)
            }
        };
        result.ok_or_else(|| {
            Failure::with_text(Cause::Unavailable, "the record of a transaction can't be read")
        })
    }

    async fn on_ledger(
        self: &Arc<Self>,
        token: Token,
        command: Command,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let key = Key::new(token.0.to_vec(), Bytes::new())?;
        let route =
            Route::find(self.map_with_ledger(deadline).await?, LEDGER, &token.0).ok_or_else(outdated_map)?;
        self.dispatch(&route, &key, &command, &mut false, deadline).await
    }

    async fn release(
        self: &Arc<Self>,
        held: &Participant,
        release: Release,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let map = self.maps.current();
        if map.has_dropped(held.keyspace) {
            return Ok(());
        }
        let route = Route::of_key(map, held.keyspace, held.key.partition_key()).ok_or_else(outdated_map)?;
        self.dispatch(&route, &held.key, &Command::Release(release), &mut false, deadline).await.map(drop)
    }

    /// The current map. The ledger is fetched or created first, if that map lacks it.
    async fn map_with_ledger(&self, deadline: Mono) -> Result<Arc<ClusterMap>, Failure> {
        if self.maps.current().keyspace(LEDGER).is_none() {
            let left = Duration::from_micros(deadline.micros_since(self.acceptor.clock.mono()));
            let created =
                tokio::time::timeout(left, self.create_ledger()).await.map_err(|_| outdated_map())?;
            created.map_err(|failure| caused_by(failure, Applied::No))?;
        }
        Ok(self.maps.current())
    }

    fn create_ledger(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let _turn = self.ledger_turn.lock().await;
            let refusal = |why| {
                Failure::with_text(
                    Cause::Unavailable,
                    format!("the keyspace {LEDGER} can't be created now: {why}"),
                )
            };
            self.maps.change(&self.links, |map, _| map.with_ledger().map_err(refusal)).await
        })
    }
}
