//! Scans a range of keys. The newest writes are only in the commit log's memtables, so these are merged with the engine's keys.
//! A scan leaps over the gaps that earlier scans have found (`gaps.rs`).

use std::ops::Bound;
use std::time::Duration;

use super::Logged;
use super::gaps::Gap;
use super::tables::Chunk;
use crate::storage::engine::{Engine, VisitEntry};
use crate::storage::span::Bounds;
use crate::storage::{Reach, StorageError, Visit, is_empty_range};

/// A scan that may not wait gives up after this many chunks. They may be full of deletes, which its visitor can't count.
const CACHED_CHUNKS_MAX: usize = 32;
/// A scan that waits to note a gap holds up all readers. After this time it leaves the gap to the next scan.
const NOTE_WAIT: Duration = Duration::from_millis(1);

impl<E: Engine + ?Sized> Logged<E> {
    pub(super) fn scan_within(
        &self,
        reach: Reach,
        (from, to): Bounds<'_>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let (mut finder, mut gap) = {
            let tables = self.read_tables();
            (tables.gaps.finder((from, to), reverse), tables.gaps.first((from, to), reverse))
        };
        let note = |found: Option<Gap>| {
            if let Some(gap) = found
                && let Some(mut tables) = self.tables.try_write_for(NOTE_WAIT)
            {
                tables.add_gap(gap);
            }
        };
        let mut passed;
        let mut rest = (from, to);
        let mut chunks = 0;
        loop {
            let part = match &gap {
                None => rest,
                Some(gap) if reverse => (Bound::Included(&gap.to[..]), rest.1),
                Some(gap) => (rest.0, Bound::Excluded(&gap.from[..])),
            };
            let goes_on = self.scan_part(reach, part, reverse, &mut chunks, &mut |key, value| {
                #[cfg(test)]
                self.crossed_deletes.fetch_add(value.is_none().into(), std::sync::atomic::Ordering::Relaxed);
                note(if value.is_some() { finder.end_piece() } else { finder.pass_delete(key) });
                value.is_none_or(|value| visit(key, value))
            })?;
            passed = match gap {
                Some(gap) if goes_on => gap,
                _ => break,
            };
            note(finder.leap(&passed));
            rest = match reverse {
                true => (from, Bound::Excluded(&passed.from[..])),
                false => (Bound::Included(&passed.to[..]), to),
            };
            gap = self.read_tables().gaps.first(rest, reverse);
        }
        note(finder.end_piece());
        Ok(())
    }

    /// Visits all values and deletes between the bounds, and adds the number of its chunks to `chunks`. Returns false if `visit` did.
    fn scan_part(
        &self,
        reach: Reach,
        (from, to): Bounds<'_>,
        reverse: bool,
        chunks: &mut usize,
        visit: VisitEntry<'_>,
    ) -> Result<bool, StorageError> {
        let mut from = from.map(<[u8]>::to_vec);
        let mut to = to.map(<[u8]>::to_vec);
        let mut goes_on = true;
        while goes_on && !is_empty_range(as_slice(&from), as_slice(&to)) {
            *chunks += 1;
            if reach == Reach::Memory && *chunks > CACHED_CHUNKS_MAX {
                return Err(StorageError::NotCached);
            }
            // The tables are read before the engine. Otherwise a key could move to the engine in between, and be missed.
            let Chunk { entries, has_more } =
                self.read_tables().chunk(as_slice(&from), as_slice(&to), reverse);
            let last = entries.last().filter(|_| has_more).map(|entry| entry.key().to_vec());
            let part = match &last {
                None => (as_slice(&from), as_slice(&to)),
                Some(last) if reverse => (Bound::Included(&last[..]), as_slice(&to)),
                Some(last) => (as_slice(&from), Bound::Included(&last[..])),
            };
            let mut waiting = entries.into_iter().peekable();
            self.engine.read_range(part, reverse, reach, &mut |key, value| {
                let comes_first = |waiting: &[u8]| if reverse { waiting > key } else { waiting < key };
                while goes_on && let Some(entry) = waiting.next_if(|entry| comes_first(entry.key())) {
                    goes_on = visit(entry.key(), entry.value());
                }
                if goes_on {
                    goes_on = match waiting.next_if(|entry| entry.key() == key) {
                        Some(entry) => visit(key, entry.value()),
                        None => visit(key, value),
                    };
                }
                goes_on
            })?;
            while goes_on && let Some(entry) = waiting.next() {
                goes_on = visit(entry.key(), entry.value());
            }
            let Some(last) = last else { break };
            let rest = Bound::Excluded(last);
            *(if reverse { &mut to } else { &mut from }) = rest;
        }
        Ok(goes_on)
    }
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}
