//! Writes the entries of journals (rules 1, 5 and 6 of `src/feed/mod.rs`).
//!
//! The partition copies keep the heads, because a feed begins and ends with the map that the commit thread follows. A
//! head moves only after its row is written, so a listing finds all rows up to it.

use bytes::Bytes;

use super::Committer;
use super::job::{IncomingPage, Job};
use super::writer::Writer;
use crate::feed::entry::{Entry, FeedKey, Gap, JournalId, Pointer};
use crate::ring::layout::ClusterMap;
use crate::storage::{Batch, schema};
use crate::types::error::Cause;
use crate::types::ids::{KeyspaceId, MapVersion};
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

    /// Adds the entry to the batch, and calls `write` with that.
    fn append(
        &self,
        feed: MapVersion,
        entry: Entry,
        batch: &mut Batch,
        write: impl FnOnce(&mut Batch) -> Result<(), Cause>,
    ) -> Result<(), Cause> {
        // The hybrid clock has heard of the start of each reader, even if the wall clock here is behind.
        let now = Stamp::at(self.clock.wall()).max(self.minter.lock().clock().last());
        let (head, map) = {
            let copies = self.copies.lock();
            (copies.journals.get(&feed).copied().unwrap_or_default(), copies.map().version)
        };
        let (row, head) = head.append(feed, now, map, entry);
        batch.writes.push(row);
        write(batch)?;
        self.copies.lock().journals.insert(feed, head);
        Ok(())
    }

    fn append_alone(&self, feed: MapVersion, entry: Entry, wrote: &mut bool) -> Result<(), Cause> {
        self.append(feed, entry, &mut Batch::new(), |batch| self.write(batch, wrote))
    }

    /// Writes a batch that has a record in it, with the entry that its feed needs.
    pub(super) fn write_record(
        &self,
        storage_key: &[u8],
        batch: &mut Batch,
        change: Option<Change>,
        wrote: &mut bool,
    ) -> Result<(), Cause> {
        let mut write = |batch: &mut Batch| self.write_unlisted(storage_key, batch, change, wrote);
        if let Some((partition, keyspace)) = schema::split_range(storage_key)
            && let Some(feed) = self.feed_of(keyspace)
            && let Some(digest) = change.and_then(|change| change.after)
        {
            let key =
                FeedKey { partition, suffix: Bytes::copy_from_slice(&storage_key[schema::RANGE_BYTES..]) };
            return self.append(feed, Entry::Changed(key, digest.into()), batch, write);
        }
        write(batch)
    }

    /// Must come before the records, because a crash may keep only the first writes.
    pub(super) fn list_page(&self, page: &IncomingPage, wrote: &mut bool) -> Result<(), Cause> {
        let Some(feed) = self.feed_of(page.tree.keyspace) else { return Ok(()) };
        let source = page.source.filter(|source| source.feed == feed);
        let entry =
            source.map_or(Entry::Gap(Gap::SwitchedOn), |source| Entry::Page(page.tree.partition, source));
        self.append_alone(feed, entry, wrote)
    }

    pub(super) fn list_gap(&self, keyspace: KeyspaceId, gap: Gap, wrote: &mut bool) -> Result<(), Cause> {
        self.feed_of(keyspace).map_or(Ok(()), |feed| self.append_alone(feed, Entry::Gap(gap), wrote))
    }

    /// A journal begins with a gap if the node has stored records of the keyspace before. It may hear of the feed after a reader.
    pub(super) fn begin_journals(&self, next: &ClusterMap, wrote: &mut bool) -> Result<(), Cause> {
        let known = self.copies.lock().map().version;
        for (keyspace, feed) in next.modes.feeds.iter().filter(|(_, feed)| **feed > known) {
            let has_records = self.forest.lock().tree_ids().iter().any(|tree| tree.keyspace == *keyspace);
            if has_records {
                self.append_alone(*feed, Entry::Gap(Gap::SwitchedOn), wrote)?;
            }
        }
        Ok(())
    }
}
