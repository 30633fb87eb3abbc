//! Finds the most frequent items of a stream in bounded memory, by the heavy-hitters algorithm of Misra and Gries.
//!
//! Invariants, for a stream of N requests:
//! 1. At most `CAPACITY` items are kept.
//! 2. No count is too high, so an even load shows no hot key.
//! 3. No count is too low by more than N / (`CAPACITY` + 1). So each item with more requests than that is kept.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// Numbers of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub reads: u64,
    pub writes: u64,
}

impl Load {
    /// Reads and writes together.
    pub fn total(self) -> u64 {
        self.reads + self.writes
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, more: Load) {
        self.reads += more.reads;
        self.writes += more.writes;
    }
}

#[derive(Debug, Default)]
struct Counter {
    /// The requests since the item was last taken in.
    seen: Load,
    /// This shrinks when a new item finds no room. At 0 the item is forgotten.
    credit: u64,
}

/// The counts of at most `CAPACITY` items.
#[derive(Debug)]
pub struct Sketch<T, const CAPACITY: usize>(BTreeMap<T, Counter>);

impl<T, const CAPACITY: usize> Default for Sketch<T, CAPACITY> {
    fn default() -> Self {
        Sketch(BTreeMap::new())
    }
}

impl<T: Ord, const CAPACITY: usize> Sketch<T, CAPACITY> {
    /// A pass over all counters uses up the credit of `CAPACITY` requests, so it is rare.
    pub fn add(&mut self, item: T, load: Load) {
        let counter = self.0.entry(item).or_default();
        counter.seen += load;
        counter.credit += load.total();
        if self.0.len() > CAPACITY {
            let least = self.0.values().map(|counter| counter.credit).min().unwrap_or(0);
            self.0.retain(|_, counter| {
                counter.credit -= least;
                counter.credit > 0
            });
        }
    }

    /// In the order of the items.
    pub fn counts(&self) -> impl Iterator<Item = (&T, Load)> {
        self.0.iter().map(|(item, counter)| (item, counter.seen))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_invariants_hold_against_exact_counts(
            mut stream in vec((prop_oneof![0..2_u8, 0..200_u8], 0..17_u64, 0..17_u64), 0..400),
            hot_items_come_first: bool,
        ) {
            stream.sort_by_key(|(item, ..)| hot_items_come_first && *item >= 2);
            let mut sketch = Sketch::<u8, 8>::default();
            let mut exact = BTreeMap::<u8, Load>::new();
            for (item, reads, writes) in stream {
                sketch.add(item, Load { reads, writes });
                *exact.entry(item).or_default() += Load { reads, writes };
                prop_assert!(sketch.counts().count() <= 8);
            }
            let all: u64 = exact.values().map(|load| load.total()).sum();
            let error = if exact.len() <= 8 { 0 } else { all / 9 };
            let counts: BTreeMap<_, _> = sketch.counts().collect();
            for (item, load) in exact {
                let counted = counts.get(&item).copied().unwrap_or_default();
                prop_assert!(counted.reads <= load.reads && counted.writes <= load.writes);
                prop_assert!(load.total() - counted.total() <= error);
            }
        }
    }
}
