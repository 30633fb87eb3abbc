//! What a version has no room for: long replies, and the outcomes of the receipts that it drops. The *annex* travels to the replicas
//! in the same message as its version, but it is never stored. They keep it in memory for some seconds
//! (`src/replica/annexes.rs`). So the node of a client still finds the answer to a write whose coordinator has paused or died.
//!
//! Invariant: each entry is true whether or not its version is decided, because a replica does not learn that.
//! 1. *Details* are listed under an outcome that has their digest. Only a decided receipt tells a node which digest to ask for.
//! 2. An *outcome* is listed under its request id only if its receipt was part of a decided version.

use serde::{Deserialize, Serialize};

use super::command::{CasWrite, CommandResult, Mutation};
use super::receipts::Outcome;
use crate::types::hash;
use crate::types::ids::RequestId;

/// The name of an entry, among those of one key. Nodes of different releases must compute the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic([u8; 16]);

#[derive(Serialize)]
enum Subject {
    Outcome { id: u128, fingerprint: [u8; 4] },
    Details(Outcome),
}

impl Topic {
    fn of(subject: &Subject) -> Topic {
        Topic(postcard::to_io(subject, hash::Hasher::new()).expect("a hasher takes any bytes").finish())
    }

    /// The outcome of the write with this id and fingerprint.
    pub fn outcome_of(id: RequestId, fingerprint: [u8; 4]) -> Topic {
        Topic::of(&Subject::Outcome { id: id.0, fingerprint })
    }

    /// The long reply, or the touched value, that belongs to the outcome of a write. `None` if the outcome is the whole answer.
    pub fn details_of(write: &CasWrite, outcome: Outcome) -> Option<Topic> {
        let has_details = match outcome {
            Outcome::Replied(note) => note.is_digest(),
            Outcome::Applied { sum, .. } => write.mutation == Mutation::GetAndTouch && sum != 0,
            Outcome::Unchanged | Outcome::NotANumber | Outcome::Overflow => false,
        };
        has_details.then(|| Topic::of(&Subject::Details(outcome)))
    }
}

/// Nodes send this type to each other from level 14 on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Annex {
    entries: Vec<(Topic, CommandResult)>,
}

impl Annex {
    pub fn add(&mut self, topic: Topic, result: CommandResult) {
        self.entries.push((topic, result));
    }

    pub fn find(&self, topic: Topic) -> Option<&CommandResult> {
        self.entries.iter().find(|(other, _)| *other == topic).map(|(_, result)| result)
    }

    /// That of a usual write is.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        let details: usize = self.entries.iter().map(|(_, result)| result.bytes()).sum();
        self.entries.capacity() * size_of::<(Topic, CommandResult)>() + details
    }
}
