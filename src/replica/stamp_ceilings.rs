//! Upper bounds for the stamps of all stored `lww` records, in a fixed amount of memory. A write above the *ceiling* of its key wins
//! without a read (`src/node/store/blind.rs`).
//!
//! Keys share a ceiling by their hash. One ceiling for all keys would not do: writes arrive out of order, so many would be below it.
//!
//! Invariant: no stored `lww` record is above its ceiling. So each record that is stored must be noted here before the next write of its key.

use super::stored;
use crate::storage::{Batch, Write, schema};
use crate::version::hlc::Stamp;

const CEILINGS: usize = 1 << 14;

#[derive(Debug)]
pub struct StampCeilings(Box<[Stamp]>);

fn position(storage_key: &[u8]) -> Option<usize> {
    schema::split_slot(storage_key).map(|(_, _, slot)| usize::from(slot) % CEILINGS)
}

impl StampCeilings {
    /// No stored record may be above `bound`.
    pub fn new(bound: Stamp) -> StampCeilings {
        StampCeilings(vec![bound; CEILINGS].into())
    }

    /// `None` if this is not the key of a record.
    pub fn of(&self, storage_key: &[u8]) -> Option<Stamp> {
        position(storage_key).map(|at| self.0[at])
    }

    pub fn raise(&mut self, storage_key: &[u8], stamp: Stamp) {
        if let Some(at) = position(storage_key) {
            self.0[at] = self.0[at].max(stamp);
        }
    }

    /// Notes the records that a batch has written.
    pub fn note(&mut self, batch: &Batch) {
        for write in &batch.writes {
            if let Write::Put(key, value) = write
                && key.starts_with(&[schema::RECORD_TAG])
                && let Some((stamp, _)) = stored::lww_order(value)
            {
                self.raise(key, stamp);
            }
        }
    }
}
