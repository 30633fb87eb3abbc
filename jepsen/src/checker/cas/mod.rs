//! Checks the keys of a `cas` keyspace. No fault excuses anything, except that wrong clocks may change when a value expires.
//!
//! The operations are `:read`, `:write`, `:delete`, `:add` and `:touch`. An invocation may have `:if-absent`, `:if-stamp`,
//! `:if-value`, `:min`, `:max` and `:ttl-ms`. A write with an answer is `ok`, and has `:applied`. If that is true, it has its
//! `:stamp`, and an addition has its `:sum`. Otherwise `:found` and `:stamp` say what the key holds. A `:repeat` sends an answered
//! write again, and must change nothing. Redis and DynamoDB replies have no stamps.
//!
//! `order.rs` judges all four purposes by one model. Registers and counters are also given to the checkers of other keyspaces,
//! which know no conditions, but share no code with that model.

mod model;
mod order;
#[cfg(test)]
mod tests;

use super::compose::Compose;
use super::counter::Counter;
use super::findings::Findings;
use super::nowhere::NeverFromNowhere;
use super::register_atomic::RegisterAtomic;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{Event, History, Kind, Process};

/// What clients use a key for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Puts and deletes, with any condition or none.
    Register,
    /// Additions, of which most have a bound.
    Counter,
    /// Only puts with `:if-absent`, so at most one is applied.
    Unique,
    /// Such puts with a time to live, whose stamps are the fencing tokens. Only the holder touches and deletes.
    Lock,
}

impl Purpose {
    /// The keys of a workload take its purposes in turns.
    pub fn of(key: u64, among: &[Purpose]) -> Purpose {
        among[key as usize % among.len()]
    }

    /// The name of both the workload and the checker.
    pub fn name(self) -> &'static str {
        match self {
            Purpose::Register => "cas-register",
            Purpose::Counter => "cas-counter",
            Purpose::Unique => "cas-unique",
            Purpose::Lock => "cas-lock",
        }
    }
}

/// Judges the keys that have one purpose.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// Keys with other purposes are ignored.
    pub purpose: Purpose,
    /// See [`Purpose::of`].
    pub among: &'static [Purpose],
}

impl Checker for Share {
    fn name(&self) -> &'static str {
        self.purpose.name()
    }

    fn check(&self, history: &History) -> Verdict {
        let is_own = |event: &&Event| {
            let has_purpose =
                event.keyed().is_some_and(|(key, _)| Purpose::of(key, self.among) == self.purpose);
            event.process == Process::Nemesis || has_purpose && !event.extra.contains_key("replica")
        };
        let mut events: Vec<Event> = history.events.iter().filter(is_own).cloned().collect();
        // For a checker that knows no conditions, `ok` means that the write took effect.
        for event in events.iter_mut().filter(|event| event.extra.get("applied") == Some(&Edn::Bool(false))) {
            event.kind = Kind::Fail;
        }
        let mut checkers: Vec<Box<dyn Checker>> = vec![Box::new(order::Linearizable)];
        match self.purpose {
            Purpose::Register => checkers.push(Box::new(RegisterAtomic::plain())),
            Purpose::Counter => checkers.push(Box::new(Counter)),
            Purpose::Unique => checkers.push(Box::new(NeverFromNowhere)),
            Purpose::Lock => {}
        }
        Compose::new(self.name(), checkers).check(&History { events })
    }
}

/// Checks that all attempts of a write are told the same outcome. The field `:answers` lists them.
#[derive(Debug, Clone, Copy)]
pub struct SameAnswer;

impl Checker for SameAnswer {
    fn name(&self) -> &'static str {
        "same-answer"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let mut compared = 0_u64;
        for event in &history.events {
            let Some([first, again]) = event.extra.get("answers").and_then(Edn::as_list) else { continue };
            compared += 1;
            if first != again {
                let text = || format!("one write was answered with {first}, and with {again}");
                findings.wrong(event.keyed().map(|(key, _)| key), vec![event.index], text);
            }
        }
        if compared == 0 {
            findings.unsure();
        }
        findings.figure("compared", compared);
        findings.done()
    }
}
