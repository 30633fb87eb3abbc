//! The machine around foca. Packets and timers go in; packets, the time of the next timer and news about
//! members come out.
//!
//! The parts that it adds to foca's SWIM protocol ([`super::swim`]) are: an envelope that keeps foreign
//! packets out (`packet`), the search for seeds (a node knows only their addresses), the state that each node
//! reports (`digest`), the treatment of lost time (`timers`), the difference between members that left and
//! members that died (`view`), and the difference between a restarted node and a second live process with the
//! same node id (`rival`).
//!
//! Invariants:
//! 1. The own node is never among its members, whatever other nodes say about it.
//! 2. After each step, the live members are the same as those of foca, and each change was reported by one
//!    `Changed`.
//! 3. The time that was set last with `Arm` is the time of the first timer.
//! 4. A packet is processed completely or not at all. Each dropped packet is counted once, by its reason.
//! 5. A machine that has stopped sends nothing, sets no time and changes nothing.
//! 6. A node that has lost all other nodes does not report any of them as dead. It assumes that it was cut
//!    off itself.
//! 7. A node declares no suspect dead to which it has a working connection. Its own datagrams may be the ones that get lost.
//!
//! The machine does not decide what membership means for data: a member that is down keeps its partitions.

mod rivalry;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use foca::{Identity as _, State, Timer};
use rand::rngs::StdRng;

use super::digest::{NodeReport, NodeState};
pub use super::event::{Effect, Event};
use super::identity::Identity;
use super::packet::{self, DropReason, Drops, Hello, Packet, Welcome};
use super::rival::Rivals;
use super::swim::Swim;
use super::timers::{Due, Timers};
use super::view::View;
pub use super::view::{Liveness, MemberEvent, Peer};
use crate::machine::Machine;
use crate::types::ids::{ClusterId, NodeId};
use crate::types::limits;
use crate::types::time::Mono;

/// The time between two regular rounds of the membership machine.
pub const ROUND: Duration = Duration::from_millis(200);
/// How often a node without a live peer sends a message to its seeds.
pub const SEED_PERIOD: Duration = Duration::from_secs(1);
/// How often a node with live peers sends a message to those seeds whose address no live member has.
pub const SEED_PERIOD_JOINED: Duration = Duration::from_secs(10);
/// How often a node without a live peer reports that it is alone.
pub const SILENCE_PERIOD: Duration = Duration::from_secs(5);
/// How often a node sends its own state again.
pub const REPEAT_PERIOD: Duration = Duration::from_secs(2);
/// How much longer the time between two sends of a node's state gets for each member, so that the total load
/// does not grow with the cluster.
const REPEAT_PER_MEMBER: Duration = Duration::from_millis(10);
/// If a timer is late by more than this, the process counts as having been suspended.
pub const LATENESS: Duration = Duration::from_millis(250);
/// After it was suspended, a process has this much time to read its socket before its timers are due.
const CATCH_UP: Duration = Duration::from_millis(50);
/// The least time between two new identities that are taken because peers believe that this process is dead.
const REJOIN_PACE: Duration = Duration::from_millis(500);
/// How often a suspect hears about the suspicion from all nodes that know of it: in one round out of this
/// many. In the other rounds only the node that suspects it sends a message.
const TELL_ALL_ROUNDS: u64 = 5;
/// To how many dead members a node without a live peer sends a message in one round.
const CALLS: usize = 16;

/// Where the machine is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    Running,
    Stopped,
}

/// The membership machine. It knows which nodes are there and whether they are alive.
pub struct Membership {
    swim: Swim,
    view: View,
    /// The members that foca knew when the view was last refreshed.
    seen: Vec<(Identity, State)>,
    /// Whether the view must be refreshed although foca's members are the same.
    is_view_old: bool,
    rivals: Rivals,
    timers: Timers,
    cluster: ClusterId,
    phase: Phase,
    started: Mono,
    /// The time that the machine has asked for last with the effect `Arm`.
    armed: Option<Mono>,
    seeds: Vec<SocketAddr>,
    /// Addresses of seeds that turned out to be this process.
    own_seeds: BTreeSet<SocketAddr>,
    /// When the node sends the next message to its seeds.
    seeds_due: Mono,
    /// Since when the node has seen no live peer; `None` if there is one.
    alone_since: Option<Mono>,
    /// When the node next reports that it sees no live peer.
    silence_due: Mono,
    /// What this node reports about itself.
    report: Option<NodeReport>,
    /// The number of the last report that this process has sent.
    sequence: u64,
    /// When the report is sent next.
    repeat_due: Mono,
    /// When this process last took a new identity.
    rejoined: Option<Mono>,
    linked: BTreeSet<NodeId>,
    rounds: u64,
    drops: Drops,
}

impl Membership {
    /// Makes the machine for the process `identity` in `cluster`. `rng` is its only source of random numbers.
    pub fn new(identity: Identity, cluster: ClusterId, rng: StdRng) -> Membership {
        Membership {
            swim: Swim::new(identity, rng),
            view: View::default(),
            seen: Vec::new(),
            is_view_old: true,
            rivals: Rivals::default(),
            timers: Timers::default(),
            cluster,
            phase: Phase::New,
            started: Mono(0),
            armed: None,
            seeds: Vec::new(),
            own_seeds: BTreeSet::new(),
            seeds_due: Mono(0),
            alone_since: None,
            silence_due: Mono(0),
            report: None,
            sequence: 0,
            repeat_due: Mono(u64::MAX),
            rejoined: None,
            linked: BTreeSet::new(),
            rounds: 0,
            drops: Drops::new(),
        }
    }

    /// All members that this node knows, without the node itself.
    pub fn members(&self) -> &BTreeMap<NodeId, Peer> {
        self.view.peers()
    }

    /// The present identity of this process.
    pub fn identity(&self) -> &Identity {
        self.swim.identity()
    }

    /// The number of dropped datagrams for each reason.
    pub fn drops(&self) -> &Drops {
        &self.drops
    }

    /// How often foca returned an error for a call that should never fail. It stays zero.
    pub fn faults(&self) -> u64 {
        self.swim.faults()
    }

    /// The time since which there has been no live peer. `None` if there is one.
    pub fn alone_since(&self) -> Option<Mono> {
        self.alone_since
    }

    /// Invariant 7.
    fn would_bury_linked(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, .. } = timer else { return false };
        let is_suspect = |peer: &Peer| peer.identity == *member_id && peer.liveness == Liveness::Suspect;
        self.linked.contains(&member_id.node) && self.members().get(&member_id.node).is_some_and(is_suspect)
    }

    fn start(&mut self, now: Mono, seeds: Vec<SocketAddr>, effects: &mut Vec<Effect>) {
        self.phase = Phase::Running;
        self.started = now;
        self.alone_since = Some(now);
        self.silence_due = now + SILENCE_PERIOD;
        self.seeds = seeds;
        self.timers.push(now + ROUND, Due::Round);
        self.call_seeds(now, effects);
    }

    fn take_seeds(&mut self, now: Mono, seeds: Vec<SocketAddr>, effects: &mut Vec<Effect>) {
        let old = std::mem::replace(&mut self.seeds, seeds);
        let new: BTreeSet<SocketAddr> = self.other_seeds().filter(|seed| !old.contains(seed)).collect();
        for seed in new {
            self.hello(now, seed, effects);
        }
    }

    /// Other nodes answer to the address in an identity. At the start of a pod, DNS may still have had that of the pod before it.
    fn take_own_address(&mut self, now: Mono, address: SocketAddr, effects: &mut Vec<Effect>) {
        let own = *self.identity();
        let moved = own.renew().map(|renewed| Identity { address, ..renewed });
        if let Some(moved) = moved.filter(|moved| address != own.address && moved.is_sane()) {
            self.swim.change_identity(moved);
            effects.push(Effect::Moved(moved));
            self.seeds_due = now;
        }
    }

    /// The seeds that are not known to be this process.
    fn other_seeds(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        let own = self.identity().address;
        self.seeds.iter().copied().filter(move |seed| *seed != own && !self.own_seeds.contains(seed))
    }

    /// Sends `Hello` to the seeds whose address no live member has, and to a few dead members that foca
    /// itself does not contact.
    fn call_seeds(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        effects.push(Effect::Resolve);
        let live = self.members().values().filter(|p| p.liveness.is_live());
        let live: BTreeSet<SocketAddr> = live.map(|p| p.identity.address).collect();
        let mut called: BTreeSet<SocketAddr> = self.other_seeds().collect();
        called.extend(self.view.dead_to_call(CALLS));
        for to in called.difference(&live) {
            self.hello(now, *to, effects);
        }
        self.seeds_due = now + if live.is_empty() { SEED_PERIOD } else { SEED_PERIOD_JOINED };
    }

    fn hello(&self, now: Mono, to: SocketAddr, effects: &mut Vec<Effect>) {
        let hello = Hello { from: *self.identity(), age_us: now.micros_since(self.started), to };
        effects.push(Effect::Send { to, bytes: packet::seal(self.cluster, &Packet::Hello(hello)) });
    }

    fn packet(&mut self, now: Mono, from: SocketAddr, bytes: &[u8], effects: &mut Vec<Effect>) {
        let taken = match packet::open(self.cluster, bytes) {
            Ok(Packet::Hello(hello)) => {
                self.on_hello(now, from, &hello, effects);
                Ok(())
            }
            Ok(Packet::Challenge(challenge)) => {
                self.on_challenge(now, from, &challenge, effects);
                Ok(())
            }
            Ok(Packet::Welcome(welcome)) => self.on_welcome(now, &welcome, effects),
            Ok(Packet::Foca(body)) => self.on_foca(now, body, effects),
            Err(reason) => Err(reason),
        };
        if let Err(reason) = taken {
            *self.drops.entry(reason).or_insert(0) += 1;
            effects.push(Effect::Dropped { from, reason });
        }
    }

    fn on_hello(&mut self, now: Mono, source: SocketAddr, hello: &Hello, effects: &mut Vec<Effect>) {
        let own = *self.identity();
        if hello.from.node == own.node && hello.from.nonce == own.nonce {
            self.own_seeds.insert(hello.to);
            return;
        }
        if own.is_rival(&hello.from) {
            return self.challenge(now, source, None, effects);
        }
        let held = self.members().get(&hello.from.node).map(|p| (p.identity, p.liveness.is_live()));
        let holds = held.filter(|(identity, _)| identity.nonce != hello.from.nonce);
        let welcome = Packet::Welcome(Welcome { from: own, is_elder: false, holds });
        effects.push(Effect::Send { to: source, bytes: packet::seal(self.cluster, &welcome) });
    }

    fn on_welcome(
        &mut self,
        now: Mono,
        welcome: &Welcome,
        effects: &mut Vec<Effect>,
    ) -> Result<(), DropReason> {
        let own = *self.identity();
        if own.is_rival(&welcome.from) {
            self.suspect_rival(now, welcome.from, true, effects);
            return Ok(());
        }
        if welcome.from.node == own.node {
            return Err(DropReason::Echo);
        }
        self.check_crowd(std::iter::once(welcome.from.node))?;
        if let Some((held, live)) = welcome.holds {
            self.suspect_rival(now, held, live, effects);
        }
        let known = self.members().get(&welcome.from.node);
        let is_live = known.is_some_and(|p| p.identity == welcome.from && p.liveness.is_live());
        if !is_live && !self.rivals.is_waiting() {
            self.swim.announce(welcome.from);
        }
        Ok(())
    }

    fn on_foca(&mut self, now: Mono, body: &[u8], effects: &mut Vec<Effect>) -> Result<(), DropReason> {
        let contents = packet::inspect(body)?;
        let own = *self.identity();
        if own.is_rival(&contents.from) {
            self.suspect_rival(now, contents.from, true, effects);
            return Err(DropReason::Rival);
        }
        if contents.from.node == own.node {
            return Err(DropReason::Echo);
        }
        let named = contents.members.iter().map(|m| m.id().node).filter(|node| *node != own.node);
        self.check_crowd(named.chain([contents.from.node]))?;
        for member in &contents.members {
            if own.is_rival(member.id()) {
                self.suspect_rival(now, *member.id(), member.state() != State::Down, effects);
            }
        }
        if contents.turn_undead && contents.to == *self.identity() {
            if self.rejoined.is_some_and(|at| at + REJOIN_PACE > now) {
                return Err(DropReason::Paced);
            }
            // If the sender still believes that this process is dead, it may know another identity of this
            // node that wins over the new one. The message `Hello` finds out which identity that is.
            self.hello(now, contents.from.address, effects);
        }
        if self.swim.packet(body) { Ok(()) } else { Err(DropReason::Refused) }
    }

    /// Refuses a packet that names more unknown nodes than there is room for.
    fn check_crowd(&self, named: impl Iterator<Item = NodeId>) -> Result<(), DropReason> {
        let unknown: BTreeSet<NodeId> = named.filter(|node| !self.members().contains_key(node)).collect();
        if !unknown.is_empty() && self.members().len() + unknown.len() > limits::GOSSIP_MEMBERS_MAX {
            return Err(DropReason::Crowded);
        }
        Ok(())
    }

    fn timer(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.armed = None;
        if self.timers.forgive(now, LATENESS, CATCH_UP) {
            return;
        }
        while let Some(due) = self.timers.pop(now) {
            match due {
                Due::Foca(timer) if self.would_bury_linked(&timer) => {
                    self.timers.push(now + ROUND, Due::Foca(timer))
                }
                Due::Foca(timer) => self.swim.timer(timer),
                Due::Round => {
                    self.timers.push(now + ROUND, Due::Round);
                    self.round(now, effects);
                }
            }
            self.settle(now, effects);
        }
    }

    fn round(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if now >= self.seeds_due {
            self.call_seeds(now, effects);
        }
        self.call_rival(now, effects);
        self.rounds += 1;
        let notes = self.swim.tell_suspects(self.rounds.is_multiple_of(TELL_ALL_ROUNDS));
        self.send_all(notes, effects);
        if now >= self.repeat_due {
            self.broadcast_state(now, false, effects);
        }
        if let Some(since) = self.alone_since
            && now >= self.silence_due
            && self.other_seeds().next().is_some()
        {
            self.silence_due = now + SILENCE_PERIOD;
            effects.push(Effect::SeedsSilent { since });
        }
    }

    fn broadcast_state(&mut self, now: Mono, leaving: bool, effects: &mut Vec<Effect>) {
        let members = u32::try_from(self.members().len()).unwrap_or(u32::MAX);
        self.repeat_due = now + REPEAT_PERIOD + REPEAT_PER_MEMBER * members;
        if self.report.is_none() && !leaving {
            return;
        }
        self.sequence += 1;
        let own = self.identity();
        let state = NodeState {
            node: own.node,
            nonce: own.nonce,
            generation: own.generation,
            sequence: self.sequence,
            leaving,
            report: self.report.clone().unwrap_or_default(),
        };
        match state.encode() {
            Ok(bytes) => self.swim.broadcast_state(&bytes),
            Err(invalid) => effects.push(Effect::Refused(invalid)),
        }
    }

    fn publish(&mut self, now: Mono, report: NodeReport, effects: &mut Vec<Effect>) {
        match report.validate() {
            Ok(()) => {
                self.report = Some(report);
                // The new report is sent in the next round, not at once. So the cluster does not get too many
                // messages if the driver publishes often.
                self.repeat_due = now;
            }
            Err(invalid) => effects.push(Effect::Refused(invalid)),
        }
    }

    fn leave(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.broadcast_state(now, true, effects);
        self.swim.leave();
        self.stop(Effect::Left, effects);
    }

    fn stop(&mut self, why: Effect, effects: &mut Vec<Effect>) {
        let output = self.swim.output(self.started, &mut self.timers);
        self.send_all(output.sends, effects);
        self.phase = Phase::Stopped;
        self.timers.clear();
        self.armed = None;
        effects.push(why);
    }

    fn send_all(&self, sends: Vec<(SocketAddr, Vec<u8>)>, effects: &mut Vec<Effect>) {
        for (to, body) in sends {
            effects.push(Effect::Send { to, bytes: packet::seal(self.cluster, &Packet::Foca(&body)) });
        }
    }

    /// Turns what foca wants to send or report into effects, and updates the list of members.
    fn settle(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let output = self.swim.output(now, &mut self.timers);
        for state in output.states {
            effects.push(Effect::State(state.clone()));
            self.is_view_old |= self.view.hear(state);
        }
        self.send_all(output.sends, effects);
        if let Some(identity) = output.rejoined {
            self.rejoined = Some(now);
            effects.push(Effect::Rejoined(identity));
        }
        self.refresh(now, effects);
        if output.defunct {
            self.stop(Effect::Defunct, effects);
        }
    }

    /// Compares the view with the members that foca knows now. (foca does not report suspicions itself.)
    fn refresh(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        // Most packets change no member. In large clusters this comparison costs much less than the rest.
        if !self.is_view_old && self.swim.members().eq(self.seen.iter().copied()) {
            return;
        }
        self.is_view_old = false;
        self.seen = self.swim.members().collect();
        let mut held = self.swim.held();
        for identity in self.view.to_forget(&held) {
            self.swim.forget(identity);
            held.remove(&identity.node);
        }
        for event in self.view.refresh(now, &held) {
            if event.is_newcomer() {
                self.repeat_due = self.repeat_due.min(now);
            }
            effects.push(Effect::Changed(event));
        }
        if self.view.live() > 0 {
            self.alone_since = None;
        } else if self.alone_since.is_none() {
            self.alone_since = Some(now);
            self.silence_due = now + SILENCE_PERIOD;
            self.seeds_due = now;
            self.view.keep_dead();
            self.swim.reset(self.view.states(), &mut self.timers);
            self.is_view_old = true;
        }
    }

    fn rearm(&mut self, effects: &mut Vec<Effect>) {
        let next = self.timers.next();
        if next != self.armed {
            self.armed = next;
            effects.extend(next.map(|at| Effect::Arm { at }));
        }
    }
}

impl Machine for Membership {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match (self.phase, event) {
            (Phase::New, Event::Start { seeds }) => self.start(now, seeds, effects),
            (Phase::New | Phase::Running, Event::Publish(report)) => self.publish(now, report, effects),
            (Phase::Running, Event::Seeds(seeds)) => self.take_seeds(now, seeds, effects),
            (Phase::Running, Event::OwnAddress(address)) => self.take_own_address(now, address, effects),
            (Phase::Running, Event::Packet { from, bytes }) => self.packet(now, from, &bytes, effects),
            (Phase::Running, Event::Timer) => self.timer(now, effects),
            (Phase::Running, Event::Forget(node)) => {
                self.view.forget(node);
                self.is_view_old = true;
            }
            (_, Event::Claim(claim)) => self.rivals.claim = claim,
            (_, Event::Linked(nodes)) => self.linked = nodes,
            (Phase::Running, Event::Leave) => self.leave(now, effects),
            _ => {}
        }
        if self.phase == Phase::Running {
            self.settle(now, effects);
        }
        if self.phase == Phase::Running {
            self.rearm(effects);
        }
    }

    fn check_invariants(&self) {
        self.view.check_invariants();
        self.rivals.check_invariants();
        self.timers.check_invariants();
        assert!(!self.members().contains_key(&self.identity().node), "1: the own node is among its members");
        assert!(self.members().len() <= limits::GOSSIP_MEMBERS_MAX);
        match self.phase {
            Phase::Running => {
                assert_eq!(self.view.live(), self.swim.live(), "2: the view is not what foca holds");
                assert_eq!(self.view.live() == 0, self.alone_since.is_some());
                assert_eq!(self.armed, self.timers.next(), "3: the alarm is not the first timer");
            }
            Phase::New | Phase::Stopped => assert_eq!(self.timers.next(), None, "5: a timer without a run"),
        }
    }
}
