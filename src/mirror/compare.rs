//! Compares two sites: scans the hashes of both side by side, while they serve.
//!
//! A key may differ only because the mirror has not copied it yet. So it is read again when both marks are later than the scan.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use super::end::{End, Note, keyed};
use super::error::{EndError as _, MirrorError};
use super::survey::Survey;
use crate::feed::linking::{Copies, are_equal, check_link, have_met};
use crate::proto;
use crate::ring::partition::Partitions;
use crate::storage::schema::record_suffix;
use crate::types::ids::PartitionId;
use crate::types::key::{Key, Position};
use crate::types::time::WallMs;
use crate::version::codec::decode_record;
use crate::version::record::Record;

/// The most differing keys that are collected before they are read again. Each takes a few hundred bytes.
const SUSPECTS_MAX: usize = 100_000;
/// The comparison stops after this many differences.
pub const DIFFERENCES_MAX: usize = 1_000;
/// How often a differing key is read again. A key that clients keep deleting and creating can seem to differ more than once.
const ROUNDS: usize = 3;
const MARKS_WITHIN: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(200);
const READS_AT_ONCE: usize = 32;

/// What a comparison has found.
#[derive(Default)]
pub struct Comparison {
    /// The number of keys that have a value at either site.
    pub keys: u64,
    /// The keys that differ.
    pub different: Vec<Key>,
    /// Whether the wait for the marks timed out. The mirror may then still copy the keys that differ.
    pub is_mirror_behind: bool,
}

/// The records of one site in the order of storage, which is the same at both.
struct Scan<'a, E: End> {
    end: &'a E,
    stream: E::Watch,
    waiting: VecDeque<(Key, Bytes)>,
}

impl<'a, E: End> Scan<'a, E> {
    fn new(end: &'a E, keyspace: &str, key: Bytes) -> Scan<'a, E> {
        let stream = end.watch(proto::WatchRequest {
            keyspace: keyspace.into(),
            key,
            scan_only: true,
            ..Default::default()
        });
        Scan { end, stream, waiting: VecDeque::new() }
    }

    async fn peek(&mut self) -> Result<Option<&Key>, E::Error> {
        while self.waiting.is_empty()
            && let Some(page) = self.end.next_message(&mut self.stream).await?
        {
            self.waiting = page.changes.into_iter().map(keyed).collect::<Result<_, _>>()?;
        }
        Ok(self.waiting.front().map(|(key, _)| key))
    }

    /// The record of `key`, if that is the next one.
    fn take(&mut self, key: &Key) -> Result<Option<Record>, E::Error> {
        let record =
            self.waiting.pop_front_if(|(next, _)| next == key).filter(|(_, record)| !record.is_empty());
        record
            .map(|(_, record)| decode_record(&record))
            .transpose()
            .map_err(|bad| E::Error::from(MirrorError::BadRecord(bad)).about(self.end.label()))
    }
}

struct Comparer<'a, E> {
    ends: &'a [E; 2],
    note: Note,
    keyspace: &'a str,
    link: u64,
    partitions: Partitions,
    /// The later of the two sites' clock times. Values that have expired by then are ignored.
    now: WallMs,
    found: Comparison,
}

impl<E: End> Comparer<'_, E> {
    fn place(&self, key: &Key) -> (PartitionId, Vec<u8>) {
        (self.partitions.of(Position::of(self.keyspace, key.partition_key())), record_suffix(key))
    }

    /// The next key of either scan, with both copies.
    async fn next(&self, [ours, theirs]: &mut [Scan<'_, E>; 2]) -> Result<Option<(Key, Copies)>, E::Error> {
        let order = |one: &&Key, other: &&Key| {
            if one == other { Ordering::Equal } else { self.place(one).cmp(&self.place(other)) }
        };
        let (one, other) = tokio::try_join!(ours.peek(), theirs.peek())?;
        let Some(key) = one.into_iter().chain(other).min_by(order).cloned() else { return Ok(None) };
        let copies = [ours.take(&key)?, theirs.take(&key)?];
        Ok(Some((key, copies)))
    }

    /// Waits until each site has all writes that the other one has acknowledged so far.
    async fn await_marks(&mut self) -> Result<(), E::Error> {
        let until = Instant::now() + MARKS_WITHIN;
        let (ours, theirs) = tokio::try_join!(self.ends[0].survey(), self.ends[1].survey())?;
        for (end, now_ms) in self.ends.iter().zip([ours.status.now_ms, theirs.status.now_ms]) {
            while !self.found.is_mirror_behind {
                let status = end.survey().await?.status;
                self.now = self.now.max(WallMs(status.now_ms));
                if status.sites.iter().any(|site| site.link == self.link && site.sent_ms > now_ms) {
                    break;
                }
                self.found.is_mirror_behind = Instant::now() >= until;
                sleep(ASK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Reads the rows of one partition key again, and returns those suspects that still differ.
    async fn read_again(
        &self,
        key: Bytes,
        before: BTreeMap<Key, Copies>,
    ) -> Result<Vec<(Key, Copies)>, E::Error> {
        let mut scans = self.ends.each_ref().map(|end| Scan::new(end, self.keyspace, key.clone()));
        let mut open = Vec::new();
        while let Some((key, after)) = self.next(&mut scans).await? {
            if before.get(&key).is_some_and(|before| !have_met(before, &after, self.now)) {
                open.push((key, after));
            }
        }
        Ok(open)
    }

    async fn settle(&mut self, mut suspects: Vec<(Key, Copies)>) -> Result<(), E::Error> {
        if !suspects.is_empty() && !self.found.is_mirror_behind {
            (self.note)("compare: some keys differ for now; waiting for the mirror");
        }
        for _ in 0..ROUNDS {
            if suspects.is_empty() {
                break;
            }
            self.await_marks().await?;
            let mut by_key: BTreeMap<Bytes, BTreeMap<Key, Copies>> = BTreeMap::new();
            for (key, copies) in suspects.drain(..) {
                by_key.entry(key.partition_key().clone()).or_default().insert(key, copies);
            }
            let mut reads =
                stream::iter(by_key).map(|(key, rows)| self.read_again(key, rows)).buffered(READS_AT_ONCE);
            while suspects.len() < 2 * DIFFERENCES_MAX
                && let Some(open) = reads.try_next().await?
            {
                suspects.extend(open);
            }
            // Some keys were not read again. Another round could drop all suspects, and falsely report equal sites.
            if suspects.len() >= 2 * DIFFERENCES_MAX {
                break;
            }
        }
        self.found.different.extend(suspects.into_iter().map(|(key, _)| key));
        self.found.different.truncate(DIFFERENCES_MAX);
        Ok(())
    }
}

/// Compares a keyspace with its copy at the site of this name. The first end and the first survey are those of this site. `on_progress`
/// gets the number of keys so far.
pub async fn run<E: End>(
    ends: &[E; 2],
    [ours, theirs]: &[Survey; 2],
    keyspace: &str,
    site: &str,
    note: Note,
    mut on_progress: impl FnMut(u64),
) -> Result<Comparison, E::Error> {
    let here = ours.view(keyspace, &ours.listed(keyspace, site)?.own_name);
    let link = check_link(&here, &theirs.view(keyspace, site)).map_err(MirrorError::Mismatch)?.0;
    let mut comparer = Comparer {
        ends,
        note,
        keyspace,
        link,
        partitions: Partitions::new(ours.status.partitions).map_err(MirrorError::Invalid)?,
        now: WallMs(ours.status.now_ms.max(theirs.status.now_ms)),
        found: Comparison::default(),
    };
    let mut scans = ends.each_ref().map(|end| Scan::new(end, keyspace, Bytes::new()));
    let mut suspects = Vec::new();
    while comparer.found.different.len() < DIFFERENCES_MAX
        && let Some((key, copies)) = comparer.next(&mut scans).await?
    {
        comparer.found.keys +=
            u64::from(copies.iter().flatten().any(|record| !record.live(comparer.now).is_empty()));
        on_progress(comparer.found.keys);
        if !are_equal(&copies, comparer.now) {
            // The key shares the buffer of its page. Without a copy, it would keep the whole page in memory.
            let [partition_key, sort_key] =
                [key.partition_key(), key.sort_key()].map(|part| Bytes::copy_from_slice(part));
            suspects.push((Key::new(partition_key, sort_key).map_err(MirrorError::Invalid)?, copies));
        }
        if suspects.len() == SUSPECTS_MAX {
            comparer.settle(std::mem::take(&mut suspects)).await?;
        }
    }
    comparer.settle(suspects).await?;
    Ok(comparer.found)
}
