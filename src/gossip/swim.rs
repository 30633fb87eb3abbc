//! foca with its settings and its output, and with two things that it lacks:
//!
//! - **A suspect is told that it is suspected** (Lifeguard's buddy system). foca passes a suspicion on a few
//!   times, to random members. If the suspect can't be reached just then, it never learns of the suspicion,
//!   can't contradict, and is declared down. Here the node that suspects it tells it in each round. The other
//!   nodes tell it less often, in case that node is gone.
//! - **Opinions can be forgotten.** A node that was cut off believes that all others are dead, and would tell
//!   that to everyone as soon as it is back. [`Swim::reset`] makes a new foca, which knows no members and has
//!   nothing to tell. (The documentation of foca says that making one is cheap.)
//!
//! Invariants:
//! 1. Nothing is sent to the own node id. There may only be earlier processes of this node.
//! 2. After [`Swim::reset`], no timer of the old foca is delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::sync::mpsc;
use std::time::Duration;

use foca::{
    AccumulatingRuntime, Codec, Config, Foca, Header, Incarnation, Member, Message, OwnedNotification,
    PeriodicParams, PostcardCodec, State, Timer,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::digest::{Digests, NodeState};
use super::identity::Identity;
use super::packet::FOCA_BYTES;
use super::timers::Timers;
use crate::types::ids::NodeId;
use crate::types::time::Mono;

/// How often each node probes a member. A probe also lasts this long. So a member that dies is usually probed
/// by some node within this time, and becomes suspect when that probe ends.
pub const PROBE_PERIOD: Duration = Duration::from_millis(500);
/// How long a probe waits for the answer, before other nodes are asked to ping the member. On a local network
/// an answer takes a few milliseconds.
pub const PROBE_RTT: Duration = Duration::from_millis(200);
/// How long a suspect (a member that did not answer a probe) has time to contradict: as long as three probes
/// take.
pub const SUSPICION: Duration = Duration::from_millis(1_500);
/// How often a node passes on each piece of news about members.
pub const GOSSIP_PERIOD: Duration = Duration::from_millis(200);
/// How often a live member is asked which members it knows. That fills the gaps that lost packets leave.
pub const ANNOUNCE_PERIOD: Duration = Duration::from_secs(5);
/// How often a node sends a message to members that seem to be down. So the sides of a network partition find
/// each other again.
pub const CALL_DOWN_PERIOD: Duration = Duration::from_secs(2);

const _: () = assert!(PROBE_RTT.as_millis() * 2 < PROBE_PERIOD.as_millis());

fn config() -> Config {
    let size = |n| NonZeroUsize::new(n).expect("a constant above zero");
    let every = |frequency, members| Some(PeriodicParams { frequency, num_members: size(members) });
    Config {
        probe_period: PROBE_PERIOD,
        probe_rtt: PROBE_RTT,
        num_indirect_probes: size(3),
        max_transmissions: NonZeroU8::new(10).expect("a constant above zero"),
        suspect_to_down_after: SUSPICION,
        // Dead members are kept until they are removed from the cluster. So the sides of a network partition
        // find each other again, however long it lasts.
        remove_down_after: None,
        max_packet_size: size(FOCA_BYTES),
        notify_down_members: true,
        periodic_announce: every(ANNOUNCE_PERIOD, 1),
        periodic_announce_to_down_members: every(CALL_DOWN_PERIOD, 3),
        periodic_gossip: every(GOSSIP_PERIOD, 3),
    }
}

type Inner = Foca<Identity, PostcardCodec, StdRng, Digests>;

/// What foca wants to send or report after it was called.
#[derive(Debug, Default)]
pub struct Output {
    /// Packets to send, still without an envelope.
    pub sends: Vec<(SocketAddr, Vec<u8>)>,
    /// The new identity, if the other nodes believed that this process was dead and it has joined again.
    pub rejoined: Option<Identity>,
    /// Whether foca has failed for good, because it can't take another new identity.
    pub defunct: bool,
    /// New states that other nodes have reported.
    pub states: Vec<NodeState>,
}

/// The library foca, with everything that belongs to it.
pub struct Swim {
    foca: Inner,
    runtime: AccumulatingRuntime<Identity>,
    news: mpsc::Receiver<NodeState>,
    rng: StdRng,
    /// The incarnation of this process that foca sent in the last packet. (foca counts incarnations to order
    /// its news. They are not those of data directories.)
    incarnation: Incarnation,
    /// The members that this node itself suspects.
    accused: BTreeSet<NodeId>,
    faults: u64,
}

impl Swim {
    /// Starts foca for `identity`. `rng` is its only source of random numbers.
    pub fn new(identity: Identity, mut rng: StdRng) -> Swim {
        let (foca, news) = make(identity, &mut rng, std::iter::empty());
        Swim {
            foca,
            runtime: AccumulatingRuntime::new(),
            news,
            rng,
            incarnation: 0,
            accused: BTreeSet::new(),
            faults: 0,
        }
    }

    /// The present identity of this process.
    pub fn identity(&self) -> &Identity {
        self.foca.identity()
    }

    /// How often foca returned an error for a call that should never fail.
    pub fn faults(&self) -> u64 {
        self.faults
    }

    /// The number of live members, as foca counts them.
    pub fn live(&self) -> usize {
        self.foca.num_members()
    }

    /// The members that foca knows, without earlier processes of this node.
    pub fn held(&self) -> BTreeMap<NodeId, (Identity, State)> {
        self.members().map(|(identity, state)| (identity.node, (identity, state))).collect()
    }

    /// The same members in foca's own order.
    pub fn members(&self) -> impl Iterator<Item = (Identity, State)> + '_ {
        let own = self.identity().node;
        let all = self.foca.iter_membership_state();
        all.filter(move |member| member.id().node != own).map(|member| (*member.id(), member.state()))
    }

    /// Passes a packet to foca. Returns whether foca accepted it.
    pub fn packet(&mut self, body: &[u8]) -> bool {
        self.foca.handle_data(body, &mut self.runtime).is_ok()
    }

    /// Passes a timer to foca.
    pub fn timer(&mut self, timer: Timer<Identity>) {
        // foca 2.0 would tell a suspect that it is dead although it has contradicted in time, and so make it take a new identity.
        if let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = &timer
            && self
                .foca
                .iter_members()
                .any(|held| held.id() == member_id && held.incarnation() > *incarnation)
        {
            return;
        }
        let handled = self.foca.handle_timer(timer, &mut self.runtime);
        self.note(handled);
    }

    /// Asks another node to accept this one as a member.
    pub fn announce(&mut self, to: Identity) {
        let announced = self.foca.announce(to, &mut self.runtime);
        self.note(announced);
    }

    /// Gives this process another identity.
    pub fn change_identity(&mut self, identity: Identity) {
        let changed = self.foca.change_identity(identity, &mut self.runtime);
        self.note(changed);
    }

    /// Removes a member that is down.
    pub fn forget(&mut self, identity: Identity) {
        self.timer(Timer::RemoveDown(identity));
    }

    /// Sends the state of this node to the other nodes.
    pub fn broadcast_state(&mut self, state: &[u8]) {
        let added = self.foca.add_broadcast(state).map(|_| ());
        self.note(added);
    }

    /// Tells the others that this node leaves. The message is sent three times, because datagrams can get
    /// lost and this node can't repeat it later.
    pub fn leave(&mut self) {
        let left = self.foca.leave_cluster(&mut self.runtime);
        self.note(left);
        for _ in 0..2 {
            let sent = self.foca.gossip(&mut self.runtime);
            self.note(sent);
        }
    }

    /// The packets that inform suspects about the suspicion, so that they can contradict. If `all` is set,
    /// all suspects that this node knows get one. Otherwise only those get one that this node itself
    /// suspects.
    pub fn tell_suspects(&mut self, all: bool) -> Vec<(SocketAddr, Vec<u8>)> {
        let suspects = self.foca.iter_members().filter(|m| m.state() == State::Suspect);
        let suspects: BTreeMap<NodeId, &Member<Identity>> = suspects.map(|m| (m.id().node, m)).collect();
        self.accused.retain(|node| suspects.contains_key(node));
        let receivers = suspects.values().filter(|m| all || self.accused.contains(&m.id().node));
        receivers.filter_map(|suspect| Some((suspect.id().address, self.suspicion(suspect)?))).collect()
    }

    /// The packet that informs one suspect about the suspicion.
    fn suspicion(&self, suspect: &Member<Identity>) -> Option<Vec<u8>> {
        let header = Header {
            src: *self.foca.identity(),
            src_incarnation: self.incarnation,
            dst: *suspect.id(),
            message: Message::Gossip,
        };
        let mut body = Vec::new();
        PostcardCodec.encode_header(&header, &mut body).ok()?;
        body.extend(1u16.to_be_bytes());
        PostcardCodec.encode_member(suspect, &mut body).ok()?;
        Some(body)
    }

    /// Makes a new foca, which knows no members and has nothing to tell. The new foca gets the `states` of
    /// other nodes, so that these don't count as new. The timers of the old foca are removed from `timers`.
    pub fn reset<'a>(&mut self, states: impl Iterator<Item = &'a NodeState>, timers: &mut Timers) {
        (self.foca, self.news) = make(*self.identity(), &mut self.rng, states);
        self.incarnation = 0;
        self.accused.clear();
        timers.drop_foca();
    }

    /// Returns what foca wants to send or report since the last call. Adds the timers that foca has asked for
    /// to `timers`.
    pub fn output(&mut self, now: Mono, timers: &mut Timers) -> Output {
        let mut output = Output::default();
        let own = self.identity().node;
        while let Some((to, body)) = self.runtime.to_send() {
            if let Ok(header) = PostcardCodec.decode_header(&body[..]) {
                let header: Header<Identity> = header;
                self.incarnation = header.src_incarnation;
            }
            if to.node != own {
                output.sends.push((to.address, body.to_vec()));
            }
        }
        self.schedule(now, timers);
        while let Some(notification) = self.runtime.to_notify() {
            match notification {
                OwnedNotification::Rejoin(identity) => output.rejoined = Some(identity),
                OwnedNotification::Defunct => output.defunct = true,
                _ => {}
            }
        }
        output.states.extend(self.news.try_iter());
        output
    }

    fn schedule(&mut self, now: Mono, timers: &mut Timers) {
        while let Some((after, timer)) = self.runtime.to_schedule() {
            if let Timer::ChangeSuspectToDown { member_id, .. } = &timer {
                self.accused.insert(member_id.node);
            }
            timers.schedule(now + after, timer);
        }
    }

    fn note(&mut self, outcome: Result<(), foca::Error>) {
        self.faults += u64::from(outcome.is_err());
    }
}

fn make<'a>(
    identity: Identity,
    rng: &mut StdRng,
    states: impl Iterator<Item = &'a NodeState>,
) -> (Inner, mpsc::Receiver<NodeState>) {
    let (digests, news) = Digests::new(identity.node, states);
    let own_rng = StdRng::seed_from_u64(rng.random());
    (Foca::with_custom_broadcast(identity, config(), own_rng, PostcardCodec, digests), news)
}
