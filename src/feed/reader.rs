//! The rounds of one reader: which keys it reads, how far its cursor moves, and when it has a mark (`mod.rs` has the rules).
//!
//! A round is [`Event::Listed`], and then [`Event::Read`]. Pages of the scan come between rounds. After each of them the cursor
//! is valid for a client that has received all changes so far.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::cursor::{Bookmark, Cursor, Scan};
use super::entry::{Entry, FeedKey, Gap, JournalId, Listed, Listing, ShortDigest};
use super::lookup::{Found, Wanted};
use super::marks::{Marks, Moment};
use super::topology::Topology;
use crate::canary::{self, Canary};
use crate::machine::Machine;
use crate::types::hash;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;

/// With the pause between two rounds, this makes a mark in each second.
pub const MARK_AFTER: Duration = Duration::from_millis(850);
/// Up to twice as many keys are remembered with what was sent for them, so that `n` entries make one change.
const RECENT_KEYS: usize = 8_192;
/// Pointers may still name a journal that is gone. A cursor keeps so many of those.
const GONE_JOURNALS: usize = 32;

/// What the driver has found out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The reader's node has a newer cluster map.
    Map(Arc<Topology>),
    /// The nodes were asked by [`Cursor::after`] at this moment, and these have answered.
    Listed(Moment, Vec<Listing>),
    /// The wanted keys whose lookups have succeeded. The others are wanted again in the next round.
    Read(BTreeMap<FeedKey, Found>),
    /// The client gets a page of the scan, which covers the copies of these nodes. The scan goes on as said.
    Scanned(BTreeSet<NodeId>, Scan),
}

/// What the driver must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Look up these keys, or the first ones of them.
    Read(Vec<Wanted>),
    /// Send a change.
    Change(FeedKey, Found),
    /// Send a mark, after the changes.
    Mark(WallMs),
    /// End the stream, because of this node.
    Gap(NodeId, Gap),
}

/// Says that a node has changed its record of a key. The reader may pass those entries only when it has read that version, or a newer one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Claim {
    key: FeedKey,
    journal: JournalId,
    /// The map of the entries, if the node has given that copy away.
    moved: Option<MapVersion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Round {
    asked: Moment,
    listings: Vec<Listing>,
    /// Each has the digest of its last entry, which covers the earlier ones.
    open: BTreeMap<Claim, ShortDigest>,
}

/// What the client has of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Sent {
    digest: Option<ShortDigest>,
    /// For a `cas` key that is not held: the stamp of its write, and whether it has a value.
    write: Option<(Stamp, bool)>,
}

impl Sent {
    fn of(found: &Found) -> Sent {
        let cas = found.record.as_deref().filter(|record| record.cas().is_ok() && !found.is_held());
        Sent { digest: found.digest(), write: cas.map(|record| (record.stamp(), record.has_value())) }
    }

    /// A `cas` write gets a new ballot, and so a new digest, when its outbox is trimmed or a get decides it again.
    fn is_same(self, other: Sent) -> bool {
        self.digest == other.digest || (self.write.is_some() && self.write == other.write)
    }
}

/// The state of one stream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Reader {
    cursor: Cursor,
    topology: Arc<Topology>,
    round: Option<Round>,
    /// By the hash of the key. The newer half is first.
    recent: [BTreeMap<[u8; 16], Sent>; 2],
    marks: Marks,
    /// The last mark, and when it was sent.
    marked: Option<(Moment, Mono)>,
}

fn hash(key: &FeedKey) -> [u8; 16] {
    hash::of(&key.suffix)
}

impl Reader {
    /// The cursor may come from a stream of another node.
    pub fn new(cursor: Cursor, topology: Arc<Topology>) -> Reader {
        Reader {
            cursor,
            topology,
            round: None,
            recent: Default::default(),
            marks: Marks::default(),
            marked: None,
        }
    }

    /// It covers all effects so far.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Lookups and pages must use the owners of the same map.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    fn sent_last(&self, key: &FeedKey) -> Option<Sent> {
        let key = hash(key);
        self.recent.iter().find_map(|half| half.get(&key)).copied()
    }

    fn is_gone(&self, journal: JournalId) -> bool {
        let is_replaced =
            |other: &JournalId| other.node == journal.node && other.incarnation > journal.incarnation;
        !self.topology.members.contains(&journal.node) || self.cursor.bookmarks.keys().any(is_replaced)
    }

    fn holders(&self, key: &FeedKey) -> impl Iterator<Item = (&NodeId, &MapVersion)> {
        self.topology.partitions.get(&key.partition).into_iter().flat_map(|holders| &holders.since)
    }

    fn claim(&self, journal: JournalId, listed: &Listed) -> Option<(Claim, ShortDigest)> {
        let Entry::Changed(key, digest) = &listed.entry else { return None };
        let is_kept = self.holders(key).any(|(node, since)| *node == journal.node && *since <= listed.map)
            || canary::is_on(Canary::FormerOwnerAsked);
        Some((Claim { key: key.clone(), journal, moved: (!is_kept).then_some(listed.map) }, *digest))
    }

    /// Rule 9. Returns whether the reader has gone back.
    fn rewind(&mut self, node: NodeId) -> bool {
        let relied = self.cursor.relies_on_scan(node) && !canary::is_on(Canary::MissedPageIgnored);
        if relied {
            self.cursor
                .bookmarks
                .retain(|journal, bookmark| journal.node != node || !bookmark.relies_on_scan);
            self.marks.forget(node);
        }
        relied
    }

    /// The source of such a page may have given its partition away before the scan came to it.
    fn rewind_sources(&mut self, listings: &mut Vec<Listing>) {
        let mut rewound = BTreeSet::new();
        for listed in listings.iter().flat_map(|listing| &listing.entries) {
            if let Entry::Page(_, source) = listed.entry
                && !matches!(self.cursor.scan, Scan::Ended(at) if at < listed.position)
                && self.rewind(source.journal.node)
            {
                rewound.insert(source.journal.node);
            }
        }
        listings.retain(|listing| !rewound.contains(&listing.journal.node));
    }

    /// Ends a listing before the first entry that must wait for a later round (rules 5 and 6).
    fn shorten(&self, listing: &mut Listing) -> Result<(), (NodeId, Gap)> {
        for (at, listed) in listing.entries.iter().enumerate() {
            match listed.entry {
                _ if listed.map > self.topology.map => {}
                Entry::Gap(gap) => return Err((listing.journal.node, gap)),
                Entry::Changed(..) => continue,
                Entry::Page(..) if canary::is_on(Canary::PointerIgnored) => continue,
                Entry::Page(_, source) if source.position <= self.cursor.position(source.journal) => continue,
                Entry::Page(_, source) if self.is_gone(source.journal) => {
                    return Err((source.journal.node, Gap::Gone));
                }
                Entry::Page(..) => {}
            }
            listing.reached = before(listed);
            listing.entries.truncate(at);
            break;
        }
        Ok(())
    }

    fn listed(&mut self, asked: Moment, mut listings: Vec<Listing>) -> Effect {
        self.rewind_sources(&mut listings);
        if let Err((node, gap)) = listings.iter_mut().try_for_each(|listing| self.shorten(listing)) {
            return Effect::Gap(node, gap);
        }
        let mut claims: BTreeMap<Claim, (usize, ShortDigest)> = BTreeMap::new();
        for listing in &listings {
            let own = listing.entries.iter().filter_map(|listed| self.claim(listing.journal, listed));
            for (rank, (claim, digest)) in own.enumerate() {
                claims.entry(claim).or_insert((rank, digest)).1 = digest;
            }
        }
        claims.retain(|claim, (_, digest)| {
            self.sent_last(&claim.key).is_none_or(|sent| sent.digest != Some(*digest))
        });
        if canary::is_on(Canary::EndsNotedLate) && !matches!(self.cursor.scan, Scan::Ended(_)) {
            claims.clear();
        }
        let mut wanted: BTreeMap<&FeedKey, (usize, BTreeSet<_>)> = BTreeMap::new();
        for (claim, (rank, digest)) in &claims {
            let (first, expected) = wanted.entry(&claim.key).or_insert((*rank, BTreeSet::new()));
            *first = (*first).min(*rank);
            match claim.moved {
                None => drop(expected.insert((claim.journal.node, *digest))),
                Some(_) => expected.extend(self.holders(&claim.key).map(|(node, _)| (*node, *digest))),
            }
        }
        // The oldest entries of all journals come first, so that each bookmark moves even if only some keys are read.
        let mut wanted: Vec<_> = wanted.into_iter().collect();
        wanted.sort_by_key(|(_, (first, _))| *first);
        let wanted =
            wanted.into_iter().map(|(key, (_, expected))| Wanted { key: key.clone(), expected }).collect();
        let open = claims.into_iter().map(|(claim, (_, digest))| (claim, digest)).collect();
        self.round = Some(Round { asked, listings, open });
        Effect::Read(wanted)
    }

    /// Rule 3.
    fn is_covered(&self, claim: &Claim, digest: ShortDigest, found: &Found) -> bool {
        let has_answered = |node: &NodeId| found.witnesses.iter().any(|witness| witness.node == *node);
        found.digest() == Some(digest)
            || canary::is_on(Canary::WitnessUnheard)
            || match claim.moved {
                None => found.witnesses.contains(&claim.journal),
                Some(_) => self.holders(&claim.key).all(|(node, _)| has_answered(node)),
            }
    }

    fn read(&mut self, found: BTreeMap<FeedKey, Found>, effects: &mut Vec<Effect>) {
        let Round { asked, listings, mut open } = self.round.take().expect("keys are read in a round");
        open.retain(|claim, digest| {
            !found.get(&claim.key).is_some_and(|found| self.is_covered(claim, *digest, found))
        });
        for listing in listings {
            let is_open = |listed: &&Listed| {
                self.claim(listing.journal, listed).is_some_and(|(claim, _)| open.contains_key(&claim))
            };
            let reached = listing.entries.iter().find(is_open).map_or(listing.reached, before);
            let position = reached.max(self.cursor.position(listing.journal));
            let unscanned = Bookmark { position, relies_on_scan: false };
            self.cursor.bookmarks.entry(listing.journal).or_insert(unscanned).position = position;
            self.marks.note(asked, listing, position);
        }
        if self.cursor.bookmarks.len() > self.topology.members.len() + GONE_JOURNALS {
            let gone = self.cursor.bookmarks.keys().copied().filter(|journal| self.is_gone(*journal));
            let oldest = gone.min_by_key(|journal| self.cursor.position(*journal));
            self.cursor.bookmarks.retain(|journal, _| Some(*journal) != oldest);
        }
        for (key, found) in found {
            let sent = Sent::of(&found);
            if sent.digest.is_none() && canary::is_on(Canary::PurgedKeyUnsent) {
                continue;
            }
            let is_news = self.sent_last(&key).is_none_or(|last| !last.is_same(sent));
            // A transaction may still change a held key. So the key is not noted as sent, and its next entry causes a new lookup.
            if !found.is_held() {
                self.recent[0].insert(hash(&key), sent);
            }
            if is_news {
                self.cursor.has_changes = true;
                effects.push(Effect::Change(key, found));
            }
        }
        if self.recent[0].len() >= RECENT_KEYS {
            self.recent[1] = std::mem::take(&mut self.recent[0]);
        }
    }

    fn scanned(&mut self, covered: &BTreeSet<NodeId>, next: Scan) {
        let Scan::After(page) = std::mem::replace(&mut self.cursor.scan, next) else {
            unreachable!("no page comes after the end of the scan")
        };
        let holders: BTreeSet<NodeId> = self.holders(&page).map(|(node, _)| *node).collect();
        for node in holders.difference(covered) {
            self.rewind(*node);
        }
        // The page may have sent other versions of these keys.
        self.recent = Default::default();
    }

    fn mark(&mut self, now: Mono) -> Option<WallMs> {
        if matches!(self.cursor.scan, Scan::After(_))
            || self.marked.is_some_and(|(_, sent)| now < sent + MARK_AFTER)
        {
            return None;
        }
        let mark = self
            .marks
            .newest(&self.topology)
            .filter(|mark| self.marked.is_none_or(|(last, _)| last < *mark))?;
        self.marked = Some((mark, now));
        Some(mark.wall)
    }
}

fn before(listed: &Listed) -> Stamp {
    Stamp(listed.position.0.saturating_sub(1))
}

impl Machine for Reader {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        assert_eq!(
            self.round.is_some(),
            matches!(event, Event::Read(_)),
            "nothing comes between the two halves of a round"
        );
        match event {
            Event::Map(topology) => self.topology = topology,
            Event::Listed(asked, listings) => effects.push(self.listed(asked, listings)),
            Event::Read(found) => {
                self.read(found, effects);
                effects.extend(self.mark(now).map(Effect::Mark));
            }
            Event::Scanned(covered, next) => self.scanned(&covered, next),
        }
    }

    fn check_invariants(&self) {
        assert!(
            self.marked.is_none() || matches!(self.cursor.scan, Scan::Ended(_)),
            "a mark comes before the end of the scan"
        );
    }
}
