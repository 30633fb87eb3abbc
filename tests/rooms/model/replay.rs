//! A model of the sessions of gossip (`src/security/replay.rs`), with the real machine.
//!
//! Each datagram that was ever sealed can arrive at any process, from any address, any number of times, or never. Processes start
//! again. One step lets a process send on a calm network until a payload arrives. So few steps reach states in which the
//! processes know each other, or have taken new sessions.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::rc::Rc;

use quoral::machine::Machine as _;
use quoral::security::replay::{Effect, Event, Header, Sessions};
use quoral::types::time::Mono;

use super::{Start, World, assert_found, assert_sound};

/// More than the senders that any search has.
const AMPLE: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Flaw {
    DeliveredTwice,
    /// A counter of a session was sealed twice, which would break the cipher.
    NonceRepeated,
    /// A payload needs too many tries on a calm network.
    Lost,
}

/// The machine's own rules can't be switched off, so a canary breaks something on which it relies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Canary {
    CounterIsNotAuthenticated,
    RestartKeepsSession,
    RejectionsAreNotSent,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    processes: u16,
    capacity: usize,
    canary: Option<Canary>,
}

#[derive(Clone)]
struct Process {
    sessions: Rc<Sessions>,
    /// Stands for `sessions`, which has no hash.
    text: Rc<str>,
    /// One bit for each address from which a datagram has arrived in this life.
    has_heard: u8,
}

impl Process {
    fn new(sessions: Sessions, has_heard: u8) -> Process {
        Process { text: format!("{sessions:?}").into(), sessions: Rc::new(sessions), has_heard }
    }
}

impl Hash for Process {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (crc32fast::hash(self.text.as_bytes()), self.text.len(), self.has_heard).hash(hasher);
    }
}

/// What a datagram has besides its sender's session and its counter.
#[derive(Clone, Copy, Hash)]
struct Datagram {
    to: u64,
    is_rejection: bool,
    payload: u64,
}

#[derive(Clone, Hash)]
struct Net {
    setup: Setup,
    processes: Vec<Process>,
    /// All datagrams, by the session and the counter of their sender.
    sealed: BTreeMap<(u64, u64), Datagram>,
    /// Whether each payload was delivered. A payload is its index here.
    delivered: Vec<bool>,
    starts: u64,
    flaw: Option<Flaw>,
}

/// The port is the index of the process.
fn address(process: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], process))
}

impl Net {
    /// Sessions are far apart, as random numbers are.
    fn new_process(&mut self) -> Process {
        self.starts += 1;
        Process::new(Sessions::new(1_000 * self.starts, self.setup.capacity), 0)
    }

    fn restart(&mut self, at: u16) {
        self.processes[usize::from(at)] = match self.setup.canary {
            Some(Canary::RestartKeepsSession) => self.setup.start().processes.swap_remove(at.into()),
            _ => self.new_process(),
        };
    }

    /// Returns the datagram that the process seals, with the process for which it is meant.
    fn step(&mut self, at: u16, event: Event, heard: u8) -> Option<(u16, (u64, u64))> {
        let process = &mut self.processes[usize::from(at)];
        let mut sessions = Sessions::clone(&process.sessions);
        let mut effects = Vec::new();
        sessions.checked_step(Mono(0), event, &mut effects);
        *process = Process::new(sessions, process.has_heard | heard);
        assert!(effects.len() <= 1, "{effects:?}");
        let number = |payload: Vec<u8>| u64::from_be_bytes(payload.try_into().expect("8 bytes"));
        match effects.pop()? {
            Effect::Seal { to: receiver, header: Header { from, to, counter, is_rejection }, payload } => {
                if self
                    .sealed
                    .insert((from, counter), Datagram { to, is_rejection, payload: number(payload) })
                    .is_some()
                {
                    self.flaw.get_or_insert(Flaw::NonceRepeated);
                }
                let is_sent = !(is_rejection && self.setup.canary == Some(Canary::RejectionsAreNotSent));
                return is_sent.then_some((receiver.port(), (from, counter)));
            }
            Effect::Deliver(payload) => {
                if std::mem::replace(&mut self.delivered[number(payload) as usize], true) {
                    self.flaw.get_or_insert(Flaw::DeliveredTwice);
                }
            }
            Effect::Replayed => {}
        }
        None
    }

    fn send(&mut self, at: u16, to: u16) -> Option<(u16, (u64, u64))> {
        let payload = (self.delivered.len() as u64).to_be_bytes().into();
        self.delivered.push(false);
        self.step(at, Event::Send { to: address(to), payload }, 0)
    }

    fn arrive(&mut self, at: u16, source: u16, (from, counter): (u64, u64)) -> Option<(u16, (u64, u64))> {
        let Datagram { to, is_rejection, payload } = self.sealed[&(from, counter)];
        // No datagram of a calm network comes from its receiver's address, so those stay as they are.
        let is_forged = source == at && self.setup.canary == Some(Canary::CounterIsNotAuthenticated);
        let header = Header { from, to, counter: counter + 10 * u64::from(is_forged), is_rejection };
        let event = Event::Opened { from: address(source), header, payload: payload.to_be_bytes().into() };
        self.step(at, event, 1 << source)
    }

    /// A payload must arrive at first contact, and otherwise at the second try, whatever happened before. Each of the two
    /// processes can cost two more tries if it has no room for the other's session.
    fn send_calmly(&mut self, at: u16, to: u16) {
        let is_first_contact = self.processes[usize::from(at)].has_heard & 1 << to == 0;
        let tries = if is_first_contact { 1 } else { 2 } + if self.setup.capacity < AMPLE { 4 } else { 0 };
        for _ in 0..tries {
            let (mut source, mut under_way) = (at, self.send(at, to));
            while let Some((receiver, datagram)) = under_way {
                (source, under_way) = (receiver, self.arrive(receiver, source, datagram));
            }
            if self.delivered.last() == Some(&true) {
                return;
            }
        }
        self.flaw.get_or_insert(Flaw::Lost);
    }
}

impl World for Net {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Net> {
        let mut next = Vec::new();
        let mut add = |step: &dyn Fn(&mut Net)| {
            let mut net = self.clone();
            step(&mut net);
            next.push(net);
        };
        for at in 0..self.setup.processes {
            add(&|net| net.restart(at));
            for other in 0..self.setup.processes {
                if other != at {
                    add(&|net| _ = net.send(at, other));
                    add(&|net| net.send_calmly(at, other));
                }
                self.sealed.keys().for_each(|datagram| add(&|net| _ = net.arrive(at, other, *datagram)));
            }
        }
        next
    }

    fn flaw(&self) -> Option<Flaw> {
        self.flaw
    }
}

impl Start for Setup {
    type World = Net;

    fn start(self) -> Net {
        let (processes, sealed, delivered) = Default::default();
        let mut net = Net { setup: self, processes, sealed, delivered, starts: 0, flaw: None };
        net.processes = (0..self.processes).map(|_| net.new_process()).collect();
        net
    }
}

#[test]
fn no_payload_counts_twice_and_each_arrives_on_a_calm_network() {
    for (processes, capacity, depth, at_least) in [(2, AMPLE, 4, 7_000), (2, 1, 4, 7_000), (3, 1, 3, 10_000)]
    {
        assert_sound(Setup { processes, capacity, canary: None }, depth, at_least);
    }
}

#[test]
fn each_canary_is_found() {
    for (canary, flaw) in [
        (Canary::CounterIsNotAuthenticated, Flaw::DeliveredTwice),
        (Canary::RestartKeepsSession, Flaw::NonceRepeated),
        (Canary::RejectionsAreNotSent, Flaw::Lost),
    ] {
        assert_found(Setup { processes: 2, capacity: AMPLE, canary: Some(canary) }, 3, flaw);
    }
}
