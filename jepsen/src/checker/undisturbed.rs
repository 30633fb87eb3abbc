//! Checks that clients don't notice when the members of the cluster or its key change.
//!
//! This applies to runs in which nothing else happens than such changes. Then each key always has enough
//! replicas that can be reached. So no request may be refused at once as unavailable, nor fail because nodes have
//! different cluster maps, nor because of its login or a certificate.
//!
//! Requests that fail later have missed their deadline, which happens on every busy machine.
//! Such a machine may even stop a node for a second. Then the connections of its clients break, and requests that are
//! refused just after that are not judged.

use super::findings::Findings;
use super::verdict::{Checker, Verdict};
use crate::edn::Edn;
use crate::history::{History, Kind, Operation};

/// The only nemeses that may act.
const NEMESES: [&str; 2] = ["members", "key"];
/// Parts of the errors that no slow machine explains.
const NEVER: [&str; 4] = ["cluster map", "Unauthenticated", "PermissionDenied", "certificate"];
/// What gRPC, DynamoDB's API and the Redis protocol call a request without enough replicas.
const UNAVAILABLE: [&str; 2] = ["Unavailable", "NOREPLICAS"];
/// A request that fails sooner than this, in nanoseconds, was refused at once.
const AT_ONCE: u64 = 300_000_000;

/// The error of a client whose node has not answered at all for two seconds.
const STOPPED: &str = "keep-alive timed out";
/// For so long, in nanoseconds, the other nodes may miss a node that was stopped.
const BACK_WITHIN: u64 = 3_000_000_000;

/// Checks that no request is refused because of a change.
#[derive(Debug, Clone, Copy, Default)]
pub struct Undisturbed;

impl Undisturbed {
    /// Whether the members or the key have changed in this history, and nothing else has happened.
    #[must_use]
    pub fn applies(history: &History) -> bool {
        let mut nemeses = history.events.iter().filter(|event| event.is_fault()).peekable();
        let is_change = |f: &str| f.split_once('-').is_some_and(|(_, name)| NEMESES.contains(&name));
        // A keyspace that is dropped refuses requests too, and so does an index that is being built.
        let has_drops = history.events.iter().any(|event| event.f == "drop" || event.f == "create-index");
        nemeses.peek().is_some() && nemeses.all(|event| is_change(&event.f)) && !has_drops
    }
}

impl Checker for Undisturbed {
    fn name(&self) -> &'static str {
        "undisturbed"
    }

    fn check(&self, history: &History) -> Verdict {
        let mut findings = Findings::new();
        let operations = history.operations();
        let why =
            |op: &Operation| op.extra.get("error").and_then(Edn::as_name).unwrap_or_default().to_owned();
        let failed = operations.iter().filter(|op| matches!(op.outcome, Kind::Fail | Kind::Info));
        let failed: Vec<(&Operation, String)> = failed.map(|op| (op, why(op))).collect();
        let stopped: Vec<u64> =
            failed.iter().filter(|(_, why)| why.contains(STOPPED)).map(|(op, _)| op.ended).collect();
        let mut late = 0_u64;
        for (op, why) in &failed {
            let was_stopped = stopped.iter().any(|at| op.ended.abs_diff(*at) < BACK_WITHIN);
            let is_at_once = op.ended.saturating_sub(op.began) < AT_ONCE;
            let is_refused = UNAVAILABLE.iter().any(|part| why.contains(part)) && is_at_once && !was_stopped;
            if is_refused || NEVER.iter().any(|part| why.contains(part)) {
                findings
                    .wrong(Some(op.key), vec![op.begin, op.end], || format!("{} was refused: {why}", op.f));
            } else {
                late += 1;
            }
        }
        if operations.is_empty() || !Undisturbed::applies(history) {
            findings.unsure();
        }
        findings.figure("late", late);
        findings.figure("stopped", stopped.len());
        findings.done()
    }
}
