//! Finds a place in the pages of a shard: their end, or the first page that reaches a stamp or a time.
//!
//! A page is *early* if it exists and does not reach the goal. The early pages come before all others, because pages are written
//! in their order, and what they are searched by never falls. The search tries the first page of each volume, from the newest
//! back. Inside a volume it doubles its steps, and then bisects. So a place near the start takes few reads.
//!
//! The shard may grow meanwhile. The end that is found was the true end at some moment of the search.

use super::page::Page;
use crate::types::log_position::{PageId, VolumeNumber};
use crate::types::time::WallMs;
use crate::version::hlc::Stamp;

/// The page that is looked for. If no page is like that, it is the first absent one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    End,
    /// The last page of the volume. The search must be of that volume alone.
    Seal,
    /// The first page with a greater stamp.
    StampAbove(Stamp),
    /// The first page of this era with this wall time or a later one, or else the first of a later era.
    WallFrom {
        era: Stamp,
        wall: WallMs,
    },
    /// The first page of this era with a later wall time, or of a later era, or with this stamp or a greater one.
    Beyond {
        era: Stamp,
        wall: WallMs,
        stamp: Stamp,
    },
}

impl Goal {
    fn is_reached_by(self, page: &Page) -> bool {
        match self {
            Goal::End => false,
            Goal::Seal => page.is_seal,
            Goal::StampAbove(stamp) => page.greatest_stamp > stamp,
            Goal::WallFrom { era, wall } => (page.era, page.greatest_wall) >= (era, wall),
            Goal::Beyond { era, wall, stamp } => {
                (page.era, page.greatest_wall) > (era, wall) || page.greatest_stamp >= stamp
            }
        }
    }
}

/// What a search has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The page of the goal. It may be absent.
    pub page: PageId,
    /// The one before it. `None` if `page` is the start of the search.
    pub before: Option<(PageId, Page)>,
}

/// Its driver reads the page that [`Search::wanted`] names, and passes it to [`Search::learn`], until none is wanted.
#[derive(Debug, Clone)]
pub struct Search {
    goal: Goal,
    /// All pages before this place are early.
    low: Place,
    /// The first page that was found not to be early.
    high: Option<PageId>,
    /// No later volume is worth a try.
    top_volume: VolumeNumber,
    /// How many pages the next step skips.
    stride: u32,
}

impl Search {
    /// `start` is the first page that is not dropped, or a later one that exists. `newest` may be out of date.
    pub fn new(goal: Goal, start: PageId, newest: VolumeNumber) -> Search {
        Search { goal, low: Place { page: start, before: None }, high: None, top_volume: newest, stride: 0 }
    }

    pub fn wanted(&self) -> Option<PageId> {
        let low = self.low.page;
        let number = match self.high {
            Some(high) if high == low => return None,
            _ if self.top_volume > low.volume => return Some(PageId::first_of(self.top_volume)),
            Some(high) if high.volume == low.volume => low.number.midpoint(high.number),
            Some(_) | None => low.number.saturating_add(self.stride),
        };
        Some(PageId { number, ..low })
    }

    /// Takes what the read of the wanted page `id` has found.
    pub fn learn(&mut self, id: PageId, found: Option<Page>) {
        match found.filter(|page| !self.goal.is_reached_by(page)) {
            Some(page) => {
                let next = page.next(id);
                let stays_in_volume = next.volume == self.low.page.volume;
                self.stride =
                    if stays_in_volume { self.stride.saturating_mul(2).saturating_add(1) } else { 0 };
                // After a seal, an absent page of the same volume says nothing about the next volume.
                self.high = self.high.filter(|high| *high >= next);
                self.low = Place { page: next, before: Some((id, page)) };
            }
            None => {
                self.high = Some(id);
                self.top_volume = self.top_volume.min(VolumeNumber(id.volume.0.saturating_sub(1)));
            }
        }
    }

    /// The result, once no page is wanted.
    pub fn finish(self) -> Place {
        self.low
    }
}
