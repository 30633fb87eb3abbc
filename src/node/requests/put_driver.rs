//! Carries out what the state machine of a put asks for (`src/quorum/put.rs`), in order.
//!
//! A put runs in a task of its own. The client gets its answer as soon as the machine says so. The task goes
//! on until each replica has answered or the deadline has passed, because replicas that have not answered by
//! then get a hint. A replica that answers nothing at all gets its hint earlier ([`HINT_SILENT_AFTER`]).

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::Coordinator;
use super::turns::Turn;
use crate::machine::Machine;
use crate::node::host::inbox::{Inbox, InboxSender, inbox};
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::node::store::job::{Incoming, Job, Origin};
use crate::node::store::open_puts::OpenPut;
use crate::node::store::withheld::OwnVersions;
use crate::quorum::put::{self, Answer, Effect, Event};
use crate::replica::mint::{Mint, Minted};
use crate::replica::partition_copies::Condition;
use crate::ring::route::Route;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::Reason;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::NodeId;
use crate::types::limits::HINT_SILENT_AFTER;
use crate::types::policy::Level;
use crate::types::time::Mono;
use crate::version::codec;

/// An acknowledged put.
pub struct PutDone {
    /// The result of the state machine.
    pub done: put::Done,
    /// The version that was acknowledged.
    pub minted: Minted,
    /// The number of owners, by the map under which the put has ended. It may have begun under another one.
    pub n: u8,
    /// The acknowledgements that the client's level means under that map.
    pub w: u8,
}

/// What the client wants of a put.
#[derive(Debug, Clone, Copy)]
pub struct PutTerms {
    /// The level of acknowledgements. `None` means that of the keyspace.
    pub level: Option<Level>,
    /// Whether fallbacks may take the write. `None` means as in the keyspace.
    pub sloppy: Option<bool>,
    /// When the client must have its answer.
    pub deadline: Mono,
}

/// What a write shares with its put. The put goes on when the client goes away, and needs these until it has an outcome.
#[derive(Clone, Default)]
pub(super) struct Held {
    /// The versions that the write has made.
    pub own: OwnVersions,
    /// Keeps other writes with the same request id waiting. They would miss a version that is queued or withheld.
    pub turn: Option<Arc<Turn>>,
}

/// What comes back to the task of a put.
enum PutMessage {
    /// An event for the state machine.
    Event(Event),
    /// The commit thread has made a version, and syncs it now. Other nodes may have it already.
    Made(Box<Minted>),
    /// The commit thread has made a version and stored it, or has failed to.
    Stored(Box<Result<Minted, Cause>>),
    /// This node has a newer cluster map, in which the partition has other owners. It has refused its part of the
    /// round with this number.
    NewerMap(NodeId, u8),
}

/// One put in progress.
struct PutTask {
    coordinator: Arc<Coordinator>,
    key: StoredKey,
    events: InboxSender<PutMessage>,
    refusals: Refusals,
    trace: Trace,
    /// The owners of the key, by the newest map that the put has followed.
    route: Route,
    terms: PutTerms,
    /// `None` when the client has its answer, because then no more versions are made.
    held: Option<Held>,
    /// `None` when the client has its answer, because then no more acknowledgements count.
    open: Option<OpenPut>,
    /// After this time the record must not be stored any more. Its key may have been deleted by then, and the
    /// tombstone purged.
    until: Mono,
    /// If this node is a fallback, it keeps its own copy as a hint for this home replica.
    stands_in_for: Option<NodeId>,
}

impl Coordinator {
    /// Runs a put until the client can be answered.
    pub(super) async fn put(
        self: &Arc<Self>,
        plan: put::plan::Plan,
        key: StoredKey,
        write: Mint,
        route: &Route,
        terms: PutTerms,
        held: Held,
    ) -> Result<PutDone, Failure> {
        let (reply, answer) = oneshot::channel();
        let (events, incoming) = inbox();
        let is_home = route.homes.contains(&plan.me);
        assert_eq!(write.stands_in, !is_home, "a home replica stores a record, and a fallback only a hint");
        let task = PutTask {
            coordinator: self.clone(),
            key,
            events,
            refusals: Refusals::default(),
            trace: Trace::current(),
            route: route.clone(),
            terms,
            held: Some(held),
            open: Some(self.committer.open_puts.open()),
            until: self.clock.mono() + self.message_age,
            stands_in_for: (!is_home).then(|| plan.homes[0].0),
        };
        tokio::spawn(task.run(plan, write, incoming, reply));
        // If the task is gone, because the node stops or by a fault, it is unknown what it has stored.
        let lost = Failure { applied: Applied::Maybe, ..Failure::early(Cause::TooFewAcks) };
        answer.await.unwrap_or(Err(lost))
    }
}

impl PutTask {
    async fn run(
        mut self,
        plan: put::plan::Plan,
        mut write: Mint,
        mut incoming: Inbox<PutMessage>,
        reply: oneshot::Sender<Result<PutDone, Failure>>,
    ) {
        let coordinator = self.coordinator.clone();
        let mut machine = put::Put::new(plan);
        let mut effects = Vec::new();
        let mut reply = Some(reply);
        let mut minted = None::<Minted>;
        let mut deadline = None;
        let mut stand_in = None;
        let mut silence_check = coordinator.clock.mono() + HINT_SILENT_AFTER;
        let mut is_storing = false;
        let mut newer_maps = VecDeque::new();
        let mut next = Some(Event::Start);
        loop {
            if let Some(event) = next.take() {
                let now = coordinator.clock.mono();
                self.trace_event(&event, now);
                machine.checked_step(now, event, &mut effects);
                self.trace_effects(&effects, now);
            }
            if let Some(held) = self.held.as_ref().filter(|_| minted.is_some() && !machine.is_on_trial()) {
                held.own.release();
            }
            let reason = if machine.is_on_trial() { StoreReason::Write } else { StoreReason::FinalWrite };
            let mut not_sent = VecDeque::new();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Arm(at) => deadline = Some(at),
                    Effect::ArmStandIn(at) => stand_in = Some(at),
                    Effect::Mint { above, .. } => {
                        if above.is_some() {
                            coordinator.metrics.restamps.inc();
                        }
                        write.above = write.above.max(above.unwrap_or_default());
                        is_storing = true;
                        self.mint(&write);
                    }
                    Effect::StoreAgain { .. } => {
                        is_storing = true;
                        let minted = minted.clone();
                        self.store_again(minted.expect("a version is stored again after it was made"));
                    }
                    Effect::Send { to, round } => {
                        let minted = minted.as_ref().expect("a version is sent after it was made");
                        not_sent.extend(self.send(minted, to, reason, round));
                    }
                    Effect::StandIn { to, home, round } => {
                        let minted = minted.as_ref().expect("a version is sent after it was made");
                        not_sent.extend(self.send(minted, to, StoreReason::StandIn(home), round));
                    }
                    Effect::Hint(target) => {
                        let record = &minted.as_ref().expect("hints follow the own copy").record;
                        coordinator.hints.keep(target, &self.key.storage_key, record);
                    }
                    Effect::Reply(result) => {
                        self.held = None;
                        drop(self.open.take());
                        let done = result.map(|done| {
                            let minted = minted.clone().expect("a put is acknowledged after it was made");
                            PutDone { done, minted, n: self.route.n(), w: machine.w() }
                        });
                        let reply = reply.take().expect("a put has one outcome");
                        // The client may have gone.
                        let _ = reply.send(done.map_err(|failure| self.refusals.explain(failure)));
                    }
                    Effect::Finished => return,
                }
            }
            if let Some(event) = not_sent.pop_front() {
                // The machine gets these events one by one, like answers.
                not_sent.into_iter().for_each(|event| self.events.send(PutMessage::Event(event)));
                next = Some(event);
                continue;
            }
            if !is_storing && let Some((node, round)) = newer_maps.pop_front() {
                let refused = Event::Answered { from: node, round, answer: Answer::Refused };
                let is_open = reply.is_some() && round == machine.round();
                let plan = if is_open { self.follow_owners(Some(node), &mut write).await } else { None };
                next = Some(plan.map_or(refused, |plan| Event::MapChanged(Box::new(plan))));
                continue;
            }
            let alarm = deadline.into_iter().chain(stand_in).chain([silence_check]).min();
            next = Some(match incoming.next(&*coordinator.clock, alarm).await {
                Some(PutMessage::Event(event)) => event,
                Some(PutMessage::NewerMap(node, round)) => {
                    newer_maps.push_back((node, round));
                    continue;
                }
                Some(PutMessage::Made(new)) => {
                    minted = Some(*new);
                    Event::Made
                }
                Some(PutMessage::Stored(result)) => {
                    is_storing = false;
                    match *result {
                        Ok(new) => {
                            minted = Some(new);
                            Event::Stored
                        }
                        Err(cause @ Cause::OwnersChanged(_)) => {
                            match self.follow_owners(None, &mut write).await {
                                Some(plan) => Event::MapChanged(Box::new(plan)),
                                None => Event::StoreFailed(cause),
                            }
                        }
                        Err(cause) => Event::StoreFailed(cause),
                    }
                }
                None if alarm == deadline || deadline.is_some_and(|at| at <= coordinator.clock.mono()) => {
                    Event::Deadline
                }
                None if alarm == stand_in => {
                    stand_in = None;
                    Event::StandInDue
                }
                None => {
                    silence_check = coordinator.clock.mono() + HINT_SILENT_AFTER;
                    self.report_silent();
                    continue;
                }
            });
        }
    }

    fn trace_event(&self, event: &Event, now: Mono) {
        match event {
            Event::Stored => self.trace.end(Stage::Disk, now, true),
            Event::StoreFailed(_) => self.trace.end(Stage::Disk, now, false),
            Event::Answered { from, answer, .. } => {
                let is_answered = matches!(answer, Answer::Acked | Answer::Superseded(_));
                self.trace.end(Stage::Replica(*from), now, is_answered);
            }
            _ => {}
        }
    }

    fn trace_effects(&mut self, effects: &[Effect], now: Mono) {
        for effect in effects {
            match effect {
                Effect::Mint { .. } | Effect::StoreAgain { .. } => self.trace.begin(Stage::Disk, now),
                Effect::Send { to, .. } | Effect::StandIn { to, .. } => {
                    self.trace.begin(Stage::Replica(*to), now)
                }
                Effect::Reply(_) => std::mem::take(&mut self.trace).stop(now),
                _ => {}
            }
        }
    }

    /// Tells the state machine which home replicas are silent.
    fn report_silent(&self) {
        for node in self.route.homes.iter().copied().filter(|node| self.coordinator.links.is_silent(*node)) {
            self.events.send(PutMessage::Event(Event::Silent(node)));
        }
    }

    /// Follows a newer cluster map, in which the partition has other owners. Returns the plan for them, or `None` if
    /// there is no such map, or no plan. `knows` is a node that has the map.
    async fn follow_owners(&mut self, knows: Option<NodeId>, write: &mut Mint) -> Option<put::plan::Plan> {
        let coordinator = &self.coordinator;
        let newer = Box::pin(coordinator.newer_route(&self.route, knows, self.terms.deadline)).await?;
        let plan = coordinator.put_plan(&newer, &self.terms).ok()?;
        let is_home = newer.homes.contains(&coordinator.me);
        self.stands_in_for = if is_home { None } else { newer.homes.first().copied() };
        write.stands_in = !is_home;
        self.route = newer;
        Some(plan)
    }

    /// Lets the commit thread do a job if this node is still an owner when its turn comes. A fallback owns nothing.
    fn submit(&self, job: Job) {
        let committer = &self.coordinator.committer;
        match self.stands_in_for {
            Some(_) => committer.submit(job),
            None => {
                committer.submit_if(Condition::Counts(self.route.tree(), self.route.owners().epoch), job);
            }
        }
    }

    /// Makes a version and stores the own copy of it.
    fn mint(&self, write: &Mint) {
        let events = self.events.clone();
        let coordinator = self.coordinator.clone();
        let trace = self.trace.clone();
        let storage_key = self.key.storage_key.clone();
        let stands_in_for = self.stands_in_for;
        let above = write.above;
        let done = Box::new(move |result: Result<Minted, Cause>| {
            let is_newest = result.as_ref().map_or(true, |minted| minted.stamp >= above);
            assert!(is_newest, "the new version would lose against the one that it replaces");
            let Coordinator { hints, clock, committer, .. } = &*coordinator;
            // This runs right after the job's group has ended. Before that group began, the job was in the queue.
            trace.with(|timeline| timeline.reached_disk(clock.mono().minus(committer.last_group_took())));
            match (result, stands_in_for) {
                (Ok(minted), Some(home)) => {
                    let record = minted.record.clone();
                    hints.stand_in(home, &storage_key, &record, minted.entry, move |kept| {
                        events.send(PutMessage::Stored(Box::new(kept.map(|()| minted))));
                    });
                }
                (result, _) => events.send(PutMessage::Stored(Box::new(result))),
            }
        });
        let events = self.events.clone();
        let on_made = Box::new(move |minted| events.send(PutMessage::Made(Box::new(minted))));
        let held = self.held.as_ref().expect("a version is made before the client has its answer");
        self.submit(Job::Mint(write.clone(), held.own.clone(), on_made, done));
    }

    /// Stores the own copy of a version again, after the cluster map has changed.
    fn store_again(&self, minted: Minted) {
        let events = self.events.clone();
        let tell = move |result| events.send(PutMessage::Stored(Box::new(result)));
        if let Some(home) = self.stands_in_for {
            let record = minted.record.clone();
            let entry = minted.entry;
            let tell = move |kept: Result<(), Cause>| tell(kept.map(|()| minted));
            return self.coordinator.hints.stand_in(home, &self.key.storage_key, &record, entry, tell);
        }
        let record = match codec::decode_record(&minted.record) {
            Ok(record) => Arc::new(record),
            Err(bad) => return tell(Err(Cause::Storage(bad.to_string()))),
        };
        let incoming = Incoming {
            storage_key: self.key.storage_key.clone(),
            record,
            bytes: minted.record.clone(),
            origin: Origin::Copy,
            old_hint: None,
            entry: minted.entry,
        };
        let done = move |result: Result<_, Cause>| tell(result.map(|_| minted));
        self.submit(Job::Apply(incoming, Box::new(done)));
    }

    /// Sends a new version to another node. Returns an event if it could not be sent.
    fn send(&self, minted: &Minted, to: NodeId, reason: StoreReason, round: u8) -> Option<Event> {
        let answered = move |answer| Event::Answered { from: to, round, answer };
        let mut request = Store::new(&self.key, minted.record.clone(), reason);
        request.remember = minted.entry;
        let store = BasedOn { owners: self.route.owners(), request };
        let events = self.events.clone();
        let refusals = self.refusals.clone();
        let disks = self.coordinator.disks.clone();
        let clock = self.coordinator.clock.clone();
        let sent = self.coordinator.links.ask_then(to, store, Some(self.until), move |heard| {
            refusals.note(to, &heard.answer);
            let answer = match heard.answer {
                Ok(StoreAnswer::Stored { .. }) => Answer::Acked,
                Ok(StoreAnswer::Superseded(stamp)) => Answer::Superseded(stamp),
                Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::OwnersChanged => {
                    events.send(PutMessage::NewerMap(to, round));
                    return;
                }
                Err(NoAnswer::Refused(refusal)) => {
                    if refusal.reason == Reason::DiskFull {
                        disks.refused_by(to, clock.mono());
                    }
                    Answer::Refused
                }
                Err(NoAnswer::Nonsense) => Answer::Refused,
                Err(NoAnswer::Lost) => Answer::Lost,
            };
            events.send(PutMessage::Event(answered(answer)));
        });
        sent.err().map(|_| answered(Answer::Refused))
    }
}
