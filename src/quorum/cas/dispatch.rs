//! Decides which home replica coordinates a command, and from when on the command is a repeat.
//!
//! This machine runs on the node that has the command of a client or a job. `src/quorum/forward.rs` decides how long each replica
//! may take. A decision needs no further choice, so it is no event: the driver returns it and drops the machine.
//!
//! Rules, each with a script in `scripts/dispatch_*.txt`:
//! 1. The first home replica that answers coordinates, so that coordinators seldom compete. A first attempt may be the guest of
//!    another one before (`guests.rs`).
//! 2. A command that moves many bytes stays with a silent coordinator until their link is down. A node that moves a large record
//!    seems silent, and each round of a rival would send that record to all replicas again.
//! 3. Once an attempt may have taken effect, the command is *in doubt*, and each later attempt is a repeat. Otherwise a write counts twice.
//! 4. A coordinator that fails with "maybe" counts as silent. It may be cut off from the other replicas, and the next one finds out
//!    what became of the write.
//! 5. A guest that was yielded after it was sent names that version to the next coordinator only. If that one does not decide it, or
//!    if none follows, the command is in doubt.
//! 6. A hold that waits between regions gets most of the time at its first coordinator, so that it keeps its place in the queue.

use std::time::Duration;

use super::guests::{Knowledge, host_of};
use super::messages::Arrival;
use crate::machine::Machine;
use crate::quorum::forward::{self, Forward, ForwardOutcome, Patience};
use crate::types::error::Applied;
use crate::types::ids::NodeId;
use crate::types::limits::VALUE_BYTES_DEFAULT;
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::receipts::Serial;

/// See rule 2.
const PATIENT_ABOVE_BYTES: usize = 2 * VALUE_BYTES_DEFAULT;

/// What the machine needs to know of a command.
#[derive(Debug, Clone)]
pub struct Plan<'a> {
    pub command: &'a Command,
    /// How many bytes a round of the command moves.
    pub bytes: usize,
    /// The home replicas that can be reached, in the order of the preference list.
    pub homes: Vec<NodeId>,
    /// Whether an attempt before this machine may have taken effect.
    pub is_in_doubt: bool,
    pub deadline: Mono,
}

/// What became of the last attempt, unless it was decided.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Forward(forward::Event),
    /// This node has yielded its guest, with the first version that it had sent for it.
    Yielded(Option<Serial>),
}

/// What the machine asks its driver to do. Each event has exactly one effect.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Let this node coordinate, which may be the own one. The times are those of [`forward::Effect::Send`].
    Send {
        to: NodeId,
        arrival: Arrival,
        wait: Duration,
        timeout: Duration,
    },
    Finish(ForwardOutcome),
}

/// The state machine of one command, under one list of owners.
#[derive(Debug, Clone)]
pub struct Dispatch {
    forward: Forward,
    is_patient: bool,
    /// How the last attempt has arrived, or before the start how the first one will.
    arrival: Arrival,
    is_in_doubt: bool,
}

impl Dispatch {
    /// The machine begins with [`forward::Event::Start`].
    pub fn new(plan: Plan<'_>, known: &impl Knowledge) -> Dispatch {
        let Plan { command, bytes, mut homes, is_in_doubt, deadline } = plan;
        let is_patient = bytes > PATIENT_ABOVE_BYTES;
        if !is_patient {
            homes.sort_by_cached_key(|node| known.is_silent(*node));
        }
        let mut arrival = Arrival::Usual;
        if !is_in_doubt && let Some(host) = host_of(command, &homes, known) {
            homes[..=host].rotate_right(1);
            arrival = Arrival::Guest;
        }
        let distance = homes.iter().map(|node| known.distance(*node)).max().unwrap_or_default();
        let queues_far_away = matches!(command, Command::Hold { waits: true, .. }) && !distance.is_zero();
        let patience = if queues_far_away { Patience::MostOfIt } else { Patience::HalfOfIt };
        Dispatch {
            forward: Forward::new(forward::Plan { homes, deadline, patience, distance }),
            is_patient,
            arrival,
            is_in_doubt,
        }
    }

    /// Whether an attempt that has ended may have taken effect. The driver must then send a write as a repeat (rule 3).
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// Whether the driver may stop waiting for a silent coordinator.
    pub fn may_pass_over(&self, is_silent: impl Fn(NodeId) -> bool) -> bool {
        !self.is_patient && self.forward.may_pass_over(is_silent)
    }

    fn is_yielded(&self) -> bool {
        matches!(self.arrival, Arrival::Yielded(_))
    }

    /// Notes the end of an attempt, and returns what it means for the choice of the next coordinator.
    fn note(&mut self, event: Event) -> forward::Event {
        use forward::Event::{Failed, NotTaken, PassedOver, Silent, Start};
        self.is_in_doubt |= self.is_yielded();
        if event != Event::Forward(Start) {
            self.arrival = Arrival::Usual;
        }
        let event = match event {
            Event::Forward(Failed(failure)) if failure.applied == Applied::Maybe => Silent,
            Event::Forward(event) => event,
            Event::Yielded(Some(serial)) => {
                self.arrival = Arrival::Yielded(serial);
                NotTaken
            }
            Event::Yielded(sent_in) => {
                self.is_in_doubt |= sent_in.is_some();
                NotTaken
            }
        };
        self.is_in_doubt |= matches!(event, Silent | PassedOver);
        event
    }
}

impl Machine for Dispatch {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        let event = self.note(event);
        effects.push(match self.forward.next(now, event) {
            forward::Effect::Send { to, wait, timeout } => {
                Effect::Send { to, arrival: self.arrival, wait, timeout }
            }
            forward::Effect::Finish(outcome) => {
                self.is_in_doubt |= self.is_yielded();
                Effect::Finish(outcome)
            }
        });
    }

    fn check_invariants(&self) {
        self.forward.check_invariants();
        assert!(
            self.arrival != Arrival::Guest || !self.is_in_doubt,
            "a repeat goes to the first home replica"
        );
    }
}
