//! Estimates how many bytes of each run belong to deleted keys.
//!
//! A delete does not say how large its value was, so the number of deletes says nothing about space when values differ in size.
//! Instead, some bytes are chosen evenly from each run, and the key of each is looked up in the index. The share of these
//! keys that are deleted is about the share of the bytes. Nothing is stored for this, so it works after a restart too.
//!
//! A run is judged against the cost of its own merge, which takes only the newer runs too. So short-lived data gives its space
//! back as soon beside a terabyte of cold data as without it.
//!
//! Deleted data may take about a sixth of the files. When a node has had few or no writes for a minute, or for up to half an hour if
//! it has many gigabytes, it merges until about 3% are left. That does not apply to values of 16 KiB or more.
//!
//! Caveat: values that were overwritten, and not deleted, don't count. The writes that replace them bring merges by themselves.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::blobs::PREFIX_BYTES;
use super::format::Wanted;
use super::plan::{WIDTH, Waste, runs_worth_a_merge};
use super::run::Run;
use super::snapshot::{BLOBS, Snapshot};
use super::table::spread;
use crate::types::time::Mono;

/// A run gets this many samples if it is all that its merge would rewrite, and otherwise its share of them.
const SAMPLES: u64 = 128;
/// Runs are merged if at most this many of their bytes come to one that is freed.
const COST_TIMES: u64 = 8;
/// The same on a quiet node, where the next merge for another reason may be far away.
const COST_TIMES_QUIET: u64 = 32;
/// A node is quiet if nothing was flushed for a second for each of so many bytes of its tables, within these limits. So a slow
/// stream of writes can't have a large node rewrite its data for little gain.
const QUIET_BYTES: u64 = 4 << 20;
const QUIET_MIN: Duration = Duration::from_mins(1);
const QUIET_MAX: Duration = Duration::from_mins(30);
/// New samples cost some hundred small reads. So the next estimate waits for this time, and one more second for each GiB of the tables.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The key of a byte that was chosen.
struct Sample {
    run: u64,
    key: Vec<u8>,
    /// How many bytes of the run it stands for.
    bytes: u64,
}

/// The samples of one engine.
#[derive(Default)]
pub(super) struct Garbage {
    /// The tables from which the samples were taken. This must not keep their files.
    of: Weak<Snapshot>,
    samples: Vec<Sample>,
    /// The cost that [`Garbage::run_to_merge`] has allowed when it looked at these samples.
    judged_by: Option<u64>,
    next_at: Mono,
    /// The number of flushes and drops, and when it was first seen.
    changes: u64,
    changed_at: Mono,
}

impl Garbage {
    /// Takes new samples if the tables have changed. Returns false if it is too early for that.
    fn follow(&mut self, snapshot: &Arc<Snapshot>, unit: u64, now: Mono) -> bool {
        if self.of.as_ptr() == Arc::as_ptr(snapshot) {
            return true;
        }
        if now < self.next_at {
            return false;
        }
        self.next_at = now + PAUSE_MAX.min(PAUSE + Duration::from_secs(snapshot.file_bytes() >> 30));
        self.of = Arc::downgrade(snapshot);
        self.samples = sample(snapshot, unit);
        self.judged_by = None;
        true
    }

    /// Whether some deletes that are in no table yet are worth one.
    pub fn is_worth_a_table(
        &mut self,
        snapshot: &Arc<Snapshot>,
        unit: u64,
        now: Mono,
        is_deleted: &dyn Fn(&[u8]) -> bool,
    ) -> bool {
        if !self.follow(snapshot, unit, now) {
            return false;
        }
        let hidden = self.samples.iter().filter(|sample| is_deleted(&sample.key));
        let bytes: u64 = hidden.map(|sample| sample.bytes).sum();
        bytes >= (snapshot.file_bytes() / COST_TIMES_QUIET).clamp(1, unit)
    }

    /// The run that is worth a merge with all newer ones for the space that this frees. Blobs need no merge for that.
    pub fn run_to_merge(
        &mut self,
        snapshot: &Arc<Snapshot>,
        unit: u64,
        now: Mono,
        changes: u64,
    ) -> Option<u64> {
        if std::mem::replace(&mut self.changes, changes) != changes {
            self.changed_at = now;
        }
        let quiet = Duration::from_secs(snapshot.file_bytes() / QUIET_BYTES).clamp(QUIET_MIN, QUIET_MAX);
        let times = if now >= self.changed_at + quiet { COST_TIMES_QUIET } else { COST_TIMES };
        let cut_off = |run: &Run| run.file_bytes.saturating_sub(run.size.bytes);
        let may_have_any = snapshot.newest_first().any(|(_, run)| run.size.deletes > 0 || cut_off(run) > 0);
        if !may_have_any || !self.follow(snapshot, unit, now) || self.judged_by.replace(times) == Some(times)
        {
            return None;
        }
        let is_hidden = |Sample { run, key, .. }: &&Sample| matches!(snapshot.find(&Wanted::new(key)), Ok(Some((newer, item))) if newer > *run && item.is_delete());
        let waste = |(id, run): (u64, &Run)| {
            let hidden = self.samples.iter().filter(|sample| sample.run == id).filter(is_hidden);
            Waste {
                file_bytes: run.file_bytes,
                dead_bytes: cut_off(run) + hidden.map(|sample| sample.bytes).sum::<u64>(),
            }
        };
        let runs: Vec<Waste> = snapshot.newest_first().map(waste).collect();
        let count = runs_worth_a_merge(&runs, least_cost(snapshot, unit), times)?;
        snapshot.newest_first().nth(count - 1).map(|(id, _)| id)
    }
}

/// A smaller merge counts as one of this many bytes, because it takes as many syncs.
fn least_cost(snapshot: &Snapshot, unit: u64) -> u64 {
    snapshot.file_bytes().clamp(1, WIDTH as u64 * unit)
}

fn sample(snapshot: &Snapshot, unit: u64) -> Vec<Sample> {
    let least_cost = least_cost(snapshot, unit);
    let mut samples = sample_run(BLOBS, &snapshot.run(BLOBS), SAMPLES);
    let mut cost = 0;
    for (id, run) in snapshot.newest_first() {
        cost += run.file_bytes;
        samples.extend(sample_run(id, run, (SAMPLES * run.size.bytes).div_ceil(cost.max(least_cost))));
    }
    samples
}

/// Chooses `count` samples. Those of a damaged index are left out.
fn sample_run(id: u64, run: &Run, count: u64) -> Vec<Sample> {
    let all_bytes: u64 = run.tables.iter().map(|table| table.blocks().end - table.blocks().start).sum();
    let positions: Vec<u64> = spread(0, count, all_bytes).collect();
    let prefix = if id == BLOBS { PREFIX_BYTES } else { 0 };
    let mut samples = Vec::new();
    let mut start = 0;
    for table in &run.tables {
        let blocks = table.blocks();
        let bytes = start..start + blocks.end - blocks.start;
        let offsets = positions.iter().filter(|at| bytes.contains(at)).map(|at| blocks.start + at - start);
        // The larger an item is, the more likely it is the one that ends its block.
        let keys = offsets.filter_map(|offset| Some(table.file.block_at(offset).ok()??.last_key));
        samples.extend(keys.map(|key| Sample {
            run: id,
            key: key[prefix..].to_vec(),
            bytes: run.size.bytes / count,
        }));
        start = bytes.end;
    }
    samples
}
