//! The part of a rebuild that waits for the disk. It needs nothing of the forest, so no write waits for it.

use std::ops::Bound;

use super::tree::RecordFingerprint;
use crate::storage::{Storage, StorageError};
use crate::version::record::Summary;

/// A record counts once more for each this many bytes, so that a step among large values is short too.
const BYTES_OF_RECORD: usize = 16 << 10;

/// Some records of one region.
#[derive(Debug)]
pub struct RebuildStep {
    /// The first key that was not read; `None` at the end of the region.
    pub(super) next: Option<Vec<u8>>,
    end: Option<Vec<u8>>,
    pub(super) fingerprints: Vec<(Vec<u8>, RecordFingerprint)>,
    pub(super) result: Result<(), StorageError>,
    /// Whether a damaged record was left out.
    pub has_damage: bool,
}

impl RebuildStep {
    pub(super) fn new(from: Vec<u8>, end: Option<Vec<u8>>) -> RebuildStep {
        RebuildStep { next: Some(from), end, fingerprints: Vec::new(), result: Ok(()), has_damage: false }
    }

    /// Reads up to `left` records, and subtracts them.
    pub fn read(
        &mut self,
        storage: &dyn Storage,
        summary_of: impl Fn(&[u8], &[u8]) -> Option<Summary>,
        left: &mut usize,
    ) {
        let Some(from) = self.next.take() else { return };
        let to = self.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        self.result = storage.scan(Bound::Included(&from), to, false, &mut |key, value| {
            if *left == 0 {
                self.next = Some(key.to_vec());
                return false;
            }
            *left = left.saturating_sub(1 + value.len() / BYTES_OF_RECORD);
            match summary_of(key, value) {
                Some(summary) => {
                    self.fingerprints.push((key.to_vec(), RecordFingerprint::of(key, summary.digest)))
                }
                None => self.has_damage = true,
            }
            true
        });
        // The search counts too. Otherwise the caller could go through very many empty regions without a rest.
        *left = left.saturating_sub(1);
    }
}
