//! Records that arrive in the commit log in bulk and in order, as the small ones of a refill do, go straight into the oldest run. So no merge writes them again.
//!
//! A flush looks for *stretches*: spans in which it brings much more than all runs have. It merges each with what the runs have there,
//! puts the result into the oldest run, and cuts the span out of the others. That is a step of a merge of all runs (`job.rs`), and
//! needs the lock of the compaction. Other keys than those of records are left out, because they are soon deleted again.

use std::time::Duration;

use super::blobs::blob_of;
use super::edit::Edit;
use super::format::{Item, Items, Kind};
use super::merge::Merge;
use super::snapshot::Snapshot;
use super::table::Table;
use super::tree::Tree;
use crate::storage::engine::Entry;
use crate::storage::schema::split_range;
use crate::storage::span::{Span, successor};

/// The entries of a flush are judged in pieces of about this size, because clients' writes lie scattered around a stretch.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// How long a flush waits for a step of a merge to end. After that it writes only a fresh table, or clients would have to wait too.
pub(super) const MERGE_WAIT: Duration = Duration::from_millis(100);
/// A shorter stretch is not worth a file.
const PIECES_MIN: usize = 4;
/// A piece belongs to a stretch if it has this many times the bytes that the runs have in its span.
const DENSITY: u64 = 4;

/// A stretch whose table is written, and does not count yet.
pub(super) struct Stretch {
    pub span: Span,
    table: Option<Table>,
    /// The id of the oldest run.
    oldest: u64,
}

impl Stretch {
    /// Merges the `new` items with those of all runs. After `None` they must go to the fresh table, which needs no reads.
    pub fn write(tree: &Tree, span: &Span, new: Items<'_>) -> Option<Stretch> {
        let snapshot = tree.snapshot();
        let (oldest, _) = snapshot.newest_first().next_back().filter(|_| snapshot.lost.is_empty())?;
        let older = snapshot.newest_first().map(|(_, run)| run.read(span));
        let mut merge = Merge::new(std::iter::once(new as Items<'_>).chain(older), false);
        let items =
            std::iter::from_fn(|| merge.next().map(|item| item.map(Item::without_generation)).transpose());
        let kept = items.filter(|item| !item.as_ref().is_ok_and(Item::is_delete));
        let table = Table::write(&tree.folder, kept, Kind::Merged).ok()?;
        Some(Stretch { span: span.clone(), table, oldest })
    }

    /// This must come before the fresh table is added.
    pub fn add_to(self, edit: &mut Edit) {
        let newer: Vec<u64> =
            edit.next.newest_first().map(|(id, _)| id).filter(|id| *id > self.oldest).collect();
        edit.replace(self.oldest, &self.span, self.table);
        newer.into_iter().for_each(|id| edit.replace(id, &self.span, None));
    }
}

/// The spans of the stretches among sorted entries. Only speed depends on them.
pub(super) fn spans(snapshot: &Snapshot, entries: &[Entry], piece_bytes: usize) -> Vec<Span> {
    let trees = entries.chunk_by(|left, right| split_range(left.key()) == split_range(right.key()));
    trees.flat_map(|entries| spans_in_tree(snapshot, entries, piece_bytes)).collect()
}

fn spans_in_tree(snapshot: &Snapshot, entries: &[Entry], piece_bytes: usize) -> Vec<Span> {
    let bytes: usize = entries.iter().filter(|entry| blob_of(entry).is_none()).map(Entry::bytes).sum();
    let Some(last) = entries.last().filter(|last| split_range(last.key()).is_some()) else {
        return Vec::new();
    };
    if bytes < PIECES_MIN * piece_bytes {
        return Vec::new();
    }
    let firsts = entries.iter().step_by((entries.len() * piece_bytes / bytes).max(1));
    let borders: Vec<Vec<u8>> =
        firsts.map(|first| first.key().to_vec()).chain([successor(last.key())]).collect();
    let pieces: Vec<Span> =
        borders.windows(2).map(|ends| Span { from: ends[0].clone(), to: ends[1].clone() }).collect();
    let is_crowded = |piece: &Span| {
        let mut tables = snapshot.newest_first().rev().flat_map(|(_, run)| run.overlapping(piece.bounds()));
        let room = piece_bytes as u64 / DENSITY;
        tables.try_fold(room, |room, table| room.checked_sub(table.raw_bytes_in(piece).ok()?)).is_none()
    };
    let stretches = pieces.split(is_crowded).filter(|pieces| pieces.len() >= PIECES_MIN);
    stretches
        .map(|pieces| Span { from: pieces[0].from.clone(), to: pieces[pieces.len() - 1].to.clone() })
        .collect()
}
