//! The writer's part in shrinking expired values (`src/tombstone/shrink.rs`): it adds the first reminder of each
//! value, and carries out what the entries need when they come due.
//!
//! A shrunk record has the digest and the time of death that it had. So no Merkle tree, feed or probation hears of it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Committer;
use super::job::Job;
use super::writer::Writer;
use crate::replica::stored::{self, Stored};
use crate::storage::{Batch, Storage, Write, schema};
use crate::tombstone::dead_index::DeadEntry;
use crate::tombstone::shrink::{Tending, reminder_at};
use crate::types::error::Cause;
use crate::types::time::{WallMs, millis};
use crate::version::codec;
use crate::version::fingerprint::HashedChange;
use crate::version::record::Change;

/// An entry is read so long after its time. By then its own write has ended, the clocks of the other nodes have
/// passed the expiry too, and a `cas` value usually has its tombstone.
const TRAIL: Duration = Duration::from_secs(2);

impl Committer {
    /// The time up to which entries are due for [`Committer::shrink`].
    pub fn shrinks_until(&self) -> WallMs {
        self.writer().shrinks_until()
    }

    /// The bytes of an entry's values. `None` if nothing must be written for it.
    pub fn bytes_to_shrink(&self, storage: &dyn Storage, entry: &DeadEntry) -> Option<usize> {
        let (_, stored) = self.writer().tending(storage, entry, self.writer().clock.wall())?;
        Some(stored.map_or(0, |stored| stored.record.payload_bytes()))
    }

    /// Shrinks the expired values of these entries, and gives the others their next reminders.
    pub async fn shrink(&self, entries: Vec<DeadEntry>) -> Result<(), Cause> {
        self.ask(|done| Job::Shrink(entries, done)).await
    }
}

impl Writer {
    fn shrinks_until(&self) -> WallMs {
        WallMs(self.clock.wall_range().earliest.0.saturating_sub(millis(TRAIL)))
    }

    /// `None` if there is nothing to do. A damaged record is left to the purge, which reports it.
    fn tending(
        &self,
        storage: &dyn Storage,
        entry: &DeadEntry,
        now: WallMs,
    ) -> Option<(Tending, Option<Stored>)> {
        let stored = stored::load(storage, &entry.storage_key).ok()?;
        let record = stored.as_ref().map(|stored| &stored.record);
        let tending = Tending::of(entry, record, self.shrinks_until(), now);
        (tending != Tending::default()).then_some((tending, stored))
    }

    /// Adds a reminder for each of the `records` that has an expiring value under a quota.
    pub(super) fn add_reminders(&self, records: &[(&[u8], HashedChange)], now: WallMs, batch: &mut Batch) {
        let map = self.map.borrow();
        let mut writes = batch.writes.iter();
        let mut reminders = Vec::new();
        for &(storage_key, change) in records {
            if let Some(death) = change.dead_since
                && schema::split_range(storage_key).is_some_and(|(_, keyspace)| map.shrinks(keyspace))
            {
                // The records of a prepared table are not in the batch.
                let write = writes.find(|write| write.key() == storage_key);
                if !matches!(write, Some(Write::Put(_, value)) if stored::is_tombstone(value)) {
                    reminders.push(schema::dead_key(reminder_at(storage_key, death, now), storage_key));
                }
            }
        }
        for key in reminders {
            batch.put(key, Vec::new());
        }
    }

    /// Reads the records again, because they may have changed since the caller looked.
    pub(super) fn shrink(&self, entries: &[DeadEntry]) -> Result<(), Cause> {
        let now = self.clock.wall();
        let mut batch = Batch::new();
        let mut changes = Vec::new();
        let mut seen = BTreeSet::new();
        for entry @ DeadEntry { listed_at, storage_key } in entries {
            let Some((tending, stored)) = self.tending(&*self.storage, entry, now) else { continue };
            // A record can have two entries, but must leave the count of its quota only once.
            if let (Some(shrunk), Some(stored)) = (tending.shrunk, stored)
                && seen.insert(storage_key)
            {
                let value = stored::encode(storage_key, stored.line, &codec::encode_record(&shrunk));
                batch.put(storage_key.clone(), value);
                let digest = Some(shrunk.digest());
                let change = Change { before: digest, after: digest, dead_since: shrunk.dead_since() };
                changes.push((&storage_key[..], HashedChange::of(storage_key, change)));
            }
            if let Some(at) = tending.reminder {
                batch.put(schema::dead_key(at, storage_key), Vec::new());
            }
            if tending.unlists {
                batch.delete(schema::dead_key(*listed_at, storage_key));
            }
        }
        if !batch.is_empty() {
            let replacements = self.disks.meter.before_write(&*self.storage, &changes, &batch, false);
            self.write(&batch)?;
            self.disks.meter.written(&replacements);
        }
        Ok(())
    }
}
