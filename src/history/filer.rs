//! The filer of one shard: it moves changes from outboxes into pages (rules 3 to 6, and the seals of rule 10).
//!
//! A key is read, its changes go into a page, and it is trimmed. The trim is its next read, so a hot key goes round and round. All
//! keys do that side by side, while one page is written at a time. `lanes.rs` chooses the keys.
//!
//! Invariants:
//! 1. Each read that is used began after the last search had ended, and this filer has written all pages since.
//! 2. A key is not read while its changes wait for a page. Its next read trims what was filed. So no result has a filed change.
//! 3. A stamp is trimmed only if a decided page has it.
//!
//! A page whose outcome is unknown counts as lost. If it was written after all, or still is, the filer meets it like a rival's.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::eras::{Doubt, add_doubt};
use super::lanes::{Lanes, Room};
use super::page::Page;
use super::search::Place;
use super::waiters::{WaiterId, Waiters};
use crate::machine::Machine;
use crate::ring::histories::ClockStep;
use crate::ring::partition::Partitions;
use crate::types::key::Key;
use crate::types::limits::{
    FILER_ACTIVE_BYTES, FILER_GATHER, FILER_OWN_KEYS, FILER_PAUSE, FILER_PAUSE_MAX, FILER_QUEUE_BYTES,
    FILER_READ_BYTES, FILER_WAITERS, FILER_WIDTH, FILERS_AT_FULL_SIZE, HISTORY_PAGE_BYTES, OUTBOX_BYTES,
    OUTBOX_ENTRY_BYTES,
};
use crate::types::log_position::{PageId, VolumeNumber};
use crate::types::time::{Mono, WallMs};
use crate::version::cas::outbox::Change;
use crate::version::hlc::Stamp;

/// `src/types/limits/filing.rs` explains them. Tests choose small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Limits {
    pub page_bytes: usize,
    pub gather: Duration,
    pub pause: Duration,
    pub width: usize,
    pub read_bytes: usize,
    pub room: Room,
}

impl Limits {
    pub const USUAL: Limits = Limits {
        page_bytes: HISTORY_PAGE_BYTES,
        gather: FILER_GATHER,
        pause: FILER_PAUSE,
        width: FILER_WIDTH,
        read_bytes: FILER_READ_BYTES,
        room: Room {
            waiting_bytes: FILER_QUEUE_BYTES,
            active_bytes: FILER_ACTIVE_BYTES,
            own_keys: FILER_OWN_KEYS,
        },
    };
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The newest volume of a map in which the log is open.
    Volume(VolumeNumber),
    /// These keys may have changes.
    Reported(Vec<Key>),
    /// The same, from a caller that waits for them until this time.
    Awaited(WaiterId, Vec<Key>, Mono),
    /// The result of [`Effect::FindEnd`]. `None` if it has failed.
    Found(Option<Place>),
    /// The result of [`Effect::Read`] or [`Effect::Trim`]: the decided changes of the key. `None` if it has failed.
    Changes(Key, Option<Vec<Change>>),
    /// Whether [`Effect::Append`] has surely written its page.
    Appended(bool),
    Alarm,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Search for the end of the shard. It is behind this page, if one is given.
    FindEnd(Option<PageId>),
    Read(Key),
    Trim(Key, Stamp),
    /// Write this page if it is absent.
    Append(PageId, Page),
    /// Tell a caller whether all its keys are filed. If not, it may ask again.
    Answer(WaiterId, bool),
}

/// What the next page needs of the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct End {
    last: Option<PageId>,
    next: PageId,
    greatest_stamp: Stamp,
    era: Stamp,
    greatest_wall: WallMs,
}

impl End {
    fn after(id: PageId, page: &Page) -> End {
        let Page { greatest_stamp, era, greatest_wall, .. } = *page;
        End { last: Some(id), next: page.next(id), greatest_stamp, era, greatest_wall }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    /// The search begins at this time.
    Paused(Mono),
    Searching,
    Gathering(End),
    /// Where the shard ends if the page is written, and the last stamp of each key in it.
    Appending(End, Vec<(Key, Stamp)>),
}

/// The state machine. Its driver begins with [`Event::Volume`], and sends [`Event::Alarm`] at [`Filer::alarm`]. An idle one has none.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Filer {
    limits: Limits,
    /// Its part of the memory for reads.
    read_bytes: usize,
    phase: Phase,
    /// The last page that is known to be written.
    known: Option<PageId>,
    newest_volume: VolumeNumber,
    clock_steps: Vec<ClockStep>,
    /// Those of the last page.
    doubts: Vec<Doubt>,
    lanes: Lanes,
    /// The keys that are filed up to a stamp, and are not known to be trimmed.
    untrimmed: BTreeMap<Key, Stamp>,
    /// The changes that wait for a page. Each key has at least one.
    gathered: VecDeque<(Key, Vec<Change>)>,
    gathered_bytes: usize,
    /// The size of the changes in the page that is being written.
    page_bytes: usize,
    /// The size of each key's changes, from their read to their trim. It is about that of the key's record.
    record_bytes: BTreeMap<Key, usize>,
    /// The size of the largest recent read.
    usual_bytes: usize,
    /// No page begins before this time, unless it is full.
    gather_until: Mono,
    /// The pause after the next failed page or search.
    pause: Duration,
    waiters: Waiters,
}

/// An upper bound for what the changes of one key add to a page.
fn bytes_of(key: &Key, changes: &[Change]) -> usize {
    let first_old = changes.first().map_or(0, |change| key.bytes() + change.old.bytes());
    first_old + changes.iter().map(|change| change.new.bytes() + OUTBOX_ENTRY_BYTES).sum::<usize>()
}

impl Filer {
    /// `keyspace` is the name by which the keys are placed.
    pub fn new(keyspace: String, partitions: Partitions, limits: Limits) -> Filer {
        Filer {
            limits,
            read_bytes: limits.read_bytes,
            phase: Phase::Paused(Mono(0)),
            known: None,
            newest_volume: VolumeNumber::default(),
            clock_steps: Vec::new(),
            doubts: Vec::new(),
            lanes: Lanes::new(keyspace, partitions, limits.room),
            untrimmed: BTreeMap::new(),
            gathered: VecDeque::new(),
            gathered_bytes: 0,
            page_bytes: 0,
            record_bytes: BTreeMap::new(),
            usual_bytes: OUTBOX_BYTES.min(limits.read_bytes / 8),
            gather_until: Mono(0),
            pause: limits.pause,
            waiters: Waiters::default(),
        }
    }

    /// Limits further keys and reads to this filer's part of the node's memory. It counts among the busy filers itself.
    pub fn share_memory(&mut self, busy_filers: usize) {
        let parts = busy_filers.div_ceil(FILERS_AT_FULL_SIZE).max(1);
        let Room { waiting_bytes, active_bytes, own_keys } = self.limits.room;
        self.read_bytes = self.limits.read_bytes.div_ceil(parts);
        self.lanes.set_room(Room {
            waiting_bytes: waiting_bytes / parts,
            active_bytes: active_bytes / parts,
            own_keys: own_keys.div_ceil(parts),
        });
    }

    /// The size of the changes that wait for a page, or are in the one that is being written. They need no other read to be filed.
    pub fn held_bytes(&self) -> usize {
        self.gathered_bytes + self.page_bytes
    }

    /// How many bytes the trim of this key will move. `None` if the filer has not read the key since its last search.
    pub fn record_bytes(&self, key: &Key) -> Option<usize> {
        self.record_bytes.get(key).copied()
    }

    /// Takes the steps of the clocks. The next page begins the era of the last one.
    pub fn set_clock_steps(&mut self, steps: &[ClockStep]) {
        steps.clone_into(&mut self.clock_steps);
    }

    pub fn alarm(&self) -> Option<Mono> {
        let own = match self.phase {
            Phase::Paused(until) => Some(until),
            Phase::Gathering(end) if self.needs_page(end) => Some(self.gather_until),
            Phase::Searching | Phase::Gathering(_) | Phase::Appending(..) => None,
        };
        [own, self.lanes.alarm(), self.waiters.alarm()].into_iter().flatten().min()
    }

    /// An idle shard too must seal its volume and begin the next one, or the old one could never be dropped.
    fn needs_page(&self, end: End) -> bool {
        !self.gathered.is_empty() || end.next.number == 0 || end.next.volume < self.newest_volume
    }

    fn add_waiter(&mut self, id: WaiterId, keys: Vec<Key>, deadline: Mono, effects: &mut Vec<Effect>) {
        let has_room = self.lanes.has_room_for_waiter();
        if self.waiters.count() < FILER_WAITERS
            && keys.iter().all(|key| self.lanes.report(key.clone(), has_room))
        {
            self.waiters.add(id, keys, deadline);
        } else {
            effects.push(Effect::Answer(id, false));
        }
    }

    fn take_over(&mut self, Place { page, before }: Place) {
        let Some((id, last)) = before else {
            let end = End {
                last: None,
                next: page,
                greatest_stamp: Stamp(0),
                era: Stamp(0),
                greatest_wall: WallMs(0),
            };
            self.phase = Phase::Gathering(end);
            return;
        };
        let mut owed = last.owed_trims();
        self.lanes.adopt(&owed);
        self.untrimmed.append(&mut owed);
        self.reach(End::after(id, &last));
        self.doubts = last.doubts;
    }

    fn reach(&mut self, end: End) {
        self.known = end.last;
        self.phase = Phase::Gathering(end);
    }

    fn hear_changes(&mut self, key: Key, changes: Vec<Change>) {
        if !self.lanes.is_valid(&key) {
            return self.lanes.end_void(key);
        }
        let was_filed = self.untrimmed.remove(&key).is_some();
        self.record_bytes.remove(&key);
        let bytes = bytes_of(&key, &changes);
        self.usual_bytes = bytes.max(self.usual_bytes - self.usual_bytes.div_ceil(8));
        if changes.is_empty() {
            self.waiters.note_filed(&key);
            self.lanes.end_empty(key);
        } else if self.lanes.end_with_changes(&key, was_filed) {
            self.gathered_bytes += bytes;
            self.record_bytes.insert(key.clone(), bytes);
            self.gathered.push_back((key, changes));
        }
    }

    fn hear_appended(&mut self, now: Mono, is_written: bool) {
        let Phase::Appending(end, filed) = std::mem::replace(&mut self.phase, Phase::Searching) else {
            unreachable!("only a page that is being written has an outcome")
        };
        self.page_bytes = 0;
        for (key, stamp) in filed {
            if is_written {
                self.waiters.note_filed(&key);
                self.untrimmed.insert(key.clone(), stamp);
            }
            self.lanes.call_again(key);
        }
        if is_written {
            self.pause = self.limits.pause;
            return self.reach(end);
        }
        // Rule 4: a rival may have filed some of this.
        self.lanes.void_calls();
        self.gathered_bytes = 0;
        self.record_bytes.clear();
        for (key, _) in self.gathered.drain(..) {
            self.lanes.call_again(key);
        }
        self.rest(now);
    }

    fn rest(&mut self, now: Mono) {
        self.phase = Phase::Paused(now + self.pause);
        self.pause = FILER_PAUSE_MAX.min(self.pause * 2);
    }

    fn append(&mut self, now: Mono, end: End, effects: &mut Vec<Effect>) {
        let step = self.clock_steps.last().copied().unwrap_or_default();
        let (era, greatest_wall) = (end.era, end.greatest_wall).max((step.stamp, step.to));
        let mut page = Page {
            changes: Vec::new(),
            untrimmed: self.untrimmed.iter().map(|(key, stamp)| (key.clone(), *stamp)).collect(),
            greatest_stamp: end.greatest_stamp,
            era,
            greatest_wall,
            doubts: Vec::new(),
            is_seal: end.next.volume < self.newest_volume,
        };
        let mut filed = Vec::new();
        let mut bytes = 0;
        // A full disk takes only pages without changes. It needs them to drop the old volume.
        let has_failed = self.pause > self.limits.pause;
        let is_bare = has_failed && (page.is_seal || (end.next.number == 0 && end.last.is_some()));
        while let Some((key, changes)) = self.gathered.pop_front_if(|(key, changes)| {
            !is_bare && (bytes == 0 || bytes + bytes_of(key, changes) <= self.limits.page_bytes)
        }) {
            bytes += bytes_of(&key, &changes);
            filed.extend(changes.last().map(|last| (key.clone(), last.new.stamp)));
            for change in changes {
                page.greatest_stamp = page.greatest_stamp.max(change.new.stamp);
                if change.new.stamp > era {
                    page.greatest_wall = page.greatest_wall.max(change.date.wall());
                }
                if change.date.is_in_doubt() {
                    add_doubt(&mut self.doubts, change.new.stamp, &self.clock_steps);
                }
                page.changes.push((key.clone(), change));
            }
        }
        page.doubts.clone_from(&self.doubts);
        self.gathered_bytes -= bytes;
        self.page_bytes = bytes;
        self.gather_until = now + self.limits.gather;
        self.phase = Phase::Appending(End::after(end.next, &page), filed);
        effects.push(Effect::Append(end.next, page));
    }

    fn call_keys(&mut self, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Paused(_) | Phase::Searching) || self.gathered_bytes >= self.read_bytes
        {
            return;
        }
        // With less than four, one slow partition could take all calls.
        let width = (self.read_bytes / self.usual_bytes.max(1)).max(4).min(self.limits.width);
        while let Some(key) = self.lanes.begin_call(width) {
            self.waiters.begin_read(&key);
            effects.push(match self.untrimmed.get(&key) {
                Some(stamp) => Effect::Trim(key, *stamp),
                None => Effect::Read(key),
            });
        }
    }

    /// Begins all that is due.
    fn advance(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let is_page_due = self.gather_until <= now || self.gathered_bytes >= self.limits.page_bytes;
        match self.phase {
            Phase::Paused(until) if until <= now => {
                self.phase = Phase::Searching;
                effects.push(Effect::FindEnd(self.known));
            }
            Phase::Gathering(end) if is_page_due && self.needs_page(end) => self.append(now, end, effects),
            Phase::Paused(_) | Phase::Searching | Phase::Gathering(_) | Phase::Appending(..) => {}
        }
        self.lanes.wake(now);
        self.call_keys(effects);
        effects.extend(self.waiters.take_ended(now).map(|(id, is_filed)| Effect::Answer(id, is_filed)));
    }
}

impl Machine for Filer {
    type Event = Event;
    type Effect = Effect;

    fn step(&mut self, now: Mono, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Volume(newest) => self.newest_volume = self.newest_volume.max(newest),
            Event::Reported(keys) => {
                for key in keys {
                    self.lanes.report(key, false);
                }
            }
            Event::Awaited(id, keys, deadline) => self.add_waiter(id, keys, deadline, effects),
            Event::Found(Some(place)) => self.take_over(place),
            Event::Found(None) => self.rest(now),
            Event::Changes(key, Some(changes)) => self.hear_changes(key, changes),
            Event::Changes(key, None) => self.lanes.end_failed(key, now + self.limits.pause),
            Event::Appended(is_written) => self.hear_appended(now, is_written),
            Event::Alarm => {}
        }
        self.advance(now, effects);
    }

    /// This walks over all keys, so the node's driver does not call it.
    fn check_invariants(&self) {
        self.lanes.check_invariants();
        assert!(self.untrimmed.keys().all(|key| self.lanes.is_active(key)), "a key would never be trimmed");
        let is_trimmed = |(key, _): &(Key, Vec<Change>)| !self.untrimmed.contains_key(key);
        assert!(self.gathered.iter().all(is_trimmed), "a change could be filed twice");
        let knows_end = matches!(self.phase, Phase::Gathering(_) | Phase::Appending(..));
        assert!(knows_end || self.gathered.is_empty(), "a read would be older than the last page");
        let bytes: usize = self.gathered.iter().map(|(key, changes)| bytes_of(key, changes)).sum();
        assert_eq!(bytes, self.gathered_bytes, "the bound of the memory would drift");
        let is_appending = matches!(self.phase, Phase::Appending(..));
        assert!(is_appending || self.page_bytes == 0, "a search would wait for the filer's own memory");
        assert!(self.record_bytes.keys().all(|key| self.lanes.is_active(key)), "a size would stay for ever");
    }
}
