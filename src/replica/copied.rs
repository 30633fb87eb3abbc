//! Remembers which `lww` versions have lately arrived as copies, and not from their coordinators.
//!
//! A coordinator of a release below level 11 gives its version a new stamp when no majority can store the version with the
//! first one. For this it must know which replicas have stored the first one. A replica may have got it
//! from a read before the message of the coordinator arrived, and another write may have replaced it since. Such a
//! replica has stored the version, although it does not hold it any more.
//!
//! The list is only in memory, and has only versions of the last [`KEPT`]. No write takes longer.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use crate::types::time::Mono;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Record};

/// How long a copy is remembered.
const KEPT: Duration = Duration::from_secs(60);
/// The most copies that are remembered.
const MOST: usize = 100_000;

/// A version and the hash of its key.
type Copy = (u64, Stamp, u64);

fn copy(key: u64, version: &LwwVersion) -> Copy {
    (key, version.stamp, version.node.0)
}

/// The versions that have lately arrived as copies.
#[derive(Debug, Default)]
pub struct Copied {
    known: HashSet<Copy, foldhash::fast::FixedState>,
    in_order: VecDeque<(Mono, Copy)>,
}

impl Copied {
    /// Notes that a copy was stored. `key` is the hash of its key, and `newest` the greatest stamp that this node has seen.
    /// Versions that are older than a minute are left out, because their coordinators have finished.
    pub fn note(&mut self, now: Mono, key: u64, record: &Record, newest: Stamp) {
        let Record::Lww(version) = record else { return };
        if version.stamp.wall().0 + KEPT.as_millis() as u64 <= newest.wall().0 {
            return;
        }
        while let Some((at, oldest)) = self.in_order.front().copied()
            && (at + KEPT < now || self.in_order.len() >= MOST)
        {
            self.in_order.pop_front();
            self.known.remove(&oldest);
        }
        let copy = copy(key, version);
        if self.known.insert(copy) {
            self.in_order.push_back((now, copy));
        }
    }

    /// Whether this version was stored as a copy.
    pub fn has(&self, key: u64, record: &Record) -> bool {
        matches!(record, Record::Lww(version) if self.known.contains(&copy(key, version)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::NodeId;
    use crate::types::time::WallMs;
    use crate::version::record::Payload;

    fn record(ms: u64) -> Record {
        let payload = Payload::Tombstone;
        Record::Lww(LwwVersion {
            stamp: Stamp::at(WallMs(ms)),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        })
    }

    #[test]
    fn young_copies_are_remembered_for_a_minute() {
        let mut copied = Copied::default();
        let newest = Stamp::at(WallMs(100_000));
        copied.note(Mono(0), 7, &record(99_000), newest);
        copied.note(Mono(0), 7, &record(39_000), newest);
        assert!(copied.has(7, &record(99_000)));
        assert!(!copied.has(8, &record(99_000)), "another key");
        assert!(!copied.has(7, &record(39_000)), "its coordinator has finished");
        copied.note(Mono(0) + KEPT + KEPT, 7, &record(99_500), newest);
        assert!(!copied.has(7, &record(99_000)), "it is forgotten");
    }
}
