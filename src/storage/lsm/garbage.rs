//! Estimates how many bytes of the tables belong to deleted keys.
//!
//! A delete does not say how large its value was, so the number of deletes says nothing about space when values differ in size.
//! Instead, [`SAMPLES`] bytes are chosen evenly from all tables, and the key of each is looked up in the index. The share of these
//! keys that are deleted is about the share of the bytes. Nothing is stored for this, so it works after a restart too.
//!
//! Caveat: values that were overwritten, and not deleted, don't count. The writes that replace them bring merges by themselves.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::levels::{Levels, find, size_of};
use super::table::Table;
use crate::types::time::Mono;

const SAMPLES: usize = 128;
/// Deletes are merged downwards while they hide this many samples. So about eight bytes are rewritten for each that becomes free.
const WORTH_A_MERGE: usize = SAMPLES / 8;
/// The deletes in the commit log become a table ahead of time when they hide this many samples.
const WORTH_A_TABLE: usize = SAMPLES / 32;
/// New samples cost some hundred small reads. So after an estimate that has found little, the next one waits for this time, and
/// one more second for each GiB of the tables.
const PAUSE: Duration = Duration::from_secs(5);

/// The key of a byte that was chosen.
struct Sample {
    /// The position of its table among [`Levels::runs`].
    run: usize,
    key: Vec<u8>,
}

/// The samples of one engine.
#[derive(Default)]
pub(super) struct Garbage {
    /// The tables from which the samples were taken. This must not keep their files.
    of: Weak<Levels>,
    samples: Vec<Sample>,
    /// Whether [`Garbage::key_to_merge`] has looked at these samples.
    is_judged: bool,
    next_at: Mono,
}

impl Garbage {
    /// Takes new samples if the tables have changed. Returns false if it is too early for that.
    fn follow(&mut self, levels: &Arc<Levels>, now: Mono) -> bool {
        if self.of.as_ptr() == Arc::as_ptr(levels) {
            return true;
        }
        if now < self.next_at {
            return false;
        }
        let next_at = now + PAUSE + Duration::from_secs(size_of(levels.tables()).bytes >> 30);
        *self = Garbage { of: Arc::downgrade(levels), samples: sample(levels), is_judged: false, next_at };
        true
    }

    /// Whether some deletes that are in no table yet are worth one.
    pub fn is_worth_a_table(
        &mut self,
        levels: &Arc<Levels>,
        now: Mono,
        is_deleted: &dyn Fn(&[u8]) -> bool,
    ) -> bool {
        self.follow(levels, now)
            && self.samples.iter().filter(|sample| is_deleted(&sample.key)).count() >= WORTH_A_TABLE
    }

    /// If merges would free enough space, returns a deleted key from the table whose deletes hide the most.
    pub fn key_to_merge(&mut self, levels: &Arc<Levels>, now: Mono) -> Option<Vec<u8>> {
        if !self.follow(levels, now) || std::mem::replace(&mut self.is_judged, true) {
            return None;
        }
        let mut hidden_by: BTreeMap<u64, Vec<&[u8]>> = BTreeMap::new();
        for Sample { run, key } in &self.samples {
            if let Ok(Some((newer, table))) = find(levels.runs().take(*run), key, Table::get)
                && newer.value().is_none()
            {
                hidden_by.entry(table.id()).or_default().push(key);
            }
        }
        if hidden_by.values().map(Vec::len).sum::<usize>() < WORTH_A_MERGE {
            return None;
        }
        self.next_at = now;
        hidden_by.values().max_by_key(|keys| keys.len()).map(|keys| keys[0].to_vec())
    }
}

/// Chooses the samples. Those of a damaged index are left out.
fn sample(levels: &Levels) -> Vec<Sample> {
    /// 2^64 divided by the golden ratio. Its multiples are spread evenly, but without a period. With equal distances, all samples
    /// could fall on the same keyspace in each partition.
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let all_bytes: u64 = levels.tables().map(Table::item_bytes).sum();
    let position =
        |number: u64| ((u128::from(number.wrapping_mul(STEP)) * u128::from(all_bytes)) >> 64) as u64;
    let positions: Vec<u64> = (1..=SAMPLES as u64).map(position).collect();
    let mut samples = Vec::new();
    let mut start = 0;
    for (run, tables) in levels.runs().enumerate() {
        for table in tables {
            let bytes = start..start + table.item_bytes();
            let keys =
                positions.iter().filter(|at| bytes.contains(at)).filter_map(|at| table.key_at(at - start));
            samples.extend(keys.map(|key| Sample { run, key }));
            start = bytes.end;
        }
    }
    samples
}
