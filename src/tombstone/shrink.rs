//! Decides when the expired values of a keyspace with a quota become tombstones, which the quota does not count.
//!
//! The purge comes hours after the expiry, and waits for nodes that are away. But it only needs the names of a
//! record's versions. So each replica drops the expired values by itself ([`Record::shrunk`]).
//!
//! The usual entry in the index of dead records can be hours late, so that renewals share it. A value under a
//! quota therefore gets a second entry, its *reminder*, which is rounded down. When that comes due, it is
//! replaced by a more exact one. So renewals still share their entries, and a value is read only a few times.
//!
//! Rules:
//! 1. A record is shrunk when all its values have surely expired.
//! 2. Each entry of a value that has not expired yet leads to a reminder. So values that are older than their
//!    quota get one too.
//! 3. An entry is deleted only if the purge does not need it: its record has none or a later time of death, or
//!    gets a later entry.
//! 4. The tombstone of a `cas` value must be decided, which `src/node/maintenance/expiry.rs` tries once for each
//!    entry. So the entry of such a value is put off until that has succeeded.
//!
//! Caveat: an expired sibling stays for as long as another one lives, or until its key is written.

use super::dead_index::{DeadEntry, rounded_up, step_for};
use crate::types::time::WallMs;
use crate::version::record::Record;

/// The last reminder of a value is rounded up by less than this, in milliseconds.
const LAST_STEP_MS: u64 = 1 << 11;
/// A value that expires within so many milliseconds gets its last reminder at once.
const NEAR_MS: u64 = 1 << 16;
/// The longest pause between two tries of rule 4, in milliseconds.
const RETRY_MAX_MS: u64 = 60_000;

/// The time of the next reminder for a value that is dead from `death` on. It is not before `now`.
pub fn reminder_at(storage_key: &[u8], death: WallMs, now: WallMs) -> WallMs {
    let left_ms = death.0.saturating_sub(now.0);
    if left_ms <= NEAR_MS {
        return rounded_up(storage_key, death.max(now), LAST_STEP_MS);
    }
    let step = step_for(left_ms);
    WallMs(rounded_up(storage_key, death, step).0 - step)
}

/// What must be written for one entry of the index. The default is nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tending {
    pub shrunk: Option<Record>,
    pub reminder: Option<WallMs>,
    /// Whether the entry is deleted.
    pub unlists: bool,
}

impl Tending {
    /// `record` is what is stored under the entry's key. The time `passed` must have passed on all nodes.
    pub fn of(entry: &DeadEntry, record: Option<&Record>, passed: WallMs, now: WallMs) -> Tending {
        let Some((record, death)) = record.and_then(|record| Some((record, record.dead_since()?))) else {
            return Tending { unlists: true, ..Tending::default() };
        };
        let mut tending = Tending { unlists: entry.listed_at < death, ..Tending::default() };
        if !record.has_value() {
            return tending;
        }
        if death > passed {
            tending.reminder = Some(reminder_at(&entry.storage_key, death, now));
        } else if let Some(shrunk) = record.shrunk() {
            tending.shrunk = Some(shrunk);
        } else {
            let pause_ms = now.0.saturating_sub(death.0).min(RETRY_MAX_MS);
            let retry = WallMs(now.max(death).0.saturating_add(pause_ms));
            tending.reminder = Some(rounded_up(&entry.storage_key, retry, LAST_STEP_MS));
            tending.unlists = true;
        }
        if tending.reminder == Some(entry.listed_at) { Tending::default() } else { tending }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::storage::schema;
    use crate::types::ids::{KeyspaceId, NodeId, PartitionId, RequestId};
    use crate::types::key::Key;
    use crate::types::value_kind::ValueKind;
    use crate::version::cas::outbox::Image;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload};
    use crate::version::restored;

    const NOW: WallMs = WallMs(1_800_000_000_000);
    const HOUR_MS: u64 = 3_600_000;

    fn storage_key(number: u16) -> Vec<u8> {
        let key = Key::new(number.to_string(), "").expect("a key");
        schema::record_key(PartitionId(number), KeyspaceId(1), &key)
    }

    fn value_until(expiry: WallMs) -> Record {
        Record::Lww(LwwVersion {
            stamp: Stamp::at(NOW),
            node: NodeId(1),
            payload: Payload::Value("value".into()),
            expires_at: Some(expiry),
            request: Some(RequestId(7)),
        })
    }

    #[test]
    fn a_few_reminders_lead_to_the_expiry_of_any_value() {
        for number in 0..2_000 {
            let expiry = WallMs(NOW.0 + u64::from(number).pow(3));
            let record = value_until(expiry);
            let storage_key = storage_key(number);
            let mut entry = DeadEntry { listed_at: reminder_at(&storage_key, expiry, NOW), storage_key };
            let mut reads = 0;
            let shrunk = loop {
                reads += 1;
                let tending = Tending::of(&entry, Some(&record), entry.listed_at, entry.listed_at);
                assert_eq!(tending.unlists, tending.shrunk.is_none());
                match tending.reminder {
                    Some(next) => entry.listed_at = next,
                    None => break tending.shrunk.expect("it has expired"),
                }
            };
            assert!(reads <= 8 && (expiry.0..expiry.0 + LAST_STEP_MS).contains(&entry.listed_at.0));
            assert!(!shrunk.has_value());
            assert_eq!((shrunk.digest(), shrunk.dead_since()), (record.digest(), Some(expiry)));
            assert_eq!(
                Tending::of(&entry, Some(&shrunk), entry.listed_at, entry.listed_at),
                Tending::default()
            );
        }
    }

    #[test]
    fn a_key_that_is_renewed_each_second_has_few_reminders() {
        let renewals = (NOW.0..NOW.0 + HOUR_MS).step_by(1_000);
        let reminder = |now| reminder_at(&storage_key(7), WallMs(now + HOUR_MS), WallMs(now));
        assert!(renewals.map(reminder).collect::<BTreeSet<_>>().len() <= 8);
    }

    #[test]
    fn the_entry_that_the_purge_needs_stays_when_it_is_read_early() {
        let expiry = WallMs(NOW.0 + HOUR_MS);
        let entry = DeadEntry { listed_at: expiry, storage_key: storage_key(7) };
        let tending = Tending::of(&entry, Some(&value_until(expiry)), NOW, NOW);
        assert!(
            !tending.unlists && tending.shrunk.is_none() && tending.reminder.is_some_and(|at| at < expiry)
        );
    }

    #[test]
    fn the_entry_of_an_expired_cas_value_is_put_off_by_a_minute_at_most() {
        let payload = Payload::Value("value".into());
        let image = Image { stamp: Stamp(1), payload, kind: ValueKind::Bytes, expires_at: Some(NOW) };
        let entry = DeadEntry { listed_at: NOW, storage_key: storage_key(7) };
        let now = WallMs(NOW.0 + HOUR_MS);
        let tending = Tending::of(&entry, Some(&restored::of_image(&image)), now, now);
        let wait_ms = tending.reminder.expect("a further try").0 - now.0;
        assert!(tending.unlists && tending.shrunk.is_none() && wait_ms < RETRY_MAX_MS + LAST_STEP_MS);
    }
}
