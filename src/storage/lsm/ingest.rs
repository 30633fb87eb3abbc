//! Takes sorted puts past the commit log, as a table of the oldest run. A refill does that with its pages.
//!
//! The table is written without a lock. It also has the items that the oldest run had in its span, because it replaces that part of the
//! run. It is added only if that part is still the same.
//!
//! Invariant: each key that had a value or a delete before keeps it, and is reported to the caller.

use super::Lsm;
use super::blobs::BLOB_BYTES_MIN;
use super::bulk::MERGE_WAIT;
use super::format::{Content, Item, Items, KEY_BYTES_MAX, Kind, Walk};
use super::merge::Merge;
use super::snapshot::Snapshot;
use super::table::Table;
use crate::storage::engine::KeysIn;
use crate::storage::span::Span;
use crate::storage::{Batch, StorageError, Write};

/// Fewer bytes are cheaper to take through the commit log, because a table costs five syncs. Tests must reach the limit.
const TABLE_BYTES_MIN: usize = if cfg!(test) { 500 } else { 256 << 10 };
/// A table is not worth it if more than this part of its keys are hidden.
const HIDDEN_PART: usize = 2;

pub(super) struct Ingestion {
    span: Span,
    table: Table,
    /// What the oldest run had in the span.
    replaced: Vec<Item>,
    hidden_max: usize,
}

/// `None` if there are more than `most` items, or if they can't be read.
fn up_to(most: usize, mut items: Merge<'_>) -> Option<Vec<Item>> {
    let items = std::iter::from_fn(|| items.next().transpose()).take(most + 1);
    items.collect::<Result<Vec<_>, _>>().ok().filter(|items| items.len() <= most)
}

/// The id of the oldest run, and its items in the span.
fn oldest_items(snapshot: &Snapshot, span: &Span, most: usize) -> Option<(u64, Vec<Item>)> {
    let (id, run) = snapshot.newest_first().next_back().filter(|_| snapshot.lost.is_empty())?;
    let items = run.range(span.bounds(), Walk::FORWARD);
    Some((id, up_to(most, Merge::new(std::iter::once(items), false))?))
}

fn is_same(left: &Item, right: &Item) -> bool {
    left.key() == right.key() && left.content() == right.content() && left.generation() == right.generation()
}

impl Lsm {
    pub(super) fn prepare_ingestion(&self, puts: &Batch) -> Option<Ingestion> {
        let mut bytes = 0;
        let mut new = Vec::with_capacity(puts.writes.len());
        for write in &puts.writes {
            let Write::Put(key, value) = write else { unreachable!("a table is made of puts") };
            if value.len() >= BLOB_BYTES_MIN || key.len() > KEY_BYTES_MAX {
                return None;
            }
            bytes += key.len() + value.len();
            new.push((key, value));
        }
        assert!(new.is_sorted_by(|(left, _), (right, _)| left < right), "a table must be sorted");
        if bytes < TABLE_BYTES_MIN || !self.disk.has_room_for_extras() {
            return None;
        }
        let span = Span::through(new.first()?.0, new.last()?.0);
        let hidden_max = new.len() / HIDDEN_PART;
        let (_, replaced) = oldest_items(&self.tree.snapshot(), &span, hidden_max)?;
        let new = new.into_iter().map(|(key, value)| Ok(Item::new(key, Content::Value(value), 0)));
        let rows: [Items<'_>; 2] = [Box::new(replaced.clone().into_iter().map(Ok)), Box::new(new)];
        let mut merge = Merge::new(rows.into_iter(), false);
        let items = std::iter::from_fn(|| merge.next().transpose());
        let table = Table::write(&self.tree.folder, items, Kind::Merged).ok()??;
        Some(Ingestion { span, table, replaced, hidden_max })
    }

    /// Fails only if it is unknown whether the next start will find the table.
    pub(super) fn add_ingestion(
        &self,
        ingestion: Ingestion,
        logged: KeysIn<'_>,
    ) -> Result<Option<Vec<Vec<u8>>>, StorageError> {
        let Ingestion { span, table, replaced, hidden_max } = ingestion;
        // Writes wait meanwhile, so this waits much less than a flush does.
        let Some(_no_merge) = self.compaction.try_lock_for(MERGE_WAIT / 50) else { return Ok(None) };
        // The log is read first, because a key could move to the engine in between.
        let Some(mut hidden) = logged(&span) else { return Ok(None) };
        let snapshot = self.tree.snapshot();
        let Some((oldest, items)) = oldest_items(&snapshot, &span, replaced.len()) else { return Ok(None) };
        if items.len() != replaced.len() || !items.iter().zip(&replaced).all(|(now, then)| is_same(now, then))
        {
            return Ok(None);
        }
        let Some(stored) = up_to(hidden_max, snapshot.items(span.bounds(), Walk::FORWARD)) else {
            return Ok(None);
        };
        hidden.extend(stored.iter().map(|item| item.key().to_vec()));
        hidden.sort_unstable();
        hidden.dedup();
        match self.tree.change(|edit| edit.replace(oldest, &span, [table])) {
            Ok(()) => Ok(Some(hidden)),
            Err(error) if self.tree.is_in_doubt() => Err(error),
            Err(_) => Ok(None),
        }
    }
}
