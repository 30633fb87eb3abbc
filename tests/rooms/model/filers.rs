//! Writers and rival filers of one shard of a history (rules 1 to 6 and 10 of `src/history/mod.rs`).
//!
//! Drafts, filers and the search are the real ones. A read takes effect in one step and is heard in another. A call may fail, and a
//! filer may crash. A trim or a page that was on its way may then still take effect at any later time. A filer may hear of any key
//! that has an outbox, and of a new volume, at any time.
//!
//! Left out: keys and pages are linearizable registers, which `cas/` shows. A search takes one step. No time passes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quoral::effort::effort;
use quoral::history::filer::{Effect, Event, Filer, Limits};
use quoral::history::lanes::Room;
use quoral::history::page::Page;
use quoral::history::search::{Goal, Search};
use quoral::history::waiters::WaiterId;
use quoral::machine::Machine as _;
use quoral::ring::partition::Partitions;
use quoral::types::ids::{LogId, MapVersion, Nonce, RequestId};
use quoral::types::key::Key;
use quoral::types::log_position::{PageId, VolumeNumber};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{CasWrite, Command, Mutation};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::outbox::{Change, Logging, Trim};
use quoral::version::cas::receipts::{Attempt, Receipts};
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::hlc::Stamp;
use rand::RngExt;

use super::{Start, World, assert_found, assert_sound};
use crate::cas::{ballot, seeds};

const LOG: LogId = LogId(1);
const FIRST: PageId = PageId { volume: VolumeNumber(1), number: 0 };

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Bug {
    OutboxNotInherited,
    PurgeIgnoresOutbox,
    UndecidedRead,
    NewestFirst,
    AppendWithoutCondition,
    /// A read is answered with what the filer has read before it lost a page.
    ReadKept,
    /// A new filer ignores the changes in the last page.
    LastPageForgotten,
    /// It ignores the list of that page.
    UntrimmedForgotten,
    TrimBeforePage,
    TrimTakesAll,
    NoSeal,
    DropAfterSeal,
}

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A committed change is neither in an outbox, nor in a page that a reader reaches.
    Lost,
    /// The pages have a change twice, out of order, or one that was not committed.
    Wrong,
    /// A caller was told that its key is filed, but a change from before its call is not.
    AnsweredEarly,
    /// A filer does nothing, although it knows of a change or of a new volume.
    Stuck,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Setup {
    /// How often each key is written. Each second write is a delete.
    writes: &'static [usize],
    filers: usize,
    /// Failed calls and crashes.
    faults: u8,
    volumes: u32,
    has_caller: bool,
    bug: Option<Bug>,
}

#[derive(Clone, Hash)]
struct Record {
    key: Key,
    register: Register,
    /// The value after each committed write.
    values: Vec<Option<Bytes>>,
}

#[derive(Clone, Hash)]
struct Node {
    filer: Filer,
    /// The newest one that it has heard of.
    volume: VolumeNumber,
    /// Each has its result, once a read or a trim has taken effect.
    calls: Vec<(Effect, Option<Vec<Change>>)>,
    /// For [`Bug::ReadKept`].
    kept: BTreeMap<Key, Vec<Change>>,
}

#[derive(Clone, Hash)]
struct Shard {
    setup: Setup,
    records: Vec<Record>,
    /// With the dropped ones.
    pages: BTreeMap<PageId, Page>,
    oldest: VolumeNumber,
    newest: VolumeNumber,
    nodes: Vec<Node>,
    /// Calls for which nobody waits any more.
    late: Vec<Effect>,
    /// How many writes the first key had when the caller came.
    awaited: Option<usize>,
    is_answered: bool,
    is_stuck: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Write(usize),
    Purge(usize),
    Report { node: usize, record: usize },
    Await(usize),
    Advance { node: usize, call: usize },
    Fail { node: usize, call: usize },
    Crash(usize),
    Late(usize),
    AddVolume,
    HearOfVolume(usize),
    DropVolume,
}

fn new_node() -> Node {
    // So small that three keys meet each bound.
    let room = Room { waiting_bytes: 200, active_bytes: 200, own_keys: 1 };
    let limits = Limits {
        page_bytes: 150,
        gather: Duration::ZERO,
        pause: Duration::ZERO,
        width: 4,
        read_bytes: 200,
        room,
    };
    let filer = Filer::new("orders".into(), Partitions::new(16).expect("a power of two"), limits);
    Node { filer, volume: VolumeNumber(0), calls: Vec::new(), kept: BTreeMap::new() }
}

fn write(number: usize, mutation: Mutation) -> Command {
    let attempt = Attempt::of_client(RequestId(number as u128), Some(WallMs(1)), true);
    Command::Write(CasWrite { mutation, condition: None, ttl_ms: None, attempt })
}

impl Record {
    /// Decides a version, and returns the changes in the command's result.
    fn run(&mut self, command: &Command) -> Vec<Change> {
        let mono = ClockReading { process: Nonce(1), at: Mono(0) };
        let moment =
            Moment { wall: WallRange::exact(WallMs(1)), stamp: Stamp(self.values.len() as u64 + 1), mono };
        let register = self.register.clone();
        let base = CasVersion { ballot: ballot(1), is_vote: true, register, receipts: Receipts::default() };
        let mut draft = Draft::with_logging(
            Some(&base),
            moment,
            Logging { as_of: MapVersion(1), open: Some(LOG), is_in_doubt: false },
        );
        let result = draft.run(command, None);
        if draft.is_changed() {
            self.register = draft.finish(ballot(2)).register;
        }
        result.found.changes(LOG)
    }

    /// The number of the write that has made this change, if it was committed just so.
    fn number_of(&self, change: &Change) -> Option<usize> {
        let number = usize::try_from(change.new.stamp.0).ok()?.checked_sub(1)?;
        let old = number.checked_sub(1).and_then(|before| self.values.get(before)?.as_ref());
        (self.values.get(number)?.as_ref() == change.new.value() && old == change.old.value())
            .then_some(number)
    }
}

impl Start for Setup {
    type World = Shard;

    /// Each filer has found the first page.
    fn start(self) -> Shard {
        let record = |at: usize| {
            let key = Key::new(vec![b'a' + at as u8 / 3], vec![at as u8]).expect("a short key");
            Record { key, register: Register::ABSENT, values: Vec::new() }
        };
        let mut shard = Shard {
            setup: self,
            records: (0..self.writes.len()).map(record).collect(),
            pages: BTreeMap::from([(FIRST, Page::default())]),
            oldest: FIRST.volume,
            newest: FIRST.volume,
            nodes: vec![new_node(); self.filers],
            late: Vec::new(),
            awaited: None,
            is_answered: false,
            is_stuck: false,
        };
        for node in 0..self.filers {
            shard.take(Step::HearOfVolume(node));
            shard.take(Step::Advance { node, call: 0 });
        }
        shard
    }
}

impl Shard {
    fn has(&self, bug: Bug) -> bool {
        self.setup.bug == Some(bug)
    }

    fn record(&mut self, key: &Key) -> &mut Record {
        self.records.iter_mut().find(|record| record.key == *key).expect("a key of this model")
    }

    /// All pages that a reader reaches who has followed the shard from its start.
    fn chain(&self) -> Vec<(PageId, &Page)> {
        let mut chain = Vec::new();
        let mut next = FIRST;
        while let Some(page) = self.pages.get(&next) {
            chain.push((next, page));
            next = page.next(next);
        }
        chain
    }

    fn feed(&mut self, node: usize, event: Event) {
        let mut effects = Vec::new();
        self.nodes[node].filer.checked_step(Mono(0), event, &mut effects);
        for effect in effects {
            match &effect {
                Effect::Answer(_, is_filed) => {
                    self.is_answered |= *is_filed;
                    continue;
                }
                Effect::Append(_, page) if self.has(Bug::TrimBeforePage) => {
                    for (key, stamp) in page.owed_trims() {
                        self.trim(&key, stamp);
                    }
                }
                Effect::FindEnd(_) | Effect::Read(_) | Effect::Trim(..) | Effect::Append(..) => {}
            }
            self.nodes[node].calls.push((effect, None));
        }
    }

    fn read(&mut self, node: usize, key: &Key) -> Vec<Change> {
        let mut record = self.record(key).clone();
        if self.has(Bug::UndecidedRead) {
            record.run(&write(9, Mutation::Put("undecided".into())));
        }
        let mut changes = record.register.changes(LOG);
        if self.has(Bug::NewestFirst) {
            changes.reverse();
        }
        if self.has(Bug::ReadKept) {
            return self.nodes[node].kept.entry(key.clone()).or_insert(changes).clone();
        }
        changes
    }

    fn trim(&mut self, key: &Key, stamp: Stamp) -> Vec<Change> {
        let up_to = if self.has(Bug::TrimTakesAll) { Stamp(u64::MAX) } else { stamp };
        self.record(key).run(&Command::Trim(Trim { log: LOG, up_to }))
    }

    fn append(&mut self, id: PageId, page: &Page) -> bool {
        let is_free = !self.pages.contains_key(&id) || self.has(Bug::AppendWithoutCondition);
        let is_written = is_free && id.volume >= self.oldest;
        if is_written {
            self.pages.insert(id, Page { is_seal: page.is_seal && !self.has(Bug::NoSeal), ..page.clone() });
        }
        is_written
    }

    fn find_end(&self, node: usize, known: Option<PageId>) -> Event {
        let start = known.unwrap_or(FIRST).max(PageId::first_of(self.oldest));
        let mut search = Search::new(Goal::End, start, self.nodes[node].volume);
        while let Some(id) = search.wanted() {
            search.learn(id, self.pages.get(&id).cloned());
        }
        let mut place = search.finish();
        match (&mut place.before, self.setup.bug) {
            (Some((_, page)), Some(Bug::LastPageForgotten)) => page.changes.clear(),
            (Some((_, page)), Some(Bug::UntrimmedForgotten)) => page.untrimmed.clear(),
            _ => {}
        }
        Event::Found(Some(place))
    }

    fn advance(&mut self, node: usize, call: usize) {
        let event = match self.nodes[node].calls[call].clone() {
            (Effect::Read(key), None) => {
                self.nodes[node].calls[call].1 = Some(self.read(node, &key));
                return;
            }
            (Effect::Trim(key, stamp), None) => {
                self.nodes[node].calls[call].1 = Some(self.trim(&key, stamp));
                return;
            }
            (Effect::Read(key) | Effect::Trim(key, _), changes) => Event::Changes(key, changes),
            (Effect::Append(id, page), _) => Event::Appended(self.append(id, &page)),
            (Effect::FindEnd(known), _) => self.find_end(node, known),
            (Effect::Answer(..), _) => unreachable!("an answer is no call"),
        };
        self.nodes[node].calls.remove(call);
        self.feed(node, event);
    }

    fn abandon(&mut self, (effect, result): (Effect, Option<Vec<Change>>)) {
        if result.is_none() && matches!(effect, Effect::Trim(..) | Effect::Append(..)) {
            self.late.push(effect);
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write(at) => {
                let loses_outbox = self.has(Bug::OutboxNotInherited);
                let record = &mut self.records[at];
                let number = record.values.len();
                let value = number.is_multiple_of(2).then(|| Bytes::from(vec![number as u8]));
                if loses_outbox {
                    record.register.outbox = None;
                }
                record.run(&write(number, value.clone().map_or(Mutation::Delete, Mutation::Put)));
                record.values.push(value);
            }
            Step::Purge(at) => self.records[at].register = Register::ABSENT,
            Step::Report { node, record } => {
                self.feed(node, Event::Reported(vec![self.records[record].key.clone()]));
                self.is_stuck |= self.nodes[node].calls.is_empty();
            }
            Step::Await(node) => {
                self.awaited = Some(self.records[0].values.len());
                self.feed(node, Event::Awaited(WaiterId(1), vec![self.records[0].key.clone()], Mono(1)));
            }
            Step::Advance { node, call } => self.advance(node, call),
            Step::Fail { node, call } => {
                self.setup.faults -= 1;
                let failed = self.nodes[node].calls.remove(call);
                let event = match &failed.0 {
                    Effect::Read(key) | Effect::Trim(key, _) => Event::Changes(key.clone(), None),
                    Effect::Append(..) => Event::Appended(false),
                    Effect::FindEnd(_) => Event::Found(None),
                    Effect::Answer(..) => unreachable!("an answer is no call"),
                };
                self.abandon(failed);
                self.feed(node, event);
            }
            Step::Crash(node) => {
                self.setup.faults -= 1;
                for call in std::mem::replace(&mut self.nodes[node], new_node()).calls {
                    self.abandon(call);
                }
                self.take(Step::HearOfVolume(node));
            }
            Step::Late(at) => match self.late.remove(at) {
                Effect::Trim(key, stamp) => _ = self.trim(&key, stamp),
                Effect::Append(id, page) => _ = self.append(id, &page),
                Effect::FindEnd(_) | Effect::Read(_) | Effect::Answer(..) => {
                    unreachable!("these change nothing")
                }
            },
            Step::AddVolume => self.newest = self.newest.next(),
            Step::HearOfVolume(node) => {
                self.nodes[node].volume = self.newest;
                self.feed(node, Event::Volume(self.newest));
            }
            Step::DropVolume => self.oldest = self.oldest.next(),
        }
    }

    fn may_drop(&self) -> bool {
        let is_sealed = self.pages.iter().any(|(id, page)| id.volume == self.oldest && page.is_seal);
        self.pages.contains_key(&PageId::first_of(self.oldest.next()))
            || (is_sealed && self.has(Bug::DropAfterSeal))
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::from_iter((0..self.late.len()).map(Step::Late));
        let mut allow = |is_possible: bool, step| steps.extend(is_possible.then_some(step));
        allow(self.newest.0 < self.setup.volumes, Step::AddVolume);
        allow(self.may_drop(), Step::DropVolume);
        for (at, Record { register, values, .. }) in self.records.iter().enumerate() {
            allow(values.len() < self.setup.writes[at], Step::Write(at));
            let is_dead = register.value().is_none()
                && (register.outbox.is_none() || self.has(Bug::PurgeIgnoresOutbox));
            allow(is_dead && *register != Register::ABSENT, Step::Purge(at));
            for node in 0..self.nodes.len() {
                allow(register.outbox.is_some(), Step::Report { node, record: at });
            }
        }
        for (node, Node { calls, volume, .. }) in self.nodes.iter().enumerate() {
            allow(*volume < self.newest, Step::HearOfVolume(node));
            allow(self.setup.has_caller && self.awaited.is_none(), Step::Await(node));
            allow(self.setup.faults > 0, Step::Crash(node));
            for call in 0..calls.len() {
                allow(true, Step::Advance { node, call });
                allow(self.setup.faults > 0, Step::Fail { node, call });
            }
        }
        steps
    }
}

impl World for Shard {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Shard> {
        let after = |step| {
            let mut next = self.clone();
            next.take(step);
            next
        };
        self.steps().into_iter().map(after).collect()
    }

    fn flaw(&self) -> Option<Flaw> {
        let chain = self.chain();
        for (at, record) in self.records.iter().enumerate() {
            let changes =
                chain.iter().flat_map(|(_, page)| &page.changes).filter(|(key, _)| *key == record.key);
            let filed = Vec::from_iter(changes.map(|(_, change)| record.number_of(change)));
            let waiting = record.register.changes(LOG);
            let mut kept = BTreeSet::from_iter(waiting.iter().map(|change| record.number_of(change)));
            kept.extend(filed.iter().copied());
            if !(0..record.values.len()).all(|number| kept.contains(&Some(number))) {
                return Some(Flaw::Lost);
            }
            if !filed.iter().copied().eq((0..filed.len()).map(Some)) {
                return Some(Flaw::Wrong);
            }
            if at == 0 && self.is_answered && self.awaited > Some(filed.len()) {
                return Some(Flaw::AnsweredEarly);
            }
        }
        let owes_page =
            |node: &Node| node.calls.is_empty() && !self.pages.contains_key(&PageId::first_of(node.volume));
        (self.is_stuck || self.nodes.iter().any(owes_page)).then_some(Flaw::Stuck)
    }
}

const RIVALS: Setup = Setup { writes: &[2], filers: 2, faults: 0, volumes: 1, has_caller: false, bug: None };
const ALONE: Setup = Setup { filers: 1, faults: 1, ..RIVALS };
const VOLUMES: Setup = Setup { writes: &[1], volumes: 2, ..ALONE };

#[test]
fn rival_filers_file_each_change_once() {
    assert_sound(RIVALS, effort(16, 26), 500);
    assert_sound(Setup { faults: 1, ..RIVALS }, effort(10, 15), 500);
    assert_sound(Setup { writes: &[1, 1], ..RIVALS }, effort(11, 16), 500);
}

#[test]
fn failed_calls_and_crashes_neither_lose_nor_repeat_a_change() {
    assert_sound(Setup { writes: &[3], faults: 2, ..ALONE }, effort(11, 17), 500);
    assert_sound(Setup { has_caller: true, ..ALONE }, effort(12, 18), 500);
}

#[test]
fn a_shard_passes_into_the_next_volume() {
    assert_sound(VOLUMES, effort(16, 26), 500);
    assert_sound(Setup { filers: 2, ..VOLUMES }, effort(9, 13), 500);
}

#[test]
fn each_broken_rule_of_the_filers_is_found() {
    for (setup, bug, flaw) in [
        (ALONE, Bug::OutboxNotInherited, Flaw::Lost),
        (ALONE, Bug::PurgeIgnoresOutbox, Flaw::Lost),
        (ALONE, Bug::UndecidedRead, Flaw::Wrong),
        (ALONE, Bug::NewestFirst, Flaw::Wrong),
        (Setup { writes: &[1], ..RIVALS }, Bug::ReadKept, Flaw::Wrong),
        (RIVALS, Bug::AppendWithoutCondition, Flaw::Lost),
        (Setup { writes: &[1], ..ALONE }, Bug::LastPageForgotten, Flaw::Wrong),
        (VOLUMES, Bug::UntrimmedForgotten, Flaw::Wrong),
        (ALONE, Bug::TrimBeforePage, Flaw::Lost),
        (ALONE, Bug::TrimTakesAll, Flaw::Lost),
        (Setup { faults: 0, ..VOLUMES }, Bug::NoSeal, Flaw::Lost),
        (VOLUMES, Bug::DropAfterSeal, Flaw::Wrong),
    ] {
        assert_found(Setup { bug: Some(bug), ..setup }, 24, flaw);
    }
}

/// Too many keys for a complete search, and enough to meet the bounds of the lanes.
#[test]
fn random_walks_end_with_all_changes_filed_and_trimmed() {
    let setup = Setup {
        writes: &[9, 1, 2, 4, 1, 3, 2],
        filers: 2,
        faults: 12,
        volumes: 3,
        has_caller: true,
        bug: None,
    };
    for (seed, mut random) in seeds(effort(30, 1_000)) {
        let mut shard = setup.start();
        for count in 0.. {
            let mut steps = shard.steps();
            if steps.is_empty() {
                break;
            }
            // Otherwise all writes and faults would come before the first page.
            if random.random_ratio(4, 5) && steps.iter().any(|step| matches!(step, Step::Advance { .. })) {
                steps.retain(|step| matches!(step, Step::Advance { .. }));
            }
            shard.take(steps[random.random_range(0..steps.len())]);
            assert_eq!(shard.flaw(), None, "seed {seed}");
            assert!(count < 10_000, "seed {seed}: the filers never end");
        }
        let filed: usize = shard.chain().iter().map(|(_, page)| page.changes.len()).sum();
        assert_eq!((filed, shard.oldest), (22, VolumeNumber(3)), "seed {seed}");
        assert!(shard.nodes.iter().all(|node| node.filer.alarm().is_none()), "seed {seed}");
    }
}
