//! Carries out what the state machine of a read asks for (`src/quorum/read.rs`), in order.
//!
//! The client gets its answer as soon as the machine says so. Most reads are finished then. If a replica that was asked has
//! not answered yet, the read goes on in a task of its own, because the late answer may show that a repair is needed.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::Coordinator;
use crate::machine::Machine;
use crate::node::host::env::Clock;
use crate::node::host::inbox::{Inbox, InboxSender, inbox};
use crate::node::host::tasks::spawn_boxed;
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::node::store::Committer;
use crate::node::store::job::{Incoming, Job, Origin};
use crate::node::store::shown::Shown;
use crate::quorum::choice::Choice;
use crate::quorum::read::{self, Effect, Event};
use crate::replica::apply::ApplyOutcome;
use crate::replica::partition_copies::Condition;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::ring::transition::stake::Refusal;
use crate::rpc::link::NoAnswer;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::rpc::messages::{PeerRequest, Reason};
use crate::storage::Storage;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{NodeId, TreeId};
use crate::types::limits::{HEDGE_AFTER, TIMEOUT_MAX};
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::record::Record;

/// One kind of read: of a key, or of a page.
pub trait Reading: Send + Sync + 'static {
    /// Whether the answers show how fast a replica is.
    const IS_TIMED: bool;
    /// Why the read sends records to replicas that lack them.
    const REPAIRS: StoreReason;
    /// What replicas answer.
    type Answer: read::Readable + Send + 'static;
    /// What other replicas are asked.
    type Request: PeerRequest;

    /// The tree that is read, and the version of its owners.
    fn tree_and_owners(&self) -> (TreeId, OwnersVersion);
    /// Whether this node answers as a fallback, with the hints that it keeps.
    fn reads_own_hints(&self) -> bool {
        false
    }
    /// Reads the own copy. It may be called a second time, on another thread (`src/node/store/reads.rs`).
    fn read_own(&self, committer: &Committer, storage: &dyn Storage) -> Result<Shown<Self::Answer>, Cause>;
    /// The request to another replica. It need not send again what is in `own`.
    fn request(&self, node: NodeId, own: Option<&Self::Answer>) -> Self::Request;
    /// The answer of another replica; `None` if it can't be used.
    fn accept(
        &self,
        answer: <Self::Request as PeerRequest>::Answer,
        own: Option<Self::Answer>,
    ) -> Option<Self::Answer>;
    /// The records that a repair stores, with their keys.
    fn stores(&self, repair: <Self::Answer as read::Readable>::Repair) -> Vec<(StoredKey, Arc<Record>)>;
}

type Plan<R> = read::Plan<<<R as Reading>::Answer as read::Readable>::Floor>;
type Done<R> = Result<read::Done<<R as Reading>::Answer>, Failure>;
type Events<R> = InboxSender<Event<<R as Reading>::Answer>>;

/// Whether a read stores what it has found on the replicas that lack it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repairs {
    /// As the configuration says. Tests switch this off to check the other ways of repair.
    AsConfigured,
    /// In any case: a repeated write is acknowledged for what its read stores.
    Always,
    /// Not at all, because no client sees the result.
    Never,
}

/// One read in progress.
struct ReadTask<R: Reading> {
    coordinator: Arc<Coordinator>,
    reading: Arc<R>,
    events: Events<R>,
    refusals: Refusals,
    trace: Trace,
    repairs: bool,
    /// A replica that has a newer cluster map, in which the partition has other owners. Then the read must begin
    /// again, because its answers do not count any more.
    knows_newer_map: Arc<OnceLock<NodeId>>,
    /// After this time nothing that was read may be stored any more. It might bring back what was purged.
    until: Mono,
    machine: read::Read<R::Answer>,
    incoming: Inbox<Event<R::Answer>>,
    /// The own copy, if it was read and is durable.
    own: Option<R::Answer>,
    /// Since when the read of the own copy waits for the disk.
    at_own_disk: Option<Mono>,
    deadline: Option<Mono>,
    /// When one more replica is asked.
    hedge: Option<Mono>,
    /// The replicas that have not answered yet, and when they were asked.
    silent: SmallVec<[(NodeId, Mono); 2]>,
    is_finished: bool,
}

impl Coordinator {
    /// Runs a read until the client can be answered.
    pub(super) async fn read<R: Reading>(
        self: &Arc<Self>,
        plan: Plan<R>,
        reading: R,
        repairs: Repairs,
    ) -> Done<R> {
        let (events, incoming) = inbox();
        let mut task = ReadTask {
            coordinator: self.clone(),
            reading: Arc::new(reading),
            events,
            refusals: Refusals::default(),
            trace: Trace::current(),
            repairs: repairs == Repairs::Always || (repairs == Repairs::AsConfigured && self.read_repair),
            knows_newer_map: Arc::default(),
            until: self.clock.mono() + self.message_age,
            machine: read::Read::new(plan),
            incoming,
            own: None,
            at_own_disk: None,
            deadline: None,
            hedge: None,
            silent: SmallVec::new(),
            is_finished: false,
        };
        let mut effects = Vec::new();
        let mut event = Event::Start;
        loop {
            if let Some(done) = task.step(event, &mut effects) {
                if !task.is_finished {
                    tokio::spawn(task.finish());
                }
                return done;
            }
            event = task.next_event().await;
            if let Some(node) = task.knows_newer_map.get() {
                let changed = Cause::OwnersChanged("another node has a newer cluster map".into());
                return Err(Failure { silent: vec![*node], ..Failure::early(changed) });
            }
        }
    }

    /// Whether one more replica may be asked, by the budget for that. The silent ones are avoided for a
    /// while.
    fn may_hedge(&self, silent: &[(NodeId, Mono)]) -> bool {
        let now = self.clock.mono();
        let mut choice = self.choice();
        silent.iter().for_each(|(node, asked_at)| choice.silent(now, *node, *asked_at));
        let may_hedge = choice.may_hedge();
        drop(choice);
        match may_hedge {
            true => self.metrics.hedges.inc(),
            false => self.metrics.hedges_refused.inc(),
        };
        may_hedge
    }
}

impl<R: Reading> ReadTask<R> {
    /// Runs the rest of a read whose client has its answer.
    async fn finish(mut self) {
        let mut effects = Vec::new();
        while !self.is_finished {
            let event = self.next_event().await;
            let done = self.step(event, &mut effects);
            assert!(done.is_none(), "a read has one outcome");
        }
    }

    /// Passes an event to the machine, and carries out its effects. Returns the answer for the client, if that is one of them.
    fn step(&mut self, event: Event<R::Answer>, effects: &mut Vec<Effect<R::Answer>>) -> Option<Done<R>> {
        if let Event::Answered(node, _) | Event::Failed(node) = &event {
            self.silent.retain(|(other, _)| other != node);
            self.at_own_disk.take_if(|_| *node == self.coordinator.me);
        }
        let now = self.coordinator.clock.mono();
        self.trace_event(&event, now);
        self.machine.checked_step(now, event, effects);
        self.trace_effects(effects, now);
        let mut done = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::ArmDeadline(at) => self.deadline = Some(at),
                Effect::ArmHedge(at) => self.hedge = Some(at),
                Effect::Fetch(node) if node == self.coordinator.me => self.fetch_own(now),
                Effect::Fetch(node) => {
                    self.silent.retain(|(other, _)| *other != node);
                    self.silent.push((node, now));
                    self.fetch(node, self.own.clone());
                }
                Effect::Repair(node, number, _) if !self.repairs => {
                    self.events.send(Event::Repaired(node, number))
                }
                Effect::Repair(node, number, repair) => {
                    self.repair(self.reading.stores(repair), node, number)
                }
                Effect::Reply(result) => {
                    if self.repairs && result.as_ref().is_ok_and(|done| done.repaired) {
                        self.coordinator.metrics.read_repairs.inc();
                    }
                    done = Some(result.map_err(|failure| self.refusals.explain(failure)));
                }
                Effect::Finished => self.is_finished = true,
            }
        }
        done
    }

    fn trace_event(&self, event: &Event<R::Answer>, now: Mono) {
        let (node, is_answered) = match event {
            Event::Answered(node, _) | Event::Repaired(node, _) | Event::Outdated(node, _) => (node, true),
            Event::Failed(node) | Event::RepairFailed(node, _) => (node, false),
            Event::Start | Event::HedgeDue | Event::Deadline => return,
        };
        self.trace.end(Stage::of_copy(*node, self.coordinator.me), now, is_answered);
    }

    fn trace_effects(&mut self, effects: &[Effect<R::Answer>], now: Mono) {
        for effect in effects {
            match effect {
                Effect::Fetch(node) | Effect::Repair(node, ..) => {
                    self.trace.begin(Stage::of_copy(*node, self.coordinator.me), now);
                }
                Effect::Reply(_) => std::mem::take(&mut self.trace).stop(now),
                Effect::ArmDeadline(_) | Effect::ArmHedge(_) | Effect::Finished => {}
            }
        }
    }

    /// Waits for an answer, the time for a hedge, or the deadline.
    async fn next_event(&mut self) -> Event<R::Answer> {
        loop {
            let clock = &*self.coordinator.clock;
            let alarm = self.deadline.into_iter().chain(self.hedge).min();
            if let Some(event) = self.incoming.next(clock, alarm).await {
                return event;
            }
            if alarm == self.deadline || self.deadline.is_some_and(|at| at <= clock.mono()) {
                return Event::Deadline;
            }
            // Reads avoid other replicas that are slow, but always begin with the own copy. So the budget would not be enough.
            let is_own_disk_slow = self.at_own_disk.is_some_and(|since| since + HEDGE_AFTER <= clock.mono());
            if is_own_disk_slow {
                self.coordinator.metrics.hedges.inc();
            }
            if is_own_disk_slow || self.coordinator.may_hedge(&self.silent) {
                self.hedge = None;
                return Event::HedgeDue;
            }
            self.hedge = Some(clock.mono() + HEDGE_AFTER);
        }
    }

    /// Reads the own copy. The event comes when the copy may be shown.
    fn fetch_own(&mut self, now: Mono) {
        let Coordinator { me, committer, .. } = &*self.coordinator;
        let me = *me;
        if let Some(read) = committer.read_cached(|storage| read_own(&*self.reading, committer, storage)) {
            match read {
                Ok(answer) => {
                    if let Shown::Now(own) = &answer {
                        self.own = Some(own.clone());
                    }
                    send_own(me, answer, self.events.clone());
                }
                Err(cause) => self.own_failure()(cause),
            }
            return;
        }
        self.at_own_disk = Some(now);
        let within = self.deadline.map_or(TIMEOUT_MAX, |deadline| self.coordinator.left(deadline));
        let committer = committer.clone();
        let reading = self.reading.clone();
        let events = self.events.clone();
        let fail = self.own_failure();
        let trace = self.trace.clone();
        let clock = self.coordinator.clock.clone();
        spawn_boxed(async move {
            let read = committer.read_disk(within, move |committer, storage| {
                trace.with(|timeline| timeline.reached_disk(clock.mono()));
                read_own(&*reading, committer, storage)
            });
            match read.await.flatten() {
                Ok(answer) => send_own(me, answer, events),
                Err(cause) => fail(cause),
            }
        });
    }

    /// Returns the function that tells the read why it does not get the own copy.
    fn own_failure(&self) -> impl FnOnce(Cause) + Send + use<R> {
        let coordinator = self.coordinator.clone();
        let (tree, owners) = self.reading.tree_and_owners();
        let knows_newer_map = self.knows_newer_map.clone();
        let refusals = self.refusals.clone();
        let events = self.events.clone();
        move |cause| {
            let Coordinator { me, committer, metrics, .. } = &*coordinator;
            match cause {
                Cause::OwnersChanged(_) => {
                    let checked = committer.with_copies(|copies| copies.check_read(tree, owners.epoch));
                    if checked == Err(Refusal::AskerIsBehind) {
                        let _ = knows_newer_map.set(*me);
                    }
                }
                // The disk is slow, or the version is hidden. Nothing is damaged.
                Cause::Overloaded(_) | Cause::NotServing(_) => {}
                _ => {
                    metrics.damaged_records.inc();
                    tracing::error!(?cause, "the own copy can't be read");
                }
            }
            refusals.add_own(*me, cause);
            events.send(Event::Failed(*me));
        }
    }

    /// Asks another replica for its copy.
    fn fetch(&self, node: NodeId, own: Option<R::Answer>) {
        let coordinator = &self.coordinator;
        let request = self.reading.request(node, own.as_ref());
        let reading = self.reading.clone();
        let refusals = self.refusals.clone();
        let events = self.events.clone();
        let refill = coordinator.refill.clone();
        let clock = coordinator.clock.clone();
        let knows_newer_map = self.knows_newer_map.clone();
        let asked = R::IS_TIMED.then(|| AskedReplica::new(coordinator, node));
        let sent = coordinator.links.ask_then(node, request, None, move |heard| {
            drop(asked);
            refusals.note(node, &heard.answer);
            if matches!(&heard.answer, Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::Refilling)
            {
                refill.refused_by(node, clock.mono());
            }
            if has_newer_map(&heard.answer) {
                let _ = knows_newer_map.set(node);
            }
            let answer = heard.answer.ok().and_then(|answer| reading.accept(answer, own));
            events.send(match answer {
                Some(answer) => Event::Answered(node, answer),
                None => Event::Failed(node),
            });
        });
        if sent.is_err() {
            self.events.send(Event::Failed(node));
        }
    }

    /// Stores records on a replica that lacks them. One event comes when all are stored, or when one could
    /// not be stored.
    fn repair(&self, stores: Vec<(StoredKey, Arc<Record>)>, node: NodeId, number: u32) {
        assert!(
            !stores.is_empty(),
            "the read would wait for ever for the end of a repair that stores nothing"
        );
        let coordinator = &self.coordinator;
        if coordinator.clock.mono() > self.until {
            self.events.send(Event::RepairFailed(node, number));
            return;
        }
        let repair = Repair {
            left: Arc::new(AtomicUsize::new(stores.len())),
            coordinator: coordinator.clone(),
            events: self.events.clone(),
            node,
            number,
        };
        let (tree, owners) = self.reading.tree_and_owners();
        for (key, record) in stores {
            let bytes = codec::encode_record(&record).into();
            let refusals = self.refusals.clone();
            let knows_newer_map = self.knows_newer_map.clone();
            let one = repair.clone();
            if node == coordinator.me {
                let storage_key = key.storage_key;
                let origin = if R::REPAIRS == StoreReason::Read { Origin::Read } else { Origin::Copy };
                let incoming = Incoming { storage_key, record, bytes, origin, old_hint: None, entry: None };
                let done = Box::new(move |result: Result<ApplyOutcome, Cause>| {
                    if matches!(result, Err(Cause::OwnersChanged(_))) {
                        let _ = knows_newer_map.set(node);
                    }
                    match result {
                        Ok(ApplyOutcome::Superseded(_)) => one.is_outdated(),
                        Ok(_) => one.note(true),
                        Err(cause) => {
                            refusals.add_own(node, cause);
                            one.note(false);
                        }
                    }
                });
                let job = Job::Apply(incoming, done);
                coordinator.committer.submit_if(Condition::Counts(tree, owners.epoch), job);
                continue;
            }
            let request = Store::new(&key, bytes, R::REPAIRS);
            let store = BasedOn { owners, request };
            let sent = coordinator.links.ask_then(node, store, Some(self.until), move |heard| {
                refusals.note(node, &heard.answer);
                if has_newer_map(&heard.answer) {
                    let _ = knows_newer_map.set(node);
                }
                let bytes = u64::try_from(heard.bytes).unwrap_or(0);
                one.coordinator.metrics.read_repair_bytes.inc_by(bytes);
                match heard.answer {
                    Ok(StoreAnswer::Superseded(_)) => one.is_outdated(),
                    answer => one.note(answer.is_ok()),
                }
            });
            if sent.is_err() {
                return repair.note(false);
            }
        }
    }
}

/// Reads the own copy, if this node may use it.
fn read_own<R: Reading>(
    reading: &R,
    committer: &Committer,
    storage: &dyn Storage,
) -> Result<Shown<R::Answer>, Cause> {
    if reading.reads_own_hints() {
        return reading.read_own(committer, storage);
    }
    let (tree, owners) = reading.tree_and_owners();
    let check = || {
        let checked = committer.with_copies(|copies| copies.check_read(tree, owners.epoch));
        checked.map_err(|refusal| Cause::OwnersChanged(refusal.to_string()))
    };
    check()?;
    let answer = reading.read_own(committer, storage)?;
    // The owners may have changed while the copy was read, and this node may have deleted it.
    check().map(|()| answer)
}

/// Passes the own copy to the read as soon as it may be shown.
fn send_own<A: Send + 'static>(me: NodeId, answer: Shown<A>, events: InboxSender<Event<A>>) {
    answer.then(move |own| events.send(own.map_or(Event::Failed(me), |own| Event::Answered(me, own))));
}

/// Whether a replica has refused a peer request because it has a newer cluster map, in which the partition has other owners.
fn has_newer_map<T>(answer: &Result<T, NoAnswer>) -> bool {
    matches!(answer, Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::OwnersChanged)
}

/// The repair of one replica, which may store several records.
struct Repair<A> {
    /// The records that are not stored yet.
    left: Arc<AtomicUsize>,
    coordinator: Arc<Coordinator>,
    events: InboxSender<Event<A>>,
    node: NodeId,
    number: u32,
}

impl<A> Clone for Repair<A> {
    fn clone(&self) -> Repair<A> {
        Repair {
            left: self.left.clone(),
            coordinator: self.coordinator.clone(),
            events: self.events.clone(),
            ..*self
        }
    }
}

impl<A> Repair<A> {
    /// Notes that the replica has a newer version.
    fn is_outdated(&self) {
        self.events.send(Event::Outdated(self.node, self.number));
    }

    /// Notes whether a record was stored.
    fn note(&self, is_stored: bool) {
        if !is_stored {
            self.events.send(Event::RepairFailed(self.node, self.number));
            return;
        }
        self.coordinator.metrics.read_repair_records.inc();
        if self.left.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.events.send(Event::Repaired(self.node, self.number));
        }
    }
}

/// A replica that was asked. When this is dropped, because the answer has come or the link has broken, it is
/// noted how long the replica took.
struct AskedReplica {
    choice: Arc<Mutex<Choice>>,
    clock: Arc<dyn Clock>,
    node: NodeId,
    at: Mono,
}

impl AskedReplica {
    fn new(coordinator: &Coordinator, node: NodeId) -> AskedReplica {
        let at = coordinator.clock.mono();
        coordinator.choice().asked(at, node);
        AskedReplica { choice: coordinator.choice.clone(), clock: coordinator.clock.clone(), node, at }
    }
}

impl Drop for AskedReplica {
    fn drop(&mut self) {
        let mut choice = self.choice.lock();
        choice.answered(self.clock.mono(), self.node, self.at);
    }
}
