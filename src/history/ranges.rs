//! Chooses the ranges of partitions that a restore scans at once.
//!
//! Each round of a restore waits for holds, the cluster map and the disks, however little it has read. So the ranges grow while each
//! fits into one page. Progress can be noted only when all have ended, so they shrink again as soon as one does not.

use std::ops::RangeInclusive;

use crate::ring::partition::Partitions;
use crate::types::ids::PartitionId;
use crate::types::limits::RESTORE_PAGES_AT_ONCE;

const GROWTH: u32 = 4;

#[derive(Debug, Clone)]
pub struct Ranges {
    partitions: Partitions,
    copied: u32,
    /// The number of partitions in each range.
    width: u32,
}

impl Ranges {
    pub fn new(partitions: Partitions, copied: u32) -> Ranges {
        Ranges { partitions, copied, width: 1 }
    }

    /// The partitions below this number are copied.
    pub fn copied(&self) -> u32 {
        self.copied
    }

    /// Empty when all partitions are copied.
    pub fn wanted(&self) -> Vec<RangeInclusive<PartitionId>> {
        let end = self.end();
        // There are at most 65 536 partitions, so their ids fit.
        let range =
            |first: u32| PartitionId(first as u16)..=PartitionId((end.min(first + self.width) - 1) as u16);
        (self.copied..end).step_by(self.width as usize).map(range).collect()
    }

    /// The wanted ranges are copied. `pages` is 1 if none of them had a second page.
    pub fn advance(&mut self, pages: u32) {
        self.copied = self.end();
        self.width = if pages > 1 { 1 } else { self.partitions.count().min(self.width * GROWTH) };
    }

    fn end(&self) -> u32 {
        self.partitions.count().min(self.copied + self.width * RESTORE_PAGES_AT_ONCE as u32)
    }
}
