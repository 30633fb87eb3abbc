//! Checks the copies that watchers keep of an `lww` keyspace.
//!
//! 1. At each mark a copy has each write that was acknowledged before the mark, or what has replaced it.
//! 2. No key goes backwards, and each value comes from a write that has not failed.
//! 3. After all faults each watcher gets a mark, and its copy is then equal to the final reads.
//! 4. Each gap has a fault that can cause it, and no node refuses a cursor in another way.
//!
//! A mark is a time of a node's clock. If a clock may have been moved during a call, its marks count only as the beginning of
//! that call, because no mark is older than its call.
//!
//! The events are observations, not operations of clients. Their values are maps that name the `:watcher`.

mod copy;
mod faults;

use std::collections::BTreeMap;

use self::copy::KeyCopy;
use self::faults::Faults;
use super::expiry::SLACK;
use super::findings::{Findings, quantiles};
use super::register::{RegOp, registers};
use super::value::Val;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{Event, History, Kind, Operation};

/// The beginning of the names of all these events.
pub const EVENTS: &str = "see-watch-";
/// A call begins. With `:anew true` it has no cursor, and the copy is empty again.
pub const CALL: &str = "see-watch-call";
/// `:changes` has `[key value stamp]`, or `[key]` for a delete. `:mark` is a time of the history, or `nil`.
pub const MESSAGE: &str = "see-watch-message";
/// A call has ended with `:code` and `:text`.
pub const ERROR: &str = "see-watch-error";
/// The watcher stops. `:marked` says whether a call after the final reads has brought a mark.
pub const END: &str = "see-watch-end";

/// Checks all watchers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Watch;

/// What a watcher has received since it last began anew.
#[derive(Default)]
struct Watcher {
    keys: BTreeMap<u64, KeyCopy>,
    /// How many of the acknowledged writes its marks have passed. From then on rule 2 keeps them in the copy.
    passed: usize,
    /// When its last call began, in nanoseconds.
    called: u64,
    has_cursor: bool,
    has_ended: bool,
}

struct Replay<'a> {
    operations: &'a BTreeMap<u64, Vec<RegOp>>,
    /// Each write has its key. They are in the order of their acknowledgements.
    acknowledged: Vec<(u64, &'a RegOp)>,
    final_reads: Vec<Operation>,
    faults: Faults,
    findings: Findings,
    counts: BTreeMap<&'static str, u64>,
    /// By reason and watcher.
    gaps: BTreeMap<&'static str, BTreeMap<String, u64>>,
    mark_ages: Vec<u64>,
}

fn text<'a>(event: &'a Event, field: &str) -> &'a str {
    event.value.get(field).and_then(Edn::as_name).unwrap_or_default()
}

fn flag(event: &Event, field: &str) -> bool {
    event.value.get(field) == Some(&Edn::Bool(true))
}

impl Replay<'_> {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn wrong(&mut self, event: &Event, key: Option<u64>, why: &str) {
        self.findings
            .wrong(key, vec![event.index], || format!("the {} watcher {why}", text(event, "watcher")));
    }

    fn message(&mut self, watcher: &mut Watcher, event: &Event) {
        watcher.has_cursor = true;
        for change in event.value.get("changes").and_then(Edn::as_list).unwrap_or_default() {
            let part = |at: usize| change.as_list()?.get(at)?.as_int();
            let key = part(0).map_or(u64::MAX, i64::unsigned_abs);
            let operations = self.operations.get(&key).map_or(&[][..], Vec::as_slice);
            self.count("changes");
            if let Err(why) =
                watcher.keys.entry(key).or_default().change(part(1).zip(part(2)), operations, event.index)
            {
                self.wrong(event, Some(key), &why);
            }
        }
        if let Some(mark) = event.value.get("mark").and_then(Edn::as_int) {
            self.mark(watcher, event, mark.unsigned_abs());
        }
    }

    fn mark(&mut self, watcher: &mut Watcher, event: &Event, mark: u64) {
        let before = if self.faults.moved_clocks(watcher.called, event.time) {
            self.count("marks-judged-by-call");
            watcher.called
        } else {
            self.count("marks-judged-by-time");
            self.mark_ages.push(event.time.saturating_sub(mark));
            if mark + SLACK < watcher.called || mark > event.time + SLACK {
                self.wrong(event, None, "got a mark from before its call, or from the future");
            }
            mark.clamp(watcher.called, event.time)
        };
        while let Some(&(key, write)) = self.acknowledged.get(watcher.passed)
            && write.ended < before
        {
            watcher.passed += 1;
            self.count("writes-before-marks");
            let copy = watcher.keys.entry(key).or_default();
            if !copy.reaches(write.stamp.unwrap_or(0), &self.operations[&key], event.index) {
                let why = format!(
                    "has {} at a mark, and lacks {} of event {}",
                    copy.value(),
                    write.value,
                    write.end - 1
                );
                self.wrong(event, Some(key), &why);
            }
        }
    }

    fn error(&mut self, watcher: &Watcher, event: &Event) {
        let why = text(event, "text");
        match text(event, "code") {
            "OutOfRange" => {
                let (reason, is_justified) = self.faults.gap(why, event.time);
                *self.gaps.entry(reason).or_default().entry(text(event, "watcher").into()).or_default() += 1;
                if !is_justified {
                    self.wrong(event, None, &format!("met a gap that no fault explains ({reason}): {why}"));
                }
            }
            // A real client would give up after these.
            "InvalidArgument" | "NotFound" if watcher.has_cursor => {
                self.wrong(event, None, &format!("was refused: {why}"))
            }
            _ => self.count("broken-calls"),
        }
    }

    fn end(&mut self, watcher: &mut Watcher, event: &Event) {
        watcher.has_ended = true;
        if !flag(event, "marked") {
            return self.wrong(event, None, "got no mark after all faults");
        }
        let stored: BTreeMap<u64, Val> =
            self.final_reads.iter().map(|read| (read.key, Val::of(&read.output))).collect();
        for (key, stored) in stored {
            let own = watcher.keys.get(&key).map_or(Val::Nil, KeyCopy::value);
            if own != stored {
                self.wrong(event, Some(key), &format!("ends with {own}, but the final read has {stored}"));
            }
        }
    }

    fn verdict(mut self, have_all_ended: bool) -> Verdict {
        if !have_all_ended || self.final_reads.is_empty() || !self.counts.contains_key("writes-before-marks")
        {
            self.findings.unsure();
        }
        for (name, count) in self.counts {
            self.findings.figure(name, count);
        }
        let by_watcher = |counts: BTreeMap<String, u64>| {
            Edn::map(counts.into_iter().map(|(name, count)| (name, count.into())))
        };
        self.findings.figure(
            "gaps",
            Edn::map(self.gaps.into_iter().map(|(reason, counts)| (reason, by_watcher(counts)))),
        );
        self.findings.figure("mark-age-ms", quantiles(self.mark_ages, &[("p50", 0.5), ("max", 1.0)]));
        self.findings.done()
    }
}

impl Checker for Watch {
    fn name(&self) -> &'static str {
        "watch"
    }

    fn check(&self, history: &History) -> Verdict {
        let operations = registers(history);
        let all = operations.iter().flat_map(|(key, ops)| ops.iter().map(|op| (*key, op)));
        let mut acknowledged: Vec<_> = all.filter(|(_, op)| op.write && op.sure()).collect();
        acknowledged.sort_unstable_by_key(|(_, write)| write.end);
        let mut final_reads = history.operations();
        final_reads.retain(|op| op.flag("final") && op.outcome == Kind::Ok);
        let mut replay = Replay {
            operations: &operations,
            acknowledged,
            final_reads,
            faults: Faults::of(history),
            findings: Findings::new(),
            counts: BTreeMap::new(),
            gaps: BTreeMap::new(),
            mark_ages: Vec::new(),
        };
        let mut watchers: BTreeMap<&str, Watcher> = BTreeMap::new();
        for event in history.events.iter().filter(|event| event.f.starts_with(EVENTS)) {
            let watcher = watchers.entry(text(event, "watcher")).or_default();
            match event.f.as_str() {
                CALL if flag(event, "anew") => {
                    *watcher = Watcher { called: event.time, ..Watcher::default() }
                }
                CALL => watcher.called = event.time,
                MESSAGE => replay.message(watcher, event),
                ERROR => replay.error(watcher, event),
                END => replay.end(watcher, event),
                _ => replay.findings.unsure(),
            }
        }
        replay.verdict(watchers.values().all(|watcher| watcher.has_ended))
    }
}
