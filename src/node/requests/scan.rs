//! Runs scans: returns the records of a partition page by page, with a cursor that says where the next page
//! begins.
//!
//! A page is a read like a get. `r` home replicas answer, and their pages are merged up to the last key that
//! all of them cover. Differences are repaired before the reply. A scan of a whole keyspace goes through the
//! partitions in order.
//!
//! Caveats:
//! - Each page is consistent by itself, but the scan as a whole is no snapshot. It may miss writes that are
//!   made while it runs.
//! - Fallbacks are not asked. So a scan does not find a sloppy write before its hints are delivered.

use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Coordinator;
use super::cas::majority;
use super::context::context_of;
use super::read_driver::Repairs;
use super::readings::PageReading;
use crate::api::guard::Permitted;
use crate::api::requests::POSITION_CURSOR;
use crate::api::{LeftOut, ScanEntry, ScanPage, ScanRequest};
use crate::quorum::page::RecordPage;
use crate::replica::salvage::Skipped;
use crate::replica::scan::PageRequest;
use crate::ring::route::Route;
use crate::storage::schema;
use crate::types::error::{Failure, Invalid};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Position;
use crate::types::limits::{SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::WallMs;
use crate::version::codec;

/// The least number of records that are fetched after a first fetch has not filled the page. Most of them may be tombstones,
/// which are not returned.
const SCAN_FETCH_MIN: usize = 128;
const CURSOR_MARKER: u8 = b'S';
const CURSOR_VERSION: u8 = 1;

/// The position at which a scan continues. Clients can't look into it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Cursor {
    /// A hash of the request. It shows when a client uses the cursor for another scan.
    question: u32,
    partition: u16,
    /// The scan continues after this key. `None` means the beginning of the partition.
    after: Option<Vec<u8>>,
}

impl Cursor {
    fn encode(&self) -> Bytes {
        // This can't fail: a `Vec` has room for any cursor, and no field of a cursor refuses to be
        // serialized.
        let bytes = postcard::to_extend(self, vec![CURSOR_MARKER, CURSOR_VERSION]);
        bytes.expect("a Vec takes any cursor").into()
    }

    fn decode(bytes: &[u8], question: u32) -> Result<Cursor, Invalid> {
        let bad = |problem: &str| Invalid::new("cursor", format!("{problem} ({} bytes)", bytes.len()));
        if let [POSITION_CURSOR, high, low, slot @ ..] = bytes
            && slot.len() == 2
        {
            // All keys of a slot come after its two bytes.
            return Ok(Cursor {
                question,
                partition: u16::from_be_bytes([*high, *low]),
                after: Some(slot.to_vec()),
            });
        }
        let [CURSOR_MARKER, CURSOR_VERSION, body @ ..] = bytes else { return Err(bad("is not a cursor")) };
        let cursor: Cursor = match postcard::take_from_bytes(body) {
            Ok((cursor, [])) => cursor,
            _ => return Err(bad("is damaged")),
        };
        if cursor.question != question {
            return Err(bad("belongs to another scan"));
        }
        Ok(cursor)
    }
}

/// A hash of everything that decides which keys a scan returns. The id of the keyspace is part of it, because
/// another keyspace may get the same name later.
fn question(request: &ScanRequest, keyspace: KeyspaceId) -> u32 {
    let mut hasher = hash::Hasher::new();
    hasher.update(&keyspace.0.to_be_bytes());
    let key = request.partition_key.as_ref();
    let start = request.start.clone().unwrap_or_default();
    let end = request.end.clone().unwrap_or_default();
    for part in [request.keyspace.as_bytes(), key.map_or(&[][..], |k| k), &request.prefix, &start, &end] {
        hasher.update(&u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes()).update(part);
    }
    hasher.update(&[u8::from(request.reverse)]);
    u32::from_be_bytes(hasher.finish())
}

/// The range of storage keys, without their common prefix, that a scan of one partition key covers.
fn key_range(partition_key: &[u8], request: &ScanRequest) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    let base = schema::partition_key_prefix(partition_key);
    let full = |sort: &[u8]| [base.as_slice(), sort].concat();
    let mut from = full(&request.prefix);
    if let Some(start) = &request.start {
        from = from.max(full(start));
    }
    let mut to = schema::prefix_end(&full(&request.prefix));
    if let Some(end) = request.end.as_ref().map(|end| full(end)) {
        to = Some(to.map_or(end.clone(), |to| to.min(end)));
    }
    (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded))
}

/// The position of a scan in progress, and the records that it has found.
struct Progress {
    partition: PartitionId,
    last: PartitionId,
    after: Option<Vec<u8>>,
    entries: Vec<ScanEntry>,
    left_out: Vec<LeftOut>,
    bytes: usize,
}

impl Progress {
    fn skip(&mut self, Skipped { record, has_range }: Skipped) {
        let partition = self.partition;
        self.left_out.extend(has_range.then_some(LeftOut { partition, key: None }));
        if let Some(suffix) = record {
            self.left_out.push(LeftOut { partition, key: schema::split_suffix(&suffix) });
            self.bytes += suffix.len();
            self.after = Some(suffix);
        }
    }
}

impl Coordinator {
    /// Returns the next page of a scan. It begins at the cursor of the request, and ends when the page is
    /// full, when the limit is reached, or at the end of the scan.
    pub async fn scan_page(self: &Arc<Self>, request: Permitted<ScanRequest>) -> Result<ScanPage, Failure> {
        let (request, permit) = request.into_parts();
        let mut route =
            self.route(permit, &request.keyspace, request.partition_key.as_deref().unwrap_or_default())?;
        route.r(request.r)?;
        let question = question(&request, route.keyspace.id);
        let mut progress = self.begin(&request, &route, question)?;
        let deadline = self.clock.mono() + request.timeout;
        let most = request.limit.unwrap_or(u64::MAX).min(SCAN_PAGE_ITEMS as u64);
        let most = usize::try_from(most).unwrap_or(SCAN_PAGE_ITEMS);
        // After a quarter of the time the page is returned, even if it is empty. So a scan over many
        // tombstones or empty partitions makes progress with each request, instead of starting again after a
        // timeout.
        let send_at = self.clock.mono() + request.timeout / 4;
        let mut items = most;
        loop {
            let (page, skipped) =
                match self.partition_page(&request, &route, &progress, items, deadline).await {
                    Err(failure) if Self::may_read_again(&failure) => {
                        // The owners of this partition have changed. The page is read again from the new ones.
                        let at = route.in_partition(progress.partition);
                        let knows = failure.silent.first().copied();
                        let newer = self.newer_route(&at, knows, deadline).await.ok_or(failure)?;
                        route = Route { map: newer.map, keyspace: newer.keyspace, ..route };
                        continue;
                    }
                    page => page?,
                };
            progress.skip(skipped);
            let (more, cut) = self.take(&mut progress, page, most, &route);
            let at_end = !more && !cut && progress.partition == progress.last;
            if at_end {
                return Ok(ScanPage { entries: progress.entries, left_out: progress.left_out, cursor: None });
            }
            if !more && !cut {
                assert!(
                    progress.partition < progress.last,
                    "a scan goes on after its last partition, and never ends"
                );
                progress.partition = PartitionId(progress.partition.0 + 1);
                progress.after = None;
            }
            let full = progress.entries.len().max(progress.left_out.len()) >= most
                || progress.bytes >= SCAN_PAGE_BYTES;
            if full || self.clock.mono() >= send_at {
                let Progress { partition, after, entries, left_out, .. } = progress;
                let cursor = Cursor { question, partition: partition.0, after };
                return Ok(ScanPage { entries, left_out, cursor: Some(cursor.encode()) });
            }
            items = (most - progress.entries.len()).max(SCAN_FETCH_MIN);
        }
    }

    fn begin(&self, request: &ScanRequest, route: &Route, question: u32) -> Result<Progress, Failure> {
        let last_partition = route.map.partitions.count() - 1;
        let (first, last) = match request.partition_key {
            Some(_) => (route.partition, route.partition),
            None => (PartitionId(0), PartitionId(u16::try_from(last_partition).unwrap_or(u16::MAX))),
        };
        let mut progress = Progress {
            partition: first,
            last,
            after: None,
            entries: Vec::new(),
            left_out: Vec::new(),
            bytes: 0,
        };
        if !request.cursor.is_empty() {
            let cursor = Cursor::decode(&request.cursor, question)?;
            // Anyone can make a cursor. One that began outside the range would read the keys of other users.
            let range = request.partition_key.as_ref().map(|key| key_range(key, request));
            let is_outside =
                range.zip(cursor.after.as_ref()).is_some_and(|(range, after)| !range.contains(after));
            if is_outside || !(first.0..=last.0).contains(&cursor.partition) {
                return Err(Invalid::new("cursor", "points outside the scan").into());
            }
            progress.partition = PartitionId(cursor.partition);
            progress.after = cursor.after;
        }
        Ok(progress)
    }

    async fn partition_page(
        self: &Arc<Self>,
        request: &ScanRequest,
        route: &Route,
        progress: &Progress,
        items: usize,
        deadline: crate::types::time::Mono,
    ) -> Result<(RecordPage, Skipped), Failure> {
        let (mut from, mut to) = match &request.partition_key {
            Some(key) => key_range(key, request),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        if let Some(after) = progress.after.clone() {
            *(if request.reverse { &mut to } else { &mut from }) = Bound::Excluded(after);
        }
        let at = route.in_partition(progress.partition);
        let page = PageRequest {
            partition: progress.partition,
            keyspace: route.keyspace.id,
            from,
            to,
            reverse: request.reverse,
            // One record more than needed shows whether there is another page.
            items: items + 1,
        };
        let skipped =
            (request.skip_damaged && at.homes[..] == [self.me]).then(Arc::<Mutex<Skipped>>::default);
        let reading = PageReading { request: page, owners: at.owners(), skipped: skipped.clone() };
        let page = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => {
                let plan = self.read_plan(&at, request.r, 0, &[], deadline)?;
                self.read_records(plan, reading, Repairs::AsConfigured).await?.answer
            }
            Conflicts::Cas => {
                majority(&at, "r", request.r, None)?;
                let plan = self.read_plan(&at, Some(Level::Quorum), 0, &[], deadline)?;
                let merged = self.read_records(plan, reading, Repairs::Never).await?.answer;
                self.settle_page(&at, merged, deadline).await?
            }
        };
        Ok((page, skipped.map(|noted| noted.lock().clone()).unwrap_or_default()))
    }

    /// Adds the live records of `page` to the entries. Returns whether the partition has more records, and
    /// whether some records of the page were left for the next one.
    fn take(&self, progress: &mut Progress, page: RecordPage, most: usize, route: &Route) -> (bool, bool) {
        let now = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => self.clock.wall(),
            // The page is settled, and only the coordinator of a key may let its value expire.
            Conflicts::Cas => WallMs(0),
        };
        let records: Vec<_> = match page.reverse {
            true => page.entries.into_iter().rev().collect(),
            false => page.entries.into_iter().collect(),
        };
        for (suffix, record) in records {
            if progress.entries.len() >= most {
                return (page.more, true);
            }
            progress.after = Some(suffix.clone());
            progress.entries.extend(entry(&suffix, &record, now, route, &mut progress.bytes));
        }
        (page.more, false)
    }
}

/// The live values of a record with their key; `None` if the record is deleted or expired.
fn entry(
    suffix: &[u8],
    record: &crate::version::record::Record,
    now: WallMs,
    route: &Route,
    bytes: &mut usize,
) -> Option<ScanEntry> {
    let siblings = record.live(now);
    let key = schema::split_suffix(suffix)?;
    if siblings.is_empty() {
        return None;
    }
    let position = Position::of(&route.keyspace.name, key.partition_key());
    let context = context_of(record, codec::key_tag(position, key.sort_key()));
    *bytes += key.bytes() + record.payload_bytes();
    Some(ScanEntry { key, siblings, context })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(prefix: &'static str, start: Option<&'static str>, end: Option<&'static str>) -> ScanRequest {
        ScanRequest {
            keyspace: "default".into(),
            partition_key: Some(Bytes::from_static(b"k")),
            prefix: prefix.into(),
            start: start.map(Bytes::from),
            end: end.map(Bytes::from),
            limit: None,
            reverse: false,
            skip_damaged: false,
            cursor: Bytes::new(),
            r: None,
            timeout: std::time::Duration::from_secs(1),
        }
    }

    fn covers(request: &ScanRequest, sort: &str) -> bool {
        let key = crate::types::key::Key::new(&b"k"[..], sort.as_bytes().to_vec()).expect("a valid key");
        let (from, to) = key_range(b"k", request);
        std::ops::RangeBounds::contains(&(from, to), &schema::record_suffix(&key))
    }

    #[test]
    fn a_range_is_prefix_and_start_and_end_together() {
        assert!(covers(&request("", None, None), ""));
        assert!(covers(&request("", None, None), "\u{10ffff}"));
        let narrow = request("b", Some("ba"), Some("bc"));
        for (sort, inside) in [("b", false), ("ba", true), ("bb", true), ("bc", false), ("c", false)] {
            assert_eq!(covers(&narrow, sort), inside, "{sort}");
        }
        let outside = request("b", Some("c"), None);
        assert!(!covers(&outside, "b") && !covers(&outside, "c"));
    }

    #[test]
    fn a_cursor_is_of_one_question() {
        let cursor = Cursor { question: 7, partition: 3, after: Some(vec![1]) };
        assert_eq!(Cursor::decode(&cursor.encode(), 7), Ok(cursor.clone()));
        for (bytes, question) in [(&cursor.encode()[..], 8), (&b"junk"[..], 7), (&cursor.encode()[..3], 7)] {
            assert_eq!(Cursor::decode(bytes, question).expect_err("refused").field, "cursor");
        }
        let of = |request: &ScanRequest, keyspace| question(request, KeyspaceId(keyspace));
        assert_ne!(of(&request("a", None, None), 1), of(&request("", Some("a"), None), 1));
        assert_ne!(
            of(&request("a", None, None), 1),
            of(&request("a", None, None), 2),
            "another keyspace has another hash"
        );
    }
}
