//! The log of the changes of Merkle trees, from which a start after a crash gets their sums without reading records.
//!
//! Under load every region is written to all the time, so none is ever stored with its final sums. Instead a region is stored with a
//! *base*, and each batch that changes it has one more entry: a row of about 25 bytes for each record. When the region is stored again,
//! the older entries are deleted.
//!
//! A blind write does not know what it has replaced, so its row is followed by one for its debt. Payments are logged a little later. The
//! leaf of a debt that is still open at a crash is read again.
//!
//! Invariants:
//! 1. While a region is stored with a base, each write to it has its row in the same batch.
//! 2. The positions of the entries have no gaps. A base counts only if all entries from its own on can be read.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::stored_region::Base;
use super::tree::{RecordFingerprint, Region};
use crate::storage::span::Span;
use crate::storage::{Storage, StorageError, Write, schema};
use crate::types::ids::TreeId;

/// What has happened in a slot. Fingerprints are bytes, because `postcard` would make a random number longer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Change {
    Added([u8; 16]),
    Removed([u8; 16]),
    /// The new fingerprint minus the old one.
    Replaced([u8; 16]),
    Owed,
    Paid,
}

impl Change {
    pub fn of(before: Option<RecordFingerprint>, after: Option<RecordFingerprint>) -> Change {
        match (before, after) {
            (None, Some(after)) => Change::Added(after.0.to_be_bytes()),
            (Some(before), None) => Change::Removed(before.0.to_be_bytes()),
            (Some(before), Some(after)) => Change::Replaced(after.0.wrapping_sub(before.0).to_be_bytes()),
            (None, None) => Change::Replaced([0; 16]),
        }
    }

    fn replay(self, slot: u16, base: &mut Base) {
        let fingerprint = |bytes| Some(RecordFingerprint(u128::from_be_bytes(bytes)));
        match self {
            Change::Added(after) => base.region.change(slot, None, fingerprint(after)),
            Change::Removed(before) => base.region.change(slot, fingerprint(before), None),
            Change::Replaced(by) => base.region.change(slot, Some(RecordFingerprint(0)), fingerprint(by)),
            Change::Owed => base.owed.push(slot),
            Change::Paid => {
                if let Some(at) = base.owed.iter().position(|owed| *owed == slot) {
                    base.owed.swap_remove(at);
                }
            }
        }
    }
}

/// The encoded rows of one entry.
#[derive(Debug, Default)]
pub(super) struct Rows(Vec<u8>);

impl Rows {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn push(&mut self, tree_id: TreeId, slot: u16, change: Change) {
        let mut buffer = [0; 32];
        let row =
            postcard::to_slice(&(tree_id, slot, change), &mut buffer).expect("a row has at most 28 bytes");
        self.0.extend_from_slice(row);
    }

    /// Stores the rows as the entry with this position.
    pub fn write(&self, position: u64) -> Write {
        let key = key_of(position);
        let value = schema::seal(&key, &self.0);
        Write::Put(key, value.into())
    }
}

pub(super) fn key_of(position: u64) -> Vec<u8> {
    [schema::TREE_LOG_PREFIX, position.to_be_bytes()].concat()
}

/// The regions that are stored with a base, each named by its tree and its number.
pub(super) type Bases = BTreeMap<(TreeId, u8), Base>;

/// The log, as a start has found it.
pub(super) struct Replayed {
    /// From the first entry that is stored, to the position of the next one.
    pub positions: Range<u64>,
    /// The last entries, which follow each other and could all be read.
    pub intact: Range<u64>,
}

/// Applies the stored entries to the bases. The result is right for those whose `since` is in [`Replayed::intact`].
pub(super) fn replay(storage: &dyn Storage, bases: &mut Bases) -> Result<Replayed, StorageError> {
    let mut first = None;
    let mut intact = 0..0;
    let all = Span::of_prefix(&schema::TREE_LOG_PREFIX);
    let (from, to) = all.bounds();
    storage.scan(from, to, false, &mut |key, value| {
        let Some(Ok(position)) = key.get(schema::TREE_LOG_PREFIX.len()..).map(<[u8; 8]>::try_from) else {
            return true;
        };
        let position = u64::from_be_bytes(position);
        first = first.or(Some(position));
        let next = position.saturating_add(1);
        let start = match replay_entry(position, key, value, bases) {
            None => next,
            Some(()) if position == intact.end => intact.start,
            Some(()) => position,
        };
        intact = start..next;
        true
    })?;
    // A new entry must not take the position of one that is lost.
    let next = bases.values().map(|base| base.since.saturating_add(1)).fold(intact.end, u64::max);
    Ok(Replayed { positions: first.unwrap_or(next)..next, intact })
}

/// Returns `None` if the entry is damaged.
fn replay_entry(position: u64, key: &[u8], value: &[u8], bases: &mut Bases) -> Option<()> {
    let mut rows = schema::open(key, value).ok()?;
    while !rows.is_empty() {
        let ((tree_id, slot, change), rest) =
            postcard::take_from_bytes::<(TreeId, u16, Change)>(rows).ok()?;
        rows = rest;
        if let Some(base) =
            bases.get_mut(&(tree_id, Region::of_slot(slot))).filter(|base| base.since <= position)
        {
            change.replay(slot, base);
        }
    }
    Some(())
}
