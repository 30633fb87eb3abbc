//! Estimates how many bytes of the tables belong to deleted keys.
//!
//! A delete does not say how large its value was, so the number of deletes says nothing about space when values differ in size.
//! Instead, [`SAMPLES`] bytes are chosen evenly from all tables, and the key of each is looked up in the index. The share of these
//! keys that are deleted is about the share of the bytes. Nothing is stored for this, so it works after a restart too.
//!
//! Caveat: values that were overwritten, and not deleted, don't count. The writes that replace them bring merges by themselves.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::blobs::PREFIX_BYTES;
use super::format::Wanted;
use super::snapshot::{BLOBS, Snapshot};
use super::table::Table;
use crate::types::time::Mono;

const SAMPLES: usize = 128;
/// All runs are merged when deletes hide this many samples. So about eight bytes are rewritten for each that becomes free.
const WORTH_A_MERGE: usize = SAMPLES / 8;
/// The deletes in the commit log become a table ahead of time when they hide this many samples.
const WORTH_A_TABLE: usize = SAMPLES / 32;
/// New samples cost some hundred small reads. So after an estimate that has found little, the next one waits for this time, and
/// one more second for each GiB of the tables.
const PAUSE: Duration = Duration::from_secs(5);

/// The key of a byte that was chosen.
struct Sample {
    run: u64,
    key: Vec<u8>,
}

/// The samples of one engine.
#[derive(Default)]
pub(super) struct Garbage {
    /// The tables from which the samples were taken. This must not keep their files.
    of: Weak<Snapshot>,
    samples: Vec<Sample>,
    /// Whether [`Garbage::is_worth_a_merge`] has looked at these samples.
    is_judged: bool,
    next_at: Mono,
}

impl Garbage {
    /// Takes new samples if the tables have changed. Returns false if it is too early for that.
    fn follow(&mut self, snapshot: &Arc<Snapshot>, now: Mono) -> bool {
        if self.of.as_ptr() == Arc::as_ptr(snapshot) {
            return true;
        }
        if now < self.next_at {
            return false;
        }
        let next_at = now + PAUSE + Duration::from_secs(snapshot.file_bytes() >> 30);
        *self =
            Garbage { of: Arc::downgrade(snapshot), samples: sample(snapshot), is_judged: false, next_at };
        true
    }

    /// Whether some deletes that are in no table yet are worth one.
    pub fn is_worth_a_table(
        &mut self,
        snapshot: &Arc<Snapshot>,
        now: Mono,
        is_deleted: &dyn Fn(&[u8]) -> bool,
    ) -> bool {
        self.follow(snapshot, now)
            && self.samples.iter().filter(|sample| is_deleted(&sample.key)).count() >= WORTH_A_TABLE
    }

    /// Whether a merge of all runs would free enough space. Blobs need no merge for that.
    pub fn is_worth_a_merge(&mut self, snapshot: &Arc<Snapshot>, now: Mono) -> bool {
        if !self.follow(snapshot, now) || std::mem::replace(&mut self.is_judged, true) {
            return false;
        }
        let is_hidden = |Sample { run, key }: &&Sample| {
            *run != BLOBS
                && matches!(snapshot.find(&Wanted::new(key)), Ok(Some((newer, item))) if newer > *run && item.is_delete())
        };
        self.samples.iter().filter(is_hidden).count() >= WORTH_A_MERGE
    }
}

/// Chooses the samples. Those of a damaged index are left out.
fn sample(snapshot: &Snapshot) -> Vec<Sample> {
    /// 2^64 divided by the golden ratio. Its multiples are spread evenly, but without a period. With equal distances, all samples
    /// could fall on the same keyspace in each partition.
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let length = |table: &Table| table.blocks().end - table.blocks().start;
    let all_bytes: u64 = snapshot.tables().map(|(_, table)| length(table)).sum();
    let position =
        |number: u64| ((u128::from(number.wrapping_mul(STEP)) * u128::from(all_bytes)) >> 64) as u64;
    let positions: Vec<u64> = (1..=SAMPLES as u64).map(position).collect();
    let mut samples = Vec::new();
    let mut start = 0;
    for (run, table) in snapshot.tables() {
        let bytes = start..start + length(table);
        let offsets =
            positions.iter().filter(|at| bytes.contains(at)).map(|at| table.blocks().start + at - start);
        // The larger an item is, the more likely it is the one that ends its block.
        let keys = offsets.filter_map(|offset| Some(table.file.block_at(offset).ok()??.last_key));
        let prefix = if run == BLOBS { PREFIX_BYTES } else { 0 };
        samples.extend(keys.map(|key| Sample { run, key: key[prefix..].to_vec() }));
        start = bytes.end;
    }
    samples
}
