//! Brings a command to the coordinator of its key, which `src/quorum/cas/dispatch.rs` chooses. Writes wait there for holds to end.
//!
//! Invariant: once an attempt of a write may have taken effect, later ones are marked as repeats, and no failure says "not applied".

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::Consensus;
use super::knowledge::OwnKnowledge;
use super::queues::Undecided;
use crate::machine::Machine as _;
use crate::node::host::tasks::results_of;
use crate::node::host::trace::Trace;
use crate::node::peers::ask::AskError;
use crate::node::peers::refusals::Refusals;
use crate::quorum::cas::dispatch::{Dispatch, Effect, Event, Plan};
use crate::quorum::cas::messages::{Arrival, Decision};
use crate::quorum::forward::{self, ForwardOutcome};
use crate::ring::route::Route;
use crate::rpc::messages::Reason;
use crate::rpc::messages::cas::Propose;
use crate::rpc::messages::owners::BasedOn;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::key::Key;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::receipts::Obstacle;

/// How many keys of a scan or a purge are settled at a time. They share their syncs.
const SETTLED_AT_ONCE: usize = 64;

impl Consensus {
    /// Runs a command, on any node. If the owners of the key change meanwhile, it goes on with the new ones. Unlike
    /// [`Consensus::run`], it returns a hold that it meets. `is_in_doubt` says whether an attempt may have taken effect.
    pub async fn dispatch(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        command: &Command,
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        self.dispatch_moving(command.bytes(), route, key, command, is_in_doubt, deadline).await
    }

    /// The same for a command that does not show how many bytes it moves, such as a trim.
    pub async fn dispatch_moving(
        self: &Arc<Self>,
        bytes: usize,
        route: &Route,
        key: &Key,
        command: &Command,
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let mut newer = None;
        loop {
            let route = newer.as_ref().unwrap_or(route);
            let failure = match self
                .run_at_homes(route, key, command.clone(), bytes, is_in_doubt, deadline)
                .await
            {
                // The repeat was not judged, so an earlier attempt can still take effect.
                Ok(decision) if *is_in_doubt && decision.result.outcome == Err(Obstacle::TooManyPinned) => {
                    Failure::early(Cause::TooFewAcks)
                }
                Ok(decision) => return Ok(decision),
                Err(failure) => failure,
            };
            newer =
                route.under(self.maps.current()).filter(|newer| newer.owners().epoch > route.owners().epoch);
            if newer.is_none() || self.acceptor.clock.mono() >= deadline {
                return Err(match command {
                    Command::Read | Command::Recall(_) => Failure { applied: Applied::No, ..failure },
                    _ if *is_in_doubt => failure.in_doubt(),
                    Command::Write(_) | Command::Hold { .. } | Command::Release(_) | Command::Trim(_) => {
                        failure
                    }
                });
            }
        }
    }

    /// Runs a command that another node has sent here.
    pub async fn run_for_peer(
        self: &Arc<Self>,
        route: &Route,
        key: StoredKey,
        command: Command,
        arrival: Arrival,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        if arrival != Arrival::Guest {
            return self.coordinate(route, key, command, arrival, deadline).await.map_err(|why| match why {
                Undecided::Failed(failure) => failure,
                Undecided::Yielded(_) => unreachable!("only a guest is yielded"),
            });
        }
        let mut is_in_doubt = false;
        let decision = Box::pin(self.dispatch(route, &key.key, &command, &mut is_in_doubt, deadline)).await?;
        // The sender would take an obstacle, or any answer of the ledger, for a proof that no attempt can still take effect.
        if is_in_doubt && (decision.result.outcome.is_err() || route.keyspace.is_ledger()) {
            return Err(self.no_majority(route, Applied::Maybe));
        }
        Ok(decision)
    }

    /// Reads keys of one partition through their coordinator, so that each has a decided version that has not expired. The results
    /// come in any order, each with the tag of its key.
    pub async fn settle<T: Send + 'static>(
        self: &Arc<Self>,
        route: &Route,
        keys: Vec<(T, Key)>,
        deadline: Mono,
    ) -> Vec<(T, Result<Decision, Failure>)> {
        let mut running = JoinSet::new();
        let mut settled = Vec::with_capacity(keys.len());
        for (tag, key) in keys {
            let consensus = self.clone();
            let route = route.clone();
            running.spawn(async move { (tag, consensus.run(&route, &key, Command::Read, deadline).await) });
            if running.len() == SETTLED_AT_ONCE {
                settled.extend(results_of(std::mem::take(&mut running)).await);
            }
        }
        settled.extend(results_of(running).await);
        settled
    }

    async fn run_at_homes(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        mut command: Command,
        bytes: usize,
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let clock = &self.acceptor.clock;
        let mut homes = route.homes.to_vec();
        homes.retain(|node| self.is_reachable(*node));
        let stored_key = StoredKey::new(route.partition, route.keyspace.id, key.clone());
        let known = OwnKnowledge { consensus: self, route, storage_key: &stored_key.storage_key };
        let plan = Plan { command: &command, bytes, homes, is_in_doubt: *is_in_doubt, deadline };
        let mut machine = Dispatch::new(plan, &known);
        let mut refusals = Refusals::default();
        let mut effects = Vec::new();
        let mut event = Event::Forward(forward::Event::Start);
        loop {
            machine.checked_step(clock.mono(), event, &mut effects);
            *is_in_doubt = machine.is_in_doubt();
            let effect = effects.pop().expect("a command is sent, or it has an outcome");
            let (to, arrival, wait, timeout) = match effect {
                Effect::Send { to, arrival, wait, timeout } => (to, arrival, wait, timeout),
                Effect::Finish(ForwardOutcome::Failed(failure)) => return Err(*failure),
                Effect::Finish(ForwardOutcome::Unknown(node)) => {
                    let unknown = Failure { silent: vec![node], ..self.no_majority(route, Applied::Maybe) };
                    return Err(refusals.explain(unknown, &route.map));
                }
                Effect::Finish(ForwardOutcome::NotTaken { .. }) => {
                    return Err(refusals.explain(self.no_majority(route, Applied::No), &route.map));
                }
            };
            if let Command::Write(write) | Command::Hold { write, .. } = &mut command {
                write.attempt.is_first &= !*is_in_doubt;
            }
            let answer = if to == self.me {
                match self.coordinate(route, stored_key.clone(), command.clone(), arrival, deadline).await {
                    Ok(decision) => return Ok(decision),
                    Err(Undecided::Failed(failure)) => Ok(Err(failure)),
                    Err(Undecided::Yielded(sent_in)) => {
                        event = Event::Yielded(sent_in);
                        continue;
                    }
                }
            } else {
                self.acceptor.metrics.forwarded.inc();
                let request = Propose {
                    keyspace: route.keyspace.id,
                    key: key.clone(),
                    command: command.clone(),
                    arrival,
                    timeout,
                };
                let request = BasedOn { owners: route.owners(), request };
                let trace = Trace::current();
                trace.begin(Stage::Coordinator(to), clock.mono());
                let may_pass_over = || machine.may_pass_over(|node| self.links.is_silent(node));
                let answer = Box::pin(self.links.ask_unless_silent(to, request, wait, may_pass_over)).await;
                trace.end(Stage::Coordinator(to), clock.mono(), answer.is_ok());
                answer
            };
            event = Event::Forward(match answer {
                Ok(Ok(decision)) => return Ok(decision),
                Ok(Err(failure)) => {
                    if failure.applied == Applied::Maybe {
                        refusals.add(to, &failure.problem());
                    }
                    forward::Event::Failed(Box::new(failure))
                }
                Err(AskError::Silent) => forward::Event::PassedOver,
                Err(AskError::Late | AskError::Lost | AskError::Nonsense) => forward::Event::Silent,
                Err(error @ (AskError::NotSent(_) | AskError::Refused(_))) => {
                    if matches!(&error, AskError::Refused(refusal) if refusal.reason == Reason::OwnersChanged)
                    {
                        self.catch_up(to, Duration::from_micros(deadline.micros_since(clock.mono()))).await;
                    }
                    refusals.add(to, &error.to_string());
                    forward::Event::NotTaken
                }
            });
        }
    }

    pub(super) fn no_majority(&self, route: &Route, applied: Applied) -> Failure {
        let cause = match applied {
            Applied::No => Cause::Unavailable,
            Applied::Maybe => Cause::TooFewAcks,
        };
        let alive = route.homes.iter().filter(|node| self.is_reachable(**node)).count();
        Failure {
            applied,
            required: route.replicas.owners.quorum.usual().w.into(),
            alive: u32::try_from(alive).unwrap_or(u32::MAX),
            layout_version: route.map.layout.version,
            ..Failure::early(cause)
        }
    }
}
