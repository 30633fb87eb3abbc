//! What one `cas` key does if it gets its operations one after another.
//!
//! 1. A write takes effect exactly if its condition holds, and gets a greater stamp than all before it, also after a purge.
//! 2. A value with a time to live expires once, and within [`SLACK`] of its time. A wrong clock during its life lets it expire later,
//!    and only several let it expire earlier.

use crate::checker::expiry::{AFTERMATH, SLACK, WrongClocks};
use crate::checker::value::Val;
use crate::edn::Edn;
use crate::history::{Kind, Operation, Period};

/// When a value was written and when it expires, in nanoseconds of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Life {
    began: u64,
    earliest_end: u64,
    latest_end: u64,
}

impl Life {
    fn of(write: &Operation) -> Option<Life> {
        let ttl = write.number("ttl-ms")?.unsigned_abs() * 1_000_000;
        let latest_end = if write.outcome == Kind::Ok { write.ended + ttl + SLACK } else { u64::MAX };
        Some(Life { began: write.began, earliest_end: (write.began + ttl).saturating_sub(SLACK), latest_end })
    }

    /// A fault is recorded when it is complete, so the margin is needed on both sides.
    fn has_true_clocks(self, until: u64, moved: &[Period]) -> bool {
        moved.iter().all(|period| until + AFTERMATH < period.began || period.ended + AFTERMATH < self.began)
    }
}

/// What a key holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct State {
    pub value: Val,
    /// The greatest stamp that a client was told.
    pub stamp: i64,
    /// Whether a write without an answer, or an expiry, has made a greater stamp since.
    is_newer: bool,
    life: Option<Life>,
}

/// What happens at one moment between the invocation and the completion of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Act {
    Write,
    See(Val),
    /// The condition does not hold.
    Decline,
}

#[derive(Debug, Clone)]
pub(super) struct Step<'a> {
    pub op: &'a Operation,
    pub act: Act,
    pub stamp: Option<i64>,
}

impl<'a> Step<'a> {
    /// A write that surely had no effect has no step. So no order explains it if it appears all the same.
    pub fn all_of(op: &'a Operation) -> Vec<Step<'a>> {
        let stamp = op.number("stamp").filter(|stamp| *stamp != 0);
        let step = |act| Step { op, act, stamp };
        if op.extra.get("applied") == Some(&Edn::Bool(false)) {
            let value = op.extra.get("found").map_or(Val::Nil, Val::of);
            let found = State { value: value.clone(), stamp: stamp.unwrap_or(0), ..State::ABSENT };
            // A write that a client or a node has repeated is told what is there now. Its condition may have failed earlier.
            let earlier = found.result_of(op).map(|_| Step { op, act: Act::Decline, stamp: None });
            return earlier.into_iter().chain([step(Act::See(value))]).collect();
        }
        match op.f.as_str() {
            "read" if op.outcome == Kind::Ok => vec![step(Act::See(Val::of(&op.output)))],
            "write" | "delete" | "add" | "touch" if op.may_have_happened() => vec![step(Act::Write)],
            _ => Vec::new(),
        }
    }
}

impl State {
    pub const ABSENT: State = State { value: Val::Nil, stamp: 0, is_newer: false, life: None };

    /// The value that a write leaves, or `None` if its condition fails. Clients only name stamps that they were told before.
    fn result_of(&self, write: &Operation) -> Option<Val> {
        let is_there = self.value != Val::Nil;
        let fails = write.flag("if-absent") && is_there
            || write
                .number("if-stamp")
                .is_some_and(|stamp| !is_there || self.is_newer || stamp != self.stamp)
            || write.number("if-value").is_some_and(|value| self.value != Val::Int(value));
        match write.f.as_str() {
            _ if fails => None,
            "touch" => is_there.then(|| self.value.clone()),
            "add" => {
                let sum = write.input.as_int()? + if let Val::Int(number) = self.value { number } else { 0 };
                let bounds =
                    write.number("min").unwrap_or(i64::MIN)..=write.number("max").unwrap_or(i64::MAX);
                bounds.contains(&sum).then_some(Val::Int(sum))
            }
            _ => Some(Val::of(&write.input)),
        }
    }

    /// `None` if the step can't happen in this state.
    pub fn after(&self, step: &Step, clocks: &WrongClocks) -> Option<State> {
        let op = step.op;
        if self
            .life
            .is_some_and(|life| life.latest_end < op.began && life.has_true_clocks(op.ended, &clocks.any))
        {
            return None;
        }
        match (&step.act, step.stamp) {
            (Act::Decline, _) => self.result_of(op).is_none().then(|| self.clone()),
            (Act::See(value), None) => (*value == self.value).then(|| self.clone()),
            (Act::See(value), Some(stamp)) => {
                // A key without a record gets a new tombstone when it must remember a failed condition.
                let may_grow = self.is_newer || self.value == Val::Nil;
                let fits = if stamp == self.stamp { !self.is_newer } else { may_grow && stamp > self.stamp };
                (fits && *value == self.value).then(|| State { stamp, is_newer: false, ..self.clone() })
            }
            (Act::Write, stamp) => {
                let value = self.result_of(op)?;
                let fits = stamp.is_none_or(|stamp| stamp > self.stamp)
                    && op.number("sum").is_none_or(|sum| value == Val::Int(sum));
                fits.then_some(State {
                    value,
                    stamp: stamp.unwrap_or(self.stamp),
                    is_newer: stamp.is_none(),
                    life: Life::of(op),
                })
            }
        }
    }

    /// The state after the value has expired, if it may have by this time.
    pub fn expired(&self, by: u64, clocks: &WrongClocks) -> Option<State> {
        let life = self.life?;
        let is_due = life.earliest_end <= by || !life.has_true_clocks(by, &clocks.several);
        is_due.then_some(State { stamp: self.stamp, is_newer: true, ..State::ABSENT })
    }
}
