//! Drives the real reader and its lookups, as `src/node/requests/feed` does.

use std::collections::BTreeMap;
use std::time::Duration;

use quoral::feed::cursor::{Cursor, Scan, Start};
use quoral::feed::entry::{After, JournalId, Listing};
use quoral::feed::lookup::{self, Found, Lookup, Wanted};
use quoral::feed::marks::Moment;
use quoral::feed::reader::{Effect, Event, MARK_AFTER, Reader};
use quoral::feed::topology::{owners_for_get, owners_for_mark};
use quoral::machine::Machine;
use quoral::replica::journal;
use quoral::types::ids::NodeId;
use quoral::types::time::{Mono, WallMs};
use quoral::version::hlc::Stamp;

use super::node::Map;
use super::setup::{DriverBug, Set, each, has};
use super::version::Version;
use super::world::{BEGAN, Cluster};
use crate::feed::{FEED, PARTITION, SUBJECT, key};
use crate::model::shared::Shared;

#[derive(Clone, Hash)]
enum Answer {
    Got(Option<Version>),
    Heard(Vec<(JournalId, Option<Version>)>),
}

/// Records have no hash, so the machine is made again from its answers.
#[derive(Clone, Hash)]
pub struct OpenLookup {
    wanted: Wanted,
    /// For a page of the scan, the nodes that have answered it.
    covered: Option<Set>,
    answers: Vec<Answer>,
    /// If there are none, a get is next.
    witnesses: Set,
    to_store: Option<Version>,
}

#[derive(Clone, Hash)]
pub struct Stream {
    pub reader: Shared<Reader>,
    pub map: Shared<Map>,
    pub lookup: Option<OpenLookup>,
    /// That of the client, while a round is half done.
    cursor: Option<Shared<Cursor>>,
    early: Option<(Moment, Listing)>,
    now: Mono,
}

impl Stream {
    fn new(cursor: Cursor, map: Shared<Map>) -> Shared<Stream> {
        let reader = Shared::new(Reader::new(cursor, map.topology.clone()));
        Shared::new(Stream { reader, map, lookup: None, cursor: None, early: None, now: Mono(0) })
    }

    pub fn is_idle(&self) -> bool {
        self.lookup.is_none() && self.early.is_none()
    }

    /// The length of the suffix counts the pages.
    pub fn next_page(&self) -> Option<usize> {
        let Scan::After(at) = &self.reader.cursor().scan else { return None };
        Some(at.suffix.len())
    }

    pub fn witnesses(&self) -> Set {
        self.lookup.as_ref().map_or(0, |lookup| lookup.witnesses)
    }

    pub fn holds_records(&self) -> bool {
        self.lookup.as_ref().is_some_and(|lookup| !lookup.answers.is_empty())
    }
}

impl Cluster {
    pub fn stream(&self) -> &Stream {
        self.stream.as_ref().expect("the stream is open")
    }

    fn edit(&mut self) -> &mut Stream {
        self.stream.as_mut().expect("the stream is open").edit()
    }

    fn list(&mut self, at: usize, map: &Shared<Map>, after: &After) -> Listing {
        self.learn(at, map);
        if self.setup.bug != Some(DriverBug::UnsyncedListed) {
            self.sync(at);
        }
        let node = &*self.nodes[at];
        let end = node.head.position;
        let (entries, reached) =
            journal::answer(&*node.disk.rows, FEED, after, node.journal.incarnation, end, None)
                .expect("readable");
        let lacks = node.is_refilled || (has(node.map.owners, at) && !node.is_complete());
        let incomplete = lacks.then_some(PARTITION).into_iter().collect();
        Listing { journal: node.journal, entries, reached, end, map: node.map.version, incomplete }
    }

    fn list_news(&mut self, node: usize) -> Listing {
        self.list(node, &self.stream().map.clone(), &self.stream().reader.cursor().after(NodeId(node as u64)))
    }

    pub fn open_stream(&mut self, set: Set) {
        self.clock = Stamp::at(BEGAN).next();
        let map = self.nodes[self.map.members.trailing_zeros() as usize].map.clone();
        let ends: Vec<_> =
            each(set & self.map.members).map(|node| self.list(node, &map, &After::END)).collect();
        let mut start = Start::Scan(PARTITION);
        if self.setup.pages.is_empty() {
            start = Start::Now(Duration::ZERO);
            self.truth.edit().first_promised = self.truth.writes + 1;
        }
        self.stream = Some(Stream::new(Cursor::begin(SUBJECT, start, BEGAN, &ends), map));
    }

    pub fn resume(&mut self, node: usize) {
        self.left.resumes -= 1;
        let bytes = self.stream().cursor.as_deref().unwrap_or(self.stream().reader.cursor()).encode();
        self.stream =
            Some(Stream::new(Cursor::decode(&bytes).expect("a cursor"), self.nodes[node].map.clone()));
    }

    pub fn follow(&mut self) {
        self.edit().map = self.map.clone();
        self.tell(Event::Map(self.map.topology.clone()));
    }

    /// The time of marks counts the acknowledged writes.
    fn moment(&self) -> Moment {
        let time = self.truth.acknowledged.len() as u64;
        Moment { mono: Mono(time), wall: WallMs(time) }
    }

    pub fn list_early(&mut self, node: usize) {
        self.left.early_listings -= 1;
        self.edit().early = Some((self.moment(), self.list_news(node)));
    }

    pub fn round(&mut self, mut set: Set) {
        let (asked, early) = self.edit().early.take().unzip();
        set &= !early.as_ref().map_or(0, |listing| 1 << listing.journal.node.0);
        let listings = each(set & self.map.members).map(|node| self.list_news(node)).chain(early).collect();
        self.edit().cursor =
            (self.left.resumes > 0).then(|| Shared::new(self.stream().reader.cursor().clone()));
        self.tell(Event::Listed(asked.unwrap_or(self.moment()), listings));
    }

    fn tell(&mut self, event: Event) {
        let mut effects = Vec::new();
        let stream = self.edit();
        stream.cursor.take_if(|_| matches!(event, Event::Read(_)));
        stream.reader.edit().checked_step(stream.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Read(mut wanted) => match wanted.pop() {
                    Some(wanted) => self.begin_lookup(wanted, None),
                    None => self.tell(Event::Read(BTreeMap::new())),
                },
                Effect::Change(_, found) => self.check_change(found.record.as_deref().map(Version::of)),
                Effect::Mark(mark) => {
                    self.edit().now = self.stream().now + MARK_AFTER;
                    self.check_mark(mark.0 as usize);
                }
                Effect::Gap(node, gap) => self.check_gap(node, gap),
            }
        }
    }

    pub fn may_scan(&self, set: Set) -> bool {
        let map = &self.stream().map;
        map.is_quorum(
            set & self.readable(map),
            owners_for_get(self.setup.quorum).max(owners_for_mark(self.setup.quorum)),
        )
    }

    pub fn scan(&mut self, set: Set) {
        let covered = set & self.readable(&self.stream().map);
        if !self.setup.pages[self.stream().next_page().expect("a page")] {
            return self.end_page(covered);
        }
        let copies: Vec<_> =
            each(covered).filter_map(|node| Some((NodeId(node as u64), self.fetch(node)?))).collect();
        if self.is_settled(&self.stream().map, covered) {
            return self.send_page(covered, copies.first().map(|(_, copy)| *copy));
        }
        let expected = copies.into_iter().map(|(node, copy)| (node, copy.digest())).collect();
        self.begin_lookup(Wanted { key: key("k"), expected }, Some(covered));
    }

    /// A key that is not in the page stays as the client has it. For a client without a value, that says as much as a delete.
    fn send_page(&mut self, covered: Set, found: Option<Version>) {
        let brings_deletes = self.stream().reader.cursor().has_changes
            && self.setup.bug != Some(DriverBug::ScannedDeleteDropped);
        let is_dropped = !brings_deletes && self.value_of(found).is_none();
        if (found.is_some() && !is_dropped) || self.value_of(self.truth.shown).is_none() {
            self.check_change(found);
        }
        self.end_page(covered);
    }

    fn end_page(&mut self, covered: Set) {
        let done = self.stream().next_page().expect("a page") + 1;
        let mut next = Scan::After(key(&"p".repeat(done)));
        if done == self.setup.pages.len() {
            next = Scan::Ended(Stamp::at(WallMs(BEGAN.0 + 1)));
            self.clock = Stamp::at(WallMs(BEGAN.0 + 2));
        }
        self.tell(Event::Scanned(each(covered).map(|node| NodeId(node as u64)).collect(), next));
    }

    fn begin_lookup(&mut self, wanted: Wanted, covered: Option<Set>) {
        self.edit().lookup =
            Some(OpenLookup { wanted, covered, answers: Vec::new(), witnesses: 0, to_store: None });
    }

    /// If the lookup has a record to store, this step does only that, and the get may ask other nodes.
    pub fn get_for_lookup(&mut self, set: Set) {
        let map = self.stream().map.clone();
        let Some(ahead) = self.edit().lookup.as_mut().and_then(|lookup| lookup.to_store.take()) else {
            let got = self.get(&map, set);
            return self.answer(Answer::Got(got));
        };
        let stores = self.those(set, |node| {
            node.map.agrees(&map) || self.setup.bug == Some(DriverBug::StaleWitnessStored)
        });
        for node in each(stores) {
            self.merge_copy(node, Some(ahead));
            self.sync(node);
        }
        if stores != set {
            self.end_lookup(None);
        }
    }

    pub fn hear(&mut self, set: Set) {
        let stream = self.stream();
        let heard =
            self.those(set & stream.witnesses() & stream.map.holders(), |node| node.map.agrees(&stream.map));
        let copies = each(heard).map(|node| (self.nodes[node].journal, self.fetch(node))).collect();
        self.answer(Answer::Heard(copies));
    }

    fn answer(&mut self, answer: Answer) {
        let open = self.edit().lookup.as_mut().expect("a lookup");
        open.answers.push(answer);
        open.witnesses = 0;
        let mut machine = Lookup::new(&open.wanted);
        let mut effects = Vec::new();
        for answer in &open.answers {
            let event = match answer {
                Answer::Got(got) => lookup::Event::Got(got.map(Version::record)),
                Answer::Heard(copies) => lookup::Event::Heard(
                    copies.iter().map(|(of, copy)| (*of, copy.map(Version::record))).collect(),
                ),
            };
            machine.checked_step(Mono(0), event, &mut effects);
        }
        match effects.pop().expect("each step has one effect") {
            lookup::Effect::Ask(nodes) => open.witnesses = nodes.iter().map(|node| 1 << node.0).sum(),
            lookup::Effect::Get(ahead) => {
                open.to_store = ahead.iter().map(|record| Version::of(record)).max()
            }
            lookup::Effect::Finish(found) => self.end_lookup(Some(found)),
        }
    }

    pub fn end_lookup(&mut self, found: Option<Found>) {
        let OpenLookup { wanted, covered, .. } = self.edit().lookup.take().expect("a lookup");
        let Some(covered) = covered else {
            return self.tell(Event::Read(found.map(|found| (wanted.key, found)).into_iter().collect()));
        };
        let Some(found) = found else { return };
        let was_heard = |node: NodeId| found.witnesses.iter().any(|witness| witness.node == node);
        if wanted.expected.iter().all(|(node, digest)| found.digest() == Some(*digest) || was_heard(*node)) {
            self.send_page(covered, found.record.as_deref().map(Version::of));
        }
    }
}
