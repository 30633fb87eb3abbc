//! Checks that a key of an `lww` keyspace with `r + w > n` and `2 r > n` is an atomic register (G2, G3).
//!
//! In an atomic register each operation takes effect at one moment between its invocation and its completion.
//! If each version has one write, [`super::zones`] decides this quickly and names the two versions that
//! contradict each other. Otherwise a search decides ([`super::wgl`]).
//!
//! Each write takes effect at most once. `plain` identifies a version by its value, so it can't tell which
//! deletion a read has found. `stamped` identifies a version by value and stamp. It relies on the promise that
//! a write gets a second stamp only if no get can have returned the first one, and reports a write that was seen
//! with two. A write that a client sends again has that promise only from the level of offers on. Where a replica
//! is new or has lost data, it also needs `age_ms`.
//!
//! If the zones find an anomaly, the search has the last word in two cases:
//!
//! - A read found nothing at all after a deletion. The tombstone may have been purged, so the read may match any
//!   deletion.
//! - A key has several deletions. Two nodes can issue the same stamp, so one tombstone may stand for two of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::findings::Findings;
use super::register::{
    Evidence, Naming, RegOp, Version, any_purged, event, purged, registers, told, tombstones, unique,
    versions_of,
};
use super::value::Val;
use super::verdict::{Checker, Verdict};
use super::wgl::{Act, Answer, Step, search};
use super::zones::{Zone, clashes};
use crate::history::History;

/// Checks the atomic register of each key.
#[derive(Debug, Clone)]
pub struct RegisterAtomic {
    /// Whether stamps help to identify versions. Keys with answers that lack stamps are judged without them.
    pub by_stamp: bool,
    /// How long all searches together may take. Keys that are not decided in this time count as unknown.
    pub limit: Duration,
}

impl RegisterAtomic {
    /// Identifies versions by their values. Then each write must take effect once, whatever its stamps are.
    pub fn plain() -> Self {
        Self { by_stamp: false, limit: Duration::from_secs(60) }
    }

    /// Identifies versions by their values and stamps, as Quoral does in `lww` keyspaces.
    pub fn stamped() -> Self {
        Self { by_stamp: true, ..Self::plain() }
    }
}

impl Checker for RegisterAtomic {
    fn name(&self) -> &'static str {
        "register-atomic"
    }

    fn check(&self, history: &History) -> Verdict {
        let deadline = Instant::now() + self.limit;
        let mut findings = Findings::new();
        let mut by_zones = 0_u64;
        let mut by_search = 0_u64;
        let mut undecided = 0_u64;
        let mut reads = 0_usize;
        let keys = registers(history);
        for (key, ops) in &keys {
            reads += ops.iter().filter(|op| !op.write).count();
            let naming = naming(self.by_stamp, ops);
            let mut found = Vec::new();
            if unique(ops, naming) {
                found = zones(&versions_of(ops, naming));
                let deletions = ops.iter().filter(|op| op.write && op.value == Val::Nil).count();
                if found.is_empty() || (deletions < 2 && !any_purged(ops)) {
                    by_zones += 1;
                    for (text, events) in found {
                        findings.wrong(Some(*key), events, || text);
                    }
                    continue;
                }
            }
            by_search += 1;
            match ordered(ops, naming, deadline) {
                Order::Found => {}
                Order::None(text, events) => {
                    // The anomalies of the zones explain the problem better, so they come first.
                    found.push((text, events));
                    for (text, events) in found {
                        findings.wrong(Some(*key), events, || text);
                    }
                }
                Order::Undecided => {
                    undecided += 1;
                    findings.unsure();
                }
            }
        }
        if reads == 0 {
            findings.unsure();
        }
        findings.figure("keys", keys.len());
        findings.figure("reads", reads);
        if self.by_stamp {
            let plain = keys.values().filter(|ops| naming(true, ops) == Naming::Plain).count();
            findings.figure("keys-without-stamps", plain);
        }
        findings.figure("keys-by-zones", by_zones);
        findings.figure("keys-by-search", by_search);
        findings.figure("keys-undecided", undecided);
        findings.done()
    }
}

fn naming(by_stamp: bool, ops: &[RegOp]) -> Naming {
    if by_stamp && told(ops) { Naming::Stamped } else { Naming::Plain }
}

/// Finds the anomalies with zones. Returns a text and the events for each.
pub(super) fn zones(versions: &[Evidence]) -> Vec<(String, Vec<u64>)> {
    let mut found: Vec<(String, Vec<u64>)> = versions.iter().filter_map(unborn).collect();
    let zones: Vec<Zone> = versions.iter().map(|c| Zone { from: c.first_end, to: c.last_begin }).collect();
    for (a, b) in clashes(&zones) {
        let a = &versions[a];
        let b = &versions[b];
        found.push((format!("not atomic: {a}; {b}"), [a.events(), b.events()].concat()));
    }
    found
}

/// An anomaly if this version was read before a write could have made it.
pub(super) fn unborn(version: &Evidence) -> Option<(String, Vec<u64>)> {
    let text = match version.born {
        None if version.version.stamp == 0 => format!("nobody wrote what was read: {version}"),
        None => format!("nobody wrote what was read, or a write was seen with two stamps: {version}"),
        Some(born) if born > version.first_end => format!("read before it was written: {version}"),
        Some(_) => return None,
    };
    Some((text, version.events()))
}

/// The result of the search for one key.
pub(super) enum Order {
    Found,
    None(String, Vec<u64>),
    Undecided,
}

/// Searches for an order of a key's operations that explains all reads.
pub(super) fn ordered(ops: &[RegOp], naming: Naming, deadline: Instant) -> Order {
    let steps = steps(ops, naming);
    match search(&steps.list, &steps.nil, deadline) {
        Answer::Yes => Order::Found,
        Answer::Undecided => Order::Undecided,
        Answer::No(at) => {
            let Some((step, version)) = steps.list.get(at).zip(steps.names.get(at)) else {
                return Order::Undecided;
            };
            let done = if matches!(step.act, Act::Write(_)) { "the write" } else { "the read" };
            let events: Vec<u64> = [step.begin, step.end].into_iter().filter_map(event).collect();
            Order::None(format!("no order explains {done} of {version}, events {events:?}"), events)
        }
    }
}

/// The operations in the form that the search needs.
struct Steps {
    list: Vec<Step>,
    /// The version that each step writes or reads.
    names: Vec<Version>,
    /// For each version, whether it is `nil`.
    nil: Vec<bool>,
}

fn steps(ops: &[RegOp], naming: Naming) -> Steps {
    let mut ids: BTreeMap<Version, u32> = BTreeMap::from([(Version::NOTHING, 0)]);
    let mut steps = Steps { list: Vec::new(), names: Vec::new(), nil: vec![true] };
    let deletions = tombstones(ops);
    let is_stamped = naming == Naming::Stamped;
    let read: BTreeSet<Version> =
        ops.iter().filter(|op| !op.write).map(|op| Version::of(op, naming)).collect();
    let mut add = |version: Version, begin, end, act: fn(u32) -> Act| {
        let fresh = u32::try_from(ids.len()).unwrap_or(u32::MAX - 1);
        let id = *ids.entry(version.clone()).or_insert(fresh);
        if id == fresh {
            steps.nil.push(version.value == Val::Nil);
        }
        steps.list.push(Step { begin, end, act: act(id) });
        steps.names.push(version);
    };
    for op in ops.iter().filter(|op| op.sure()) {
        let act = match (op.write, is_stamped && purged(op, 0, &deletions)) {
            (true, _) => Act::Write,
            (false, true) => |_| Act::ReadNil,
            (false, false) => Act::Read,
        };
        add(Version::of(op, naming), op.begin, op.end, act);
    }
    if is_stamped {
        // Values are unique, so it is known which put has made a version that was read but never acknowledged.
        // For tombstones the search must find that out.
        for version in versions_of(ops, naming).into_iter().filter(|own| own.version.value != Val::Nil) {
            if let Some(born) = version.born.filter(|_| version.acked == u64::MAX) {
                add(version.version, born, u64::MAX, Act::Write);
            }
        }
    }
    for op in ops.iter().filter(|op| op.write && !op.sure()) {
        let version = Version::of(op, naming);
        if is_stamped && op.value == Val::Nil {
            add(version, op.begin, u64::MAX, |_| Act::WriteNil);
        } else if !is_stamped && read.contains(&version) {
            add(version, op.begin, u64::MAX, Act::Write);
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::{Draft, Valid};
    use crate::edn::Edn;
    use crate::history::Kind;

    fn stamp(stamp: i64) -> [(&'static str, Edn); 1] {
        [("stamp", Edn::Int(stamp))]
    }

    fn valid(draft: &Draft) -> Valid {
        RegisterAtomic::stamped().check(&draft.history()).valid
    }

    #[test]
    fn a_value_stamped_again_must_not_have_been_read() {
        let mut draft = Draft::new();
        draft.invoke(1, "write", 0, 1_i64).invoke(2, "write", 0, 2_i64);
        draft.done(3, "read", 0, 1_i64, &stamp(4)).done(3, "read", 0, 2_i64, &stamp(5));
        draft.done(3, "read", 0, 1_i64, &stamp(9)).ok(1, 1_i64, &stamp(9));
        assert_eq!(RegisterAtomic::plain().check(&draft.history()).valid, Valid::No);
        let verdict = RegisterAtomic::stamped().check(&draft.history());
        let text = "nobody wrote what was read, or a write was seen with two stamps: 1 at stamp 4";
        assert!(verdict.anomalies[0].text.starts_with(text), "{verdict:?}");
    }

    #[test]
    fn a_read_has_no_greater_stamp_than_the_acknowledged_one() {
        let mut draft = Draft::new();
        draft.done(1, "write", 0, 1_i64, &stamp(9)).done(3, "read", 0, 1_i64, &stamp(9));
        assert_eq!(valid(&draft), Valid::Yes);
        assert_eq!(valid(draft.done(3, "read", 0, 1_i64, &stamp(10))), Valid::No);
    }

    #[test]
    fn a_purged_tombstone_explains_a_read_that_finds_nothing() {
        let history = |between: bool| {
            let mut draft = Draft::new();
            draft.done(1, "write", 0, 1_i64, &stamp(4));
            if between {
                draft.done(1, "delete", 0, Edn::Nil, &stamp(5));
            }
            draft.done(1, "read", 0, Edn::Nil, &stamp(0)).done(1, "write", 0, 2_i64, &stamp(6));
            draft.done(1, "read", 0, 2_i64, &stamp(6)).history()
        };
        assert_eq!(RegisterAtomic::stamped().check(&history(true)).valid, Valid::Yes);
        assert_eq!(RegisterAtomic::stamped().check(&history(false)).valid, Valid::No);
    }

    #[test]
    fn a_deletion_takes_effect_once_even_if_reads_lack_the_stamps_of_tombstones() {
        let mut draft = Draft::new();
        draft.done(1, "write", 0, 1_i64, &stamp(5));
        draft.invoke(1, "delete", 0, Edn::Nil).done(3, "read", 0, Edn::Nil, &[]);
        draft.done(2, "write", 0, 3_i64, &stamp(11));
        assert_eq!(valid(draft.clone().ok(1, Edn::Nil, &stamp(6))), Valid::Yes);
        draft.done(3, "read", 0, Edn::Nil, &[]).ok(1, Edn::Nil, &stamp(12));
        assert_eq!(valid(&draft), Valid::No);
    }

    #[test]
    fn two_deletions_may_have_the_same_stamp() {
        let judge = |second: Option<Kind>| {
            let mut draft = Draft::new();
            draft.invoke(1, "delete", 0, Edn::Nil).invoke(2, "write", 0, 1_i64);
            if second.is_some() {
                draft.invoke(4, "delete", 0, Edn::Nil);
            }
            draft.done(3, "read", 0, Edn::Nil, &stamp(5)).done(3, "read", 0, 1_i64, &stamp(5));
            draft.done(3, "read", 0, Edn::Nil, &stamp(5)).ok(1, Edn::Nil, &stamp(5)).ok(2, 1_i64, &stamp(5));
            if let Some(outcome) = second {
                draft.complete(4, outcome, Edn::Nil, &stamp(5));
            }
            valid(&draft)
        };
        assert_eq!([judge(Some(Kind::Ok)), judge(Some(Kind::Info))], [Valid::Yes; 2]);
        assert_eq!([judge(Some(Kind::Fail)), judge(None)], [Valid::No; 2]);
    }

    #[test]
    fn a_purged_tombstone_and_its_stamp_need_only_one_deletion() {
        let mut draft = Draft::new();
        draft.done(1, "write", 0, 1_i64, &stamp(4)).lost(2, "delete", 0, Edn::Nil, &[]);
        // Replicas purge one after the other, so a later read can still find the tombstone.
        draft.done(1, "read", 0, Edn::Nil, &stamp(0)).done(1, "read", 0, Edn::Nil, &stamp(5));
        assert_eq!(valid(&draft), Valid::Yes);
        draft.done(1, "write", 0, 2_i64, &stamp(6)).done(1, "read", 0, Edn::Nil, &stamp(0));
        assert_eq!(valid(&draft), Valid::No);
    }

    #[test]
    fn a_deletion_takes_effect_in_its_own_time_only() {
        let mut draft = Draft::new();
        draft.done(1, "delete", 0, Edn::Nil, &stamp(5)).done(2, "read", 0, Edn::Nil, &stamp(5));
        draft.done(1, "write", 0, 1_i64, &stamp(6)).done(2, "read", 0, Edn::Nil, &stamp(5));
        assert_eq!(RegisterAtomic::stamped().check(&draft.history()).valid, Valid::No);
    }

    #[test]
    fn the_guilty_pair_is_named_with_its_events() {
        let mut draft = Draft::new();
        draft.done(1, "write", 7, 1_i64, &stamp(1)).done(1, "write", 7, 2_i64, &stamp(2));
        draft.done(2, "read", 7, 1_i64, &stamp(1));
        let verdict = RegisterAtomic::stamped().check(&draft.history());
        assert_eq!(verdict.anomalies.len(), 1);
        let text = "not atomic: 1 at stamp 1 (write begun at event 0, first end 1, last begin 4); \
                    2 at stamp 2 (write begun at event 2, first end 3, last begin 2)";
        assert_eq!(verdict.anomalies[0].text, text);
        assert_eq!(verdict.anomalies[0].events, [0, 1, 2, 3, 4]);
        assert_eq!(verdict.anomalies[0].key, Some(7));
    }

    #[test]
    fn nothing_read_proves_nothing() {
        let mut draft = Draft::new();
        draft.done(1, "write", 7, 1_i64, &stamp(1));
        assert_eq!(RegisterAtomic::stamped().check(&draft.history()).valid, Valid::Unknown);
    }
}
