//! Checks that the cluster tells its operators the truth (G10): in `status`, in `/readyz`, and when it accepts a change.
//!
//! These checkers judge no operations of clients, but the observations that `audit.rs` adds to the history.

use std::collections::BTreeMap;
use std::time::Duration;

use super::findings::{Findings, millis};
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{Event, History};

/// The event whose value is a [`Look`].
pub const SEE_STATUS: &str = "see-status";
/// The event for requests after a node was killed while all others were ready. `:failed` has the errors of those that
/// certainly had no effect, and `:again` all errors of a second round.
pub const SEE_REQUESTS: &str = "see-requests";
/// The event after a wait without faults. `:problem` is what has not ended, or `nil`.
pub const SEE_END: &str = "see-end";

/// How long `status` may differ from what requests get. Gossip needs some seconds to notice a fault.
pub const STATUS_LAGS: Duration = Duration::from_secs(10);

/// The checkers of this file for which the history has observations.
pub fn checkers(history: &History) -> Vec<Box<dyn Checker>> {
    let all: [(&str, Box<dyn Checker>); 3] = [
        (SEE_STATUS, Box::new(TrueStatus)),
        (SEE_REQUESTS, Box::new(TrueReadiness)),
        (SEE_END, Box::new(ChangesEnd)),
    ];
    all.into_iter().filter(|(f, _)| seen(history, f).next().is_some()).map(|(_, checker)| checker).collect()
}

fn seen<'a>(history: &'a History, f: &'a str) -> impl Iterator<Item = &'a Event> {
    history.events.iter().filter(move |event| event.f == f)
}

fn texts(value: &Edn, field: &str) -> Vec<String> {
    let items = value.get(field).and_then(Edn::as_list).unwrap_or_default();
    items.iter().filter_map(Edn::as_name).map(str::to_owned).collect()
}

/// One answer of `status`, and a get and a put in each partition through the same node just after it.
#[derive(Debug, Clone, Default)]
pub struct Look {
    /// Looks with the same number follow each other under the same faults.
    pub comparison: u64,
    /// The name of the node.
    pub node: String,
    /// How many partitions can't be read, according to `status`.
    pub unreadable: u64,
    /// How many partitions can't be written, according to `status`.
    pub unwritable: u64,
    /// The errors of gets.
    pub failed_gets: Vec<String>,
    /// The errors of puts.
    pub failed_puts: Vec<String>,
}

impl Look {
    /// The value of the event.
    pub fn to_edn(&self) -> Edn {
        Edn::map([
            ("comparison", Edn::from(self.comparison)),
            ("node", Edn::from(self.node.as_str())),
            ("unreadable", Edn::from(self.unreadable)),
            ("unwritable", Edn::from(self.unwritable)),
            ("failed-gets", Edn::vector(self.failed_gets.clone())),
            ("failed-puts", Edn::vector(self.failed_puts.clone())),
        ])
    }

    fn from_edn(value: &Edn) -> Look {
        let number = |field| value.get(field).and_then(Edn::as_int).map_or(0, i64::unsigned_abs);
        Look {
            comparison: number("comparison"),
            node: value.get("node").and_then(Edn::as_name).unwrap_or_default().to_owned(),
            unreadable: number("unreadable"),
            unwritable: number("unwritable"),
            failed_gets: texts(value, "failed-gets"),
            failed_puts: texts(value, "failed-puts"),
        }
    }

    /// Whether `status` says that some gets fail exactly if some do, and the same of puts.
    pub fn agrees(&self) -> bool {
        self.untruth().is_none()
    }

    fn untruth(&self) -> Option<String> {
        let of = |what: &str, claimed: u64, failed: &[String]| match (claimed, failed.first()) {
            (0, Some(first)) => Some(format!("{what} are fine, but {} failed: {first}", failed.len())),
            (1.., None) => Some(format!("{what} fail in {claimed} partitions, but none failed")),
            (0, None) | (1.., Some(_)) => None,
        };
        of("reads", self.unreadable, &self.failed_gets)
            .or_else(|| of("writes", self.unwritable, &self.failed_puts))
    }
}

/// Checks that `status` and the requests don't disagree for [`STATUS_LAGS`].
#[derive(Debug, Clone, Copy, Default)]
pub struct TrueStatus;

impl Checker for TrueStatus {
    fn name(&self) -> &'static str {
        "true-status"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let mut comparisons: BTreeMap<u64, (&Event, &Event)> = BTreeMap::new();
        for event in seen(history, SEE_STATUS) {
            comparisons.entry(Look::from_edn(&event.value).comparison).or_insert((event, event)).1 = event;
        }
        let mut longest = 0;
        let mut refusing = 0_u64;
        // A comparison ends with its first look that agrees.
        for (first, last) in comparisons.values() {
            let look = Look::from_edn(&last.value);
            let lag = last.time.saturating_sub(first.time);
            longest = longest.max(lag);
            refusing += u64::from(look.unreadable > 0 || look.unwritable > 0);
            if let Some(untruth) = look.untruth().filter(|_| Duration::from_nanos(lag) >= STATUS_LAGS) {
                findings.wrong(None, vec![first.index, last.index], || {
                    format!("after {:.0} s, {} says that {untruth}", millis(lag) / 1e3, look.node)
                });
            }
        }
        if comparisons.is_empty() {
            findings.unsure();
        }
        findings.figure("comparisons", comparisons.len());
        findings.figure("refusing", refusing);
        findings.figure("longest-lag-ms", Edn::Float(millis(longest)));
        findings.done()
    }
}

/// Checks that a node can be killed when all others are ready.
///
/// No request may be refused as unavailable then. One that fails in another way may have been on its way to the killed
/// node, or the machine is busy. Such failures count only in the second round.
#[derive(Debug, Clone, Copy, Default)]
pub struct TrueReadiness;

impl Checker for TrueReadiness {
    fn name(&self) -> &'static str {
        "true-readiness"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let kills: Vec<&Event> = seen(history, SEE_REQUESTS).collect();
        for event in &kills {
            let mut failed = texts(&event.value, "failed");
            failed.retain(|why| why.contains("Unavailable"));
            failed.extend(texts(&event.value, "again"));
            if let Some(first) = failed.first() {
                findings.wrong(None, vec![event.index], || {
                    format!("all other nodes were ready, and {} requests failed: {first}", failed.len())
                });
            }
        }
        if kills.is_empty() {
            findings.unsure();
        }
        findings.figure("kills", kills.len());
        findings.done()
    }
}

/// Checks that changes of the ring and refills end when the faults are healed.
#[derive(Debug, Clone, Copy, Default)]
pub struct ChangesEnd;

impl Checker for ChangesEnd {
    fn name(&self) -> &'static str {
        "changes-end"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let waits: Vec<&Event> = seen(history, SEE_END).collect();
        for event in &waits {
            if let Some(problem) = event.value.get("problem").and_then(Edn::as_name) {
                findings.wrong(None, vec![event.index], || format!("all faults are healed, but {problem}"));
            }
        }
        if waits.is_empty() {
            findings.unsure();
        }
        findings.figure("waits", waits.len());
        findings.done()
    }
}
