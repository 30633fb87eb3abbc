//! Decides until when the coordinator of a write with a request id may make its version. Strict `lww` writes need none of this.
//!
//! The coordinator has asked the other replicas whether the write was carried out (`recall.rs`). Their answers become wrong when another
//! node takes the write over, which it does if the coordinator is silent for [`SILENT_AFTER`] (`silence.rs`). An `lww` version that is
//! made after that has a new stamp, and can replace a later write.
//!
//! Rules, each with a script in `scripts/lease_*.txt`:
//! 1. The first try has a time limit, because a coordinator that is cut off does not notice it. Later tries have none: on a slow disk the
//!    write would miss it again and again.
//! 2. A try also holds a *lease* of [`SILENT_AFTER`], which the coordinator renews while it runs. A lease that has lapsed stays lapsed. The
//!    time limit can't do this: it allows for distant nodes, and then outlasts the patience of the other node.
//! 3. A client's first attempt needs no lease in its first try, because its time limit is shorter (rule 7 of `recall.rs`).
//! 4. A write with fallbacks has neither, because it goes on with whichever nodes it reaches.
//! 5. A try that was too late begins again, with a new peer request. After [`RETRIES_MAX`] retries the write needs no
//!    lease. Otherwise an overloaded node would never finish it.
//!
//! Caveat: because of the rules 4 and 5, a pause can still let such a write take effect twice.
//!
//! `tests/rooms/model/lease.rs` tries these rules with pauses at every moment.

use std::time::Duration;

use crate::machine::Machine;
use crate::types::limits::SILENT_AFTER;
use crate::types::time::Mono;

/// This is much shorter than a lease, so that a late timer on a busy node does not end the lease.
pub const RENEW_EVERY: Duration = Duration::from_millis(10);
/// How often a write begins again because it was too late.
pub const RETRIES_MAX: u8 = 3;

/// What can happen to the lease of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A try begins.
    Begin {
        /// Until when this is the only attempt of the write, if the client has told that.
        alone_until: Option<Mono>,
    },
    /// The coordinator asks about the request id now.
    Ask {
        /// The time limit of rule 1.
        valid: Duration,
        /// Whether fallbacks may store the write.
        has_fallbacks: bool,
    },
    /// The time of the last `Arm` has come, or has passed long ago.
    Alarm,
    /// The version was not made, because it was too late.
    Outdated {
        /// When the client must have its answer.
        deadline: Mono,
    },
}

/// What the machine asks its driver to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Send the event `Alarm` at this time.
    Arm(Mono),
    /// This try may make a version only before this time. It replaces an earlier one. Without any, the try has no limit.
    StoreBefore(Mono),
    /// Begin another try.
    Retry,
}

/// The state machine for all tries of one write on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Lease {
    retries: u8,
    alone_until: Option<Mono>,
    /// The time limit of rule 1.
    limit: Option<Mono>,
    /// When the lease lapses. `None` if this try has none.
    ends: Option<Mono>,
    has_asked: bool,
}

impl Lease {
    fn renew(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.ends = Some(now + SILENT_AFTER);
        effects.push(Effect::Arm(now + RENEW_EVERY));
    }

    fn store_before(&self) -> Option<Effect> {
        self.limit.into_iter().chain(self.ends).min().filter(|_| self.has_asked).map(Effect::StoreBefore)
    }
}

impl Machine for Lease {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Begin { alone_until } => {
                *self = Lease { alone_until, limit: None, ends: None, has_asked: false, ..*self };
                let is_first_attempt = alone_until.is_some() && self.retries == 0;
                if !is_first_attempt && self.retries < RETRIES_MAX {
                    self.renew(now, effects);
                }
            }
            Event::Ask { has_fallbacks: true, .. } => self.ends = None,
            Event::Ask { valid, has_fallbacks: false } => {
                self.has_asked = true;
                self.limit = (self.retries == 0).then(|| self.alone_until.unwrap_or(now + valid));
                effects.extend(self.store_before());
            }
            Event::Alarm if self.ends.is_some_and(|ends| now < ends) => {
                self.renew(now, effects);
                effects.extend(self.store_before());
            }
            Event::Outdated { deadline } if now < deadline && self.retries < RETRIES_MAX => {
                self.retries += 1;
                effects.push(Effect::Retry);
            }
            Event::Alarm | Event::Outdated { .. } => {}
        }
    }

    fn check_invariants(&self) {
        assert!(self.retries <= RETRIES_MAX, "an overloaded node would never finish the write");
        assert!(self.has_asked || self.limit.is_none(), "the limit of an earlier request counts");
    }
}
