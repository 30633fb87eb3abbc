//! Counts the tombstones that the nodes purge while clients work. Without a purge, a run can't show what goes wrong after one.
//!
//! The runner reads the nodes' counters at the end of each pause between faults. A restart resets a counter, so the count is a lower bound.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use crate::checker::{Anomaly, Valid, Verdict};
use crate::client::servers::Servers;
use crate::cluster::Cluster;
use crate::edn::Edn;

const COUNTER: &str = "quoral_repair_tombstones_purged_total";
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The purges of one run.
#[derive(Debug, Default)]
pub struct Purges {
    /// The last value of each node's counter.
    counters: BTreeMap<usize, u64>,
    total: u64,
    /// The total at the end of each pause.
    totals: Vec<u64>,
}

impl Purges {
    /// Reads the counter of each running node. A node that does not answer is counted the next time.
    pub async fn look(&mut self, cluster: &Cluster, monitor: &Servers) {
        for node in cluster.active() {
            if let Ok(Ok(counter)) = timeout(ANSWER_WITHIN, monitor.metric(node, COUNTER)).await {
                self.note(node, counter as u64);
            }
        }
        self.totals.push(self.total);
    }

    fn note(&mut self, node: usize, counter: u64) {
        let before = self.counters.insert(node, counter).unwrap_or(0);
        // A counter that has fallen began at 0 again.
        self.total += counter.checked_sub(before).unwrap_or(counter);
    }

    /// Unknown if a purge is required, and there was none.
    pub fn verdict(&self, is_required: bool) -> Verdict {
        let figures = vec![
            ("purged".into(), Edn::from(self.total)),
            ("purged-after-each-pause".into(), Edn::vector(self.totals.iter().copied())),
        ];
        if is_required && self.total == 0 {
            let text = "no tombstone was purged while the clients worked".into();
            let anomalies = vec![Anomaly { text, key: None, events: Vec::new() }];
            return Verdict { valid: Valid::Unknown, anomalies, figures };
        }
        Verdict { valid: Valid::Yes, anomalies: Vec::new(), figures }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_a_purge_proves_too_little() {
        let mut purges = Purges::default();
        purges.note(0, 0);
        assert_eq!(purges.verdict(true).valid, Valid::Unknown);
        assert_eq!(purges.verdict(false).valid, Valid::Yes);
        purges.note(1, 1);
        assert_eq!(purges.verdict(true).valid, Valid::Yes);
    }

    #[test]
    fn a_restart_takes_nothing_from_the_count() {
        let mut purges = Purges::default();
        for counter in [5, 7, 7, 0, 3, 1] {
            purges.note(0, counter);
        }
        assert_eq!(purges.total, 11);
    }
}
