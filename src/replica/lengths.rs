//! Remembers the lengths of records for the meter (`meter.rs`), so that an overwrite need not look for the old record.
//!
//! A key has eight possible places, which lie side by side. With a single one, a tenth of 100 000 keys would push each other out.
//!
//! Invariant: a place that was used never becomes free. So a length that was read can't replace that of a later write.

use xxhash_rust::xxh3::xxh3_64;

const WAYS: usize = 8;
/// These take 8 MiB, and have room for a million keys.
const SETS: usize = 1 << 17;
/// The low bits of a place are a length, and the others are those of the key's hash. The greatest length stands for an unknown one.
const UNKNOWN: u64 = (1 << 25) - 1;
const FREE: u64 = 0;

/// The hash of a storage key.
#[derive(Debug, Clone, Copy)]
pub struct Slot(u64);

impl Slot {
    pub fn of(storage_key: &[u8]) -> Slot {
        Slot(xxh3_64(storage_key))
    }

    fn set(self) -> usize {
        self.0 as usize % SETS
    }

    fn is_in(self, place: u64) -> bool {
        place ^ self.0 <= UNKNOWN
    }

    fn with(self, length: u64) -> u64 {
        self.0 & !UNKNOWN | length.min(UNKNOWN)
    }
}

/// The default has no room, and remembers nothing.
#[derive(Debug, Default)]
pub struct Lengths(Vec<[u64; WAYS]>);

impl Lengths {
    pub fn new() -> Lengths {
        Lengths(vec![[FREE; WAYS]; SETS])
    }

    pub fn get(&self, slot: Slot) -> Option<u64> {
        let place = self.0.get(slot.set())?.iter().find(|place| slot.is_in(**place))?;
        Some(place & UNKNOWN).filter(|length| *length < UNKNOWN)
    }

    /// Notes the length of a record that was just written. That may push out the oldest key of its set.
    pub fn note_written(&mut self, slot: Slot, length: u64) {
        let Some(set) = self.0.get_mut(slot.set()) else { return };
        let way = set.iter().position(|place| slot.is_in(*place) || *place == FREE).unwrap_or_else(|| {
            set.rotate_left(1);
            WAYS - 1
        });
        set[way] = slot.with(length);
    }

    pub fn forget(&mut self, slot: Slot) {
        if self.get(slot).is_some() {
            self.note_written(slot, UNKNOWN);
        }
    }

    /// Notes a length that was read a moment ago, if the key is unknown and there is room.
    pub fn note_read(&mut self, slot: Slot, length: u64) {
        let Some(set) = self.0.get_mut(slot.set()) else { return };
        if let Some(place) = set.iter_mut().find(|place| slot.is_in(**place) || **place == FREE)
            && *place == FREE
        {
            *place = slot.with(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn a_hundred_thousand_keys_all_have_room() {
        let mut lengths = Lengths::new();
        let slot = |key: u64| Slot::of(&key.to_be_bytes());
        (0..100_000).for_each(|key| lengths.note_written(slot(key), key));
        assert!((0..100_000).all(|key| lengths.get(slot(key)) == Some(key)));
    }

    #[test]
    fn written_keys_push_out_those_that_were_only_read() {
        let mut lengths = Lengths::new();
        let slot = |key: u64| Slot(key << 40);
        (1..=20).for_each(|key| lengths.note_read(slot(key), 7));
        (21..=28).for_each(|key| lengths.note_written(slot(key), key));
        assert!((21..=28).all(|key| lengths.get(slot(key)) == Some(key)));
    }

    #[test]
    fn a_late_reading_never_hides_a_write() {
        let rng = &mut StdRng::seed_from_u64(1);
        let mut lengths = Lengths::new();
        let mut written = BTreeMap::new();
        for _ in 0..5_000 {
            // About twelve keys compete for each set.
            let hash = rng.random_range(1..13) << 40 | rng.random_range(0..50);
            if rng.random_bool(0.5) {
                let length = 1 << rng.random_range(0..27);
                lengths.note_written(Slot(hash), length);
                written.insert(hash, length);
            } else {
                lengths.note_read(Slot(hash), 7);
            }
            let expected = written.get(&hash).copied().unwrap_or(7);
            assert!(lengths.get(Slot(hash)).is_none_or(|length| length == expected));
        }
    }
}
