//! Turns the changes of a keyspace's history into the events that a backup saves (rules 18 and 19 of `mod.rs`).
//!
//! Each image is saved as a record, so files of changes are checked and imported like all others. A key's first change has both its
//! images. A later one has only the new image, because its old one is saved already.

use std::collections::HashSet;

use super::last_events::{KeyHash, key_hash};
use crate::types::time::WallMs;
use crate::version::cas::outbox::Change;
use crate::version::codec::encode_record;
use crate::version::restored::of_image;

/// The table for so many keys has 2^20 slots of 17 bytes.
const KEYS_REMEMBERED: usize = 900_000;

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
        records.push((Some(change.date.wall()), encode_record(&of_image(&change.new))));
        records
    }
}
