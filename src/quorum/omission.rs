//! Lets a scan pass many dead rows in one round trip. A *dead* row is a tombstone or an expired value that is not purged yet.
//!
//! The coordinator allows the replicas an [`Omission`]. Each leaves the dead rows out of its page, and names only their number and the
//! sum of their fingerprints. A replica remembers these sums (`src/replica/dead_spans.rs`), so a repeated scan does not read the rows.
//!
//! | | rule | without it |
//! | --- | --- | --- |
//! | 1 | Pages are merged only if all have left out the same records. Otherwise they are *disputed*, and the scan reads again | the stale value of one replica is returned, or a delete that one replica has is not written back |
//! | 2 | A value is dead only by the coordinator's time, which is part of the request | a replica whose clock is ahead hides a live row |
//! | 3 | A `cas` record is dead only if it is a tombstone without a hold or an outbox, and a vote of the present epoch | an undecided delete or an undecided expiry is told |
//! | 4 | A page that may leave out no more has the next dead row as its last entry | the cursor can't advance |
//! | 5 | The first dispute asks another replica. After that the scan keeps to the same replicas | one replica that differs makes each scan search, or the search loses the difference and never repairs it |
//! | 6 | Further disputes lower the limit of the omission, down to a page with all records. That page repairs the difference | the scan never ends |
//!
//! [`Stride`] keeps rules 5 and 6, and chooses the limits.
//!
//! Caveat: dead rows are read each time if only a few of them stand together between live ones.

use crate::types::ids::{MapVersion, NodeId, Nodes};
use crate::types::limits::{SCAN_DEAD_READS, SCAN_FETCH_MIN, SCAN_PAGE_ITEMS};
use crate::types::time::WallMs;
use crate::version::record::Record;

/// The limit of an omission grows and shrinks by this factor while a scan looks for a difference.
const SEARCH_FACTOR: u64 = 4;

/// The time from which on a record has no value for readers. `None` if that time never comes, or if the key has a hold or an outbox.
pub fn valueless_from(record: &Record) -> Option<WallMs> {
    record.dead_since()?;
    record.values(WallMs(0)).iter().try_fold(WallMs(0), |latest, live| Some(latest.max(live.expires_at?)))
}

/// Decides which records are dead (rules 2 and 3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadBy {
    pub now: WallMs,
    /// The epoch of the owners for `cas` records, and 0 for all others.
    pub epoch: MapVersion,
}

impl DeadBy {
    /// For records whose death needs no votes.
    pub fn time(now: WallMs) -> DeadBy {
        DeadBy { now, epoch: MapVersion(0) }
    }

    /// The earliest time by which a scan may leave out the record. `None` if this scan may not.
    pub fn dead_from(self, record: &Record) -> Option<WallMs> {
        let may_die = match record {
            Record::Lww(_) | Record::Siblings(_) => true,
            Record::Cas(version) => version.is_vote_in(self.epoch) && version.register.expires_at.is_none(),
        };
        if may_die { valueless_from(record).filter(|from| *from <= self.now) } else { None }
    }
}

/// Which dead rows a page may leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Omission {
    pub by: DeadBy,
    /// The most rows.
    pub most: u64,
    /// The most of them that the replica reads from its storage. A large one counts several times.
    pub reads: u64,
}

/// The dead rows that a page has left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Omitted {
    pub rows: u64,
    /// The sum of their fingerprints.
    pub sum: u128,
    /// Whether the page has ended because [`Omission::reads`] was used up.
    pub is_out_of_reads: bool,
}

/// How far the next read of a scan may go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stride {
    /// The least number of records to fetch.
    fetch: usize,
    most: u64,
    reads: u64,
    /// How many pages were disputed since the omission last had no limit.
    disputes: u32,
    /// The order in which the other replicas are asked. It is empty until a page of this partition is disputed.
    others: Nodes,
}

impl Default for Stride {
    fn default() -> Stride {
        Stride {
            fetch: 0,
            most: u64::MAX,
            reads: *SCAN_DEAD_READS.start(),
            disputes: 0,
            others: Nodes::new(),
        }
    }
}

impl Stride {
    /// How many records to fetch for a page that lacks `wanted` rows.
    pub fn items(&self, wanted: usize) -> usize {
        wanted.max(self.fetch)
    }

    /// `None` if the next page must have all records.
    pub fn omission(&self, by: DeadBy) -> Option<Omission> {
        (self.most > 0).then_some(Omission { by, most: self.most, reads: self.reads })
    }

    /// Sorts the other replicas into the order in which they are asked.
    pub fn arrange(&self, others: &mut [NodeId]) {
        others.sort_by_key(|node| self.others.iter().position(|other| other == node).unwrap_or(usize::MAX));
    }

    /// A page was merged, and has not filled the client's page. `has_more` says whether its partition goes on.
    pub fn merged(&mut self, omitted: Omitted, has_more: bool) {
        self.count_reads(omitted);
        let fetch = if has_more { self.fetch * 2 } else { self.fetch };
        self.fetch = fetch.clamp(SCAN_FETCH_MIN, SCAN_PAGE_ITEMS);
        if !has_more {
            self.others.clear();
        }
        if self.disputes <= 2 || !has_more {
            (self.most, self.disputes) = (u64::MAX, 0);
        } else {
            self.most = self.most.max(SCAN_FETCH_MIN as u64).saturating_mul(SEARCH_FACTOR);
        }
    }

    /// A page was disputed, for which the `others` were asked in this order. `least` is what the replica with the fewest dead rows has
    /// left out. A scan that `is_late` has no time to look for the difference.
    pub fn disputed(&mut self, least: Omitted, others: Nodes, is_late: bool) {
        self.others = others;
        let reads = self.reads;
        self.count_reads(least);
        // A replica that knows fewer spans than the others goes on from those that it has just found.
        if self.reads > reads && !is_late {
            return;
        }
        self.disputes = self.disputes.saturating_add(1);
        let most = match self.disputes {
            // Usually a delete or a purge was under way, or only one replica has missed it.
            1 => {
                let first = self.others.len().min(1);
                self.others.rotate_left(first);
                self.most
            }
            // The replicas may agree up to the latest deletes.
            2 => least.rows,
            // Otherwise the difference is usually at the front, where the oldest tombstones of a queue are being purged.
            3 => 0,
            _ => self.most.min(least.rows) / SEARCH_FACTOR,
        };
        self.most = if is_late || most < SCAN_FETCH_MIN as u64 { 0 } else { most };
        if self.most == 0 {
            self.fetch = self.fetch.max(SCAN_FETCH_MIN);
        }
    }

    /// The limit doubles only when it was used up. So a read takes about as long as all earlier ones together, and not much longer.
    fn count_reads(&mut self, omitted: Omitted) {
        if omitted.is_out_of_reads {
            self.reads = (self.reads * 2).min(*SCAN_DEAD_READS.end());
        }
    }
}
