//! What the writer does with a record that comes without an offer: from a hint, a repair, a read, or a put whose coordinator has
//! made the version alone. It merges the record (`src/replica/apply.rs`), and remembers the request id.

use super::attempt;
use super::disks::{CHECKED_TWICE_BYTES, has_room_for};
use super::job::{Incoming, Origin};
use super::offers::OVERRULED;
use super::reserve::Share;
use super::writer::{Writer, load_cause, storage_cause};
use crate::canary::{self, Canary};
use crate::replica::apply::{self, ApplyOutcome, ApplyResult};
use crate::replica::stored::LoadError;
use crate::replica::{last_purge, requests};
use crate::storage::{Batch, schema};
use crate::types::error::Cause;
use crate::types::ids::TreeId;
use crate::types::time::WallMs;
use crate::version::fingerprint::HashedChange;
use crate::version::record::Record;

impl Writer {
    /// Whether a tombstone of this key may have been purged since the time `written`, by this node or by the owners before it.
    fn may_be_purged_since(&self, storage_key: &[u8], written: WallMs) -> bool {
        let was_owner = schema::split_range(storage_key).is_some_and(|(partition, keyspace)| {
            self.copies.lock().has_counted_since(TreeId { partition, keyspace }, written)
        });
        let is_new_owner = !was_owner && !canary::is_on(Canary::NewCopyTakesOldHints);
        is_new_owner || written <= last_purge::last_purge(&*self.storage)
    }

    pub(super) fn apply(&self, incoming: &Incoming) -> Result<ApplyOutcome, Cause> {
        let Incoming { storage_key, record, bytes, origin, old_hint, entry } = incoming;
        // This is checked here, and not when the hint arrived, because a purge may have been in the queue
        // before it.
        if old_hint.is_some_and(|written| self.may_be_purged_since(storage_key, written)) {
            return Ok(ApplyOutcome::TooOld);
        }
        let is_write = *origin == Origin::Write;
        if is_write
            && bytes.len() >= CHECKED_TWICE_BYTES
            && !has_room_for(&*self.storage, storage_key, record.has_value(), bytes.len())
        {
            return Err(self.disk_full());
        }
        if let Record::Cas(_) = **record {
            self.force_sync(storage_key);
        }
        let cached = self.cached_version(storage_key);
        let applied =
            apply::apply(&*self.storage, storage_key, cached, record, bytes, is_write, &self.read_requests());
        if let Err(LoadError::Damaged(_)) = &applied {
            self.suspect(storage_key);
            self.damaged.version_came(storage_key);
        }
        let ApplyResult { mut outcome, change, damage, had_late_copy, newer } =
            applied.map_err(|error| load_cause(&error))?;
        // Only the copies of reads come here without a check for room.
        let needs_reserve = matches!(origin, Origin::Read | Origin::Copy)
            && change.is_some()
            && damage.is_none()
            && !has_room_for(&*self.storage, storage_key, record.has_value(), bytes.len());
        if needs_reserve {
            self.check_reserve(Share::Reads)?;
        }
        match (*origin, &outcome, newer) {
            // A concurrent write has replaced it. This replica acknowledges it, so it must remember the request id.
            (Origin::Write, ApplyOutcome::Superseded(_), _) => outcome = ApplyOutcome::Unchanged,
            (Origin::Read, ApplyOutcome::Unchanged, Some(stamp)) => {
                return Ok(ApplyOutcome::Superseded(stamp));
            }
            _ => {}
        }
        let entry = entry.or_else(|| {
            // A hint may come from a put that has failed, so a version that loses here may never have taken effect.
            let entry = requests::entry_of(storage_key, record, self.clock.wall())?;
            Some(if newer.is_some() { entry.as_hearsay() } else { entry })
        });
        let is_overruled =
            matches!(**record, Record::Lww(_)) && entry.is_some_and(|entry| !self.counts_copy(&entry));
        if let Some(entry) = entry
            && !is_overruled
            && !had_late_copy
            && !(outcome == ApplyOutcome::Unchanged && self.remembers(&entry))
        {
            let mut batch = match outcome {
                ApplyOutcome::Changed(batch) => batch,
                _ => Batch::new(),
            };
            self.remember(&[entry], &mut batch);
            outcome = ApplyOutcome::Changed(batch);
        }
        match (&mut outcome, damage) {
            (ApplyOutcome::Changed(batch), Some(damage)) => {
                attempt::needs_commit_thread().map_err(storage_cause)?;
                self.metrics.damaged_records.inc();
                let found = damage.found.as_deref().unwrap_or_default();
                self.quarantine(storage_key, &damage.why, found, batch.writes.clone())?;
                // A record that waits already is never a suspect again, so nothing else would wake the healer.
                self.damaged.wake_healer();
            }
            (ApplyOutcome::Changed(batch), None) => {
                // The stored record is damaged and has a mark. The new version was kept with the mark.
                if change.is_none() {
                    self.damaged.version_came(storage_key);
                }
                let is_unlisted = *origin == Origin::Page
                    || (*origin == Origin::Copy && canary::is_on(Canary::RepairUnlisted));
                let write = if is_unlisted { Self::write_unlisted } else { Self::write_records };
                let record = change.map(|change| (&storage_key[..], HashedChange::of(storage_key, change)));
                write(self, record.as_slice(), Vec::new(), batch)?;
                if needs_reserve {
                    self.disks.reserve.count(Share::Reads, bytes.len());
                }
            }
            _ => {}
        }
        if is_overruled {
            self.hidden_keys.add(storage_key);
            if *origin == Origin::Read {
                return Err(Cause::NotServing(OVERRULED.into()));
            }
        }
        Ok(outcome)
    }
}
