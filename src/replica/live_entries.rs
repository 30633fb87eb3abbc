//! Lists the entries of an index without those whose values have expired on this node (rule 12 of `src/quorum/query.rs`).
//!
//! The entry of an expired value stays in the index until its record is purged, which takes hours. If it were listed,
//! the query would need a quorum read to discard it. Checking the record here needs only one local read.
//!
//! Most listings contain no expired value, so at first only a sample of the entries is checked. After the first expired
//! value, every entry is checked. Runs of expired entries are remembered (`dead_spans.rs`), so the next listing skips them.

use super::dead_spans::Dead;
use super::dead_walk::SharedSpans;
use super::index::{self, ListEntries, Unlisted};
use super::stored;
use crate::quorum::omission::{DeadBy, valueless_from};
use crate::ring::partition::Partitions;
use crate::storage::{Storage, schema};
use crate::types::index::Index;
use crate::types::key::Position;
use crate::types::limits::{DEAD_SPAN_ROWS, QUERY_GETS, QUERY_LISTED_BYTES};
use crate::types::time::WallMs;
use crate::version::entries::key_of;

/// Until an expired value is found, one of this many entries is checked.
const SAMPLE: usize = 16;

/// Lists the entries of one index, and looks up their records to leave out the expired ones.
#[derive(Debug, Clone, Copy)]
pub struct LiveEntries<'a> {
    pub partitions: Partitions,
    /// The name of the keyspace.
    pub keyspace: &'a str,
    pub index: &'a Index,
    /// Values that have expired by this time are left out. It must not be later than the clock of any coordinator,
    /// or a query would miss a value that a get still returns.
    pub now: WallMs,
    pub spans: &'a SharedSpans,
}

impl LiveEntries<'_> {
    /// Returns the entries and whether more may follow, like [`ListEntries::read`], but skips those found expired.
    ///
    /// If it `is_late` at an expired entry, or has enough for a page, it adds that entry and stops. That
    /// entry lets the cursor of the query advance even if all the checked ones had expired.
    pub fn list(
        &self,
        storage: &dyn Storage,
        request: &ListEntries,
        is_late: &dyn Fn() -> bool,
    ) -> Result<(Vec<Vec<u8>>, bool), Unlisted> {
        let span = request.span(storage, self.partitions)?;
        let mut walk = self.spans.walk(span, request.reverse, DeadBy::time(self.now));
        // The other entries only stand in for stale ones, which is not worth a long search.
        let needed = usize::from(request.most).saturating_sub(QUERY_GETS).max(1);
        let mut listed = Vec::new();
        let mut listed_bytes = 0;
        let mut has_met_expired = false;
        let mut is_full = false;
        loop {
            let has_skipped = walk.skip(u64::MAX).rows > 0;
            let Some(stretch) = walk.begin() else { return Ok((listed, false)) };
            // Among expired entries a stretch ends when a small span is full.
            let most =
                u64::from(request.most).min(if has_met_expired { DEAD_SPAN_ROWS[0] } else { u64::MAX });
            let (entries, more) = request.read_in(storage, &stretch, most as usize)?;
            // A lone entry costs at most one get if it has expired, while its check would cost each replica a read.
            let is_sampled = entries.len() > 1 || more || has_skipped;
            // Values that have expired lately usually stand next to a span.
            let before_span = if !more && walk.leads_to_span() { entries.last() } else { None };
            let sample = entries.iter().step_by(SAMPLE).take(if is_sampled { usize::MAX } else { 0 });
            has_met_expired = has_met_expired
                || sample.chain(before_span).any(|entry| self.expired(storage, request, entry).is_some());
            let mut is_complete = !more;
            for entry in entries {
                if is_full {
                    walk.end(false);
                    return Ok((listed, true));
                }
                let dead = if has_met_expired { self.expired(storage, request, &entry) } else { None };
                let goes_on = walk.pass(&index::key_of(request.id, &entry), dead);
                let is_last = dead.is_some() && (listed.len() >= needed || is_late());
                if dead.is_none() || is_last {
                    listed_bytes += entry.len();
                    listed.push(entry);
                }
                is_full = is_last
                    || listed.len() >= request.most.max(1).into()
                    || listed_bytes >= QUERY_LISTED_BYTES;
                if !goes_on {
                    is_complete = false;
                    break;
                }
            }
            walk.end(is_complete);
            if is_full && more {
                return Ok((listed, true));
            }
        }
    }

    /// `None` if the local record of this entry has a live value. The same if the record is missing or can't be
    /// read, because other nodes may have a live value.
    fn expired(&self, storage: &dyn Storage, request: &ListEntries, entry: &[u8]) -> Option<Dead> {
        let key = key_of(self.index, entry)?;
        let partition = self.partitions.of(Position::of(self.keyspace, key.partition_key()));
        let storage_key = schema::record_key(partition, request.keyspace, &key);
        let found = stored::load(storage, &storage_key).ok()??;
        let from = valueless_from(&found.record).filter(|from| *from <= self.now)?;
        // Listings are united and not compared, so they need no sum.
        Some(Dead { rows: 1, sum: 0, from })
    }
}
