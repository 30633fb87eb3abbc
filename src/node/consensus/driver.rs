//! Drives the coordinator's machine for one key (`src/quorum/cas/proposer.rs`), until no command waits.
//!
//! Nothing here waits. A loop (`src/node/host/request_loop.rs`) passes in what has happened. For a step that takes long, such as that
//! of a Lua script, the machine goes to another thread, and the replicas' answers wait until it is back.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Consensus;
use super::queues::{Added, Claim, KeyOrder, News, Queued, Report, Undecided, Waiter};
use super::room::with_reason;
use crate::lua;
use crate::machine::Machine as _;
use crate::node::hinted::Hints;
use crate::node::host::request_loop::{Address, Driver, NEVER, Wake};
use crate::node::host::tasks::spawn_boxed;
use crate::node::host::trace::Trace;
use crate::node::peers::refusals::Refusals;
use crate::node::store::disks::full_disks;
use crate::quorum::cas::messages::{
    Arrival, CommandId, Decision, Effect, Event, Plan, Poll, Response, Terms,
};
use crate::quorum::cas::proposer::Proposer;
use crate::quorum::tally::Tally;
use crate::replica::promises::KeyHash;
use crate::ring::route::Route;
use crate::rpc::link::{Heard, NoAnswer};
use crate::rpc::messages::Reason;
use crate::rpc::messages::cas::{AskAcceptor, Motion};
use crate::rpc::messages::owners::BasedOn;
use crate::storage::schema::StoredKey;
use crate::telemetry::top::timeline::Stage;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{LogId, NodeId, Nodes};
use crate::types::limits::{TIMEOUT_DEFAULT, TOP_ROWS};
use crate::types::policy::first_name;
use crate::types::time::{ClockReading, Mono, WallMs, WallRange};
use crate::version::cas::annex::Annex;
use crate::version::cas::command::Command;
use crate::version::cas::draft::Moment;
use crate::version::cas::outbox::Logging;
use crate::version::cas::program::Effort;
use crate::version::cas::version::{BallotNumber, CasBallot, CasVersion};
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

impl Consensus {
    /// Runs a command with this node as its coordinator. It goes on if the future is dropped.
    pub(super) async fn coordinate(
        self: &Arc<Self>,
        route: &Route,
        key: StoredKey,
        command: Command,
        arrival: Arrival,
        deadline: Mono,
    ) -> Result<Decision, Undecided> {
        if let Some(write) = command.write() {
            self.check_room(route, &write.mutation)?;
        }
        let (reply, answer) = oneshot::channel();
        let waiter = Waiter { reply, trace: Trace::current() };
        waiter.trace.begin(Stage::Queue, self.acceptor.clock.mono());
        let hash = KeyHash::of(&key.storage_key);
        let added = self.queues.lock().add(hash, Queued { command, arrival, deadline, waiter });
        match added {
            Added::Begin(head_start) => {
                let claim = Claim { queues: self.queues.clone(), hash, is_closed: false };
                self.keys.begin(KeyOrder { claim, route: route.clone(), key, head_start });
            }
            Added::Tell(address) => address.send(News::Command),
            Added::Nothing => {}
        }
        answer.await.map_err(|_| Failure::early(Cause::NotServing("stopping".into())).in_doubt())?
    }
}

/// The other replicas that have not voted for a version. The last one may answer after the driver has finished, so the hints are made
/// when nobody refers to this any more.
struct Missed {
    hints: Arc<Hints>,
    storage_key: Bytes,
    record: Bytes,
    nodes: Mutex<Nodes>,
    is_decided: AtomicBool,
}

impl Drop for Missed {
    fn drop(&mut self) {
        if *self.is_decided.get_mut() {
            self.nodes.lock().iter().for_each(|node| self.hints.keep(*node, &self.storage_key, &self.record));
        }
    }
}

/// How the last poll went, for error messages.
#[derive(Default)]
struct PollReport {
    poll: Poll,
    agreed: Nodes,
    refusals: Vec<(NodeId, String)>,
}

/// One key whose commands this node coordinates now.
pub struct RunningKey {
    consensus: Arc<Consensus>,
    claim: Claim,
    /// That of the last plan.
    route: Route,
    key: StoredKey,
    machine: Proposer,
    /// Whether another thread has the machine.
    is_away: bool,
    address: Address<KeyOrder>,
    /// What the machine has not heard yet.
    reports: VecDeque<Report>,
    waiters: BTreeMap<CommandId, Waiter>,
    commands: u64,
    report: PollReport,
    /// The replicas that have had no room for a version of the present commands.
    full: Nodes,
    missed: Option<Arc<Missed>>,
    /// The request for its own vote, until another replica has given a quick one.
    own_vote: Option<Motion>,
    /// The log whose filer must hear of the key if the last version is decided.
    unfiled: Option<LogId>,
}

impl Driver for RunningKey {
    type Node = Consensus;
    type Order = KeyOrder;
    type Effect = Effect;

    fn new(consensus: &Arc<Consensus>, order: KeyOrder, address: Address<KeyOrder>, _: Mono) -> RunningKey {
        let KeyOrder { claim, route, key, head_start } = order;
        let machine = Proposer::new(head_start).with_interpreter(lua::INTERPRETER);
        RunningKey {
            consensus: consensus.clone(),
            claim,
            route,
            key,
            machine,
            is_away: false,
            address,
            reports: VecDeque::new(),
            waiters: BTreeMap::new(),
            commands: 0,
            report: PollReport::default(),
            full: Nodes::new(),
            missed: None,
            own_vote: None,
            unfiled: None,
        }
    }

    fn wake(
        &mut self,
        _: &Arc<Consensus>,
        now: Mono,
        why: Wake<News>,
        effects: &mut Vec<Effect>,
    ) -> Option<Mono> {
        match why {
            Wake::Begun | Wake::News(News::Command) => {}
            Wake::News(News::Replica(report)) => self.reports.push_back(report),
            Wake::News(News::Stepped(stepped)) => {
                let (machine, effects) = *stepped?;
                self.machine = machine;
                self.is_away = false;
                effects.into_iter().for_each(|effect| self.carry_out(effect));
            }
            Wake::Alarm => self.step(now, Event::Alarm, effects),
        }
        while !self.is_away {
            match self.next_event() {
                Some(event) => self.step(now, event, effects),
                None if self.claim.is_closed => return None,
                None => return Some(self.machine.alarm().unwrap_or(NEVER)),
            }
        }
        Some(NEVER)
    }
}

impl RunningKey {
    /// What the machine must hear next. If it has nothing more to do, this closes the key.
    fn next_event(&mut self) -> Option<Event> {
        if let Some(report) = self.reports.pop_front() {
            return Some(self.event_of(report));
        }
        let mut queues = self.claim.queues.lock();
        while let Some(Queued { command, arrival, deadline, waiter }) =
            queues.take(self.claim.hash, || self.address.clone())
        {
            // The write has begun under an older map than this driver (invariant 2 of `src/ring/kept.rs`).
            if self.route.keyspace.is_kept() && command.write().is_some() {
                let name = first_name(&self.route.keyspace.name).to_owned();
                let _ = waiter.reply.send(Err(Failure::early(Cause::UnknownKeyspace(name)).into()));
                continue;
            }
            self.commands += 1;
            self.waiters.insert(CommandId(self.commands), waiter);
            return Some(Event::Submit(CommandId(self.commands), command, arrival, deadline));
        }
        if self.machine.wants_plan() {
            drop(queues);
            return Some(Event::Begin(self.plan()));
        }
        if self.machine.is_idle() {
            queues.close(self.claim.hash, self.machine.take_head_start());
            self.claim.is_closed = true;
        }
        None
    }

    fn step(&mut self, turn: Mono, event: Event, effects: &mut Vec<Effect>) {
        // The loop may ring a little early by the clock. The machine would then ask for the same alarm again and again.
        let now = self.consensus.acceptor.clock.mono().max(turn);
        let effort = self.machine.effort(&event);
        if effort == Effort::Quick {
            self.machine.checked_step(now, event, effects);
            return effects.drain(..).for_each(|effect| self.carry_out(effect));
        }
        self.is_away = true;
        let mut machine = std::mem::take(&mut self.machine);
        let step = lua::threads::run_with(effort, move || {
            let mut effects = Vec::new();
            machine.checked_step(now, event, &mut effects);
            Box::new((machine, effects))
        });
        let address = self.address.clone();
        spawn_boxed(
            async move { address.send(News::Stepped(AssertUnwindSafe(step).catch_unwind().await.ok())) },
        );
    }

    fn event_of(&mut self, report: Report) -> Event {
        let acceptor = &self.consensus.acceptor;
        let is_full = matches!(report, Report::Full(..));
        let (poll, node, response, refusal) = match report {
            Report::Heard(poll, node, response @ Response::Outbid(_)) => {
                acceptor.metrics.cas_outbid.inc();
                (poll, node, Some(response), Some("another coordinator competes for the key".into()))
            }
            Report::Heard(poll, node, response @ Response::Declined(_)) => {
                (poll, node, Some(response), Some("it has declined a quick vote".into()))
            }
            Report::Heard(poll, node, response) => (poll, node, Some(response), None),
            Report::Failed(poll, node, why) => (poll, node, None, why),
            Report::Full(poll, node) => {
                if poll == self.report.poll && !self.full.contains(&node) {
                    self.full.push(node);
                }
                (poll, node, None, None)
            }
            Report::Moved(poll, node) => {
                let consensus = self.consensus.clone();
                spawn_boxed(async move { consensus.catch_up(node, TIMEOUT_DEFAULT).await });
                (
                    poll,
                    node,
                    Some(Response::Outbid(BallotNumber::default())),
                    Some("it has a newer cluster map".into()),
                )
            }
        };
        if poll == self.report.poll {
            let stage = Stage::of_copy(node, self.consensus.me);
            let now = acceptor.clock.mono();
            self.traces().for_each(|trace| trace.end(stage, now, response.is_some()));
        }
        match refusal {
            _ if poll != self.report.poll => {}
            Some(why) => self.report.refusals.push((node, why)),
            None => self.report.agreed.extend(response.is_some().then_some(node)),
        }
        if is_full { Event::Full(poll, node) } else { Event::Heard(poll, node, response) }
    }

    fn plan(&mut self) -> Plan {
        let Consensus { me, acceptor, links, maps, lookout, .. } = &*self.consensus;
        // The number is taken before the map is read. So a fence that follows a new map also ends each round under an older one.
        let number = acceptor.voter.promises.lock().issue();
        let map = maps.current();
        // If the keyspace was dropped, the old route stays, and the replicas refuse.
        if map.version != self.route.map.version
            && let Some(newer) = self.route.under(map)
        {
            self.route = newer;
        }
        self.report = PollReport::default();
        // Some records of the ledger and of the volumes may use the reserve of a full disk.
        let is_bookkeeping = self.route.keyspace.is_ledger() || self.route.keyspace.is_volume();
        let full = if is_bookkeeping { None } else { self.consensus.full_replicas(&self.route) };
        let has_room = full.is_none();
        if !self.machine.is_retreating() {
            self.full = full.unwrap_or_default();
        }
        let owners = &self.route.replicas.owners;
        let mut voters = Tally::new(owners.nodes.clone(), owners.quorum.usual().w);
        if let Some(second) = &self.route.replicas.second {
            voters = voters.and(second.nodes.clone(), second.quorum.usual().w);
        }
        // Only a home replica may coordinate, because a fence asks no other node for its ballots.
        let is_home = self.route.homes.contains(me);
        let away = self.route.homes.iter().filter(|node| !is_home || !self.consensus.is_reachable(**node));
        away.for_each(|node| voters.fail(*node));

        let process = links.process();
        let wall = acceptor.clock.wall_range();
        let stamp = acceptor
            .committer
            .with_minter(|minter| minter.clock().last().next())
            .max(Stamp::at(wall.believed));
        // No record of the ledger expires by a wall clock (rule 6 of `src/quorum/transaction/mod.rs`).
        let wall = if is_bookkeeping { WallRange::exact(WallMs(0)) } else { wall };
        let moment = Moment { wall, stamp, mono: ClockReading { process, at: acceptor.clock.mono() } };
        let random = maps.env.random();
        let quick = self.consensus.may_vote_quickly(&self.route).then_some(*me);
        let is_usual_coordinator = quick.is_some()
            && self.route.homes.first() == Some(me)
            && self.route.homes.iter().all(|node| self.consensus.answers(*node));
        let distance = links.distances().farthest(&self.route.homes);
        let ballot = CasBallot { epoch: self.route.owners().epoch, number, process, sequel: 0 };
        let open_log = self.route.map.modes.histories.open_log(self.route.keyspace.id);
        let is_sure = || {
            let lookout = lookout.lock();
            // A thread that is paused between its readings of the two clocks sees a jump, but not twice.
            lookout.vouches_for(wall, moment.mono.at, stamp)
                || (wall.earliest == wall.latest
                    && lookout.vouches_for(acceptor.clock.wall_range(), acceptor.clock.mono(), stamp))
        };
        let is_in_doubt = open_log.is_some() && !is_sure();
        let low_water = acceptor.voter.promises.lock().low_water();
        Plan {
            ballot,
            low_water,
            voters,
            has_room,
            quick,
            is_usual_coordinator,
            distance,
            moment,
            logging: Logging { as_of: self.route.map.version, open: open_log.map(|(id, _)| id), is_in_doubt },
            random,
        }
    }

    /// Returns the request for a vote on the version.
    fn begin_version(
        &mut self,
        poll: Poll,
        version: Arc<CasVersion>,
        annex: Annex,
    ) -> impl Fn(Option<Terms>) -> Motion + use<> {
        let Consensus { me, acceptor, hints, .. } = &*self.consensus;
        // The filer sends the trims, and learns the rest from their results.
        let log = version.register.outbox.as_ref().map(|outbox| outbox.log);
        self.unfiled = if self.machine.only_trims() { None } else { log };
        acceptor.metrics.cas_versions.inc();
        let record = Bytes::from(codec::encode_record(&Record::Cas(version.clone())));
        self.missed = Some(Arc::new(Missed {
            hints: hints.clone(),
            storage_key: self.key.storage_key.clone(),
            record: record.clone(),
            nodes: Mutex::new(self.route.homes.iter().copied().filter(|node| node != me).collect()),
            is_decided: AtomicBool::new(false),
        }));
        let annex = (!annex.is_empty()).then(|| Arc::new(annex));
        self.begin_poll(poll);
        move |terms| Motion::Accept(version.clone(), record.clone(), annex.clone(), terms)
    }

    /// Naming the own version in a prepare costs a second read, which pays only if the values would cross regions.
    fn version_to_name(&self) -> Option<Arc<CasVersion>> {
        let Consensus { acceptor, links, .. } = &*self.consensus;
        let is_distant = !links.distances().farthest(&self.route.homes).is_zero();
        is_distant.then(|| acceptor.cached_version(&self.key.storage_key))?
    }

    fn carry_out(&mut self, effect: Effect) {
        let me = self.consensus.me;
        match effect {
            Effect::Prepare(poll, ballot) => {
                self.consensus.acceptor.metrics.cas_prepares.inc();
                self.missed = None;
                self.begin_poll(poll);
                let motion = Motion::Prepare(ballot, self.version_to_name());
                self.route.homes.iter().for_each(|node| self.ask(*node, poll, motion.clone()));
            }
            Effect::PrepareOwn(poll, ballot) => {
                self.missed = None;
                self.begin_poll(poll);
                self.ask(me, poll, Motion::Prepare(ballot, None));
            }
            Effect::Accept(poll, version, annex) => {
                let motion = self.begin_version(poll, version, annex);
                self.route.homes.iter().for_each(|node| self.ask(*node, poll, motion(None)));
            }
            Effect::AcceptQuickly(poll, version, annex, base) => {
                let motion = self.begin_version(poll, version, annex);
                for node in self.route.homes.iter().filter(|node| **node != me) {
                    let ticket = self.consensus.tickets.lock().get(node).copied();
                    self.ask(*node, poll, motion(Some(Terms { ticket, base })));
                }
                self.own_vote = Some(motion(None));
            }
            Effect::AcceptOwn(poll) => {
                let motion = self.own_vote.take().expect("the other replicas were asked first");
                self.ask(me, poll, motion);
            }
            Effect::Decided => {
                if let Some(log) = self.unfiled.take() {
                    self.consensus.unfiled.add(log, self.route.partition, self.key.key.clone());
                }
                self.missed.take().inspect(|missed| missed.is_decided.store(true, Ordering::Relaxed));
            }
            Effect::Yield(id, sent_in) => self.reply(id, Err(Undecided::Yielded(sent_in))),
            Effect::Answer(id, answer) => {
                self.reply(id, answer.map_err(|applied| self.failure(applied).into()))
            }
        }
    }

    fn reply(&mut self, id: CommandId, answer: Result<Decision, Undecided>) {
        let waiter = self.waiters.remove(&id).expect("a command is answered once");
        // This fails if the client has gone away.
        let _ = waiter.reply.send(answer);
    }

    /// The traces of the oldest commands. They become the slowest ones, and a hot key has too many to follow them all. The others
    /// count as queued.
    fn traces(&self) -> impl Iterator<Item = &Trace> {
        self.waiters.values().take(TOP_ROWS).map(|waiter| &waiter.trace)
    }

    fn begin_poll(&mut self, poll: Poll) {
        self.report = PollReport { poll, ..PollReport::default() };
        let now = self.consensus.acceptor.clock.mono();
        self.traces().for_each(|trace| trace.end(Stage::Queue, now, true));
    }

    fn ask(&self, node: NodeId, poll: Poll, motion: Motion) {
        let Consensus { me, acceptor, links, tickets, .. } = &*self.consensus;
        let now = acceptor.clock.mono();
        self.traces().for_each(|trace| trace.begin(Stage::of_copy(node, *me), now));
        let address = self.address.clone();
        let send = move |report| address.send(News::Replica(report));
        let promises = acceptor.voter.promises.clone();
        let tickets = tickets.clone();
        let missed = self.missed.clone();
        // This also runs after the driver has finished.
        let note = move |response: Response| {
            match (&response, missed) {
                (Response::Outbid(number), _) => promises.lock().observe(*number),
                (Response::Promised(Some(version)), _) => promises.lock().observe(version.ballot.number),
                (Response::Accepted, Some(missed)) => missed.nodes.lock().retain(|other| *other != node),
                (Response::Declined(ticket), _) => _ = tickets.lock().insert(node, *ticket),
                (Response::Promised(None) | Response::Accepted, _) => {}
            }
            Report::Heard(poll, node, response)
        };
        if node == *me {
            let done = move |answer| {
                send(match answer {
                    Ok(response) => note(response),
                    Err(Cause::OwnersChanged(_)) => Report::Moved(poll, node),
                    Err(Cause::DiskFull(_)) => Report::Full(poll, node),
                    Err(cause) => Report::Failed(poll, node, Some(Failure::early(cause).problem())),
                });
            };
            return acceptor.answer(self.route.tree(), self.key.storage_key.to_vec(), motion, Box::new(done));
        }
        let acceptor = acceptor.clone();
        let heard = move |heard: Heard<Response>| {
            send(match heard.answer {
                Ok(response) => note(response),
                Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::OwnersChanged => {
                    Report::Moved(poll, node)
                }
                Err(NoAnswer::Refused(refusal)) if refusal.reason == Reason::DiskFull => {
                    acceptor.committer.disks().refused_by(node, acceptor.clock.mono());
                    Report::Full(poll, node)
                }
                Err(NoAnswer::Refused(refusal)) => Report::Failed(poll, node, Some(refusal.message)),
                Err(NoAnswer::Lost | NoAnswer::Nonsense) => Report::Failed(poll, node, None),
            });
        };
        let request = AskAcceptor { keyspace: self.route.keyspace.id, key: self.key.key.clone(), motion };
        let request = BasedOn { owners: self.route.owners(), request };
        if links.ask_then(node, request, self.machine.round_deadline(), heard).is_err() {
            self.address.send(News::Replica(Report::Failed(poll, node, None)));
        }
    }

    fn failure(&self, applied: Applied) -> Failure {
        let PollReport { agreed, refusals, .. } = &self.report;
        let mut failure = self.consensus.no_majority(&self.route, applied);
        if !self.route.homes.contains(&self.consensus.me) {
            failure.cause = Cause::OwnersChanged("this node is no home replica any more".into());
        } else if !self.full.is_empty() {
            failure.cause = full_disks(&self.route.map, &self.full);
        }
        // While there are two lists of owners, a majority of one of them is not enough.
        failure.received = u32::try_from(agreed.len()).unwrap_or(0).min(failure.required - 1);
        failure.silent = self.route.homes.iter().copied().filter(|node| !agreed.contains(node)).collect();
        let mut reasons = Refusals::default();
        refusals.iter().for_each(|(node, why)| reasons.add(*node, why));
        reasons.explain(with_reason(&self.route, failure), &self.route.map)
    }
}
