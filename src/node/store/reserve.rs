//! Bounds what reads, transactions and histories store on a full disk.
//!
//! A read may have to store a version on a replica before it can answer, and even a transaction that only deletes needs a record
//! in the ledger. A history must seal a volume before it can drop it, and keeps the value that a delete removes. Each may use a share
//! of the disk's reserve (`src/storage/space.rs`).
//!
//! The shares count bytes, and don't look at the free space. So they also work when another program has taken the reserve, for as
//! long as the commit log has room.
//!
//! Invariant: until the disk has room again or the node restarts, a share is exceeded by one record at most. That exception lets
//! a read succeed whose value is larger than the whole share.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::disk::DiskSpace;
use crate::types::limits::{
    DISK_RESERVE_BYTES, RESERVE_PART_FOR_LEDGER, RESERVE_PART_FOR_OLD_VALUES, RESERVE_PART_FOR_READS,
    RESERVE_PART_FOR_SEALS,
};

/// What a record needs the reserve for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// It has no new write, but spreads one that another replica has.
    Reads,
    /// It opens or decides a transaction.
    Ledger,
    /// It moves a value into its outbox.
    OldValues,
    /// It is a page of a history without changes.
    Seals,
}

/// The bytes that each share has taken since the disk got full.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    reads: AtomicU64,
    ledger: AtomicU64,
    old_values: AtomicU64,
    seals: AtomicU64,
}

impl Reserve {
    fn taken(&self, share: Share) -> &AtomicU64 {
        match share {
            Share::Reads => &self.reads,
            Share::Ledger => &self.ledger,
            Share::OldValues => &self.old_values,
            Share::Seals => &self.seals,
        }
    }

    /// Whether a share can take another record. `disk` is `None` if its size is not known.
    pub fn has_room(&self, share: Share, disk: Option<DiskSpace>) -> bool {
        let part = match share {
            Share::Reads => RESERVE_PART_FOR_READS,
            Share::Ledger => RESERVE_PART_FOR_LEDGER,
            Share::OldValues => RESERVE_PART_FOR_OLD_VALUES,
            Share::Seals => RESERVE_PART_FOR_SEALS,
        };
        self.taken(share).load(Ordering::Relaxed) < disk.map_or(DISK_RESERVE_BYTES, DiskSpace::reserve) / part
    }

    /// Counts a record once it is written. Before that its job may run twice (`attempt.rs`).
    pub fn count(&self, share: Share, bytes: usize) {
        self.taken(share).fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Must be called while the disk has room, which shows that its reserve is free.
    pub fn renew(&self) {
        let Reserve { reads, ledger, old_values, seals } = self;
        for taken in [reads, ledger, old_values, seals] {
            taken.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_share_ends_at_its_own_bound_until_there_is_room() {
        let disk = Some(DiskSpace { size: 16_000, free: 0 });
        let reserve = Reserve::default();
        let records = |share, bytes| {
            let mut stored = 0;
            while reserve.has_room(share, disk) {
                reserve.count(share, bytes);
                stored += 1;
            }
            stored
        };
        assert_eq!((records(Share::Ledger, 25), records(Share::Reads, 25)), (5, 20));
        reserve.renew();
        assert_eq!((records(Share::Ledger, 25), records(Share::Reads, 9_000)), (5, 1));
    }
}
