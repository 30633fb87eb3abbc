//! Prepares a run for the reports: operations as pairs of events, the periods of faults, and the events that
//! belong to anomalies.
//!
//! This does not use `History::operations`, because pictures need both events of each operation, also for an
//! `info`.

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::{Outcome, Test};
use crate::checker::{Valid, Verdict, changes, watch};
use crate::history::Period;
use crate::history::{Event, Kind, Process};

/// Watchers and consumers have so many events that they would hide the faults.
fn is_drawn_as_nemesis(event: &Event) -> bool {
    event.process == Process::Nemesis
        && ![watch::EVENTS, changes::EVENTS].iter().any(|name| event.f.starts_with(name))
}

/// An operation of a client.
#[derive(Debug, Clone, Copy)]
pub struct Op<'a> {
    /// The invocation.
    pub begin: &'a Event,
    /// The completion, if there is one.
    pub end: Option<&'a Event>,
    /// The number of the client's process.
    pub process: u64,
}

impl Op<'_> {
    /// `Ok`, `Fail` or `Info`.
    pub fn outcome(&self) -> Kind {
        self.end.map_or(Kind::Info, |event| event.kind)
    }

    /// The time from the invocation to the completion, in nanoseconds.
    pub fn latency(&self) -> Option<u64> {
        self.end.map(|event| event.time.saturating_sub(self.begin.time))
    }
}

/// The number of operations with each outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that did not take effect.
    pub fail: u64,
    /// Operations with an unknown outcome.
    pub info: u64,
}

impl Counts {
    /// The number of all operations.
    pub fn all(&self) -> u64 {
        self.ok + self.fail + self.info
    }

    /// The number of operations with this outcome.
    pub fn of(&self, kind: Kind) -> u64 {
        match kind {
            Kind::Ok => self.ok,
            Kind::Fail => self.fail,
            Kind::Info | Kind::Invoke => self.info,
        }
    }

    fn add(&mut self, kind: Kind) {
        match kind {
            Kind::Ok => self.ok += 1,
            Kind::Fail => self.fail += 1,
            Kind::Info | Kind::Invoke => self.info += 1,
        }
    }
}

/// A run, prepared for the reports.
#[derive(Debug)]
pub struct View<'a> {
    /// The options of the run.
    pub test: &'a Test,
    /// When the run began, in the format of the directory's name.
    pub when: &'a str,
    /// The worst of all verdicts.
    pub valid: Valid,
    /// The name and the verdict of each checker.
    pub verdicts: &'a [(String, Verdict)],
    /// The operations, in the order of their invocations.
    pub ops: Vec<Op<'a>>,
    /// The events of all nemeses.
    pub nemesis: Vec<&'a Event>,
    /// The periods in which faults were active.
    pub periods: Vec<Period>,
    /// The names of all faults, in order.
    pub faults: Vec<String>,
    /// The names of all kinds of operations, in order.
    pub fs: Vec<&'a str>,
    /// The indices of the events that belong to anomalies.
    pub guilty: BTreeSet<u64>,
    /// The time of the last event, in nanoseconds.
    pub end: u64,
}

impl<'a> View<'a> {
    /// Prepares a run. `when` is the name of its directory.
    pub fn new(outcome: &Outcome<'a>, when: &'a str) -> View<'a> {
        let events = &outcome.history.events;
        let mut ops: Vec<Op> = Vec::new();
        let mut open: BTreeMap<u64, usize> = BTreeMap::new();
        for event in events {
            let Process::Client(process) = event.process else { continue };
            if event.kind == Kind::Invoke {
                open.insert(process, ops.len());
                ops.push(Op { begin: event, end: None, process });
            } else if let Some(at) = open.remove(&process) {
                ops[at].end = Some(event);
            }
        }
        let periods = outcome.history.nemesis_periods();
        let faults: BTreeSet<&String> = periods.iter().map(|period| &period.name).collect();
        let fs: BTreeSet<&str> = ops.iter().map(|op| op.begin.f.as_str()).collect();
        let anomalies = outcome.verdicts.iter().flat_map(|(_, verdict)| &verdict.anomalies);
        View {
            test: outcome.test,
            when,
            valid: outcome.valid(),
            verdicts: outcome.verdicts,
            nemesis: events.iter().filter(|event| is_drawn_as_nemesis(event)).collect(),
            faults: faults.into_iter().cloned().collect(),
            fs: fs.into_iter().collect(),
            guilty: anomalies.flat_map(|anomaly| anomaly.events.iter().copied()).collect(),
            end: events.iter().map(|event| event.time).max().unwrap_or(0),
            ops,
            periods,
        }
    }

    /// Counts the operations with this name, or all.
    pub fn counts(&self, f: Option<&str>) -> Counts {
        let mut counts = Counts::default();
        for op in self.ops.iter().filter(|op| f.is_none_or(|f| op.begin.f == f)) {
            counts.add(op.outcome());
        }
        counts
    }

    /// The longest time in which no operation was acknowledged: when it began, and how long it was, both in
    /// nanoseconds. The beginning and the end of the run count as acknowledgements.
    pub fn longest_pause(&self) -> (u64, u64) {
        let oks = self.ops.iter().filter(|op| op.outcome() == Kind::Ok);
        let mut times: Vec<u64> = oks.filter_map(|op| op.end).map(|event| event.time).collect();
        times.extend([0, self.end]);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| (pair[1] - pair[0], pair[0]));
        gaps.max_by_key(|(gap, at)| (*gap, u64::MAX - at)).map_or((0, 0), |(gap, at)| (at, gap))
    }

    /// The length of the run in seconds, and never zero.
    pub fn seconds(&self) -> f64 {
        (self.end as f64 / 1e9).max(0.001)
    }

    /// How many seconds the plots show. That is the planned length, unless the run was broken off or took
    /// longer.
    pub fn span(&self) -> f64 {
        let seconds = self.seconds();
        let wanted = self.test.seconds as f64;
        if seconds > wanted * 0.9 { seconds.max(wanted) } else { seconds }
    }

    /// The colour of a fault.
    pub fn color(&self, fault: &str) -> &'static str {
        let at = self.faults.iter().position(|name| name == fault).unwrap_or(0);
        super::markup::FAULTS[at % super::markup::FAULTS.len()]
    }
}
