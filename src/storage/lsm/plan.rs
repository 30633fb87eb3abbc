//! Decides which tables are merged next. It sees only sizes, so it is pure.
//!
//! This is *leveled* compaction, with the sizes of the levels counted from the last one up (Dong and others, "Optimizing Space
//! Amplification in RocksDB", 2017). So the levels above the last one take only about a seventh more space.
//!
//! Rules:
//! 1. Each level may have an eighth of the bytes of the level below it. Levels that could have fewer than
//!    [`LEVEL_TABLES_MIN`] tables stay empty.
//! 2. When there are [`FRESH_DUE`] fresh tables, they are merged into the first level that is in use.
//! 3. Of the fresh tables and the levels, the one that is furthest over its limit goes first.
//! 4. Deletes are small, so they would not fill a level, and would free no space. So they are merged downwards when they are
//!    a quarter as many as the items of the last level. Fewer deletes of large values are found by `garbage.rs`.
//! 5. On a full disk everything is merged downwards. The lowest level goes first, because there the space becomes free.

use std::iter::Sum;

/// The number of levels. That is enough for several terabytes.
pub(super) const LEVELS: usize = 6;
/// The level with the oldest items.
pub(super) const LAST: usize = LEVELS - 1;
/// Each level is this many times as large as the level above it.
const GROWTH: u64 = 8;
/// A smaller level would only cost one more merge for each item.
const LEVEL_TABLES_MIN: u64 = 4;
/// With this many fresh tables a merge is due. More of them make merges cheaper, and scans slower.
pub(super) const FRESH_DUE: usize = 8;

/// The size of one table or of several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Size {
    pub bytes: u64,
    /// The number of items, deletes included.
    pub items: u64,
    pub deletes: u64,
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), |sum, size| Size {
            bytes: sum.bytes + size.bytes,
            items: sum.items + size.items,
            deletes: sum.deletes + size.deletes,
        })
    }
}

/// What is merged into a lower level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The fresh tables.
    Fresh,
    /// One table of this level.
    Level(usize),
}

/// Why tables are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    /// There are too many fresh tables, or a level is too large (rule 3).
    Size,
    /// Many keys were deleted (rule 4).
    Deletes,
    /// The disk is full (rule 5).
    Room,
}

/// The sizes of the tables that can be merged.
#[derive(Debug, Clone)]
pub(super) struct Shape {
    /// The size of the tables that a merge writes.
    pub table_bytes: u64,
    pub fresh_tables: usize,
    pub fresh: Size,
    pub levels: [Size; LEVELS],
}

impl Shape {
    /// How many bytes a level above the last one may have (rule 1).
    fn limit(&self, level: usize) -> u64 {
        let limit = (level..LAST).fold(self.levels[LAST].bytes, |bytes, _| bytes / GROWTH);
        if limit < LEVEL_TABLES_MIN * self.table_bytes { 0 } else { limit }
    }

    /// The first level that may have tables.
    pub fn first_level(&self) -> usize {
        (0..LAST).find(|level| self.limit(*level) > 0).unwrap_or(LAST)
    }

    fn size(&self, source: Source) -> Size {
        match source {
            Source::Fresh => self.fresh,
            Source::Level(level) => self.levels[level],
        }
    }

    /// How full a source is, in percent of its limit.
    fn percent_full(&self, source: Source) -> u64 {
        match source {
            Source::Fresh => (100 * self.fresh_tables / FRESH_DUE) as u64,
            Source::Level(level) => 100 * self.levels[level].bytes / self.limit(level).max(1),
        }
    }

    /// What is merged next, and why. Reasons after `last_reason` don't count.
    pub fn choose(&self, last_reason: Reason) -> Option<(Source, Reason)> {
        let sources = || (0..LAST).rev().map(Source::Level).chain([Source::Fresh]);
        let fullest = sources().max_by_key(|source| self.percent_full(*source));
        let deletes: u64 = sources().map(|source| self.size(source).deletes).sum();
        let has_many_deletes = 4 * deletes >= self.levels[LAST].items;
        let choices = [
            (fullest.filter(|source| self.percent_full(*source) >= 100), Reason::Size),
            (sources().find(|source| has_many_deletes && self.size(*source).deletes > 0), Reason::Deletes),
            (sources().find(|source| self.size(*source).items > 0), Reason::Room),
        ];
        let mut allowed = choices.into_iter().filter(|(_, reason)| *reason <= last_reason);
        allowed.find_map(|(source, reason)| Some((source?, reason)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tables of so many MiB, with a thousand items in each MiB.
    fn size(mib: u64) -> Size {
        Size { bytes: mib << 20, items: mib * 1_000, deletes: 0 }
    }

    fn shape(fresh_tables: usize, mib: [u64; LEVELS]) -> Shape {
        Shape { table_bytes: 8 << 20, fresh_tables, fresh: size(fresh_tables as u64), levels: mib.map(size) }
    }

    #[test]
    fn levels_come_into_use_as_the_data_grows() {
        for (mib, first) in [(0, 5), (255, 5), (256, 4), (2_048, 3), (1 << 30, 0)] {
            assert_eq!(shape(0, [0, 0, 0, 0, 0, mib]).first_level(), first, "{mib} MiB");
        }
    }

    #[test]
    fn what_is_furthest_over_its_limit_goes_first() {
        for (fresh, mib, expected) in [
            (0, [0; LEVELS], None),
            (7, [0, 0, 0, 31, 255, 2_048], None),
            (8, [0, 0, 0, 31, 255, 2_048], Some(Source::Fresh)),
            (8, [0, 0, 0, 40, 300, 2_048], Some(Source::Level(3))),
            (8, [0, 0, 0, 33, 300, 2_048], Some(Source::Level(4))),
            (16, [0, 0, 0, 40, 300, 2_048], Some(Source::Fresh)),
            // The data has shrunk, so this level must become empty.
            (0, [0, 0, 0, 1, 0, 300], Some(Source::Level(3))),
        ] {
            let expected = expected.map(|source| (source, Reason::Size));
            assert_eq!(shape(fresh, mib).choose(Reason::Deletes), expected, "{fresh} {mib:?}");
        }
    }

    #[test]
    fn many_deletes_are_merged_downwards() {
        let mut shape = shape(1, [0, 0, 0, 0, 1, 400]);
        shape.fresh.deletes = 99_999;
        assert_eq!(shape.choose(Reason::Deletes), None);
        shape.fresh.deletes = 100_000;
        assert_eq!(shape.choose(Reason::Deletes), Some((Source::Fresh, Reason::Deletes)));
        assert_eq!(shape.choose(Reason::Size), None);
        shape.levels[4].deletes = 1;
        assert_eq!(shape.choose(Reason::Deletes), Some((Source::Level(4), Reason::Deletes)));
    }

    #[test]
    fn on_a_full_disk_everything_is_merged_into_the_last_level() {
        let chosen = |fresh, mib| shape(fresh, mib).choose(Reason::Room).map(|(source, _)| source);
        assert_eq!(chosen(1, [0, 0, 0, 1, 1, 2_048]), Some(Source::Level(4)));
        assert_eq!(chosen(1, [0, 0, 0, 0, 0, 2_048]), Some(Source::Fresh));
        assert_eq!(chosen(0, [0, 0, 0, 0, 0, 2_048]), None);
    }
}
