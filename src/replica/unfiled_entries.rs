//! A copy in memory of the few live entries of the hidden indexes (`unfiled.rs`).
//!
//! Each write adds an entry that its trim soon deletes. On the disk, a listing would have to cross all these deletes until a merge
//! removes them.
//!
//! Invariants:
//! 1. A complete copy has each stored entry. It gets one before the storage does, and loses it after the storage has.
//! 2. The copy takes at most `UNFILED_ENTRIES_BYTES`. With more entries it is given up, and listings read the disk.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::index::{self, ListEntries, PREFIX_BYTES, Unlisted};
use crate::ring::partition::Partitions;
use crate::storage::span::Span;
use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::types::index::IndexId;
use crate::types::limits::{QUERY_LISTED_BYTES, UNFILED_ENTRIES_BYTES};

/// The memory of an entry in the copy without its bytes.
const OVERHEAD_BYTES: usize = 64;

/// Whether a storage key is that of an entry in a hidden index. The key without an entry has the progress of a build.
fn is_entry(storage_key: &[u8]) -> bool {
    let [schema::INDEX_TAG, rest @ ..] = storage_key else { return false };
    rest.split_first_chunk()
        .is_some_and(|(id, entry)| IndexId(u64::from_be_bytes(*id)).is_hidden() && !entry.is_empty())
}

#[derive(Debug, Default)]
struct Listed {
    storage_keys: BTreeSet<Vec<u8>>,
    /// While the copy is being loaded: the entries that were deleted since the load began. It may have read them before that.
    deleted: Option<BTreeSet<Vec<u8>>>,
    /// Of both sets.
    bytes: usize,
}

fn bytes_of(storage_key: &[u8]) -> usize {
    OVERHEAD_BYTES + storage_key.len()
}

impl Listed {
    fn put(&mut self, storage_key: &[u8]) {
        if self.storage_keys.insert(storage_key.to_vec()) {
            self.bytes += bytes_of(storage_key);
        }
    }

    fn delete(&mut self, storage_key: &[u8]) {
        if self.storage_keys.remove(storage_key) {
            self.bytes -= bytes_of(storage_key);
        }
        if self.deleted.as_mut().is_some_and(|deleted| deleted.insert(storage_key.to_vec())) {
            self.bytes += bytes_of(storage_key);
        }
    }

    fn end_load(&mut self, read: &[Vec<u8>]) {
        let deleted = self.deleted.take().unwrap_or_default();
        self.bytes -= deleted.iter().map(|storage_key| bytes_of(storage_key)).sum::<usize>();
        for storage_key in read.iter().filter(|storage_key| !deleted.contains(*storage_key)) {
            self.put(storage_key);
        }
    }
}

#[derive(Debug, Default)]
struct State {
    copy: Option<Listed>,
    /// The running writes of entries. No load begins meanwhile, because it could miss their puts.
    writes: usize,
}

impl State {
    fn complete_copy(&self) -> Option<&Listed> {
        self.copy.as_ref().filter(|copy| copy.deleted.is_none())
    }

    /// Changes the copy, and gives it up if it is too large then.
    fn change(&mut self, change: impl FnOnce(&mut Listed)) {
        if let Some(copy) = &mut self.copy {
            change(copy);
        }
        self.copy.take_if(|copy| copy.bytes > UNFILED_ENTRIES_BYTES);
    }
}

/// The entries of all hidden indexes of a node. Each write of the node must be announced here. No lock is held while the storage is used.
#[derive(Debug, Default)]
pub struct UnfiledEntries(Mutex<State>);

impl UnfiledEntries {
    /// Runs `write`, which writes `batch`.
    pub fn writing<E>(&self, batch: &Batch, write: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let entries = batch.writes.iter().filter(|one| is_entry(one.key()));
        let (puts, deletes): (Vec<&Write>, Vec<&Write>) =
            entries.partition(|one| matches!(one, Write::Put(..)));
        if puts.is_empty() && deletes.is_empty() {
            return write();
        }
        let mut state = self.0.lock();
        state.writes += 1;
        state.change(|copy| puts.iter().for_each(|put| copy.put(put.key())));
        drop(state);
        let result = write();
        let mut state = self.0.lock();
        state.writes -= 1;
        match result {
            Ok(()) => state.change(|copy| deletes.iter().for_each(|delete| copy.delete(delete.key()))),
            Err(_) => state.copy = None,
        }
        result
    }

    /// Tries to read the entries into memory, unless they are there. Writes go on meanwhile. Only one thread may call this at a time.
    pub fn load(&self, storage: &dyn Storage) {
        let mut state = self.0.lock();
        if state.copy.is_some() || state.writes > 0 {
            return;
        }
        state.copy = Some(Listed { deleted: Some(BTreeSet::new()), ..Listed::default() });
        drop(state);
        let (first, last) = IndexId::HIDDEN.into_inner();
        let all = Span { from: index::span(first).from, to: index::span(last).to };
        let mut read = Vec::new();
        let mut bytes = 0;
        let result = storage.scan(all.bounds().0, all.bounds().1, false, &mut |storage_key, _| {
            if is_entry(storage_key) {
                bytes += bytes_of(storage_key);
                read.push(storage_key.to_vec());
            }
            bytes <= UNFILED_ENTRIES_BYTES
        });
        let mut state = self.0.lock();
        if result.is_ok() && bytes <= UNFILED_ENTRIES_BYTES {
            state.change(|copy| copy.end_load(&read));
        } else {
            state.copy = None;
        }
    }

    /// How many entries the node has. `None` while listings read the disk.
    pub fn count(&self) -> Option<usize> {
        self.0.lock().complete_copy().map(|copy| copy.storage_keys.len())
    }

    /// Whether the entry with this storage key is stored. `None` while listings read the disk.
    pub fn has(&self, storage_key: &[u8]) -> Option<bool> {
        self.0.lock().complete_copy().map(|copy| copy.storage_keys.contains(storage_key))
    }

    /// Does the same as [`ListEntries::read`], but only forwards.
    pub fn list(
        &self,
        storage: &dyn Storage,
        partitions: Partitions,
        request: &ListEntries,
    ) -> Result<(Vec<Vec<u8>>, bool), Unlisted> {
        Ok(self.list_in(storage, &request.span(storage, partitions)?, request)?)
    }

    /// Lists what there is, even if the index is not complete yet.
    pub fn list_so_far(
        &self,
        storage: &dyn Storage,
        request: &ListEntries,
    ) -> Result<(Vec<Vec<u8>>, bool), StorageError> {
        self.list_in(storage, &request.storage_keys(), request)
    }

    fn list_in(
        &self,
        storage: &dyn Storage,
        span: &Span,
        request: &ListEntries,
    ) -> Result<(Vec<Vec<u8>>, bool), StorageError> {
        let most = usize::from(request.most).max(1);
        if span.from < span.to
            && let Some(copy) = self.0.lock().complete_copy()
        {
            let mut entries = Vec::new();
            let mut bytes = 0;
            for storage_key in copy.storage_keys.range::<[u8], _>(span.bounds()) {
                if entries.len() >= most || bytes >= QUERY_LISTED_BYTES {
                    return Ok((entries, true));
                }
                bytes += storage_key.len();
                entries.push(storage_key[PREFIX_BYTES..].to_vec());
            }
            return Ok((entries, false));
        }
        request.read_in(storage, span, most)
    }
}
