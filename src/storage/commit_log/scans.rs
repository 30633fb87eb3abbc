//! Scans a range of keys. The newest writes are only in the commit log's memtables, so these are merged with the engine's keys.

use std::ops::Bound;

use super::Logged;
use super::tables::Chunk;
use crate::storage::engine::Engine;
use crate::storage::{Reach, StorageError, Visit, is_empty_range};

/// A scan that may not wait gives up after this many chunks. They may be full of deletes, which its visitor can't count.
const CACHED_CHUNKS_MAX: usize = 32;

impl<E: Engine + ?Sized> Logged<E> {
    pub(super) fn scan_within(
        &self,
        reach: Reach,
        (from, to): (Bound<&[u8]>, Bound<&[u8]>),
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let read_range = match reach {
            Reach::Memory => E::read_cached_range,
            Reach::Disk => E::read_range,
        };
        let mut from = from.map(<[u8]>::to_vec);
        let mut to = to.map(<[u8]>::to_vec);
        let mut goes_on = true;
        let mut chunks = 0;
        while goes_on && !is_empty_range(as_slice(&from), as_slice(&to)) {
            chunks += 1;
            if reach == Reach::Memory && chunks > CACHED_CHUNKS_MAX {
                return Err(StorageError::NotCached);
            }
            // The tables are read before the engine. Otherwise a key could move to the engine in between, and be missed.
            let Chunk { entries, has_more } =
                self.read_tables().chunk(as_slice(&from), as_slice(&to), reverse);
            let last = entries.last().filter(|_| has_more).map(|entry| entry.key().to_vec());
            let (part_from, part_to) = match &last {
                None => (as_slice(&from), as_slice(&to)),
                Some(last) if reverse => (Bound::Included(&last[..]), as_slice(&to)),
                Some(last) => (as_slice(&from), Bound::Included(&last[..])),
            };
            let mut waiting = entries.into_iter().peekable();
            read_range(&self.engine, part_from, part_to, reverse, &mut |key, value| {
                let comes_first = |waiting: &[u8]| if reverse { waiting > key } else { waiting < key };
                while goes_on && let Some(entry) = waiting.next_if(|entry| comes_first(entry.key())) {
                    goes_on = entry.value().is_none_or(|value| visit(entry.key(), value));
                }
                if goes_on {
                    goes_on = match waiting.next_if(|entry| entry.key() == key) {
                        Some(entry) => entry.value().is_none_or(|value| visit(key, value)),
                        None => visit(key, value),
                    };
                }
                goes_on
            })?;
            while goes_on && let Some(entry) = waiting.next() {
                goes_on = entry.value().is_none_or(|value| visit(entry.key(), value));
            }
            let Some(last) = last else { return Ok(()) };
            let rest = Bound::Excluded(last);
            *(if reverse { &mut to } else { &mut from }) = rest;
        }
        Ok(())
    }
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}
