//! Checks values with a time to live, in an `lww` keyspace with `r + w > n`: an acknowledged value must be
//! there until it expires, and never after that.
//!
//! The history has these fields, in milliseconds: a write's `:ttl-ms` is the time to live, and without it the
//! value lives forever. A read's `:expires-ms` is when the value expires, by the node's wall clock. A read's
//! `:at-ms` is when the read began, by the suite's wall clock. The time to live begins at some point during
//! the write, and the clocks may differ by [`SLACK`].
//!
//! While a nemesis moves clocks (`clock`, `clock-day`, `clock-start`), and for some time after, values may expire
//! late. A single wrong clock can't make them expire early, but several can. Wrong clocks may have no other
//! effects: values that live forever must still be there afterwards.
//!
//! Whether reads return a value that is too old is checked by [`super::Stamps`].

use std::collections::BTreeMap;

use super::findings::Findings;
use super::value::Val;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{History, Kind, Operation, Period};

/// How far the clocks of two nodes may differ, in nanoseconds. Each clock is within 250 ms of the median, and
/// the rest allows for delays.
pub const SLACK: u64 = 600_000_000;
/// How long moved clocks have an effect after they were set right, in nanoseconds.
pub(super) const AFTERMATH: u64 = 3_000_000_000;

/// The faults of clocks in a history.
#[derive(Default)]
pub(super) struct WrongClocks {
    /// All of them. Values may expire late then.
    pub any: Vec<Period>,
    /// Those in which more than one clock may be wrong. Only then may values expire early.
    pub several: Vec<Period>,
}

impl WrongClocks {
    pub(super) fn of(history: &History) -> WrongClocks {
        let mut any = history.nemesis_periods();
        any.retain(|period| period.name.starts_with("clock"));
        let is_single = |period: &Period| {
            let is_near = |other: &&Period| {
                other.began <= period.ended + AFTERMATH && period.began <= other.ended + AFTERMATH
            };
            let node = only_node(period);
            node.is_some() && any.iter().filter(is_near).all(|other| only_node(other) == node)
        };
        let several = any.iter().filter(|period| !is_single(period)).cloned().collect();
        WrongClocks { any, several }
    }
}

/// The node whose clock a fault has moved, if it was just one.
fn only_node(period: &Period) -> Option<&Edn> {
    match period.value.get("nodes")?.as_list()? {
        [node] => Some(node),
        _ => None,
    }
}

/// Checks the times to live.
#[derive(Debug, Clone, Copy, Default)]
pub struct Expiry;

struct Write<'a> {
    op: &'a Operation,
    value: Val,
    stamp: Option<i64>,
    /// The time to live in nanoseconds, or `None` if the value lives forever.
    ttl: Option<u64>,
    /// Whether all clocks were right during the write.
    timed: bool,
    /// Whether several clocks were wrong during the write.
    may_expire_early: bool,
}

impl Write<'_> {
    /// Whether the value may have expired at this time.
    fn may_be_gone(&self, by: u64) -> bool {
        self.ttl.is_some_and(|ttl| self.may_expire_early || self.op.began + ttl <= by + SLACK)
    }

    /// Whether the value must have expired at this time.
    fn must_be_gone(&self, by: u64) -> bool {
        let acked = self.op.outcome == Kind::Ok;
        acked && self.timed && self.ttl.is_some_and(|ttl| self.op.ended + ttl + SLACK < by)
    }
}

/// Whether none of these faults had an effect during the operation.
fn is_timed(op: &Operation, moved: &[Period]) -> bool {
    moved.iter().all(|period| op.ended < period.began || period.ended + AFTERMATH < op.began)
}

fn events(ops: &[&Operation]) -> Vec<u64> {
    ops.iter().flat_map(|op| [op.begin, op.end]).filter(|event| *event != u64::MAX).collect()
}

/// Checks a read that returned a value.
fn judge_found(read: &Operation, writes: &[Write], findings: &mut Findings) {
    let value = Val::of(&read.output);
    let late = |expires: i64| read.number("at-ms").map(|at| at - expires);
    if let Some(late) = read.number("expires-ms").and_then(late)
        && late > i64::try_from(SLACK / 1_000_000).unwrap_or(i64::MAX)
    {
        findings.wrong(Some(read.key), events(&[read]), || {
            format!("{value} was read {late} ms after the expiry time in the same answer")
        });
    }
    let write = writes.iter().find(|write| write.value == value);
    if let Some(write) = write.filter(|write| write.must_be_gone(read.began)) {
        let since = (read.began - write.op.ended - write.ttl.unwrap_or(0)) / 1_000_000;
        findings.wrong(Some(read.key), events(&[write.op, read]), || {
            format!("{value} was read {since} ms after it had expired")
        });
    }
}

/// Checks a read that returned nothing: the last acknowledged write must have expired, or a write that
/// replaced it. Returns whether there was such a write.
fn judge_empty(read: &Operation, writes: &[Write], findings: &mut Findings) -> bool {
    let acked = writes.iter().filter(|write| write.op.outcome == Kind::Ok && write.op.end < read.begin);
    let Some(last) = acked.max_by_key(|write| write.stamp) else { return false };
    if last.may_be_gone(read.ended) {
        return true;
    }
    let above = |write: &&Write| {
        write.op.begin < read.end
            && write.stamp.is_none_or(|stamp| Some(stamp) >= last.stamp)
            && write.may_be_gone(read.ended)
    };
    if !writes.iter().any(|write| above(&write)) {
        findings.wrong(Some(read.key), events(&[last.op, read]), || {
            format!("{} disappeared before it expired", last.value)
        });
    }
    true
}

impl Checker for Expiry {
    fn name(&self) -> &'static str {
        "expiry"
    }

    fn check(&self, history: &History) -> Verdict {
        let clocks = WrongClocks::of(history);
        let operations = history.operations();
        let mut findings = Findings::new();
        let mut keys: BTreeMap<u64, Vec<Write>> = BTreeMap::new();
        for op in operations.iter().filter(|op| op.f == "write" && op.may_have_happened()) {
            let ttl = op.number("ttl-ms").and_then(|ttl| u64::try_from(ttl).ok());
            keys.entry(op.key).or_default().push(Write {
                op,
                value: Val::of(&op.input),
                stamp: if op.outcome == Kind::Ok { op.number("stamp") } else { None },
                ttl: ttl.map(|ttl| ttl * 1_000_000),
                timed: is_timed(op, &clocks.any),
                may_expire_early: !is_timed(op, &clocks.several),
            });
        }
        let mut found = 0_u64;
        let mut expired = 0_u64;
        let mut untimed = 0_u64;
        for read in operations.iter().filter(|op| op.f == "read" && op.outcome == Kind::Ok) {
            let Some(writes) = keys.get(&read.key) else { continue };
            let is_empty = Val::of(&read.output) == Val::Nil;
            let excuses = if is_empty { &clocks.several } else { &clocks.any };
            if !is_timed(read, excuses) {
                untimed += 1;
            } else if is_empty {
                expired += u64::from(judge_empty(read, writes, &mut findings));
            } else {
                found += 1;
                judge_found(read, writes, &mut findings);
            }
        }
        if found == 0 || expired == 0 {
            findings.unsure();
        }
        findings.figure("reads-of-values", found);
        findings.figure("reads-of-what-expired", expired);
        findings.figure("reads-while-clocks-were-moved", untimed);
        findings.done()
    }
}
