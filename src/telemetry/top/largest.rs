//! The largest partition keys and rows, as `src/node/maintenance/survey.rs` finds them.
//!
//! Nodes send each other these types in `postcard`, so a change of them needs a new peer request.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::report::Subject;

/// A partition key with all its rows, or a single row. Dead rows count until they are purged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Large {
    pub subject: Subject,
    pub rows: u64,
    /// Those of keys and records on one replica, before compression.
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Largest {
    pub partition_keys: Vec<Large>,
    pub rows: Vec<Large>,
}

impl Largest {
    pub fn lists(&mut self) -> [&mut Vec<Large>; 2] {
        [&mut self.partition_keys, &mut self.rows]
    }

    pub fn append(&mut self, mut other: Largest) {
        self.partition_keys.append(&mut other.partition_keys);
        self.rows.append(&mut other.rows);
    }

    pub fn retain(&mut self, stays: impl Fn(&Subject) -> bool) {
        for list in self.lists() {
            list.retain(|large| stays(&large.subject));
        }
    }

    /// Keeps so many in each list, the largest first. Of the replicas of a key, the largest counts.
    pub fn rank(&mut self, most: usize) {
        for list in self.lists() {
            list.sort_by_key(|large| Reverse(large.bytes));
            let mut seen = BTreeSet::new();
            list.retain(|large| seen.len() < most && seen.insert(large.subject.clone()));
        }
    }
}
