//! The requests of clients that have just failed although enough replicas are up (`src/telemetry/failures.rs`).
//!
//! Any such failure changes the words of the verdict. Only failures that last change the exit code, so that a script does not
//! stop for the few requests that a restart takes with it.

use serde_json::{Value, json};

use super::words::{self, some_of};
use crate::proto::{NodeStatus, RecentFailures, StatusResponse};
use crate::text::escape::printable;
use crate::types::limits::FAILURES_LAST;

/// Fewer failures than this may be separate accidents.
const LASTING_COUNT: u64 = 5;

/// Reads or writes.
#[derive(Debug, Clone, Copy)]
pub enum Requests {
    Reads,
    Writes,
}

impl Requests {
    /// The nodes on which some have failed.
    fn failed(self, status: &StatusResponse) -> impl Iterator<Item = (&NodeStatus, &RecentFailures)> {
        status.nodes.iter().filter_map(move |node| match self {
            Requests::Reads => Some((node, node.failed_reads.as_ref()?)),
            Requests::Writes => Some((node, node.failed_writes.as_ref()?)),
        })
    }

    /// Whether several have failed on one node, over some time.
    fn keep_failing(self, status: &StatusResponse) -> bool {
        self.failed(status).any(|(_, failed)| {
            let span_ms = failed.first_ago_ms.saturating_sub(failed.last_ago_ms);
            failed.count >= LASTING_COUNT && u128::from(span_ms) >= FAILURES_LAST.as_millis()
        })
    }

    /// What follows "writes" or "reads" in the verdict. `None` if none has failed.
    pub fn verdict(self, status: &StatusResponse) -> Option<String> {
        let mut keyspaces =
            Vec::from_iter(self.failed(status).map(|(_, failed)| printable(&failed.keyspace)));
        keyspaces.sort();
        keyspaces.dedup();
        let verb = if self.keep_failing(status) { "keep failing" } else { "have just failed" };
        (!keyspaces.is_empty()).then(|| format!("of some keys {verb} in {}", some_of(keyspaces)))
    }

    /// A line with the latest error. Nodes mostly meet the same one.
    fn line(self, status: &StatusResponse) -> Option<String> {
        let (node, latest) = self.failed(status).min_by_key(|(_, failed)| failed.last_ago_ms)?;
        let count = self.failed(status).map(|(_, failed)| failed.count).fold(0, u64::saturating_add);
        let count = match self {
            Requests::Reads => words::count(count, "read has", "reads have"),
            Requests::Writes => words::count(count, "write has", "writes have"),
        };
        let ago = latest.last_ago_ms / 1_000;
        Some(format!(
            "{count} failed, the last {ago} s ago on {}: {}\n",
            node.name,
            printable(&latest.problem)
        ))
    }
}

/// Whether reads or writes have kept failing for a while.
pub fn are_lasting(status: &StatusResponse) -> bool {
    Requests::Writes.keep_failing(status) || Requests::Reads.keep_failing(status)
}

/// The lines below the table, which name the causes.
pub fn lines(status: &StatusResponse) -> String {
    [Requests::Writes, Requests::Reads].into_iter().filter_map(|requests| requests.line(status)).collect()
}

pub fn to_json(failed: &RecentFailures) -> Value {
    json!({
        "count": failed.count,
        "first_ago_ms": failed.first_ago_ms,
        "last_ago_ms": failed.last_ago_ms,
        "keyspace": failed.keyspace,
        "problem": failed.problem,
    })
}
