//! Decides which runs are merged next. It sees only sizes, so it is pure.
//!
//! This is *size-tiered* compaction with a bound on space, like the universal compaction of RocksDB. Four times the data costs each
//! item one more merge. With levels it would cost about five more.
//!
//! Rules:
//! 1. A merge for the sake of size takes the newest runs, and at least [`WIDTH`] of them.
//! 2. It takes all runs when the newer ones have half the size of the oldest. That bounds the space of overwritten values.
//! 3. Otherwise it takes as many as it can, so that none is more than a quarter of the result.
//! 4. A long merge gives way to a merge of newer runs that has at most a quarter of its size. If it would take more than [`CROWD`]
//!    runs, it does so before it begins. Its runs stay until its end, so writes could otherwise wait for all of its long steps.
//! 5. All runs are merged when the newer ones have more deletes than values, by a quarter of the items of the oldest, or when an eighth
//!    of the files was cut off. Otherwise the newest runs are merged for the space of deleted keys, as far down as that pays.
//! 6. On a full disk all runs are merged.
//! 7. The size of a run's tables, and so their number, grows with the square root of the run's size. Each range
//!    of a merge (`ranges.rs`) may end with a smaller table.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

/// More runs in a merge make writes cheaper, and reads slower.
pub(super) const WIDTH: usize = 8;
const CROWD: usize = 3 * WIDTH;
const GROWTH: u64 = 4;
/// The largest tables have this many units. A step of a merge writes one on each thread, and newer runs wait meanwhile.
const TABLE_UNITS_MAX: u64 = 32;

/// The size of one table or of several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Size {
    /// On the disk.
    pub bytes: u64,
    /// Before compression.
    pub raw_bytes: u64,
    /// The number of items, deletes included.
    pub items: u64,
    pub deletes: u64,
}

impl Size {
    pub fn share(self, part: u64, of: u64) -> Size {
        let share = |all: u64| (u128::from(all) * u128::from(part)).div_ceil(of.max(1).into()) as u64;
        let Size { bytes, raw_bytes, items, deletes } = self;
        Size {
            bytes: share(bytes),
            raw_bytes: share(raw_bytes),
            items: share(items),
            deletes: share(deletes),
        }
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), |sum, size| Size {
            bytes: sum.bytes + size.bytes,
            raw_bytes: sum.raw_bytes + size.raw_bytes,
            items: sum.items + size.items,
            deletes: sum.deletes + size.deletes,
        })
    }
}

/// Why runs are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// Rules 1 to 4.
    Size,
    /// Rule 5.
    Deletes,
    /// Rule 6.
    Room,
}

/// The runs that are newer than all merges in progress.
#[derive(Debug, Clone)]
pub(super) struct Shape {
    /// The size of the smallest tables that a merge writes, in bytes.
    pub unit: u64,
    /// The newest first.
    pub runs: Vec<Size>,
    pub file_bytes: u64,
    /// The [`weight`] of the newest merge in progress.
    pub merging: Option<u64>,
}

/// The raw bytes of runs. A small one counts as a unit, because it slows reads down as much as a large one.
pub(super) fn weight(runs: &[Size], unit: u64) -> u64 {
    runs.iter().map(|run| run.raw_bytes.max(unit)).sum()
}

/// Rule 7. The result is `unit` times a power of two.
pub(super) fn table_bytes(run_bytes: u64, unit: u64) -> u64 {
    unit << (run_bytes / unit / 4).isqrt().clamp(1, TABLE_UNITS_MAX).ilog2()
}

/// From this number of runs on, writes wait for merges. Each tier has up to three runs, and as many again during a long merge.
pub(super) fn most_runs(all_bytes: u64, unit: u64) -> usize {
    3 * WIDTH + 6 * (all_bytes / unit / (2 * WIDTH as u64)).max(1).ilog(GROWTH) as usize
}

/// What `garbage.rs` estimates of one run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waste {
    pub file_bytes: u64,
    /// What a merge with all newer runs would free.
    pub dead_bytes: u64,
}

/// How many of the `runs`, of which the newest is first, are merged to free space. At most `times` of their bytes may come to each
/// dead one, and they count as at least `least_cost` bytes. An older run joins only if it pays for itself. Otherwise short-lived
/// keys would get among cold ones, where their space is far more expensive to free.
pub(super) fn runs_worth_a_merge(runs: &[Waste], least_cost: u64, times: u64) -> Option<usize> {
    let gain = |count: usize| {
        let dead: u64 = runs[..count].iter().map(|run| run.dead_bytes).sum();
        let cost: u64 = runs[..count].iter().map(|run| run.file_bytes).sum();
        Some(((times * dead).checked_sub(cost.max(least_cost))?, count))
    };
    // Of two merges with the same gain, the last in this order is chosen, which is the smaller.
    (1..=runs.len()).rev().filter_map(gain).max_by_key(|(gain, _)| *gain).map(|(_, count)| count)
}

impl Shape {
    /// How many of the newest runs are merged next. Reasons after `last_reason` don't count.
    pub fn choose(&self, last_reason: Reason) -> Option<usize> {
        let count = self.largest_merge(last_reason)?;
        if count <= CROWD || last_reason == Reason::Room {
            return Some(count);
        }
        let begun = Shape { merging: Some(weight(&self.runs[..count], self.unit)), ..self.clone() };
        Some(begun.largest_merge(Reason::Size).unwrap_or(count))
    }

    fn largest_merge(&self, last_reason: Reason) -> Option<usize> {
        if self.merging.is_none() && self.reason_for_all().is_some_and(|reason| reason <= last_reason) {
            return Some(self.runs.len());
        }
        (WIDTH..=self.runs.len()).rev().find(|count| {
            let runs = &self.runs[..*count];
            let all = weight(runs, self.unit);
            runs.iter().all(|run| GROWTH * run.raw_bytes <= all)
                && self.merging.is_none_or(|longer| GROWTH * all <= longer)
        })
    }

    fn reason_for_all(&self) -> Option<Reason> {
        let (oldest, newer) = self.runs.split_last()?;
        let newer: Size = newer.iter().copied().sum();
        let cut_off = self.file_bytes.saturating_sub(oldest.bytes + newer.bytes);
        // The other deletes may all be meant for the values of the newer runs.
        let surplus = (2 * newer.deletes).saturating_sub(newer.items);
        if self.runs.len() >= WIDTH && 2 * newer.raw_bytes >= oldest.raw_bytes {
            Some(Reason::Size)
        } else if 4 * surplus >= oldest.items.max(1) || 8 * cut_off > self.file_bytes {
            Some(Reason::Deletes)
        } else {
            (self.runs.len() > 1 || cut_off > 0).then_some(Reason::Room)
        }
    }

    /// Whether so much was written during the newest merge that it must make no more rests.
    pub fn is_behind(&self) -> bool {
        self.merging.is_some_and(|merging| GROWTH * weight(&self.runs, self.unit) >= merging)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// The sizes are in MiB, with a thousand items in each.
    fn shape(sizes: &[u64]) -> Shape {
        let size = |mib: &u64| Size { bytes: *mib, raw_bytes: *mib, items: mib * 1_000, deletes: 0 };
        Shape {
            unit: 8,
            runs: sizes.iter().map(size).collect(),
            file_bytes: sizes.iter().sum(),
            merging: None,
        }
    }

    #[test]
    fn runs_of_like_size_are_merged() {
        for (fresh, older, merging, expected) in [
            (7, &[][..], None, None),
            (7, &[200], None, Some(8)),
            (7, &[9_000], None, None),
            (8, &[128, 128, 9_000], None, Some(8)),
            (8, &[128, 128, 128, 9_000], None, Some(11)),
            (8, &[4_400, 9_000], None, Some(10)),
            (8, &[128, 128, 128], Some(600), Some(8)),
            (8, &[], Some(128), None),
            (30, &[4_400, 9_000], None, Some(30)),
            (30, &[], None, Some(30)),
        ] {
            let shape = Shape { merging, ..shape(&[&vec![16; fresh], older].concat()) };
            assert_eq!(shape.choose(Reason::Deletes), expected, "{shape:?}");
        }
    }

    #[test]
    fn deletes_cut_files_and_a_full_disk_merge_all_runs() {
        let mut two = shape(&[1, 400]);
        (two.runs[0].items, two.runs[0].deletes) = (200_001, 150_000);
        assert_eq!((two.choose(Reason::Deletes), two.choose(Reason::Room)), (None, Some(2)));
        two.runs[0].items = 200_000;
        assert_eq!((two.choose(Reason::Size), two.choose(Reason::Deletes)), (None, Some(2)));
        assert_eq!(shape(&[400]).choose(Reason::Room), None);
        assert_eq!(Shape { file_bytes: 500, ..shape(&[400]) }.choose(Reason::Deletes), Some(1));
    }

    #[test]
    fn a_merge_for_space_goes_as_far_down_as_it_pays() {
        for (runs, expected) in [
            (&[(1, 0), (100, 50), (100_000, 0)][..], Some(2)),
            (&[(1, 0), (100, 50), (200, 0)], Some(2)),
            (&[(1, 0), (100, 50), (200, 30)], Some(3)),
            (&[(1, 0), (100, 10), (200, 20)], None),
            (&[(1, 0), (2, 2), (100_000, 0)], None),
        ] {
            let waste = |&(file_bytes, dead_bytes): &(u64, u64)| Waste { file_bytes, dead_bytes };
            let runs: Vec<Waste> = runs.iter().map(waste).collect();
            assert_eq!(runs_worth_a_merge(&runs, 64, 8), expected, "{runs:?}");
        }
    }

    #[test]
    fn up_to_a_terabyte_the_runs_and_tables_stay_few_and_items_are_seldom_rewritten() {
        let random = &mut StdRng::seed_from_u64(7);
        let (mut runs, mut stored, mut merged) = (Vec::new(), 0, 0);
        while stored < 1 << 20 {
            runs.insert(0, random.random_range(1..=32));
            stored += runs[0];
            while let Some(count) = shape(&runs).choose(Reason::Size) {
                let size = runs.drain(..count).sum();
                runs.insert(0, size);
                merged += size;
            }
            assert!(runs.len() + WIDTH < most_runs(stored, 8), "{runs:?}");
            assert!(runs.iter().map(|size| size.div_ceil(table_bytes(*size, 8))).sum::<u64>() < 5_000);
            assert!(merged < 9 * stored, "{merged} for {stored}");
        }
    }
}
