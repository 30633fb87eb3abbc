//! A model of `siblings` records: two or three replicas, clients that remember contexts, lost records,
//! lost disks, and coordinators that crash between sending a version and syncing it.
//!
//! For each real record, the model also keeps the plain truth: the set of writes that the replica ever heard
//! of, and for each write the set of writes that its client had really seen. A record must contain exactly
//! those writes that no other known write has replaced (G4). If one is missing, a write was lost; if there is
//! one more, a replaced write has come back. Sets of writes are stored as the bits of a number.
//!
//! A value that expires does so at once, and a record may lack it from then on. What it has replaced must never come back.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use bytes::Bytes;
use quoral::replica::lines;
use quoral::replica::stored;
use quoral::types::ids::{ActorEpoch, Incarnation, NodeId};
use quoral::types::time::WallMs;
use quoral::version::dvv::{Actor, Context, Dot};
use quoral::version::folding;
use quoral::version::hlc::Stamp;
use quoral::version::record::{Payload, Record, Sibling};

use super::{Start, World, assert_found, assert_sound, assert_sound_deep};

/// A set of writes: a bit for each.
type Writes = u16;

/// The only time of the model.
const NOW: WallMs = WallMs(1);

/// Which version replaces those that have expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Heir {
    /// A tombstone of its own, as it should.
    Tombstone,
    /// The new value.
    Value,
    /// A tombstone that does not cover their pasts.
    WithoutPasts,
}

/// What the search may do, and which rules hold.
#[derive(Debug, Clone, Copy)]
struct Setup {
    replicas: usize,
    clients: usize,
    writes: usize,
    /// Whether there are puts without a context.
    blind: bool,
    /// Whether there are puts with the context that the client remembers.
    remembered: bool,
    /// Whether puts and gets reach two replicas at once, instead of one.
    quorum: bool,
    /// How many records or whole data directories may be lost.
    losses: u8,
    /// How often a coordinator may crash when it has sent a version, and has not synced it yet.
    crashes: u8,
    /// Whether a node continues a series of dots only if its local mark says that the series is its own, as
    /// it should.
    marks: bool,
    /// Whether a node takes a new incarnation after a crash and with an empty data directory, as it should.
    new_incarnations: bool,
    /// Whether a repeated dot and a broken record count as faults themselves. If not, the search shows what
    /// they lead to.
    judge_causes: bool,
    /// The most siblings that a record may have.
    bound: usize,
    /// Whether there are puts whose values expire, and what replaces these.
    expiry: Option<Heir>,
    /// How many single dots of a lane may be replaced before the next lane is used.
    single_dots_max: usize,
}

const SOUND: Setup = Setup {
    replicas: 2,
    clients: 2,
    writes: 4,
    blind: true,
    remembered: true,
    quorum: false,
    losses: 0,
    crashes: 0,
    marks: true,
    new_incarnations: true,
    judge_causes: true,
    bound: usize::MAX,
    expiry: None,
    single_dots_max: usize::MAX,
};

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A record lacks a write that no other write has replaced.
    Lost,
    /// A record contains a write that was replaced.
    Revived,
    /// Two writes have the same dot.
    DotTwice,
    /// A record has more siblings than allowed.
    TooMany,
    /// A record breaks one of its invariants.
    Problem(&'static str),
}

/// A series of dots: its actor epoch, and the number of its dots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Line {
    epoch: u64,
    counter: u64,
}

#[derive(Debug, Clone)]
struct Replica {
    /// The incarnation of the data directory.
    incarnation: u64,
    /// The actor epochs that were used in this incarnation. They are stored separately, so they survive the loss of a
    /// record.
    epochs: u64,
    /// The local mark: the series of dots that the replica may continue.
    line: Option<Line>,
    /// States with the same record share it.
    record: Rc<Record>,
    /// The writes that have reached the replica since it last lost its record.
    heard: Writes,
}

#[derive(Debug, Clone, Default, Hash)]
struct Client {
    context: Rc<Context>,
    seen: Writes,
}

#[derive(Debug, Clone)]
struct Cluster {
    setup: Setup,
    replicas: Vec<Replica>,
    clients: Vec<Client>,
    /// The dot of each write, and the set of writes that its client had seen.
    writes: Vec<(Dot, Writes)>,
    expired: Writes,
    /// The dots of the tombstones that have replaced expired values.
    tombstones: Vec<Dot>,
    losses: u8,
    crashes: u8,
    /// How many replicas and clients have taken part. Those that have not are all equal, so only the next one
    /// is tried.
    used: (usize, usize),
}

fn empty() -> Rc<Record> {
    Rc::new(Record::Siblings(Vec::new()))
}

fn versions(record: &Record) -> &[Sibling] {
    match record {
        Record::Cas(_) => unreachable!("this model makes none"),
        Record::Siblings(set) => set,
        Record::Lww(_) => unreachable!("the model makes no lww record"),
    }
}

/// Makes a new version, as `src/replica/mint.rs` does with stored records.
fn mint(
    setup: Setup,
    node: usize,
    replica: &mut Replica,
    past: Context,
    payload: Payload,
    expires: bool,
) -> Dot {
    let mut known = replica.record.context();
    known.join(&past);
    let node = NodeId(node as u64);
    let incarnation = Incarnation(replica.incarnation);
    let actor = |epoch: u64| Actor { node, incarnation, epoch: ActorEpoch(epoch) };
    let own = if setup.marks {
        replica.line
    } else {
        // Without the rule, the node continues any series in the record that has its name.
        let in_record = replica.record.context();
        let found = (1..=replica.epochs).rev().find(|epoch| in_record.top(&actor(*epoch)) > 0);
        found.map(|epoch| Line { epoch, counter: known.top(&actor(epoch)) })
    };
    let continued = own.and_then(|Line { epoch, counter }| {
        let mark = stored::Line { incarnation, epoch: ActorEpoch(epoch), counter };
        let replaced = folding::replaced(&replica.record);
        let dot = lines::next_dot(node, mark, &known, &replaced, setup.single_dots_max)?;
        Some((Line { epoch, counter: counter + 1 }, dot))
    });
    let epoch = replica.epochs + 1;
    let (line, dot) =
        continued.unwrap_or((Line { epoch, counter: 1 }, Dot { actor: actor(epoch), counter: 1 }));
    replica.epochs = replica.epochs.max(line.epoch);
    replica.line = Some(line);
    let expires_at = expires.then_some(NOW);
    let sibling = Sibling { dot, past, request: None, stamp: Stamp(0), payload, expires_at };
    Rc::make_mut(&mut replica.record).replace(sibling).expect("one policy");
    dot
}

/// Replaces the dead versions beside the one that was just `written`. Returns the dot of a new tombstone.
fn fold(setup: Setup, node: usize, replica: &mut Replica, written: Dot) -> Option<Dot> {
    let heir = setup.expiry?;
    let mut past = folding::past_of_dead(&replica.record, written, NOW)?;
    match heir {
        Heir::Tombstone => {}
        Heir::WithoutPasts => {
            let dead = versions(&replica.record).iter().filter(|sibling| past.covers(&sibling.dot));
            let mut names = Context::new();
            dead.for_each(|sibling| sibling.add_to(&mut names));
            past = names;
        }
        Heir::Value => {
            let value = versions(&replica.record).iter().find(|sibling| sibling.dot == written)?.clone();
            Rc::make_mut(&mut replica.record).replace(Sibling { past, ..value }).expect("one policy");
            return None;
        }
    }
    Some(mint(setup, node, replica, past, Payload::Tombstone, false))
}

impl Cluster {
    fn new(setup: Setup) -> Cluster {
        let replica = Replica { incarnation: 1, epochs: 0, line: None, record: empty(), heard: 0 };
        Cluster {
            setup,
            replicas: vec![replica; setup.replicas],
            clients: vec![Client::default(); setup.clients],
            writes: Vec::new(),
            expired: 0,
            tombstones: Vec::new(),
            losses: 0,
            crashes: 0,
            used: (0, 0),
        }
    }

    fn touch(&mut self, replica: usize, client: usize) {
        self.used = (self.used.0.max(replica + 1), self.used.1.max(client + 1));
    }

    fn put(&self, client: usize, at: usize, also: Option<usize>, blind: bool, expires: bool) -> Cluster {
        let mut world = self.clone();
        world.touch(at.max(also.unwrap_or(0)), client);
        let id = self.writes.len();
        let Client { context, seen } = if blind { Client::default() } else { self.clients[client].clone() };
        let payload = Payload::Value(Bytes::from(vec![u8::try_from(id).expect("few writes")]));
        let dot = mint(self.setup, at, &mut world.replicas[at], (*context).clone(), payload, expires);
        world.tombstones.extend(fold(self.setup, at, &mut world.replicas[at], dot));
        world.expired |= Writes::from(expires) << id;
        world.replicas[at].heard |= 1 << id;
        world.writes.push((dot, seen));
        if let Some(also) = also {
            world.replicate(at, also);
        }
        let mine = &mut world.clients[client];
        mine.context = context;
        Rc::make_mut(&mut mine.context).insert(dot);
        mine.seen = seen | 1 << id;
        world
    }

    /// A put that reaches the replica `to`, while its coordinator crashes and loses its own copy.
    fn put_and_crash(&self, client: usize, at: usize, to: usize) -> Cluster {
        let mut world = self.put(client, at, Some(to), false, false);
        world.crashes += 1;
        let replica = &mut world.replicas[at];
        *replica = self.replicas[at].clone();
        if self.setup.new_incarnations {
            // The local mark names its incarnation, so a mark of the last incarnation does not count.
            replica.incarnation += 1;
            replica.line = None;
        }
        world
    }

    fn get(&self, client: usize, from: &[usize]) -> Cluster {
        let mut world = self.clone();
        world.touch(from.iter().copied().max().unwrap_or(0), client);
        let mut merged = empty();
        let mut heard = 0;
        for replica in from.iter().map(|r| &self.replicas[*r]) {
            Rc::make_mut(&mut merged).merge(&replica.record).expect("one policy");
            heard |= replica.heard;
        }
        // The client has seen the versions that it gets, and those that they have replaced.
        let seen = live(&self.writes, heard);
        let replaced = ids(seen).map(|w| self.writes[w].1).fold(0, |a, b| a | b);
        world.clients[client] = Client { context: Rc::new(merged.context()), seen: seen | replaced };
        world
    }

    fn replicate(&mut self, from: usize, to: usize) {
        let record = self.replicas[from].record.clone();
        let heard = self.replicas[from].heard;
        Rc::make_mut(&mut self.replicas[to].record).merge(&record).expect("one policy");
        self.replicas[to].heard |= heard;
        self.touch(from.max(to), 0);
    }

    /// A replica loses its record (damaged and dropped, or handed over), or with `directory` its whole data
    /// directory.
    fn lose(&self, at: usize, directory: bool) -> Cluster {
        let mut world = self.clone();
        world.losses += 1;
        let replica = &mut world.replicas[at];
        replica.record = empty();
        replica.line = None;
        replica.heard = 0;
        if directory {
            replica.epochs = 0;
            replica.incarnation += u64::from(self.setup.new_incarnations);
        }
        world
    }
}

fn ids(writes: Writes) -> impl Iterator<Item = usize> {
    (0..16).filter(move |w| writes & 1 << w != 0)
}

/// Those of the writes in `heard` that none of the others has replaced.
fn live(writes: &[(Dot, Writes)], heard: Writes) -> Writes {
    let replaced = ids(heard).map(|w| writes[w].1).fold(0, |a, b| a | b);
    heard & !replaced
}

fn held(record: &Record) -> Writes {
    versions(record).iter().fold(0, |set, s| match &s.payload {
        Payload::Value(id) => set | 1 << id[0],
        Payload::Tombstone => set,
    })
}

impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.incarnation, self.epochs, self.line, self.heard).hash(state);
        for s in versions(&self.record) {
            (s.dot, &s.past, &s.payload).hash(state);
        }
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.replicas, &self.clients, &self.writes, self.losses, self.crashes, self.used).hash(state);
        (self.expired, &self.tombstones).hash(state);
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let s = self.setup;
        let mut all = Vec::new();
        let replicas = s.replicas.min(self.used.0 + 1);
        for client in 0..s.clients.min(self.used.1 + 1) {
            for at in 0..replicas {
                let others = (0..s.replicas).filter(|o| *o != at);
                if s.quorum {
                    all.extend(others.clone().filter(|o| at < *o).map(|o| self.get(client, &[at, o])));
                } else {
                    all.push(self.get(client, &[at]));
                }
                if self.writes.len() == s.writes {
                    continue;
                }
                if self.crashes < s.crashes {
                    all.extend(others.clone().map(|to| self.put_and_crash(client, at, to)));
                }
                let also: Vec<_> = if s.quorum { others.map(Some).collect() } else { vec![None] };
                for also in also {
                    for expires in [false].into_iter().chain(s.expiry.map(|_| true)) {
                        all.extend(s.blind.then(|| self.put(client, at, also, true, expires)));
                        all.extend(s.remembered.then(|| self.put(client, at, also, false, expires)));
                    }
                }
            }
        }
        for from in 0..s.replicas {
            for to in (0..s.replicas).filter(|to| *to != from) {
                // Only merges that may change something are tried.
                if self.replicas[from].heard & !self.replicas[to].heard != 0 {
                    let mut world = self.clone();
                    world.replicate(from, to);
                    all.push(world);
                }
            }
            if self.losses < s.losses && self.replicas[from].heard != 0 {
                all.extend([self.lose(from, false), self.lose(from, true)]);
            }
        }
        all
    }

    fn flaw(&self) -> Option<Flaw> {
        let mut dots: Vec<Dot> = self.writes.iter().map(|(dot, _)| *dot).collect();
        dots.extend(&self.tombstones);
        dots.sort();
        dots.dedup();
        if self.setup.judge_causes && dots.len() < self.writes.len() + self.tombstones.len() {
            return Some(Flaw::DotTwice);
        }
        for replica in self.replicas.iter().filter(|r| r.heard != 0) {
            let expected = live(&self.writes, replica.heard);
            let got = held(&replica.record);
            if expected & !self.expired & !got != 0 {
                return Some(Flaw::Lost);
            }
            if got & !expected != 0 {
                return Some(Flaw::Revived);
            }
            if let Some(problem) = replica.record.problem().filter(|_| self.setup.judge_causes) {
                return Some(Flaw::Problem(problem));
            }
            if replica.record.versions() > self.setup.bound {
                return Some(Flaw::TooMany);
            }
        }
        None
    }
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        Cluster::new(self)
    }
}

/// Guarantee G4 with two replicas and many steps.
#[test]
fn no_acknowledged_write_vanishes_on_two_replicas() {
    assert_sound_deep(SOUND, 7, 50_000);
}

/// Guarantee G4 with three replicas, so that a version can reach a replica in two ways.
#[test]
fn no_acknowledged_write_vanishes_on_three_replicas() {
    assert_sound_deep(Setup { replicas: 3, ..SOUND }, 6, 100_000);
}

/// F10 and F11: records and data directories are lost at any moment.
#[test]
fn f10_f11_lost_records_and_directories_reuse_no_dot() {
    assert_sound_deep(Setup { losses: 2, ..SOUND }, 6, 60_000);
    assert_sound(CANARY, 8, 60_000);
}

/// Only a few kinds of steps, so that the search can be deep enough for the known cases.
const CANARY: Setup = Setup { losses: 1, clients: 1, ..SOUND };

#[test]
fn f11_canary_without_the_local_mark_a_write_is_lost() {
    assert_found(Setup { marks: false, ..CANARY }, 8, Flaw::DotTwice);
    assert_found(Setup { marks: false, judge_causes: false, ..CANARY }, 8, Flaw::Lost);
}

#[test]
fn f10_canary_without_a_new_incarnation_a_write_is_lost() {
    assert_found(Setup { new_incarnations: false, ..CANARY }, 8, Flaw::DotTwice);
    assert_found(Setup { new_incarnations: false, judge_causes: false, ..CANARY }, 8, Flaw::Lost);
}

#[test]
fn a_version_that_was_sent_before_a_crash_keeps_its_dot_for_itself() {
    assert_sound_deep(Setup { crashes: 2, ..SOUND }, 6, 40_000);
}

#[test]
fn canary_without_a_new_incarnation_after_a_crash_a_write_is_lost() {
    assert_found(Setup { crashes: 1, new_incarnations: false, judge_causes: false, ..SOUND }, 4, Flaw::Lost);
}

/// F14: if clients send their contexts, there is at most one sibling for each client.
#[test]
fn f14_writers_with_contexts_breed_no_siblings() {
    let quorum = Setup { replicas: 3, blind: false, quorum: true, bound: 2, ..SOUND };
    assert_sound(quorum, 5, 30_000);
}

#[test]
fn f14_canary_blind_writers_breed_siblings() {
    let quorum = Setup { replicas: 3, quorum: true, bound: 2, ..SOUND };
    assert_found(quorum, 5, Flaw::TooMany);
}

/// One single dot is enough to leave a lane, so that few writes use several lanes.
const EXPIRY: Setup = Setup { clients: 1, expiry: Some(Heir::Tombstone), single_dots_max: 1, ..SOUND };

#[test]
fn folding_expired_values_loses_no_write_and_revives_none() {
    assert_sound_deep(EXPIRY, 6, 10_000);
    assert_sound_deep(Setup { losses: 1, crashes: 1, ..EXPIRY }, 5, 10_000);
}

#[test]
fn canary_if_the_new_value_replaces_the_expired_ones_a_replaced_write_comes_back() {
    assert_found(Setup { expiry: Some(Heir::Value), ..EXPIRY }, 6, Flaw::Revived);
}

#[test]
fn canary_without_the_pasts_of_expired_values_a_replaced_write_comes_back() {
    assert_found(Setup { expiry: Some(Heir::WithoutPasts), writes: 3, ..EXPIRY }, 5, Flaw::Revived);
}
