//! Decides what a restore to one moment contains. That moment is a stamp, the *cut*, and it is the same for all keyspaces.
//!
//! A key gets the image with the greatest stamp up to the cut, among its scanned value and the images in its log (rule 9). Images
//! may come in any order, and more than once. So a restore needs no memory for each key, and can go on after a crash.
//!
//! A restore must take these steps in this order:
//! 1. It notes where to read each log: at its end, or at the first change above the cut if that is earlier. Whatever replaces a
//!    scanned value, or has hidden the right one from the scan, is behind that place.
//! 2. It scans the keyspaces.
//! 3. It finds where to stop reading, by [`Passes`].
//! 4. It reads the logs between those places.
//!
//! Caveat: a transaction that was undecided during step 3 may still commit with a stamp up to the cut. The restore has none of it.
//! So nothing may count that was scanned after step 3 began, or that is behind the places which it has found.

use crate::types::time::WallMs;
use crate::version::cas::outbox::{Change, Image};
use crate::version::hlc::Stamp;

/// The cut for the time `at`. `reached` is the greatest stamp that was filed by then. It counts if stamps have run ahead of the time,
/// as they do after a restart, or after a clock was wrong.
pub fn stamp_at(at: WallMs, reached: Stamp) -> Stamp {
    let next_millisecond = Stamp::at(WallMs(at.0.saturating_add(1)));
    Stamp(next_millisecond.0 - 1).max(reached)
}

/// Whether the key may have had this image at the cut. That of a key without a record never needs to be stored.
pub fn counts(image: &Image, cut: Stamp) -> bool {
    Stamp::default() < image.stamp && image.stamp <= cut
}

/// The later image of a change that counts, if any does.
pub fn image_of(change: &Change, cut: Stamp) -> Option<&Image> {
    [&change.new, &change.old].into_iter().find(|image| counts(image, cut))
}

/// Finds ends of the logs that no transaction up to the cut lies across. Each pass drains all shards, and shows what is new in them.
/// Restores use it, and so do backups, for the end of their saved changes.
///
/// A transaction with a change before the ends of one pass had committed when the next pass began, so that pass files the rest of it.
/// If a pass brings nothing up to the cut, there was no rest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Passes<Ends> {
    cut: Stamp,
    /// The time that the cut must cover. `None` if the cut is fixed.
    time: Option<WallMs>,
    ends: Ends,
    is_first: bool,
    is_quiet: bool,
}

impl<Ends> Passes<Ends> {
    /// For a fixed cut. `ends` are those of a first drain of all shards, which has begun after the scan.
    pub fn new(cut: Stamp, ends: Ends) -> Passes<Ends> {
        Passes { cut, time: None, ends, is_first: true, is_quiet: true }
    }

    /// For a cut that rises until it covers all that was done by `time`. `starts` are the places at which the first pass begins.
    pub fn up_to(time: WallMs, starts: Ends) -> Passes<Ends> {
        Passes { time: Some(time), ..Passes::new(stamp_at(time, Stamp(0)), starts) }
    }

    pub fn cut(&self) -> Stamp {
        self.cut
    }

    /// Where the pass before this one has ended.
    pub fn ends(&self) -> &Ends {
        &self.ends
    }

    /// Takes a change that is new in this pass. Only those of the first pass raise the cut. Otherwise a node whose clock is behind
    /// would raise it again and again.
    pub fn see(&mut self, change: &Change) {
        // A change whose date is in doubt may be later than the time.
        if self.is_first && !change.date.is_in_doubt() {
            self.include(change.date.wall(), change.new.stamp);
        }
        self.is_quiet &= change.new.stamp > self.cut;
    }

    /// Raises the cut to a stamp that was reached at `wall`, unless that is after its time. Another pass is then needed, because
    /// this one has judged its changes by the lower cut.
    pub fn include(&mut self, wall: WallMs, stamp: Stamp) {
        if self.time.is_some_and(|time| wall <= time) && stamp > self.cut {
            self.cut = stamp;
            self.is_quiet = false;
        }
    }

    /// Ends a pass that has read all shards up to `ends`. Returns where the logs may be cut, or `None` if another pass is needed.
    pub fn finish(&mut self, ends: Ends) -> Option<Ends> {
        self.is_first = false;
        let before = std::mem::replace(&mut self.ends, ends);
        std::mem::replace(&mut self.is_quiet, true).then_some(before)
    }
}
