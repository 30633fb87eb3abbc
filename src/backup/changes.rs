//! What a backup saves of a keyspace's history (rules 18 and 19 of `mod.rs`), and how a change becomes events.
//!
//! Each image is saved as a record, so files of changes are checked and imported like all others. A key's first change has both its
//! images. A later one has only the new image, because its old one is saved already.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::last_events::{KeyHash, key_hash};
use super::manifest::Tip;
use super::names::ChainName;
use crate::history::cut::stamp_at;
use crate::types::ids::LogId;
use crate::types::time::WallMs;
use crate::version::cas::outbox::Change;
use crate::version::codec::encode_record;
use crate::version::hlc::Stamp;
use crate::version::restored::of_image;

/// The table for so many keys has 2^20 slots of 17 bytes.
const KEYS_REMEMBERED: usize = 900_000;

/// The changes of one keyspace in one backup. The names of the fields are a stored format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedChanges {
    pub log: LogId,
    /// It has each change between these two. They are equal if the backup could save none, and the next one then begins there.
    pub after: Moment,
    pub until: Moment,
    pub chain: ChainName,
    pub tip: Tip,
}

/// A time, and the greatest stamp that belongs to it. The stamp is ahead of the time if a clock once was.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    pub ms: WallMs,
    pub stamp: Stamp,
}

impl Moment {
    /// The end of this millisecond.
    pub fn at(ms: WallMs) -> Moment {
        Moment { ms, stamp: stamp_at(ms, Stamp(0)) }
    }

    /// Raises the stamp, so that a change which was made by this time belongs to it.
    pub fn include(&mut self, changed_at: WallMs, stamp: Stamp) {
        if changed_at <= self.ms {
            self.stamp = self.stamp.max(stamp);
        }
    }
}

impl SavedChanges {
    /// The first and the last time that it can restore.
    pub fn range(&self) -> Option<(WallMs, WallMs)> {
        (self.after.ms < self.until.ms).then_some((self.after.ms, self.until.ms))
    }

    pub fn covers(&self, at: WallMs) -> bool {
        self.range().is_some_and(|(first, last)| (first..=last).contains(&at))
    }
}

/// Says which images of changes must be saved. It takes the changes of each key in their order.
#[derive(Default)]
pub struct Recorder {
    /// The keys whose latest image is saved. Forgetting one only saves an image twice.
    known: HashSet<KeyHash>,
}

impl Recorder {
    /// Returns the records to save, each with the `changed_at` of its event.
    pub fn records(&mut self, key: &[u8], sort: &[u8], change: &Change) -> Vec<(Option<WallMs>, Vec<u8>)> {
        if self.known.len() >= KEYS_REMEMBERED {
            self.known.clear();
        }
        let mut records = Vec::new();
        if self.known.insert(key_hash(key, sort)) {
            records.push((None, encode_record(&of_image(&change.old))));
        }
        records.push((Some(change.wall), encode_record(&of_image(&change.new))));
        records
    }
}
