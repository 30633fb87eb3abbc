//! Stores records of a page as a table of the engine, past the commit log. A background thread seals and hashes them, and writes the
//! file. The commit thread only adds that file, and tells the Merkle tree.
//!
//! The table lies below all other writes. So a key that was written before, even while the file was made, keeps its record. The storage
//! reports these keys, and the caller merges their records one by one.
//!
//! Invariants:
//! 1. Once a table is added, its records survive a crash. So the bookkeeping for its records is synced before the table is added: the upper
//!    bound of this node's clock, the entry for the change feed, the "in doubt" marks of the Merkle tree, and the expiry times.
//! 2. A table has no record that needs anything else in the same batch: no `lww` version whose request id may still be repeated,
//!    and no record of a keyspace with an index. Nor has it a record that is dead already: the purge could find its entry in the list
//!    before the record is there, and delete that entry.
//! 3. The tree counts a record of the table exactly if no other write hides it.
//!
//! Caveat: the stamp cache does not hear of these records, so the first overwrite of each needs its head.
//!
//! This way suits values of about 250 bytes to 16 KiB. While the nodes serve no clients, the tables are up to four times as large. All records
//! go through the commit log while the disk is slow or damaged, has less than 1 GiB free, or is busy with a step of a compaction.

use std::time::Duration;

use super::job::{AddedTable, IncomingPage, PageTable};
use super::writer::Writer;
use crate::antientropy::tree::Region;
use crate::replica::stored;
use crate::storage::lsm::BLOB_BYTES_MIN;
use crate::storage::{Batch, Storage, StorageError, schema};
use crate::types::error::Cause;
use crate::types::limits::REQUEST_MEMORY;
use crate::version::codec;
use crate::version::fingerprint::HashedChange;
use crate::version::record::{Change, Record};

impl Writer {
    fn has_index(&self, page: &IncomingPage) -> bool {
        self.copies.lock().map().modes.is_indexed(page.tree.keyspace)
    }

    /// Writes the file. `None` if the page is not worth one.
    pub(super) fn prepare_table(&self, storage: &dyn Storage, page: &IncomingPage) -> Option<PageTable> {
        let is_sorted = page.records.is_sorted_by(|left, right| left.storage_key < right.storage_key);
        // Other writes wait for three syncs while the table is added, which is too long on a slow disk.
        let is_disk_slow = self.times.last_sync() > page.turn;
        if !is_sorted || is_disk_slow || self.has_index(page) {
            return None;
        }
        let now = self.clock.wall();
        let settled_before = now.0.saturating_sub(REQUEST_MEMORY.as_millis() as u64);
        let mut puts = Batch::new();
        let mut records = Vec::with_capacity(page.records.len());
        for (position, incoming) in page.records.iter().enumerate() {
            let key = &incoming.storage_key;
            let record = &*incoming.record;
            let is_young = matches!(record, Record::Lww(version) if version.stamp.wall().0 >= settled_before);
            if is_young || record.dead_since().is_some_and(|since| since <= now) {
                continue;
            }
            let value = match record.without_vote() {
                Some(copy) => {
                    stored::encode_as(schema::XXH3_VALUE_VERSION, key, &codec::encode_record(&copy))
                }
                None => stored::encode_as(schema::XXH3_VALUE_VERSION, key, &incoming.bytes),
            };
            if value.len() >= BLOB_BYTES_MIN {
                continue;
            }
            puts.put(key.clone(), value);
            let change =
                Change { before: None, after: Some(record.digest()), dead_since: record.dead_since() };
            records.push((position, HashedChange::of(key, change)));
        }
        Some(PageTable { file: storage.prepare_table(&puts)?, records })
    }

    /// Lets the records of the table count, unless the storage refuses it.
    pub(super) fn add_table(&self, page: &IncomingPage, table: PageTable) -> Result<AddedTable, Cause> {
        let began = self.clock.mono();
        if began >= page.until {
            return Err(Cause::NotBegun);
        }
        let mut stored = Vec::new();
        if !self.has_index(page) {
            self.list_page(page)?;
            let changes = changes_of(page, &table);
            self.write(&self.announce(&changes))?;
            // The storage would sync too, but then others would wait longer for the forest.
            self.storage.sync().map_err(|error| self.in_doubt(&error))?;
            let mut forest = self.forest.lock();
            let keys = page.records.iter().map(|incoming| &incoming.storage_key[..]);
            let added = self.dead_spans.writing(keys, || self.storage.add_table(table.file));
            if let Some(hidden) = added.map_err(|error| self.in_doubt(&error))? {
                self.after_listed(&changes);
                for (position, change) in table.records {
                    let key = &page.records[position].storage_key;
                    if hidden.binary_search(key).is_err() {
                        forest.written(began, key, change);
                        self.ceilings.lock().raise(key, page.records[position].record.stamp());
                        self.disks.meter.forget_length(key);
                        stored.push(position);
                    }
                }
            }
        }
        Ok(AddedTable { stored, took: Duration::from_micros(self.clock.mono().micros_since(began)) })
    }

    /// The marks and entries of invariant 1. They do no harm if their record does not come.
    fn announce(&self, changes: &[(&[u8], HashedChange)]) -> Batch {
        let forest = self.forest.lock();
        let mut batch = Batch::new();
        let mut last_region = None;
        for (key, _) in changes {
            let region = schema::split_slot(key).map(|(_, _, slot)| Region::of_slot(slot));
            if std::mem::replace(&mut last_region, region) != region {
                batch.writes.extend(forest.before_write(key));
            }
        }
        self.list_dead(changes, &mut batch);
        batch
    }

    fn in_doubt(&self, error: &StorageError) -> Cause {
        self.fail(error.to_string());
        Cause::InDoubt(error.to_string())
    }
}

fn changes_of<'a>(page: &'a IncomingPage, table: &PageTable) -> Vec<(&'a [u8], HashedChange)> {
    table
        .records
        .iter()
        .map(|(position, change)| (&page.records[*position].storage_key[..], *change))
        .collect()
}
