//! Keeps a gossip datagram from counting twice, without clocks and without anything on disk.
//!
//! Each process has a random *session*. A datagram names the sessions of its sender and of its receiver, and has a counter.
//! `src/net/tls/datagrams.rs` authenticates all three, so this machine sees only datagrams that a node has made.
//!
//! Rules:
//! 1. A datagram is delivered only if it names the receiver's present session. So one that was recorded before a restart, or on
//!    its way to another node, is worthless.
//! 2. Each counter of a sender's session is accepted once. Datagrams may overtake each other by up to `WINDOW` counters.
//! 3. A datagram for another session is *rejected*: the answer names its counter, and shows the receiver's session. A
//!    rejection is never answered.
//! 4. While the session at an address is unknown, the last datagram to it is kept, and sent again when it is rejected. So first
//!    contact loses no probe of gossip. No other datagram is sent again, because it may have been delivered.
//! 5. When too many senders are remembered, the process takes a new session. Forgetting one would let its datagrams count again.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::machine::Machine;
use crate::types::time::Mono;

/// As many counters as a `u128` has bits.
const WINDOW: u64 = 128;
/// The session that a datagram names while that of its receiver is not known.
const UNKNOWN: u64 = 0;

/// The part of a datagram that is authenticated, but not encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Header {
    /// The session of the sender.
    pub from: u64,
    /// The session of the receiver, as far as the sender knows it.
    pub to: u64,
    /// No two datagrams of a session have the same counter, which makes it the nonce of the cipher.
    pub counter: u64,
    /// Whether the payload is the counter of a rejected datagram.
    pub is_rejection: bool,
}

/// What happens to the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Gossip wants to send something.
    Send { to: SocketAddr, payload: Vec<u8> },
    /// An authentic datagram has arrived. Its address is not authenticated.
    Opened { from: SocketAddr, header: Header, payload: Vec<u8> },
}

/// What the driver must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Encrypt and send a datagram.
    Seal { to: SocketAddr, header: Header, payload: Vec<u8> },
    /// Pass this to gossip.
    Deliver(Vec<u8>),
    /// Report that a datagram was played again.
    Replayed,
}

/// The counters of one sender that were accepted: bit `k` of `seen` stands for `highest - k`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Window {
    highest: u64,
    seen: u128,
}

impl Window {
    fn accept(&mut self, counter: u64) -> bool {
        if counter > self.highest {
            let ahead = counter - self.highest;
            self.seen = if ahead < WINDOW { self.seen << ahead } else { 0 };
            self.highest = counter;
        }
        let behind = self.highest - counter;
        let is_new = behind < WINDOW && self.seen >> behind & 1 == 0;
        if is_new {
            self.seen |= 1 << behind;
        }
        is_new
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    session: u64,
    /// The counter and the payload of the last datagram, if it named no session.
    last: Option<(u64, Vec<u8>)>,
}

/// The sessions that one process knows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sessions {
    own: u64,
    counter: u64,
    capacity: usize,
    senders: BTreeMap<u64, Window>,
    destinations: BTreeMap<SocketAddr, Destination>,
}

impl Sessions {
    /// `random` must differ from that of every other process. `capacity` limits the senders and the addresses that are remembered.
    pub fn new(random: u64, capacity: usize) -> Sessions {
        let own = random.max(UNKNOWN + 1);
        Sessions { own, counter: 0, capacity, senders: BTreeMap::new(), destinations: BTreeMap::new() }
    }

    fn header(&mut self, to: u64, is_rejection: bool) -> Header {
        self.counter += 1;
        Header { from: self.own, to, counter: self.counter, is_rejection }
    }

    fn destination(&mut self, address: SocketAddr) -> &mut Destination {
        if self.destinations.len() >= self.capacity && !self.destinations.contains_key(&address) {
            self.destinations.clear();
        }
        self.destinations.entry(address).or_default()
    }

    fn send(&mut self, to: SocketAddr, payload: Vec<u8>, effects: &mut Vec<Effect>) {
        let session = self.destination(to).session;
        let header = self.header(session, false);
        if session == UNKNOWN {
            self.destination(to).last = Some((header.counter, payload.clone()));
        }
        effects.push(Effect::Seal { to, header, payload });
    }

    fn opened(&mut self, from: SocketAddr, header: Header, payload: Vec<u8>, effects: &mut Vec<Effect>) {
        if header.to == self.own
            && self.senders.len() >= self.capacity
            && !self.senders.contains_key(&header.from)
        {
            self.own = self.own.wrapping_add(1).max(UNKNOWN + 1);
            self.senders.clear();
        }
        if header.to != self.own {
            if !header.is_rejection {
                let payload = header.counter.to_be_bytes().to_vec();
                effects.push(Effect::Seal { to: from, header: self.header(header.from, true), payload });
            }
            return;
        }
        if !self.senders.entry(header.from).or_default().accept(header.counter) {
            return effects.push(Effect::Replayed);
        }
        let destination = self.destination(from);
        destination.session = header.from;
        if !header.is_rejection {
            return effects.push(Effect::Deliver(payload));
        }
        if let Some((_, last)) = destination.last.take_if(|(counter, _)| payload == counter.to_be_bytes()) {
            self.send(from, last, effects);
        }
    }
}

impl Machine for Sessions {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, _: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Send { to, payload } => self.send(to, payload, effects),
            Event::Opened { from, header, payload } => self.opened(from, header, payload, effects),
        }
    }

    fn check_invariants(&self) {
        assert_ne!(self.own, UNKNOWN, "each first datagram of a sender would be delivered");
        assert!(self.senders.len().max(self.destinations.len()) <= self.capacity);
    }
}
