//! Brings a command to the first home replica of its key that can be reached, so that coordinators seldom compete. Writes wait
//! there for holds to end. A first attempt may be the guest of another home replica before (`guests.rs`).
//! `src/quorum/forward.rs` decides when the next one is asked.
//!
//! Invariant: once an attempt of a write may have taken effect, later ones are marked as repeats, and no failure says "not applied".

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::Consensus;
use super::queues::Undecided;
use crate::machine::Machine as _;
use crate::node::host::trace::Trace;
use crate::node::peers::ask::AskError;
use crate::node::peers::refusals::Refusals;
use crate::quorum::cas::messages::{Arrival, Decision};
use crate::quorum::forward::{Effect, Event, Forward, ForwardOutcome, Patience, Plan};
use crate::ring::route::Route;
use crate::rpc::messages::Reason;
use crate::rpc::messages::cas::Propose;
use crate::rpc::messages::owners::BasedOn;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::key::Key;
use crate::types::limits::VALUE_BYTES_DEFAULT;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::receipts::Obstacle;

/// How many keys of a scan or a purge are settled at a time. They share their syncs.
const SETTLED_AT_ONCE: usize = 64;

/// A command that moves more bytes stays with a silent coordinator until their link is down. A node that moves a large record seems
/// silent, and each round of a rival would send that record to all replicas again.
const PATIENT_ABOVE_BYTES: usize = 2 * VALUE_BYTES_DEFAULT;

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
        let is_patient = bytes > PATIENT_ABOVE_BYTES;
        let mut newer = None;
        loop {
            let route = newer.as_ref().unwrap_or(route);
            let failure = match self
                .run_at_homes(route, key, command.clone(), is_patient, is_in_doubt, deadline)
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
                settled.extend(std::mem::take(&mut running).join_all().await);
            }
        }
        settled.extend(running.join_all().await);
        settled
    }

    async fn run_at_homes(
        self: &Arc<Self>,
        route: &Route,
        key: &Key,
        mut command: Command,
        is_patient: bool,
        is_in_doubt: &mut bool,
        deadline: Mono,
    ) -> Result<Decision, Failure> {
        let clock = &self.acceptor.clock;
        let mut homes = route.homes.to_vec();
        homes.retain(|node| self.is_reachable(*node));
        if !is_patient {
            homes.sort_by_cached_key(|node| self.links.is_silent(*node));
        }
        let stored_key = StoredKey::new(route.partition, route.keyspace.id, key.clone());
        let mut next_arrival = Arrival::Usual;
        if !*is_in_doubt && let Some(host) = self.host_of(route, &stored_key.storage_key, &command, &homes) {
            homes[..=host].rotate_right(1);
            next_arrival = Arrival::Guest;
        }
        let distance = self.links.distances().farthest(&homes);
        let queues_far_away = matches!(command, Command::Hold { waits: true, .. }) && !distance.is_zero();
        let patience = if queues_far_away { Patience::MostOfIt } else { Patience::HalfOfIt };
        let mut machine = Forward::new(Plan { homes, deadline, patience, distance });
        let mut refusals = Refusals::default();
        let mut effects = Vec::new();
        let mut event = Event::Start;
        loop {
            machine.checked_step(clock.mono(), event, &mut effects);
            let arrival = std::mem::replace(&mut next_arrival, Arrival::Usual);
            let effect = effects.pop().expect("a command is sent, or it has an outcome");
            let is_yielded = matches!(arrival, Arrival::Yielded(_));
            *is_in_doubt |= is_yielded && matches!(effect, Effect::Finish(_));
            let (to, wait, timeout) = match effect {
                Effect::Send { to, wait, timeout } => (to, wait, timeout),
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
                        match sent_in {
                            Some(serial) if route.map.level.brings().guests => {
                                next_arrival = Arrival::Yielded(serial)
                            }
                            // An older release can take it only as a repeat.
                            Some(_) => *is_in_doubt = true,
                            None => {}
                        }
                        event = Event::NotTaken;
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
                let may_pass_over =
                    || !is_patient && machine.may_pass_over(|node| self.links.is_silent(node));
                let answer = Box::pin(self.links.ask_unless_silent(to, request, wait, may_pass_over)).await;
                trace.end(Stage::Coordinator(to), clock.mono(), answer.is_ok());
                answer
            };
            event = match answer {
                Ok(Ok(decision)) => return Ok(decision),
                // That coordinator may be cut off from the other replicas. The next one finds out what became of the write.
                Ok(Err(failure)) if failure.applied == Applied::Maybe => {
                    refusals.add(to, &failure.problem());
                    Event::Silent
                }
                Ok(Err(failure)) => Event::Failed(Box::new(failure)),
                Err(AskError::Silent) => Event::PassedOver,
                Err(AskError::Late | AskError::Lost | AskError::Nonsense) => Event::Silent,
                Err(error @ (AskError::NotSent(_) | AskError::Refused(_))) => {
                    if matches!(&error, AskError::Refused(refusal) if refusal.reason == Reason::OwnersChanged)
                    {
                        self.catch_up(to, Duration::from_micros(deadline.micros_since(clock.mono()))).await;
                    }
                    refusals.add(to, &error.to_string());
                    Event::NotTaken
                }
            };
            // A yielded write that its next coordinator has not decided goes on as a repeat.
            *is_in_doubt |= is_yielded || matches!(event, Event::Silent | Event::PassedOver);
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
