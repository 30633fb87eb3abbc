//! Why the nodes don't act, and what ends that.
//!
//! A wait either ends by itself, or names what a person must do. `tests/rooms/model/dead/settling.rs`
//! checks that: it lets the time pass, does what the remedy says, and expects the cluster to settle.

use std::fmt;

/// The rule that holds an action back. The last four concern only dead nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    Person,
    Unsettled,
    Warning,
    Capacity,
    Doubt,
    SecondNode,
    Recent,
}

impl Rule {
    /// Its label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Person => "person",
            Rule::Unsettled => "unsettled",
            Rule::Warning => "warning",
            Rule::Capacity => "capacity",
            Rule::Doubt => "doubt",
            Rule::SecondNode => "second_node",
            Rule::Recent => "recent",
        }
    }
}

/// What a person must do if a wait lasts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    /// Commit or clear the staged changes. The reason of the wait says so.
    CommitOrClear,
    /// Add a node, or change weights, zones or replicas. The reason of the wait says which.
    ChangePlan,
    FinishUpgrade,
    AddCapacity,
    /// Start the node with this name.
    Start(String),
    /// Give up the records that are kept of the dropped keyspace with this name.
    Discard(String),
    /// Set `r` and `w` of the keyspace with this name to this majority.
    UseMajority(String, u8),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    pub rule: Rule,
    /// The reason, for people.
    pub why: String,
    /// `None` if the wait ends by itself.
    pub remedy: Option<Remedy>,
}

impl Wait {
    pub(super) fn passing(rule: Rule, why: impl Into<String>) -> Wait {
        Wait { rule, why: why.into(), remedy: None }
    }

    pub(super) fn until(remedy: Remedy, rule: Rule, why: impl Into<String>) -> Wait {
        Wait { rule, why: why.into(), remedy: Some(remedy) }
    }

    /// `why` must name the way out.
    pub(super) fn warning(why: String) -> Wait {
        Wait::until(Remedy::ChangePlan, Rule::Warning, why)
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)?;
        match &self.remedy {
            None | Some(Remedy::CommitOrClear | Remedy::ChangePlan) => Ok(()),
            Some(Remedy::FinishUpgrade) => f.write_str(". Run the same release on all nodes"),
            Some(Remedy::AddCapacity) => {
                f.write_str(". If that lasts, lower the load, make room, or add a node")
            }
            Some(Remedy::Start(node)) => {
                write!(f, ". If that lasts, start {node}, on an empty disk only if its own is lost")
            }
            Some(Remedy::Discard(keyspace)) => {
                write!(f, ". If you won't restore it, run `quoral history discard {keyspace} --ended --yes`")
            }
            Some(Remedy::UseMajority(keyspace, majority)) => write!(
                f,
                ". If the node is gone for good, run `quoral repair`, and then \
                 `quoral keyspace update {keyspace} --r {majority} --w {majority}`"
            ),
        }
    }
}
