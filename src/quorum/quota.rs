//! Decides whether a node takes a write that adds data to a keyspace with a quota.
//!
//! Each replica knows the bytes that it has (`src/replica/meter.rs`). A node *measures* a keyspace by asking all nodes for these. That
//! is too slow to do for each write, so a node may take some bytes between two measurements, its *allowance*. The nodes need no
//! agreement, and go on while others are down.
//!
//! Rules:
//! 1. A write is *unmeasured* from its admission until a measurement is known that began after the write had ended. While the
//!    unmeasured writes of this node fill its allowance, further ones wait.
//! 2. A write is refused only if a recent measurement has reached the quota. So overwrites that add nothing are never refused below
//!    the quota, and a write after deletes waits for a new measurement. All writes wait for the first one, or each start of a node
//!    would add an allowance.
//! 3. A measurement is due when half of the allowance has ended, so that writes seldom wait. It is also due after some time,
//!    which is shorter after writes and after an estimate.
//! 4. A partition counts with the most that any replica has of it. So a replica that is down, behind or being refilled changes nothing.
//!    An estimate counts only if no replica has a count. If no replica answers, the partition keeps its last size.
//! 5. Dead rows don't count against the quota, because no user can delete them. They have a *ceiling* of their
//!    own, from which on only keys that have a row already may be written. So the number of rows stops growing,
//!    and each value can still be deleted.
//! 6. A *removal*, which is a write that adds no data, never waits. But it may leave a dead row, so it is
//!    unmeasured like any other write.
//!
//! Once a keyspace has reached its quota, each node therefore adds at most its allowance and one more write.
//!
//! Caveat: a write counts with the bytes of its request. Index entries, Redis commands such as `SETRANGE`, and the history of a small
//! update can take more, which only the next measurement shows.

use std::collections::BTreeMap;

use crate::machine::Machine;
use crate::types::ids::TreeId;
use crate::types::limits::{
    QUOTA_ALLOWANCE_MIN, QUOTA_AWAITS_ESTIMATE, QUOTA_PARTS, QUOTA_PERIOD_BUSY, QUOTA_PERIOD_IDLE,
    QUOTA_REFUSES_FOR,
};
use crate::types::sizes::{Size, dead_ceiling};
use crate::types::time::Mono;

/// What the cluster map says. Both are in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Terms {
    pub quota: u64,
    pub allowance: u64,
}

impl Terms {
    pub fn new(quota: u64, members: usize) -> Terms {
        let share = quota / QUOTA_PARTS / members.max(1) as u64;
        Terms { quota, allowance: share.max(QUOTA_ALLOWANCE_MIN) }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A write of so many bytes asks for admission. One that was told to wait asks again after each measurement.
    Write(u64),
    /// A write that adds no data begins. Its dead row may take so many bytes.
    Removal(u64),
    /// A write that was admitted has ended, whether or not it was stored.
    Ended(u64),
    /// Time has passed.
    Tick,
    Measured(Size),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Admit,
    Wait,
    Refuse,
    /// Begin a measurement, now or later. It must end with [`Event::Measured`].
    Measure,
}

/// What one node knows of one keyspace. The sums are of all writes since the node has learnt of the quota.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Quota {
    pub terms: Terms,
    used: Size,
    measured_at: Option<Mono>,
    admitted: u64,
    ended: u64,
    /// What had ended when the last known measurement began.
    measured: u64,
    /// The same for the measurement in progress, and when that began.
    measuring: Option<(u64, Mono)>,
}

impl Quota {
    pub fn new(terms: Terms) -> Quota {
        Quota {
            terms,
            used: Size::default(),
            measured_at: None,
            admitted: 0,
            ended: 0,
            measured: 0,
            measuring: None,
        }
    }

    /// What the last measurement has found.
    pub fn used(&self) -> Size {
        self.used
    }

    /// Whether the last measurement has reached the quota.
    pub fn is_full(&self) -> bool {
        self.used.bytes >= self.terms.quota
    }

    /// Rule 5: whether a key that has no row may be written.
    pub fn takes_new_rows(&self) -> bool {
        self.used.dead_bytes < dead_ceiling(self.terms.quota)
    }

    /// Whether the measurement in progress may be tried again later, because no replica has an estimate yet.
    pub fn may_postpone(&self, now: Mono) -> bool {
        self.measuring.is_some_and(|(_, began)| now < began + QUOTA_AWAITS_ESTIMATE)
    }

    /// Whether some writes that it has admitted have not ended.
    pub fn has_writes(&self) -> bool {
        self.ended < self.admitted
    }

    /// Rules 1 and 2.
    fn judge(&self, now: Mono) -> Effect {
        let Some(measured_at) = self.measured_at else { return Effect::Wait };
        if self.is_full() {
            return if now < measured_at + QUOTA_REFUSES_FOR { Effect::Refuse } else { Effect::Wait };
        }
        if self.admitted - self.measured < self.terms.allowance { Effect::Admit } else { Effect::Wait }
    }

    /// Rule 3.
    fn is_due(&self, now: Mono) -> bool {
        let unmeasured = self.ended - self.measured;
        let period =
            if unmeasured > 0 || !self.used.is_counted { QUOTA_PERIOD_BUSY } else { QUOTA_PERIOD_IDLE };
        2 * unmeasured >= self.terms.allowance || self.measured_at.is_none_or(|at| now >= at + period)
    }
}

impl Machine for Quota {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        let mut is_outdated = false;
        match event {
            Event::Write(bytes) => {
                let verdict = self.judge(now);
                if verdict == Effect::Admit {
                    self.admitted += bytes;
                }
                is_outdated = verdict == Effect::Wait && self.is_full();
                effects.push(verdict);
            }
            Event::Removal(bytes) => {
                self.admitted += bytes;
                effects.push(Effect::Admit);
            }
            Event::Ended(bytes) => self.ended += bytes,
            Event::Tick => {}
            Event::Measured(used) => {
                self.used = used;
                self.measured_at = Some(now);
                self.measured = self.measuring.take().map_or(self.measured, |(ended, _)| ended);
            }
        }
        if self.measuring.is_none() && (is_outdated || self.is_due(now)) {
            self.measuring = Some((self.ended, now));
            effects.push(Effect::Measure);
        }
    }

    fn check_invariants(&self) {
        assert!(self.measured <= self.ended && self.ended <= self.admitted, "a write has ended twice");
    }
}

/// The bytes of a keyspace, by the trees that have them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Trees(BTreeMap<TreeId, Size>);

impl Trees {
    /// Rule 4: takes the reports of a measurement, and returns the size of the keyspace. `is_heard` says whether a home replica of a
    /// tree has answered.
    pub fn measured(
        &mut self,
        reported: impl IntoIterator<Item = (TreeId, Size)>,
        is_heard: impl Fn(TreeId) -> bool,
    ) -> Size {
        self.0.retain(|tree, _| !is_heard(*tree));
        for (tree, report) in reported {
            let best = self.0.entry(tree).or_insert(report);
            if report.is_counted == best.is_counted {
                best.bytes = best.bytes.max(report.bytes);
                best.dead_bytes = best.dead_bytes.max(report.dead_bytes);
            } else if report.is_counted {
                *best = report;
            }
        }
        let sum = |part: fn(&Size) -> u64| self.0.values().map(part).fold(0, u64::saturating_add);
        Size {
            is_counted: self.0.values().all(|tree| tree.is_counted),
            bytes: sum(|tree| tree.bytes),
            dead_bytes: sum(|tree| tree.dead_bytes),
        }
    }
}
