//! Checks the changes that a consumer has read from the history of a `cas` keyspace, which began empty.
//!
//! 1. Each old image equals the new one before it, a value is replaced only under a greater stamp, and no stamp of a key comes twice.
//! 2. Each acknowledged put or add is there with its stamp. No put is there that has surely failed.
//! 3. A replay equals a scan after the faults, apart from values that have expired since.
//! 4. All members tell the same changes and positions, and none takes a position for wrong or too old.
//! 5. In a bank, the balances of each group add up to 0 at each stamp. So no restore can split a transfer.
//!
//! The events are observations, not operations of clients. An *image* is `[stamp value]`, or `[stamp]` for a key without a value.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::Findings;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{History, Kind, Operation};
use crate::transactions::operation::GROUP;

/// The beginning of the names of all these events.
pub const EVENTS: &str = "see-history-";
/// A list of `[key old-image new-image is-expiry]`.
pub const CHANGES: &str = "see-history-changes";
/// A call has failed with `:code` and `:text`.
pub const ERROR: &str = "see-history-error";
/// It has the `:rows` of the scan as `[key image]`, or else a `:problem`.
pub const END: &str = "see-history-end";

/// A real consumer would give up after these.
const FATAL_CODES: [&str; 3] = ["InvalidArgument", "NotFound", "OutOfRange"];

/// Checks the consumer's events.
#[derive(Debug, Clone, Copy)]
pub struct Changes {
    /// Whether the keys are accounts (`jepsen/src/transactions/bank.rs`).
    pub is_bank: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Image<'a> {
    stamp: i64,
    value: Option<&'a Edn>,
}

impl<'a> Image<'a> {
    const ABSENT: Image<'a> = Image { stamp: 0, value: None };

    fn parse(edn: &'a Edn) -> Option<Image<'a>> {
        let parts = edn.as_list()?;
        Some(Image { stamp: parts.first()?.as_int()?, value: parts.get(1) })
    }

    /// The stamp of an absent key can move without a change, by a delete or a purge.
    fn is_like(self, other: Image<'a>) -> bool {
        self == other || (self.value.is_none() && other.value.is_none())
    }

    fn balance(self) -> i64 {
        self.value.and_then(Edn::as_int).unwrap_or(0)
    }
}

#[derive(Debug, Clone, Copy)]
struct Change<'a> {
    old: Image<'a>,
    new: Image<'a>,
    is_expiry: bool,
    event: u64,
}

/// The changes of each key, in the order in which they were read.
type Log<'a> = BTreeMap<u64, Vec<Change<'a>>>;

fn parse_change(edn: &Edn, event: u64) -> Option<(u64, Change<'_>)> {
    let [key, old, new, is_expiry] = edn.as_list()? else { return None };
    let is_expiry = *is_expiry == Edn::Bool(true);
    let change = Change { old: Image::parse(old)?, new: Image::parse(new)?, is_expiry, event };
    Some((key.as_int()?.cast_unsigned(), change))
}

fn parse_row(edn: &Edn) -> Option<(u64, Image<'_>)> {
    let [key, image] = edn.as_list()? else { return None };
    Some((key.as_int()?.cast_unsigned(), Image::parse(image)?))
}

/// Rule 1.
fn check_chains(log: &Log<'_>, findings: &mut Findings) {
    for (key, changes) in log {
        let mut before = Image::ABSENT;
        // A repeated run of changes fits into the chain if it begins and ends without a value.
        let mut stamps = BTreeSet::new();
        for Change { old, new, event, .. } in changes {
            let is_repeated = !stamps.insert(new.stamp);
            if is_repeated || !old.is_like(before) || (old.value.is_some() && new.stamp <= old.stamp) {
                findings
                    .wrong(Some(*key), vec![*event], || format!("{old:?} became {new:?} after {before:?}"));
            }
            before = *new;
        }
    }
}

/// Rule 2.
fn check_write(write: &Operation, changes: &[Change<'_>], findings: &mut Findings) {
    let has_its_value = |change: &Change<'_>| write.f == "add" || change.new.value == Some(&write.input);
    let is_applied = write.outcome == Kind::Ok && write.flag("applied");
    let is_logged =
        |change: &Change<'_>| Some(change.new.stamp) == write.number("stamp") && has_its_value(change);
    if is_applied && !changes.iter().any(is_logged) {
        findings.wrong(Some(write.key), vec![write.begin], || {
            "an acknowledged write is not in the history".into()
        });
    }
    let has_failed = !is_applied && write.outcome != Kind::Info;
    if write.f == "write" && has_failed && changes.iter().any(has_its_value) {
        findings
            .wrong(Some(write.key), vec![write.begin], || "a write that has failed is in the history".into());
    }
}

/// Rule 3.
fn check_replay<'a>(log: &Log<'a>, rows: &BTreeMap<u64, Image<'a>>, event: u64, findings: &mut Findings) {
    for key in log.keys().chain(rows.keys().filter(|key| !log.contains_key(*key))) {
        let row = rows.get(key).copied().unwrap_or(Image::ABSENT);
        let last = log.get(key).and_then(|changes| changes.last());
        if !last.is_some_and(|last| last.new.is_like(row) || (last.is_expiry && last.old == row)) {
            findings.wrong(Some(*key), vec![event], || {
                format!("a scan finds {row:?}, but the last change is {last:?}")
            });
        }
    }
}

/// Rule 5. The sum is 0 at each stamp exactly if the changes with one stamp add up to 0.
fn check_sums(log: &Log<'_>, findings: &mut Findings) {
    let mut sums: BTreeMap<(u64, i64), (i64, Vec<u64>)> = BTreeMap::new();
    for (key, changes) in log {
        for change in changes {
            let (sum, events) = sums.entry((key / GROUP, change.new.stamp)).or_default();
            *sum += change.new.balance() - change.old.balance();
            events.push(change.event);
        }
    }
    for ((group, stamp), (sum, events)) in sums {
        if sum != 0 {
            findings
                .wrong(Some(group), events, || format!("the changes with the stamp {stamp} add up to {sum}"));
        }
    }
}

impl Checker for Changes {
    fn name(&self) -> &'static str {
        "changes"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let mut log = Log::new();
        let mut end = None;
        for event in &history.events {
            let text = |field| event.value.get(field).and_then(Edn::as_name).unwrap_or_default();
            match event.f.as_str() {
                CHANGES => {
                    let changes = event.value.as_list().unwrap_or_default().iter();
                    for (key, change) in changes.filter_map(|change| parse_change(change, event.index)) {
                        log.entry(key).or_default().push(change);
                    }
                }
                ERROR if FATAL_CODES.contains(&text("code")) => {
                    findings.wrong(None, vec![event.index], || {
                        format!("a node refuses the consumer: {}", text("text"))
                    });
                }
                END => match event.value.get("rows").and_then(Edn::as_list) {
                    Some(rows) => {
                        end = Some((BTreeMap::from_iter(rows.iter().filter_map(parse_row)), event.index))
                    }
                    None => findings.wrong(None, vec![event.index], || text("problem").to_owned()),
                },
                _ => {}
            }
        }
        check_chains(&log, &mut findings);
        findings.figure("changes", log.values().map(Vec::len).sum::<usize>());
        // The other rules need all changes.
        let Some((rows, ended)) = end else {
            findings.unsure();
            return findings.done();
        };
        // The runner writes each key once more after the consumer has ended.
        let is_judged = |one: &&Operation| matches!(one.f.as_str(), "write" | "add") && one.begin < ended;
        for write in history.operations().iter().filter(is_judged) {
            check_write(write, log.get(&write.key).map_or(&[][..], Vec::as_slice), &mut findings);
        }
        check_replay(&log, &rows, ended, &mut findings);
        if self.is_bank {
            check_sums(&log, &mut findings);
        }
        if log.is_empty() {
            findings.unsure();
        }
        findings.done()
    }
}
