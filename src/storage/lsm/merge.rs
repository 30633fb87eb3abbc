//! Merges several sorted rows of items into one. If more than one row has a key, the item of the newest row counts.

use super::format::{Item, Items};
use crate::storage::StorageError;

/// A row that is not at its end.
struct Row<'a> {
    next: Item,
    /// 0 for the newest row.
    age: usize,
    rest: Items<'a>,
}

/// The merged items, deletes included. After an error it must not be used any more, because it would leave out items.
pub(super) struct Merge<'a> {
    /// Sorted so that the row with the next item is last.
    rows: Vec<Row<'a>>,
    /// The rows whose next item is not read yet, with their ages.
    unread: Vec<(usize, Items<'a>)>,
    reverse: bool,
    /// The raw bytes of all items so far, hidden ones included.
    pub read_bytes: u64,
}

impl<'a> Merge<'a> {
    /// Merges `rows`, of which the newest comes first. `reverse` says that their keys fall.
    pub fn new(rows: impl Iterator<Item = Items<'a>>, reverse: bool) -> Merge<'a> {
        Merge { rows: Vec::new(), unread: rows.enumerate().collect(), reverse, read_bytes: 0 }
    }

    /// The next item; `None` at the end. No row is read further than this needs.
    pub fn next(&mut self) -> Result<Option<Item>, StorageError> {
        while let Some((age, mut rest)) = self.unread.pop() {
            let Some(next) = rest.next().transpose()? else { continue };
            self.read_bytes += next.bytes();
            let place = self.rows.partition_point(|other| {
                let by_key = other.next.key().cmp(next.key());
                let by_key = if self.reverse { by_key.reverse() } else { by_key };
                by_key.then(other.age.cmp(&age)).is_gt()
            });
            self.rows.insert(place, Row { next, age, rest });
        }
        let Some(Row { next, age, rest }) = self.rows.pop() else { return Ok(None) };
        self.unread.push((age, rest));
        while let Some(older) = self.rows.pop_if(|row| row.next.key() == next.key()) {
            self.unread.push((older.age, older.rest));
        }
        Ok(Some(next))
    }
}
