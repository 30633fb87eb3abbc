//! Gets commands past the holds of transactions, and carries out the calls of the machines in `src/quorum/transaction`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use super::Consensus;
use crate::machine::Machine as _;
use crate::net::transport::BoxFuture;
use crate::quorum::cas::messages::Decision;
use crate::quorum::transaction::finisher::{Effect, Ending, Finisher, Goal, MetHold};
use crate::quorum::transaction::ledger::{Call, CallResult, Participant};
use crate::quorum::transaction::{InTheWay, hold_in_the_way};
use crate::ring::layout::ClusterMap;
use crate::ring::ledger::LEDGER;
use crate::ring::route::Route;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::key::Key;
use crate::types::limits::{HOLD_LOOK, RETRY_DELAY, TRANSACTION_WIDTH};
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::holder::{Holder, Release, RunBy, Token};
use crate::version::cas::receipts::Obstacle;

/// The pause before a write is tried again, while a running transaction holds its key.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(2);
/// The same while its outbox is full. A filer needs three rounds to make room.
const ASK_FOR_ROOM_AFTER: Duration = Duration::from_millis(10);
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

/// The failure of a write that has waited in vain for room in the outbox of its key.
pub fn throttled() -> Failure {
    let text = "the key's earlier changes are not in the keyspace's history yet: the key is written too fast, or the \
                history lacks a majority or room on the disks (see `quoral status`)";
    Failure::with_text(Cause::Overloaded(RETRY_DELAY), text)
}

fn outdated_map() -> Failure {
    Failure::with_text(Cause::Unavailable, "this node does not have the newest cluster map yet")
}

/// A write with very little time would end as "may have been applied".
fn last_try_before(deadline: Mono, now: Mono) -> Mono {
    deadline.minus(Duration::from_micros(deadline.micros_since(now) / 5))
}

impl Consensus {
    /// Runs a command, on any node. If a transaction holds the key, a read follows rule 7 of `src/quorum/transaction/mod.rs`, and a
    /// write waits. It fails as [`Cause::Conflict`] if its time is nearly up. A write also waits for a full outbox, and then
    /// fails as [`throttled`].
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
        let failure = loop {
            let mut decision = self.dispatch(route, key, &command, &mut is_in_doubt, deadline).await?;
            let now = self.acceptor.clock.mono();
            if let Err(Obstacle::OutboxFull(log)) = decision.result.outcome {
                // The report of the last write may have been lost with its filer.
                self.unfiled.add(log, route.partition, key.clone());
                if now + ASK_FOR_ROOM_AFTER >= *last_try.get_or_insert(last_try_before(deadline, now)) {
                    self.acceptor.metrics.history.throttled_writes.inc();
                    break throttled();
                }
                sleep(ASK_FOR_ROOM_AFTER).await;
                continue;
            }
            let found = &decision.result.found;
            let in_the_way = match decision.result.outcome {
                Err(Obstacle::Held(holder)) => Some(InTheWay { holder, must_end: true }),
                _ if is_read && found.hold.is_some() => {
                    hold_in_the_way(found, last_try.is_some(), self.acceptor.clock.wall_range().earliest)
                }
                _ => None,
            };
            let Some(InTheWay { holder, must_end }) = in_the_way else {
                decision.result.found.hold = None;
                return Ok(decision);
            };
            if now >= *last_try.get_or_insert(last_try_before(deadline, now)) {
                break Failure::early(Cause::Conflict);
            }
            match self.finish(holder.token, Goal::Key(self.met(route, key, holder, must_end)), deadline).await
            {
                // A write has waited at its coordinator already.
                Ok(Ending::Uncommitted) if must_end => {
                    sleep(if is_read { HOLD_LOOK } else { ASK_AGAIN_AFTER }).await
                }
                Ok(Ending::Uncommitted | Ending::Done) => {}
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
        let mut pause = ASK_AGAIN_AFTER;
        loop {
            // The key is read each time, because a runner may drop its hold without a word to the ledger.
            let decision = self.dispatch(route, key, &Command::Read, &mut false, deadline).await?;
            let holder = match decision.result.found.holder() {
                Some(holder) if *first_holder.get_or_insert(holder) == holder => holder,
                Some(_) | None => return Ok(decision),
            };
            if self.acceptor.clock.mono() + pause >= deadline {
                return Err(Failure::early(Cause::Conflict));
            }
            let ending =
                self.finish(holder.token, Goal::Key(self.met(route, key, holder, true)), deadline).await;
            if ending.map_err(|failure| caused_by(failure, Applied::No))? == Ending::Uncommitted {
                sleep(pause).await;
                pause = BACKUP_ASKS_WITHIN.min(pause * 2);
            }
        }
    }

    /// Whether the process that runs an attempt is dead, hangs or is cut off.
    pub fn is_gone(&self, run_by: &RunBy) -> bool {
        !self.answers(run_by.node) || self.links.process_of(run_by.node) != Some(run_by.process)
    }

    /// What a [`Finisher`] must know about a hold.
    pub fn met(&self, route: &Route, key: &Key, holder: Holder, may_abort: bool) -> MetHold {
        let members = route.map.layout.members.iter().map(|member| member.id);
        let away = match holder.run_by {
            Some(run_by) => self.is_gone(&run_by).then_some(run_by.node).into_iter().collect(),
            None => members.filter(|node| !self.answers(*node)).collect(),
        };
        let key = Participant { keyspace: route.keyspace.id, key: key.clone() };
        MetHold { key, holder, may_abort, now: self.acceptor.clock.wall(), away }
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
                    Effect::Call(call) => self.call(token, &call, &mut false, deadline).await?,
                    Effect::End(ending) => return Ok(ending),
                };
                machine.checked_step(self.acceptor.clock.mono(), result, &mut effects);
            }
        })
    }

    /// Makes one call for the transaction with this token. `is_in_doubt` is set if a swap may still take effect after its result.
    pub async fn call(
        self: &Arc<Self>,
        token: Token,
        call: &Call,
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<CallResult, Failure> {
        let result = match call {
            Call::Read => CallResult::of_read(
                &self.on_ledger(token, Command::Read, &mut false, deadline).await?.result.found,
            ),
            Call::Swap(swap) => {
                let write = Command::Write(swap.write(self.new_attempt(deadline)));
                let decision = self.on_ledger(token, write, is_in_doubt, deadline).await;
                let result = decision.map(|decision| swap.result(&decision.result));
                *is_in_doubt |=
                    result.as_ref().map_or_else(|failure| failure.applied == Applied::Maybe, Option::is_none);
                result?
            }
            Call::Release(keys, release) => {
                // The greatest keys come first, so that a transaction which waits for a small one then finds the others free.
                let releases = (0..keys.len()).rev().map(|at| self.release(&keys[at], *release, deadline));
                let results: Vec<_> =
                    stream::iter(releases).buffer_unordered(TRANSACTION_WIDTH).collect().await;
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
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let key = Key::new(token.0.to_vec(), Bytes::new())?;
        let route =
            Route::find(self.map_with_ledger(deadline).await?, LEDGER, &token.0).ok_or_else(outdated_map)?;
        self.dispatch(&route, &key, &command, is_in_doubt, deadline).await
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
    pub async fn map_with_ledger(&self, deadline: Mono) -> Result<Arc<ClusterMap>, Failure> {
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
