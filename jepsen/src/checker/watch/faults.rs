//! What the faults of a run can do to a watcher.
//!
//! The history has the start of a fault only after the nemesis has acted, and not at all if it has failed halfway. So here a fault
//! begins at the end of the turn before its own.

use crate::history::{History, Period};

/// A node follows the median of all clocks, in which the wrong clock of a silent peer counts for so many nanoseconds.
const AFTERMATH: u64 = 10_000_000_000;

pub(super) struct Faults(Vec<Period>);

impl Faults {
    pub(super) fn of(history: &History) -> Faults {
        let mut periods: Vec<Period> = Vec::new();
        let mut began = 0;
        let mut last_stop = 0;
        for event in history.events.iter().filter(|event| event.is_fault()) {
            let Some((verb, name)) = event.f.split_once('-') else { continue };
            let ended = if verb == "start" {
                began = last_stop;
                u64::MAX
            } else {
                last_stop = event.time;
                event.time
            };
            match periods.iter_mut().find(|period| period.name == name && period.ended == u64::MAX) {
                Some(open) => open.ended = ended,
                None => periods.push(Period { name: name.into(), began, ended, value: event.value.clone() }),
            }
        }
        Faults(periods)
    }

    /// Whether a clock may have been wrong between these two times of the history.
    pub(super) fn moved_clocks(&self, from: u64, to: u64) -> bool {
        self.0.iter().any(|period| {
            period.name.starts_with("clock")
                && period.began <= to
                && from.saturating_sub(AFTERMATH) <= period.ended
        })
    }

    /// The reason of the gap with this message, and whether the faults up to this time can cause it. Old faults count too, because a
    /// new stream may go back in a journal.
    pub(super) fn gap(&self, message: &str, time: u64) -> (&'static str, bool) {
        let count =
            |name: &str| self.0.iter().filter(|period| period.name == name && period.began <= time).count();
        let lost_disks = count("wipe") + count("outlive") + count("flip") + count("kill-when-ready");
        let may_have_left = count("members") + count("kill-when-ready") > 0;
        // Other journals point into that of a lost disk only if it was the source of an earlier transfer.
        let lost_source = lost_disks > 0 && lost_disks + count("replicas") > 1;
        // No run fills a journal, only `flip` can destroy its rows, and the keyspace has its feed from the beginning.
        let reasons = [
            ("before all its changes were read", "gone", may_have_left || lost_source),
            ("no other node could tell it", "refilled", lost_disks > 0),
            ("no longer has all changes", "trimmed", count("flip") > 0),
            ("damaged entry", "damaged", count("flip") > 0),
            ("switched the feed on", "switched-on", false),
        ];
        let found = reasons.into_iter().find(|(words, ..)| message.contains(words));
        found.map_or(("other", false), |(_, reason, is_justified)| (reason, is_justified))
    }
}
