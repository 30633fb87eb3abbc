//! Bounds what reads and transactions store on a full disk.
//!
//! A read may have to store a version on a replica before it can answer, and even a transaction that only deletes needs a record
//! in the ledger. Both may use a share of the disk's reserve (`src/storage/space.rs`).
//!
//! The shares count bytes, and don't look at the free space. So they also work when another program has taken the reserve, for as
//! long as the commit log has room.
//!
//! Invariant: until the disk has room again or the node restarts, a share is exceeded by one record at most. That exception lets
//! a read succeed whose value is larger than the whole share.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::disk::DiskSpace;
use crate::types::limits::{DISK_RESERVE_BYTES, RESERVE_PART_FOR_LEDGER, RESERVE_PART_FOR_READS};

/// What a record needs the reserve for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Share {
    /// It has no new write, but spreads one that another replica has.
    Reads,
    /// It opens or decides a transaction.
    Ledger,
}

/// The bytes that each share has taken since the disk got full.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    reads: AtomicU64,
    ledger: AtomicU64,
}

impl Reserve {
    /// Takes room for a record. Returns false if the share is used up. `disk` is `None` if its size is not known.
    pub fn take(&self, share: Share, bytes: usize, disk: Option<DiskSpace>) -> bool {
        let (taken, part) = match share {
            Share::Reads => (&self.reads, RESERVE_PART_FOR_READS),
            Share::Ledger => (&self.ledger, RESERVE_PART_FOR_LEDGER),
        };
        let most = disk.map_or(DISK_RESERVE_BYTES, DiskSpace::reserve) / part;
        let add = |taken: u64| (taken < most).then_some(taken + bytes as u64);
        taken.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// Must be called while the disk has room, which shows that its reserve is free.
    pub fn renew(&self) {
        self.reads.store(0, Ordering::Relaxed);
        self.ledger.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_share_ends_at_its_own_bound_until_there_is_room() {
        let disk = Some(DiskSpace { size: 16_000, free: 0 });
        let reserve = Reserve::default();
        let records = |share, bytes| (0..100).filter(|_| reserve.take(share, bytes, disk)).count();
        assert_eq!((records(Share::Ledger, 25), records(Share::Reads, 25)), (5, 20));
        reserve.renew();
        assert_eq!((records(Share::Ledger, 25), records(Share::Reads, 9_000)), (5, 1));
    }
}
