//! Reads a page of records for a replica that has lost them (`src/replica/range_heal.rs`).
//!
//! Damage is often found while another replica is refilled, or is damaged too. If the two refused each other's
//! requests, both would wait for ever. So a source always gives what it can surely read, and says whether that is all.
//!
//! Invariants:
//! 1. A page covers at least the first key that is asked for.
//! 2. A page ends where damage begins or ends. So damage makes no page partial for keys that it has not touched.

use bytes::Bytes;

use super::scan::PageBytes;
use super::{fetch, lost, stored};
use crate::storage::span::{Span, successor};
use crate::storage::{Storage, StorageError, schema};
use crate::types::limits::{TRANSFER_BYTES, TRANSFER_RECORDS};

/// What one replica has at the beginning of a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SalvagePage {
    /// The key (without partition and keyspace) and the encoded form of each record.
    pub entries: Vec<(Vec<u8>, Bytes)>,
    /// The storage keys that the page speaks of.
    pub covered: Span,
    /// Whether the replica may have acknowledged writes of these keys that the page lacks.
    pub is_partial: bool,
}

/// Fills a page, key by key.
struct Collector {
    page: SalvagePage,
    keys: usize,
    bytes: usize,
}

impl Collector {
    /// Returns false, and ends the page before the key, if there is no room for it.
    fn add(&mut self, key: &[u8], record: Option<Bytes>) -> bool {
        self.keys += 1;
        self.bytes += key.len() + record.as_ref().map_or(0, Bytes::len);
        if self.keys > TRANSFER_RECORDS || self.keys > 1 && self.bytes > TRANSFER_BYTES {
            self.page.covered.to = key.to_vec();
            return false;
        }
        self.page.entries.extend(record.map(|record| (key[schema::RANGE_BYTES..].to_vec(), record)));
        true
    }

    /// Returns the key of the damaged record at which the page has ended, if it has.
    fn scan(&mut self, storage: &dyn Storage) -> Result<Option<Vec<u8>>, StorageError> {
        let span = self.page.covered.clone();
        let (from, to) = span.bounds();
        let mut damaged = None;
        storage.scan(from, to, false, &mut |key, value| match stored::split(key, value) {
            Ok((_, record)) => self.add(key, Some(Bytes::copy_from_slice(record))),
            Err(_) => {
                damaged = Some(key.to_vec());
                false
            }
        })?;
        Ok(damaged)
    }

    fn gather(&mut self, storage: &dyn Storage) -> Result<(), StorageError> {
        let mut rest = self.page.covered.clone();
        while rest.from < rest.to {
            for key in lost::take_remains(storage, &mut rest)? {
                if !self.add(&key, readable(storage, &key)?) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// The record of a key, or what has arrived since it was set aside.
fn readable(storage: &dyn Storage, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
    match fetch::fetch(storage, key) {
        Ok(copy) => Ok(copy.map(|copy| copy.bytes)),
        Err(stored::LoadError::Damaged(_)) => {
            Ok(fetch::set_aside(storage, key).filter(|since| !since.is_empty()))
        }
        Err(stored::LoadError::Storage(StorageError::Lost)) => Ok(None),
        Err(stored::LoadError::Storage(error)) => Err(error),
    }
}

/// Reads the first page of `span`, which must lie in one tree.
pub fn page(storage: &dyn Storage, span: &Span) -> Result<SalvagePage, StorageError> {
    let hole = lost::within(storage, span).into_iter().next().map(|range| range.span);
    let is_partial = hole.as_ref().is_some_and(|hole| hole.from == span.from);
    let to = hole.map_or_else(|| span.to.clone(), |hole| if is_partial { hole.to } else { hole.from });
    let page = SalvagePage { entries: Vec::new(), covered: Span { from: span.from.clone(), to }, is_partial };
    let mut collector = Collector { page, keys: 0, bytes: 0 };
    if is_partial {
        collector.gather(storage)?;
        return Ok(collector.page);
    }
    match collector.scan(storage)? {
        Some(damaged) if damaged == span.from => {
            collector.add(&damaged, readable(storage, &damaged)?);
            collector.page.covered.to = successor(&damaged);
            collector.page.is_partial = true;
        }
        Some(damaged) => collector.page.covered.to = damaged,
        None => {}
    }
    Ok(collector.page)
}

/// The damage that [`sound_page`] has passed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Skipped {
    /// The key (without partition and keyspace) of a damaged record. The page is empty then, and the next one begins behind it.
    pub record: Option<Vec<u8>>,
    /// Whether the page has passed a part of a lost range.
    pub has_range: bool,
}

/// Reads the first sound records of `span`, which must lie in one tree. This is for a dump of the only replica.
pub fn sound_page(storage: &dyn Storage, mut span: Span) -> Result<(PageBytes, Skipped), StorageError> {
    let mut skipped = Skipped::default();
    while span.from < span.to {
        let SalvagePage { entries, covered, is_partial } = page(storage, &span)?;
        if is_partial && lost::within(storage, &covered).is_empty() {
            skipped.record = Some(covered.from[schema::RANGE_BYTES..].to_vec());
            return Ok((PageBytes { entries: Vec::new(), more: true }, skipped));
        }
        skipped.has_range |= is_partial;
        span.from = covered.to;
        if !entries.is_empty() {
            let entries = entries.into_iter().map(|(suffix, record)| (suffix.into(), record)).collect();
            return Ok((PageBytes { entries, more: span.from < span.to }, skipped));
        }
    }
    Ok((PageBytes::default(), skipped))
}
