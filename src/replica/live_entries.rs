//! Lists the entries of an index without those whose values have expired on this node (rule 12 of `src/quorum/query.rs`).
//!
//! The entry of an expired value stays in the index until its record is purged, which takes hours. If it were listed,
//! the query would need a quorum read to discard it. Checking the record here needs only one local read.
//!
//! Most listings contain no expired value, so at first only a sample of the entries is checked. After the first expired
//! value, every entry is checked.

use super::index::{ListEntries, Unlisted};
use super::stored;
use crate::ring::partition::Partitions;
use crate::storage::span::successor;
use crate::storage::{Storage, schema};
use crate::types::index::Index;
use crate::types::key::Position;
use crate::types::limits::{QUERY_CHECKED, QUERY_CHECKED_BYTES, QUERY_LISTED_BYTES};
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
}

/// How many records a listing has read, and the bytes of their values.
#[derive(Default)]
struct Checked {
    records: usize,
    bytes: usize,
}

impl LiveEntries<'_> {
    /// Returns the entries and whether more may follow, like [`ListEntries::read`], but skips those found expired.
    ///
    /// After [`QUERY_CHECKED`] records or [`QUERY_CHECKED_BYTES`], it adds the next entry unchecked and stops. That
    /// entry lets the cursor of the query advance even if all the checked ones had expired.
    pub fn list(
        &self,
        storage: &dyn Storage,
        request: &ListEntries,
    ) -> Result<(Vec<Vec<u8>>, bool), Unlisted> {
        let mut rest = request.clone();
        let mut listed = Vec::new();
        let mut listed_bytes = 0;
        let mut checked = Checked::default();
        let mut has_met_expired = false;
        loop {
            let (entries, more) = rest.read(storage, self.partitions)?;
            match entries.last() {
                Some(last) if rest.reverse => rest.range.end.clone_from(last),
                Some(last) => rest.range.start = successor(last),
                None => {}
            }
            let is_full = |count: usize, bytes: usize| {
                count >= request.most.max(1).into() || bytes >= QUERY_LISTED_BYTES
            };
            // A lone entry costs at most one get if it has expired, while its check would cost each replica a read.
            let is_sampled = entries.len() > 1 || more;
            for (at, entry) in entries.into_iter().enumerate() {
                if is_full(listed.len(), listed_bytes) {
                    return Ok((listed, true));
                }
                if checked.records >= QUERY_CHECKED || checked.bytes >= QUERY_CHECKED_BYTES {
                    listed.push(entry);
                    return Ok((listed, true));
                }
                let is_checked = has_met_expired || (is_sampled && at % SAMPLE == 0);
                if is_checked && self.has_expired(storage, request, &entry, &mut checked) {
                    has_met_expired = true;
                } else {
                    listed_bytes += entry.len();
                    listed.push(entry);
                }
            }
            if !more || !has_met_expired || is_full(listed.len(), listed_bytes) {
                return Ok((listed, more));
            }
        }
    }

    /// Whether the local record of this entry has no live value. Returns `false` if the record is missing or can't be
    /// read, because other nodes may have a live value.
    fn has_expired(
        &self,
        storage: &dyn Storage,
        request: &ListEntries,
        entry: &[u8],
        checked: &mut Checked,
    ) -> bool {
        checked.records += 1;
        let Some(key) = key_of(self.index, entry) else { return false };
        let partition = self.partitions.of(Position::of(self.keyspace, key.partition_key()));
        let storage_key = schema::record_key(partition, request.keyspace, &key);
        let Ok(Some(found)) = stored::load(storage, &storage_key) else { return false };
        checked.bytes += found.record.payload_bytes();
        found.record.live(self.now).is_empty()
    }
}
