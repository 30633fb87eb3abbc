//! Finds the last change and the last record in a part of a shard, by reading its pages backwards.
//!
//! Invariant: the ends are upper bounds at any time. So the driver may stop early, and it does when [`LOOK_BACK_BYTES`] are read.

use std::ops::Range;

use super::page::Page;
use crate::types::change_ends::ChangeEnds;
use crate::types::limits::{LOOK_BACK_BYTES, LOOK_BACK_PAGE_BYTES};
use crate::types::log_position::{LogPosition, PageId, VolumeNumber};

/// What the driver must read next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    Page(PageId),
    /// The last page of this volume.
    Seal(VolumeNumber),
}

/// Its driver reads what [`LookBack::wanted`] names, and passes it to [`LookBack::learn`], until nothing is wanted or found.
#[derive(Debug, Clone)]
pub struct LookBack {
    /// The part that may still have the last record.
    rest: Range<LogPosition>,
    after_last_change: Option<LogPosition>,
    has_record: bool,
    bytes: usize,
}

impl LookBack {
    pub fn new(part: Range<LogPosition>) -> LookBack {
        LookBack { rest: part, after_last_change: None, has_record: false, bytes: 0 }
    }

    pub fn wanted(&self) -> Option<Wanted> {
        if self.has_record || self.rest.is_empty() || self.bytes >= LOOK_BACK_BYTES {
            return None;
        }
        let LogPosition { page, place } = self.rest.end;
        Some(match (place, page.number.checked_sub(1)) {
            (1.., _) => Wanted::Page(page),
            (0, Some(number)) => Wanted::Page(PageId { number, ..page }),
            (0, None) => Wanted::Seal(VolumeNumber(page.volume.0.saturating_sub(1))),
        })
    }

    pub fn learn(&mut self, id: PageId, page: &Page) {
        self.bytes += LOOK_BACK_PAGE_BYTES;
        for (place, (key, change)) in (0..page.changes.len() as u32).zip(&page.changes).rev() {
            if !self.rest.contains(&LogPosition { page: id, place }) {
                continue;
            }
            let behind = LogPosition { page: id, place: place + 1 };
            self.after_last_change.get_or_insert(behind);
            if change.old.value() != change.new.value() {
                self.rest.end = behind;
                self.has_record = true;
                return;
            }
            self.bytes += key.bytes() + change.old.bytes() + change.new.bytes();
        }
        self.rest.end = LogPosition::start_of(id).max(self.rest.start);
    }

    /// An end is the start of the part if the part has no such change.
    pub fn finish(self) -> ChangeEnds {
        ChangeEnds { changes: self.after_last_change.unwrap_or(self.rest.end), records: self.rest.end }
    }
}
