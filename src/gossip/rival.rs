//! Two processes with the same node id: was the node restarted, or are there two live processes?
//!
//! A peer may report another process with the own node id (a *rival*). The rival may be the process from
//! before a restart, or a second live process (started from a copied data directory, for example). The report
//! looks the same in both cases. So the process sends the rival a message. If there is no answer, the rival
//! was an earlier process, which has ended. Then the process takes an identity that wins over the one of the
//! rival. So a node can join even if its clock was set back.
//!
//! The message and its answer name the data directories, and the one with the greater rank prevails
//! (`src/ring/disks.rs`). The other process stops. Each end compares the ranks itself, because its own may have
//! risen while the message waited at a paused process.
//!
//! Between equal ranks, the process prevails that has been running for longer, which needs no common clock. Only
//! the receiver decides that, so two processes of almost the same age can't both conclude that they are older.
//!
//! Invariants:
//! 1. Only one rival is called at a time, and a fixed number of times.
//! 2. A rival that was dealt with is called again only if its identity wins over this one again.
//!
//! A second process that can't be reached because of a network partition is found when the partition ends.
//! One of a release below level 16 does not answer, so only the greetings of the links refuse it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::identity::Identity;
use crate::ring::disks::{Claim, Rank};
use crate::types::ids::{DiskId, Nonce};
use crate::types::time::Mono;

/// How many messages a rival (another process with the same node id) gets. If it answers none, it counts as
/// ended.
const TRIES: u8 = 3;
/// The time between two messages to a rival (another process with the same node id). It is long enough for an
/// answer, even if the other process pauses for a moment.
const PATIENCE: Duration = Duration::from_millis(400);
/// A process that has been running for less time than this sends a message to every live rival that a peer
/// knows. An older process does that only if the identity of the rival wins over its own.
const YOUNG: Duration = Duration::from_secs(5);
/// How many rivals the process remembers as dealt with.
const SETTLED: usize = 64;

/// A rival that gets messages and has not answered yet.
#[derive(Debug)]
struct Call {
    rival: Identity,
    tries: u8,
    /// When the rival gets the next message, or counts as ended.
    due: Mono,
}

/// What this process knows about its rivals: other processes with the same node id.
#[derive(Debug)]
pub struct Rivals {
    call: Option<Call>,
    settled: BTreeSet<Nonce>,
    /// The data directory of this process.
    pub claim: Claim,
}

impl Default for Rivals {
    fn default() -> Rivals {
        Rivals { call: None, settled: BTreeSet::new(), claim: Claim::new(DiskId(0), None, Rank::LEAST) }
    }
}

impl Rivals {
    /// Whether a process of this age should send messages to a live rival. `wins` says whether the identity
    /// of the rival wins over that of the process.
    pub fn is_worth_a_call(&self, rival: &Identity, wins: bool, age: Duration) -> bool {
        self.call.is_none() && (wins || (age < YOUNG && !self.settled.contains(&rival.nonce)))
    }

    /// Begins to send messages to a rival.
    pub fn call(&mut self, rival: Identity, now: Mono) {
        self.call = Some(Call { rival, tries: 0, due: now });
    }

    /// Panics if this process sends a rival more messages than planned, or remembers too many rivals.
    pub fn check_invariants(&self) {
        assert!(
            self.call.as_ref().is_none_or(|call| call.tries <= TRIES),
            "a rival that has ended is called"
        );
        assert!(self.settled.len() <= SETTLED, "rivals are remembered without a limit");
    }

    /// Whether a rival was sent a message and has not answered yet.
    pub fn is_waiting(&self) -> bool {
        self.call.is_some()
    }

    /// The address of the rival, if it is time to send it the next message.
    pub fn next_call(&mut self, now: Mono) -> Option<SocketAddr> {
        let call = self.call.as_mut().filter(|c| c.due <= now && c.tries < TRIES)?;
        call.tries += 1;
        call.due = now + PATIENCE;
        Some(call.rival.address)
    }

    /// Returns the rival if it has answered none of the messages.
    pub fn silent(&mut self, now: Mono) -> Option<Identity> {
        self.call.take_if(|c| c.tries == TRIES && c.due <= now).map(|c| c.rival)
    }

    /// Notes that this rival has been dealt with.
    pub fn settle(&mut self, rival: &Identity) {
        self.call.take_if(|c| c.rival.nonce == rival.nonce);
        if self.settled.len() >= SETTLED {
            self.settled.clear();
        }
        self.settled.insert(rival.nonce);
    }
}
