//! A finished run, as the reports need it.

use crate::checker::{Valid, Verdict};
use crate::edn::Edn;
use crate::history::History;

/// The options of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Test {
    /// The name of the workload: `register`, `set`, …
    pub workload: String,
    /// What the binary prints for `--version`. Empty if only a history is known.
    pub version: String,
    /// The name of the storage engine. Empty if only a history is known.
    pub engine: String,
    /// The nodes of each region and the round trips, as text, if the cluster had regions.
    pub regions: Option<String>,
    /// The names of the nemeses, in the given order.
    pub nemeses: Vec<String>,
    /// The seed for all random choices.
    pub seed: u64,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// How long the clients were to run, in seconds.
    pub seconds: u64,
    /// How many clients there were.
    pub concurrency: usize,
    /// What this machine does not allow, as text. It was left out of the run.
    pub left_out: Vec<String>,
    /// More options, by their names without the colon.
    pub options: Vec<(String, Edn)>,
    /// The command that makes the same run again.
    pub command: String,
}

/// A finished run: its options, its history, and the verdicts of the checkers.
#[derive(Debug, Clone, Copy)]
pub struct Outcome<'a> {
    /// The options.
    pub test: &'a Test,
    /// The history.
    pub history: &'a History,
    /// The name and the verdict of each checker.
    pub verdicts: &'a [(String, Verdict)],
}

impl Outcome<'_> {
    /// The worst of all verdicts. `Unknown` if there are none.
    pub fn valid(&self) -> Valid {
        self.verdicts.iter().map(|(_, verdict)| verdict.valid).max().unwrap_or(Valid::Unknown)
    }
}
