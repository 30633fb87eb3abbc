//! A *mirror* keeps two clusters, the *sites* of a keyspace, equal. It reads the feed of each, and imports whole records into the other,
//! where they are merged like any copy. It runs beside the nodes, and nothing is lost if it dies or runs twice.
//!
//! A mirror confirms to each site the mark up to which the other one has all its writes. No tombstone is purged before that.
//!
//! # Rules
//!
//! They follow those of the feed and of backups.
//!
//! 15. An import that changes nothing makes no entry in a journal, so no record bounces between the sites for ever. To save
//!     traffic, the mirror does not send a record back to the site that it came from.
//! 16. A cursor or a mark counts only when the other site has stored everything before it. Scans bring tombstones too. Otherwise a
//!     delete never arrives.
//! 17. The wait before a purge begins when each listed site has a mark that is later, by more than the skew, than the start of a
//!     replica's probation (`src/tombstone/probation.rs`). The tombstone's stamp does not count, because a tombstone can arrive
//!     long after it. Otherwise the other site brings the value back.
//! 18. Imports come only from listed sites. Like messages, they are refused when their records were read over `repair.message_age_ms`
//!     ago ([`time_for_import`]). Otherwise a mirror that was paused revives a key.
//! 19. Sites share no node id (`src/feed/linking.rs`). Otherwise two values have one name, and the sites differ for ever.
//! 20. Two sites are linked only while the new one is empty (`src/feed/linking.rs`). Otherwise a site that was removed brings back the
//!     keys that were deleted meanwhile.
//!
//! Caveat: the clocks of two sites need not agree for these rules. But in `lww` they decide which of two concurrent writes wins.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::hash;
use crate::types::key::Key;
use crate::types::limits::BATCH_ITEMS;
use crate::types::time::{Mono, WallMs};
use crate::version::codec::decode_record;

/// The most pages in flight in one direction. Several are needed to hide the latency of the link. A page has about 1 MiB.
const OPEN_PAGES: usize = 8;
/// Large values make larger pages, so no further page is read while this many bytes are in flight.
const OPEN_BYTES: usize = 16 << 20;
/// A page is split into imports of this many bytes, because a node limits the size of a message.
const IMPORT_BYTES: usize = 1 << 20;
/// An imported record appears in the other feed within a second. To skip it there, its hash is kept in two generations of at
/// most this size and age. So idle keyspaces take no memory, and a busy one about 20 MiB.
const BROUGHT: usize = 1 << 18;
const BROUGHT_FOR: Duration = Duration::from_secs(20);

/// One of the two sites of a mirror. As an index, `Here` is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    Here,
    There,
}

impl Side {
    /// The site to which the changes of this one go.
    pub fn other(self) -> Side {
        if self == Side::Here { Side::There } else { Side::Here }
    }
}

/// One message of a site's feed.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Page {
    /// The record is empty if the key's tombstone was purged.
    pub records: Vec<(Key, Bytes)>,
    /// By the clock of that site, no record was read before this time.
    pub read_at: WallMs,
    pub cursor: Bytes,
    pub mark: Option<WallMs>,
}

/// What can happen to a mirror. The side is the site whose feed is read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Event {
    /// This site has reported its wall-clock time, in a call that began after the previous report had arrived.
    Time(Side, WallMs),
    /// Allowed only while [`Mirror::has_room`].
    Page(Side, Page),
    /// The other site has stored one import of the page with this number.
    Stored(Side, u64),
    /// The feed or an import has failed. The feed is read again from the last cursor that was reached.
    Broken(Side),
}

/// What the mirror asks its driver to do.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect {
    /// `read_at` is by the clock of the other site, which gets the records.
    Import { from: Side, page: u64, records: Vec<(Key, Bytes)>, read_at: WallMs },
    /// The other site has everything up to this cursor, and up to the mark.
    Reached { from: Side, cursor: Bytes, mark: Option<WallMs> },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct OpenPage {
    number: u64,
    imports: usize,
    bytes: usize,
    cursor: Bytes,
    mark: Option<WallMs>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Direction {
    open: VecDeque<OpenPage>,
    pages: u64,
    /// The other site's clock is at least this many milliseconds ahead of this one's.
    lead: Option<i64>,
    /// Hashes of versions that this site is known to have, in two generations. The newer one is first.
    has: [BTreeSet<u128>; 2],
    has_since: Mono,
}

/// The state machine for both directions of one keyspace.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Mirror {
    directions: [Direction; 2],
    last_time: Option<(Side, WallMs)>,
}

fn hash_of(key: &Key, record: &[u8]) -> Option<u128> {
    let digest = decode_record(record).ok()?.digest();
    let hasher = postcard::to_io(&(digest.0, key), hash::Hasher::new()).ok()?;
    Some(u128::from_be_bytes(hasher.finish()))
}

impl Mirror {
    /// Whether the next page of this site's feed may be passed in.
    pub fn has_room(&self, from: Side) -> bool {
        let Direction { open, lead, .. } = &self.directions[from as usize];
        lead.is_some()
            && open.len() < OPEN_PAGES
            && open.iter().map(|page| page.bytes).sum::<usize>() < OPEN_BYTES
    }

    fn take_page(&mut self, now: Mono, from: Side, page: Page, effects: &mut Vec<Effect>) {
        assert!(self.has_room(from), "a page would wait without a limit, or go without its time");
        let Page { mut records, read_at, cursor, mark } = page;
        let [own, other] =
            self.directions.get_disjoint_mut([from as usize, from.other() as usize]).expect("two sides");
        if own.has[0].len() >= BROUGHT || now >= own.has_since + BROUGHT_FOR {
            (own.has, own.has_since) = ([BTreeSet::new(), std::mem::take(&mut own.has[0])], now);
        }
        records.retain(|(key, record)| {
            // A record that can't be decoded is sent anyway, so that the other site reports an error and it is not lost silently.
            let Some(hash) = hash_of(key, record) else { return !record.is_empty() };
            own.has[0].insert(hash);
            canary::is_on(Canary::EchoSent) || !other.has.iter().any(|has| has.contains(&hash))
        });
        own.pages += 1;
        let read_at = WallMs(read_at.0.saturating_add_signed(own.lead.unwrap_or(0)));
        let bytes = records.iter().map(|(_, record)| record.len()).sum();
        let mut imports = 0;
        while !records.is_empty() {
            let mut size = 0;
            let fits = |(_, record): &&(Key, Bytes)| {
                size += record.len();
                size <= IMPORT_BYTES
            };
            let rest = records.split_off(records.iter().take(BATCH_ITEMS).take_while(fits).count().max(1));
            effects.push(Effect::Import {
                from,
                page: own.pages,
                records: std::mem::replace(&mut records, rest),
                read_at,
            });
            imports += 1;
        }
        own.open.push_back(OpenPage { number: own.pages, imports, bytes, cursor, mark });
    }
}

impl Machine for Mirror {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        let from = match event {
            Event::Time(side, now) => {
                // The other site's clock was read first, so `lead` may be too small, but never too large. That is safe: an
                // import then counts as older than it is.
                if let Some((_, theirs)) =
                    self.last_time.replace((side, now)).filter(|(last, _)| *last != side)
                {
                    self.directions[side as usize].lead = Some(theirs.0.wrapping_sub(now.0) as i64);
                }
                return;
            }
            Event::Broken(from) => return self.directions[from as usize].open.clear(),
            Event::Page(from, page) => {
                self.take_page(now, from, page, effects);
                from
            }
            Event::Stored(from, number) => {
                let open = self.directions[from as usize].open.iter_mut();
                open.filter(|page| page.number == number).for_each(|page| page.imports -= 1);
                from
            }
        };
        let open = &mut self.directions[from as usize].open;
        while let Some(OpenPage { cursor, mark, .. }) =
            open.pop_front_if(|page| page.imports == 0 || canary::is_on(Canary::MarkBeforeImport))
        {
            effects.push(Effect::Reached { from, cursor, mark });
        }
    }

    fn check_invariants(&self) {
        for Direction { open, .. } in &self.directions {
            assert!(open.len() <= OPEN_PAGES && open.front().is_none_or(|page| page.imports > 0));
        }
    }
}

/// For how long a node may still store records that were read at `read_at`, or `None` if they are too old (rule 18). A time in the
/// future shows that a clock has jumped, so the age is not known.
pub fn time_for_import(
    now: WallMs,
    read_at: WallMs,
    message_age: Duration,
    skew: Duration,
) -> Option<Duration> {
    if canary::is_on(Canary::LateImportStored) {
        return Some(message_age);
    }
    let is_future = Duration::from_millis(read_at.0.saturating_sub(now.0)) > 2 * skew;
    message_age.checked_sub(Duration::from_millis(now.0.saturating_sub(read_at.0))).filter(|_| !is_future)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_large_or_many_records_becomes_several_imports() {
        for (sizes, expected) in [
            (vec![1; 2_001], vec![1_000, 1_000, 1]),
            (vec![1, 9, 3 << 20, 600_000, 600_000], vec![2, 1, 1, 1]),
        ] {
            let record = |size| (Key::new("k", "").expect("a key"), vec![1; size].into());
            let page = Page {
                records: sizes.into_iter().map(record).collect(),
                read_at: WallMs(1),
                cursor: Bytes::new(),
                mark: None,
            };
            let (mut mirror, mut effects) = (Mirror::default(), Vec::new());
            for event in [
                Event::Time(Side::There, WallMs(1)),
                Event::Time(Side::Here, WallMs(1)),
                Event::Page(Side::Here, page),
            ] {
                mirror.checked_step(Mono(0), event, &mut effects);
            }
            let count =
                |effect: &Effect| if let Effect::Import { records, .. } = effect { records.len() } else { 0 };
            assert_eq!(effects.iter().map(count).collect::<Vec<_>>(), expected);
        }
    }
}
