//! What a version has no room for: long replies, and the outcomes of the receipts that it drops. The *annex* travels to the replicas
//! in the same message as its version, but it is never stored. They keep it in memory for some seconds
//! (`src/replica/annexes.rs`). So the node of a client still finds the answer to a write whose coordinator has paused or died.
//!
//! Invariant: each entry is true whether or not its version is decided, because a replica does not learn that.
//! 1. *Details* are listed under an outcome that has their digest. Only a decided receipt tells a node which digest to ask for.
//! 2. An *outcome* is listed under its request id only if its receipt was part of a decided version.

use serde::{Deserialize, Serialize};

use super::command::{CasWrite, CommandResult, Mutation};
use super::receipts::{Outcome, Receipt};
use crate::types::ids::RequestId;

/// The name of an entry, among those of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// The outcome of the write with this id and fingerprint.
    Outcome { id: u128, fingerprint: [u8; 4] },
    /// The full answer to the write with this outcome: its long reply, or the value that a get-and-touch has found.
    Details(Outcome),
}

impl Topic {
    pub fn outcome_of(id: RequestId, fingerprint: [u8; 4]) -> Topic {
        Topic::Outcome { id: id.0, fingerprint }
    }

    /// `None` if the outcome is the whole answer to the write.
    pub fn details_of(write: &CasWrite, outcome: Outcome) -> Option<Topic> {
        let has_details = match outcome {
            Outcome::Replied(note) => note.is_digest(),
            Outcome::Applied { sum, .. } => write.mutation == Mutation::GetAndTouch && sum != 0,
            Outcome::Unchanged | Outcome::NotANumber | Outcome::Overflow => false,
        };
        has_details.then_some(Topic::Details(outcome))
    }
}

/// Nodes send this type to each other.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Annex {
    /// The results with a long reply or a touched value. A lookup finds each by its field `outcome`.
    pub details: Vec<CommandResult>,
    /// The receipts that the version has dropped. A busy key has one for each write, so they are passed on as they are.
    pub outcomes: Vec<Receipt>,
}

impl Annex {
    pub fn find(&self, topic: Topic) -> Option<CommandResult> {
        match topic {
            Topic::Outcome { id, fingerprint } => {
                let is_named = |receipt: &&Receipt| receipt.answers(id) && receipt.fingerprint == fingerprint;
                self.outcomes.iter().rfind(is_named).map(|receipt| CommandResult::of_receipt(receipt.outcome))
            }
            Topic::Details(outcome) => {
                self.details.iter().find(|result| result.outcome == Ok(outcome)).cloned()
            }
        }
    }

    /// The annex of a usual write is empty.
    pub fn is_empty(&self) -> bool {
        self.details.is_empty() && self.outcomes.is_empty()
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        let values: usize = self.details.iter().map(CommandResult::bytes).sum();
        let details = self.details.capacity() * size_of::<CommandResult>();
        values + details + self.outcomes.capacity() * size_of::<Receipt>()
    }
}
