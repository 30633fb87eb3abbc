//! Writes the entries of journals (rules 1, 5 and 6 of `src/feed/mod.rs`).
//!
//! The partition copies keep the heads, because a feed begins and ends with the map that the commit thread follows. A
//! head moves only after its row is written, so a listing finds all rows up to it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Committer;
use super::job::{IncomingPage, Job};
use super::writer::Writer;
use crate::antientropy::debts::Debt;
use crate::feed::entry::{Entry, FeedKey, Gap, JournalId, Pointer};
use crate::ring::layout::ClusterMap;
use crate::storage::{Batch, schema};
use crate::types::error::Cause;
use crate::types::ids::{KeyspaceId, MapVersion};
use crate::version::fingerprint::HashedChange;
use crate::version::hlc::Stamp;
use crate::version::record::Change;

impl Committer {
    /// A pointer that covers all records which were read before this call. `None` if the keyspace has no feed. The position may not be
    /// synced yet.
    pub async fn pointer(&self, keyspace: KeyspaceId, journal: JournalId) -> Result<Option<Pointer>, Cause> {
        let Some(feed) = self.writer().feed_of(keyspace) else { return Ok(None) };
        // A record can be read a moment before the head moves.
        self.write_patiently(Batch::new()).await?;
        let end = self.with_copies(|copies| copies.journal_end(keyspace, feed));
        Ok(end.map(|position| Pointer { feed, journal, position }))
    }

    /// Ends all streams of the keyspace that come to this place in the journal.
    pub async fn note_gap(&self, keyspace: KeyspaceId, gap: Gap) -> Result<(), Cause> {
        self.ask(|done| Job::Gap(keyspace, gap, done)).await
    }
}

impl Writer {
    fn feed_of(&self, keyspace: KeyspaceId) -> Option<MapVersion> {
        self.copies.lock().map().modes.feeds.get(&keyspace).copied()
    }

    /// Adds the entries to the batch, each for its feed, and calls `write` with that.
    fn append(
        &self,
        entries: Vec<(MapVersion, Entry)>,
        batch: &mut Batch,
        write: impl FnOnce(&mut Batch) -> Result<(), Cause>,
    ) -> Result<(), Cause> {
        if entries.is_empty() {
            return write(batch);
        }
        // The hybrid clock has heard of the start of each reader, even if the wall clock here is behind.
        let now = Stamp::at(self.clock.wall()).max(self.minter.lock().clock().last());
        let mut heads = BTreeMap::new();
        let copies = self.copies.lock();
        for (feed, entry) in entries {
            let head = heads.get(&feed).or(copies.journals.get(&feed)).copied().unwrap_or_default();
            let (row, head) = head.append(feed, now, copies.map().version, entry);
            batch.writes.push(row);
            heads.insert(feed, head);
        }
        drop(copies);
        write(batch)?;
        self.copies.lock().journals.extend(heads);
        Ok(())
    }

    fn append_alone(&self, feed: MapVersion, entry: Entry) -> Result<(), Cause> {
        self.append(vec![(feed, entry)], &mut Batch::new(), |batch| self.write(batch))
    }

    /// Writes a batch that has a record in it, with the entry that its feed needs.
    pub(super) fn write_record(
        &self,
        storage_key: &[u8],
        batch: &mut Batch,
        change: Option<Change>,
    ) -> Result<(), Cause> {
        let record = change.map(|change| (storage_key, HashedChange::of(storage_key, change)));
        self.write_records(record.as_slice(), Vec::new(), batch)
    }

    /// Writes a batch that has several records in it, with the entries that their feeds need. `records` must be in the batch's order.
    pub(super) fn write_records(
        &self,
        records: &[(&[u8], HashedChange)],
        debts: Vec<Debt>,
        batch: &mut Batch,
    ) -> Result<(), Cause> {
        let entries = {
            let copies = self.copies.lock();
            records.iter().filter_map(|(key, change)| entry_of(copies.map(), key, change)).collect()
        };
        self.append(entries, batch, |batch| self.write_unlisted(records, debts, batch))
    }

    /// Must come before the records, because a crash may keep only the first writes.
    pub(super) fn list_page(&self, page: &IncomingPage) -> Result<(), Cause> {
        let Some(feed) = self.feed_of(page.tree.keyspace) else { return Ok(()) };
        let source = page.source.filter(|source| source.feed == feed);
        let entry =
            source.map_or(Entry::Gap(Gap::SwitchedOn), |source| Entry::Page(page.tree.partition, source));
        self.append_alone(feed, entry)
    }

    pub(super) fn list_gap(&self, keyspace: KeyspaceId, gap: Gap) -> Result<(), Cause> {
        self.feed_of(keyspace).map_or(Ok(()), |feed| self.append_alone(feed, Entry::Gap(gap)))
    }

    /// A journal begins with a gap if the node has stored records of the keyspace before. It may hear of the feed after a reader.
    pub(super) fn begin_journals(&self, next: &ClusterMap) -> Result<(), Cause> {
        let known = self.copies.lock().map().version;
        for (keyspace, feed) in next.modes.feeds.iter().filter(|(_, feed)| **feed > known) {
            let has_records = self.forest.lock().tree_ids().iter().any(|tree| tree.keyspace == *keyspace);
            if has_records {
                self.append_alone(*feed, Entry::Gap(Gap::SwitchedOn))?;
            }
        }
        Ok(())
    }
}

/// The entry for a changed record, with its feed. `None` if the keyspace has no feed, or if the record is purged.
fn entry_of(map: &ClusterMap, storage_key: &[u8], change: &HashedChange) -> Option<(MapVersion, Entry)> {
    let (partition, keyspace) = schema::split_range(storage_key)?;
    let feed = *map.modes.feeds.get(&keyspace)?;
    let (digest, _) = change.after?;
    let key = FeedKey { partition, suffix: Bytes::copy_from_slice(&storage_key[schema::RANGE_BYTES..]) };
    Some((feed, Entry::Changed(key, digest.into())))
}
