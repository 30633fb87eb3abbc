//! Stores, lists and trims the journals of this node (`src/feed/mod.rs`).
//!
//! Each row names the position of the one before it. So a reader notices any row that is missing, whether it was trimmed or lost.
//! The last row of a feed is never trimmed, because the next start finds the end of the journal by it.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use serde::{Deserialize, Serialize};

use crate::canary::{self, Canary};
use crate::feed::entry::{After, Entry, FeedKey, Gap, Listed};
use crate::storage::span::Span;
use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::types::ids::{Incarnation, MapVersion};
use crate::types::limits::{FEED_LISTED, FEED_LISTED_BYTES};
use crate::version::hlc::Stamp;

/// A listing for one key ends after so many rows of other keys.
const SKIPPED_ROWS: usize = 16 * FEED_LISTED;
/// The deletes of one batch. Clients' writes wait behind it.
const TRIMMED_ROWS: usize = 512;

#[derive(Serialize, Deserialize)]
struct Row {
    /// The distance to the position of the row before, or to 0.
    distance: u64,
    /// The size of all earlier rows, trimmed or not.
    offset: u64,
    map: MapVersion,
    entry: Entry,
}

/// The end of one journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Head {
    /// That of the last row, or 0.
    pub position: Stamp,
    /// The size of all rows so far, in bytes.
    pub offset: u64,
}

/// By the version that switched each feed on. Feeds that are off stay until their rows are deleted.
pub type Heads = BTreeMap<MapVersion, Head>;

fn key_of(feed: MapVersion, position: Stamp) -> Vec<u8> {
    [&[schema::JOURNAL_TAG][..], &feed.0.to_be_bytes(), &position.0.to_be_bytes()].concat()
}

fn split_key(key: &[u8]) -> Option<(MapVersion, Stamp)> {
    let (feed, position) = key.strip_prefix(&[schema::JOURNAL_TAG])?.split_first_chunk()?;
    Some((MapVersion(u64::from_be_bytes(*feed)), Stamp(u64::from_be_bytes(position.try_into().ok()?))))
}

fn decode(key: &[u8], value: &[u8]) -> Option<Row> {
    postcard::from_bytes(schema::open(key, value).ok()?).ok()
}

impl Head {
    /// Returns the row, and the head that counts once it is written.
    pub fn append(self, feed: MapVersion, now: Stamp, map: MapVersion, entry: Entry) -> (Write, Head) {
        let position =
            now.max(if canary::is_on(Canary::PositionTwice) { self.position } else { self.position.next() });
        let row = Row { distance: position.0 - self.position.0, offset: self.offset, map, entry };
        let key = key_of(feed, position);
        let value = schema::seal(
            &key,
            &postcard::to_extend(&row, Vec::with_capacity(96)).expect("a Vec takes any row"),
        );
        let offset = self.offset + (key.len() + value.len()) as u64;
        (Write::Put(key, value.into()), Head { position, offset })
    }
}

/// The keys of all rows that a journal can have.
pub fn span(feed: MapVersion) -> Span {
    Span::of_prefix(&[&[schema::JOURNAL_TAG][..], &feed.0.to_be_bytes()].concat())
}

/// A row without an entry, which readers take for a damaged one. It follows `now`, and the positions at the ends of `lost`.
pub fn lost_end(feed: MapVersion, lost: &Span, now: Stamp) -> Batch {
    let position = |end: &Vec<u8>| Some(split_key(end.get(..key_of(feed, now).len())?)?.1);
    let last = [&lost.from, &lost.to].into_iter().filter_map(position).fold(now, Stamp::max);
    let key = key_of(feed, last.next());
    let value = schema::seal(&key, &[]);
    Batch { writes: vec![Write::Put(key, value.into())] }
}

/// Reads the last sound row of each journal.
pub fn load(storage: &dyn Storage) -> Result<Heads, StorageError> {
    let mut heads = Heads::new();
    let mut below = Some(vec![schema::JOURNAL_TAG + 1]);
    while let Some(end) = below.take() {
        storage.scan(Included(&[schema::JOURNAL_TAG]), Excluded(&end), true, &mut |key, value| {
            let Some((feed, position)) = split_key(key) else { return true };
            let head = heads.entry(feed).or_insert(Head { position, offset: 0 });
            let Some(row) = decode(key, value) else { return true };
            head.offset = row.offset + (key.len() + value.len()) as u64;
            below = Some(key_of(feed, Stamp(0)));
            false
        })?;
    }
    Ok(heads)
}

/// Whether a reader can have come to this position: it is that of a row, or just before one. Otherwise the reader has seen rows that a
/// return to a snapshot has removed.
fn has_position(
    storage: &dyn Storage,
    feed: MapVersion,
    at: Stamp,
    end: Stamp,
) -> Result<bool, StorageError> {
    let mut has_it = at <= end;
    if at < end {
        storage.scan(
            Excluded(&key_of(feed, at)),
            Included(&key_of(feed, end)),
            false,
            &mut |key, value| {
                if let Some(((_, next), row)) = split_key(key).zip(decode(key, value)) {
                    // If rows are missing behind the position, the listing says so.
                    has_it = next == at.next() || next.0.saturating_sub(row.distance) >= at.0;
                }
                false
            },
        )?;
    }
    Ok(has_it)
}

/// Like [`list`], for the request of a reader to a node with this incarnation.
pub fn answer(
    storage: &dyn Storage,
    feed: MapVersion,
    after: &After,
    incarnation: Incarnation,
    end: Stamp,
    only: Option<&FeedKey>,
) -> Result<(Vec<Listed>, Stamp), StorageError> {
    let at = after.in_incarnation(incarnation);
    let has_lost_an_incarnation = after.known.iter().any(|(known, _)| *known > incarnation);
    if has_lost_an_incarnation
        || (after.is_from_journal(incarnation) && !has_position(storage, feed, at, end)?)
    {
        return Ok((vec![gap_behind(at, Gap::SetBack)], at));
    }
    list(storage, feed, at, end, only)
}

fn gap_behind(position: Stamp, gap: Gap) -> Listed {
    Listed { position: position.next(), map: MapVersion(0), entry: Entry::Gap(gap) }
}

/// The first entries in `(after, end]`, and the position up to which they are complete. `only` is the prefix of one partition key.
pub fn list(
    storage: &dyn Storage,
    feed: MapVersion,
    after: Stamp,
    end: Stamp,
    only: Option<&FeedKey>,
) -> Result<(Vec<Listed>, Stamp), StorageError> {
    let mut entries = Vec::new();
    let mut reached = after;
    if after >= end {
        return Ok((entries, reached));
    }
    let mut rows = 0;
    let mut bytes = 0;
    let mut is_full = false;
    let mut gap = Gap::Damaged;
    storage.scan(
        Excluded(&key_of(feed, after)),
        Included(&key_of(feed, end)),
        false,
        &mut |key, value| {
            let Some(((_, position), Row { distance, map, entry, .. })) =
                split_key(key).zip(decode(key, value))
            else {
                return false;
            };
            if position.0.saturating_sub(distance) > reached.0 && !canary::is_on(Canary::TrimUnnoticed) {
                gap = Gap::Trimmed;
                return false;
            }
            let is_wanted = only.is_none_or(|only| match &entry {
                Entry::Changed(key, _) => key.suffix.starts_with(&only.suffix),
                Entry::Page(partition, _) => *partition == only.partition,
                Entry::Gap(_) => true,
            });
            if is_wanted {
                bytes += value.len();
                entries.push(Listed { position, map, entry });
            }
            reached = position;
            rows += 1;
            is_full = entries.len() >= FEED_LISTED || bytes >= FEED_LISTED_BYTES || rows >= SKIPPED_ROWS;
            !is_full
        },
    )?;
    if reached < end && !is_full {
        entries.push(gap_behind(reached, gap));
    }
    Ok((entries, reached))
}

/// The size to which the largest journals are trimmed, so that all fit into `budget`. So a busy keyspace can't take the history of a
/// quiet one.
pub fn fair_share(mut sizes: Vec<u64>, mut budget: u64) -> u64 {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = budget / (sizes.len() - at) as u64;
        if *size > share {
            return share;
        }
        budget -= size;
    }
    u64::MAX
}

/// Returns the deletes of some of the oldest rows, and the end of what is trimmed then. `tail` is that of the call before, so that the
/// engine need not skip the earlier deletes. The journal keeps `keep` bytes, or with `None` not even its last row.
pub fn trim(
    storage: &dyn Storage,
    feed: MapVersion,
    mut tail: Head,
    head: Head,
    keep: Option<u64>,
) -> Result<(Batch, Head), StorageError> {
    let mut batch = Batch::new();
    let from = key_of(feed, tail.position);
    storage.scan(Excluded(&from), Included(&key_of(feed, head.position)), false, &mut |key, value| {
        let Some((_, position)) = split_key(key) else { return true };
        tail.offset = decode(key, value).map_or(tail.offset, |row| row.offset);
        if keep
            .is_some_and(|keep| position == head.position || head.offset.saturating_sub(tail.offset) <= keep)
        {
            return false;
        }
        batch.delete(key);
        tail = Head { position, offset: tail.offset + (key.len() + value.len()) as u64 };
        batch.writes.len() < TRIMMED_ROWS
    })?;
    Ok((batch, tail))
}
