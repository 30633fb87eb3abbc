//! Runs scans: returns the records of a partition page by page, with a cursor that says where the next page
//! begins.
//!
//! A page is a read like a get. The coordinator reads its own page, and the other replicas usually confirm it by a hash. Otherwise
//! the pages of `r` home replicas are merged up to the last key that all of them cover, and differences are repaired before the reply.
//! The replicas leave out deleted and expired rows as long as they have the same ones (`src/quorum/omission.rs`).
//!
//! A scan of a whole keyspace goes through the partitions in order. While they are small, it reads several at a time.
//!
//! Caveats:
//! - Each page is consistent by itself, but the scan as a whole is no snapshot. It may miss writes that are
//!   made while it runs.
//! - Only a sloppy scan of one partition key asks fallbacks, as a get does. A scan of the whole keyspace feeds dumps and copies, so it
//!   fails instead of returning a part.
//! - A fallback leaves out no dead rows. If a home replica does, the page is disputed, and is read again with all rows.

use std::ops::{Bound, RangeBounds as _};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Coordinator;
use super::cas::majority;
use super::read_driver::Repairs;
use super::readings::PageReading;
use super::rows::Rows;
use crate::api::guard::Permitted;
use crate::api::requests::POSITION_CURSOR;
use crate::api::{LeftOut, ScanEntry, ScanPage, ScanRequest};
use crate::quorum::omission::{DeadBy, Stride};
use crate::quorum::page::RecordPage;
use crate::quorum::read::{Done, Plan};
use crate::replica::salvage::Skipped;
use crate::replica::scan::PageRequest;
use crate::ring::route::Route;
use crate::storage::schema;
use crate::types::error::{Failure, Invalid};
use crate::types::hash;
use crate::types::ids::{KeyspaceId, Nodes, PartitionId};
use crate::types::limits::{HEDGE_AFTER, SCAN_PAGE_BYTES, SCAN_PAGE_ITEMS};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::{Mono, WallMs};

/// The most partitions that one scan reads at a time. Each may bring a whole page.
const PARTITIONS_AT_ONCE: usize = 16;
/// The same if some replicas are far away. A round trip then costs more than the pages that are read in vain.
const DISTANT_PARTITIONS_AT_ONCE: usize = 64;
/// Such a scan reads up to this many partitions for each one that has ended.
const DISTANT_GROWTH: usize = 16;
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
    after: Option<Bytes>,
    entries: Vec<ScanEntry>,
    /// The most entries that the page may get.
    most: usize,
    left_out: Vec<LeftOut>,
    /// The keys and values of all records so far. Dead ones count too, because they stay in memory with the live ones.
    bytes: usize,
    /// How many partitions were read to their end for this page.
    finished: usize,
    /// Whether a fallback has answered for any part of the page.
    sloppy: bool,
}

/// What the reads of one round trip have in common.
struct Fetch {
    stride: Stride,
    /// How many rows the client's page lacks.
    wanted: usize,
    /// The time by which values count as expired.
    now: WallMs,
}

/// The result of reading one page of a partition.
struct Fetched {
    page: RecordPage,
    skipped: Skipped,
    /// The other home replicas, in the order in which they were asked.
    others: Nodes,
    sloppy: bool,
}

/// Where a scan is after a page of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reached {
    Middle,
    NextPartition,
    End,
}

impl Progress {
    fn skip(&mut self, Skipped { record, has_range }: Skipped) {
        let partition = self.partition;
        self.left_out.extend(has_range.then_some(LeftOut { partition, key: None }));
        if let Some(suffix) = record {
            self.left_out.push(LeftOut { partition, key: schema::split_suffix(&suffix) });
            self.bytes += suffix.len();
            self.after = Some(suffix.into());
        }
    }

    /// Adds the live records of a page of the present partition, as far as there is room.
    fn take(&mut self, page: &RecordPage, rows: &mut Rows<'_>, now: WallMs) -> Reached {
        self.entries.reserve(page.entries.len().min(self.most - self.entries.len()));
        for (suffix, record) in page.entries.iter() {
            if self.entries.len() >= self.most {
                return Reached::Middle;
            }
            self.after = Some(suffix.clone());
            let entry = rows.entry(suffix, record, now);
            self.bytes +=
                entry.as_ref().map_or(suffix.len(), |entry| entry.key.bytes()) + record.payload_bytes();
            self.entries.extend(entry);
        }
        if page.more {
            return Reached::Middle;
        }
        if self.partition >= self.last {
            return Reached::End;
        }
        self.partition = PartitionId(self.partition.0 + 1);
        self.after = None;
        self.finished += 1;
        Reached::NextPartition
    }

    fn is_full(&self) -> bool {
        self.entries.len().max(self.left_out.len()) >= self.most || self.bytes >= SCAN_PAGE_BYTES
    }

    /// The partitions to read next, each with the key after which it begins. They are as many as will probably fit into the page,
    /// but no more than have ended so far. So little is read in vain if the next one is large.
    fn next_reads(&self, is_distant: bool) -> impl Iterator<Item = (PartitionId, Option<Bytes>)> + use<> {
        let fitting = |used: usize, most: usize| self.finished * most.saturating_sub(used) / used.max(1);
        let fitting = fitting(self.entries.len(), self.most).min(fitting(self.bytes, SCAN_PAGE_BYTES));
        let count = match is_distant {
            true => fitting.min(DISTANT_GROWTH * self.finished).clamp(1, DISTANT_PARTITIONS_AT_ONCE),
            false => fitting.min(self.finished).clamp(1, PARTITIONS_AT_ONCE),
        };
        let mut after = self.after.clone();
        (self.partition.0..=self.last.0).take(count).map(move |number| (PartitionId(number), after.take()))
    }

    /// `question` is given unless the scan has ended.
    fn into_page(self, question: Option<u32>) -> ScanPage {
        let Progress { partition, after, entries, left_out, sloppy, .. } = self;
        let cursor =
            |question| Cursor { question, partition: partition.0, after: after.map(Vec::from) }.encode();
        ScanPage { entries, left_out, cursor: question.map(cursor), sloppy }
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
        // After a quarter of the time the page is returned, even if it is empty. So a scan over many
        // tombstones or empty partitions makes progress with each request, instead of starting again after a
        // timeout.
        let send_at = self.clock.mono() + request.timeout / 4;
        let is_distant = !self.links.distances().farthest(&route.homes).is_zero();
        let mut stride = Stride::default();
        let mut rows = Rows::new(&request.keyspace);
        loop {
            let asked = route.clone();
            let now = self.expired_by(&route);
            let fetch =
                &Fetch { stride: stride.clone(), wanted: progress.most - progress.entries.len(), now };
            let read =
                |(partition, after)| self.partition_page(&request, &asked, partition, after, fetch, deadline);
            let mut pages: FuturesOrdered<_> = progress.next_reads(is_distant).map(read).collect();
            while let Some(page) = pages.next().await {
                let Fetched { page, skipped, others, sloppy } = match page {
                    Err(failure) if Self::may_read_again(&failure) => {
                        // The owners of this partition have changed. The page is read again from the new ones.
                        let at = route.in_partition(progress.partition);
                        let knows = failure.silent.first().copied();
                        let newer = self.newer_route(&at, knows, deadline).await.ok_or(failure)?;
                        route = Route { map: newer.map, keyspace: newer.keyspace, ..route };
                        break;
                    }
                    page => page?,
                };
                if page.is_disputed {
                    stride.disputed(page.omitted, others, self.clock.mono() >= send_at);
                    break;
                }
                progress.sloppy |= sloppy;
                progress.skip(skipped);
                let reached = progress.take(&page, &mut rows, now);
                if reached == Reached::End {
                    return Ok(progress.into_page(None));
                }
                if progress.is_full() || self.clock.mono() >= send_at {
                    return Ok(progress.into_page(Some(question)));
                }
                stride.merged(page.omitted, page.more);
                if reached == Reached::Middle {
                    break;
                }
            }
        }
    }

    /// The time by which the values of a page count as expired.
    fn expired_by(&self, route: &Route) -> WallMs {
        match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => self.clock.wall(),
            // The page is settled, and only the coordinator of a key may let its value expire.
            Conflicts::Cas => WallMs(0),
        }
    }

    fn begin(&self, request: &ScanRequest, route: &Route, question: u32) -> Result<Progress, Failure> {
        let last_partition = route.map.partitions.count() - 1;
        let (first, last, after) = match (&request.partition_key, &request.segment) {
            (Some(_), _) => (route.partition, route.partition, None),
            (None, Some(segment)) => (segment.first, segment.last, segment.after.as_ref()),
            (None, None) => {
                (PartitionId(0), PartitionId(u16::try_from(last_partition).unwrap_or(u16::MAX)), None)
            }
        };
        let most = request.limit.unwrap_or(u64::MAX).min(SCAN_PAGE_ITEMS as u64);
        let mut progress = Progress {
            most: usize::try_from(most).unwrap_or(SCAN_PAGE_ITEMS),
            finished: 0,
            partition: first,
            last,
            after: after.map(|key| schema::record_suffix(key).into()),
            entries: Vec::new(),
            left_out: Vec::new(),
            bytes: 0,
            sloppy: false,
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
            progress.after = cursor.after.map(Bytes::from);
        }
        Ok(progress)
    }

    async fn partition_page(
        self: &Arc<Self>,
        request: &ScanRequest,
        route: &Route,
        partition: PartitionId,
        after: Option<Bytes>,
        Fetch { stride, wanted, now }: &Fetch,
        deadline: Mono,
    ) -> Result<Fetched, Failure> {
        let (mut from, mut to) = match &request.partition_key {
            Some(key) => key_range(key, request),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        if let Some(after) = after {
            *(if request.reverse { &mut to } else { &mut from }) = Bound::Excluded(after.into());
        }
        let at = route.in_partition(partition);
        let page = PageRequest {
            partition,
            keyspace: route.keyspace.id,
            from,
            to,
            reverse: request.reverse,
            // One record more than needed shows whether there is another page.
            items: stride.items(*wanted) + 1,
        };
        let skipped =
            (request.skip_damaged && at.homes[..] == [self.me]).then(Arc::<Mutex<Skipped>>::default);
        let compares_leaves = route.keyspace.conflicts != Conflicts::Cas;
        let by = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => DeadBy::time(*now),
            Conflicts::Cas => DeadBy { now: *now, epoch: at.owners().epoch },
        };
        let omission = if skipped.is_none() { stride.omission(by) } else { None };
        let fallbacks = match request.partition_key {
            Some(_) => self.fallbacks(&at, request.sloppy),
            None => Vec::new(),
        };
        let reading = PageReading {
            request: page,
            owners: at.owners(),
            compares_leaves,
            omission,
            skipped: skipped.clone(),
            own_hints: fallbacks.contains(&self.me).then(|| self.hints.clone()),
            fallbacks,
        };
        let (r, repairs) = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => (request.r, Repairs::AsConfigured),
            Conflicts::Cas => majority(&at, "r", request.r, request.sloppy)
                .map(|_| (Some(Level::Quorum), Repairs::Never))?,
        };
        // The usual time of a get says nothing about a page.
        let hedge_after = HEDGE_AFTER + 2 * self.links.distances().farthest(&at.homes);
        let mut plan = Plan { hedge_after, ..self.read_plan(&at, r, 0, &[], deadline)? };
        let own = usize::from(plan.candidates.first() == Some(&self.me));
        stride.arrange(&mut plan.candidates[own..]);
        let others = Nodes::from_slice(&plan.candidates[own..]);
        // The fallbacks come last, however the home replicas were arranged.
        plan.candidates.extend_from_slice(&reading.fallbacks);
        let Done { answer: merged, sloppy, .. } = self.read_records(plan, reading, repairs).await?;
        let page = match route.keyspace.conflicts {
            Conflicts::Lww | Conflicts::Siblings => merged,
            Conflicts::Cas => self.settle_page(&at, merged, deadline).await?,
        };
        let skipped = skipped.map(|noted| noted.lock().clone()).unwrap_or_default();
        Ok(Fetched { page, skipped, others, sloppy })
    }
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
            segment: None,
            r: None,
            sloppy: None,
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
    fn several_partitions_are_read_at_a_time_only_while_they_are_small() {
        let count = |partition, finished, bytes| {
            let (entries, left_out) = (Vec::new(), Vec::new());
            let (partition, last) = (PartitionId(partition), PartitionId(255));
            Progress {
                partition,
                last,
                after: None,
                entries,
                most: 100,
                left_out,
                bytes,
                finished,
                sloppy: false,
            }
            .next_reads(false)
            .count()
        };
        assert_eq!(
            [0, 1, 2, 7, 99].map(|finished| count(100, finished, 0)),
            [1, 1, 2, 7, PARTITIONS_AT_ONCE]
        );
        assert_eq!(count(253, 99, 0), 3, "the keyspace ends");
        assert_eq!(count(100, 8, SCAN_PAGE_BYTES / 5 * 4), 2, "only a fifth of the page is free");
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
