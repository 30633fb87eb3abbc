//! Counts the rows of a load that replace an earlier row of the same load, in bounded memory.
//!
//! Only the hashes of the latest keys are kept, so the count may be too low for a large file. The siblings in a dump
//! follow each other, and are always found.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use super::explain::key_text;
use super::reader::Location;
use crate::text::number_keys::NumberKeys;
use crate::types::key::Key;

/// The keys that a load has stored lately.
#[derive(Default)]
pub struct Repeats {
    numbers: NumberKeys,
    hasher: RandomState,
    newer: HashSet<u64>,
    older: HashSet<u64>,
    /// Rows whose key was stored before.
    pub count: u64,
    /// The first of these rows, for a message.
    pub first: Option<String>,
}

impl Repeats {
    pub fn new(numbers: NumberKeys) -> Repeats {
        Repeats { numbers, ..Repeats::default() }
    }

    /// Notes a stored row. A key is forgotten after `remembered` other keys at the earliest.
    pub fn add(&mut self, key: &Key, at: Location, remembered: usize) {
        let hash = self.hasher.hash_one(key);
        if !self.newer.insert(hash) || self.older.contains(&hash) {
            self.count += 1;
            self.first.get_or_insert_with(|| {
                let shown = Key::new(key.partition_key().clone(), self.numbers.shown(key.sort_key()));
                format!("{} in {at}", key_text(shown.as_ref().unwrap_or(key)))
            });
        }
        if self.newer.len() > remembered {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
    }
}

#[test]
fn near_repeats_are_found_in_bounded_memory() {
    let mut repeats = Repeats::default();
    for line in 0..100 {
        let key = Key::new(format!("k{}", line / 2), "").expect("within the limits");
        repeats.add(&key, Location { line, element: None }, 3);
        assert!(repeats.newer.len() + repeats.older.len() <= 8);
    }
    assert_eq!((repeats.count, repeats.first.as_deref()), (50, Some("key \"k0\" in line 1")));
}
