//! A model of the reads and writes of an `lww` key. It is an atomic register: each write takes effect once, at one moment
//! between its beginning and its end.
//!
//! The coordinators are the real machines of `src/quorum`. The replicas, the clocks and the messages belong to the model.
//! Each message is delivered at any time. A clock may be behind the others, so a new version can have a smaller stamp than an
//! older one, and its coordinator must give it another. A put must end with the answers of any majority.
//!
//! A coordinator sends a version while it still syncs its own copy. A crash can take that copy. Whoever asks the node
//! meanwhile waits for the sync.
//!
//! One read has messages like the writes. All others happen in one moment, and look at what clients can see.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quoral::machine::Machine;
use quoral::quorum::put::{self, Put};
use quoral::quorum::read::{self, Read, Readable};
use quoral::types::ids::{LayoutVersion, NodeId};
use quoral::types::time::Mono;
use quoral::version::hlc::Stamp;

use super::{Start, World, assert_found, assert_sound, assert_sound_deep};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Setup {
    nodes: usize,
    writes: usize,
    /// How many reads happen in one moment.
    looks: usize,
    /// Whether there is a read with messages.
    reads: bool,
    /// Whether the search begins later, so that it gets further: a write has reached a second replica, whose answer is on its
    /// way, and a read of the two other replicas has the answer of this one.
    begins_late: bool,
    /// Whether a replica says that it has a newer version when a read sends it an older one, as it should.
    tells_newer: bool,
    /// Whether a replica remembers the versions that it got from reads, as it should.
    remembers_copies: bool,
    /// Whether a coordinator keeps its own copy from reads while the stamp is on trial, as it should.
    withholds: bool,
    /// Whether a coordinator first reads the newest stamp of a majority if its plan says so, as it should.
    learns: bool,
    /// Whether it is a fault if a put needs more answers than those of a majority.
    judges_waiting: bool,
    /// Whether versions are sent before the own copy is durable.
    sends_early: bool,
    /// Whether the own copy counts only when it is durable, as it should.
    counts_durable: bool,
}

const SOUND: Setup = Setup {
    nodes: 3,
    writes: 2,
    looks: 2,
    reads: true,
    begins_late: false,
    tells_newer: true,
    remembers_copies: true,
    withholds: true,
    learns: true,
    judges_waiting: true,
    sends_early: false,
    counts_durable: true,
};

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// No order of the operations explains what the clients saw.
    NotAtomic,
    /// A put has the answers of a majority, and still waits.
    Waits,
}

/// A version: its stamp, the node that made it, and the write that it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Version {
    stamp: u64,
    node: usize,
    write: usize,
}

/// The answer of a replica to a read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Copy(Option<Version>);

impl Readable for Copy {
    type Repair = Version;
    type Floor = ();

    fn merge(answers: &[&Copy]) -> Option<Copy> {
        answers.iter().max_by_key(|answer| answer.0).map(|newest| (*newest).clone())
    }

    fn reaches(&self, (): &()) -> bool {
        true
    }

    fn missing(&self, answer: &Copy) -> Option<Version> {
        self.0.filter(|_| self.0 != answer.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Node {
    clock: u64,
    version: Option<Version>,
    copies: BTreeSet<Version>,
    /// The version that the node would have after a crash. It is only set while the node syncs its own copy of a newer one.
    durable: Option<Option<Version>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Message {
    Write { to: usize, round: u8, version: Version },
    Answer { from: usize, round: u8, greater: Option<u64> },
    Fetch(usize),
    WriteBack { to: usize, number: u32, version: Version },
}

#[derive(Debug, Clone, Hash)]
struct Write {
    machine: Put,
    me: usize,
    /// What its coordinator's clock shows.
    reading: u64,
    version: Version,
    messages: Vec<Message>,
    /// Whether the coordinator has crashed.
    is_gone: bool,
    /// How many replicas have answered in this round, with the coordinator. `None` when the client has its answer.
    answers: Option<usize>,
}

#[derive(Debug, Clone, Hash)]
struct SlowRead {
    machine: Read<Copy>,
    began: usize,
    messages: Vec<Message>,
}

/// When the operations of one write, and the reads that returned it, began and ended.
#[derive(Debug, Clone, Copy, Hash)]
struct Zone {
    first_end: usize,
    last_begin: usize,
}

#[derive(Debug, Clone)]
struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    writes: Vec<Write>,
    read: Option<SlowRead>,
    looks: usize,
    /// Grows whenever an operation begins or ends.
    now: usize,
    /// The empty register, and each write.
    zones: Vec<Zone>,
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

impl Setup {
    fn homes(self) -> Vec<NodeId> {
        (0..self.nodes).map(id).collect()
    }

    fn majority(self) -> u8 {
        u8::try_from(self.nodes / 2 + 1).expect("few nodes")
    }

    /// All smallest majorities.
    fn majorities(self) -> impl Iterator<Item = Vec<usize>> {
        let sets = (0..1_u32 << self.nodes).filter(move |set| set.count_ones() == u32::from(self.majority()));
        sets.map(move |set| (0..self.nodes).filter(|node| set & 1 << node != 0).collect())
    }
}

impl Cluster {
    fn tick(&mut self) -> usize {
        self.now += 1;
        self.now
    }

    fn saw(&mut self, version: Option<Version>, began: usize) {
        let now = self.tick();
        let zone = &mut self.zones[version.map_or(0, |version| version.write + 1)];
        zone.first_end = zone.first_end.min(now);
        zone.last_begin = zone.last_begin.max(began);
    }

    /// `asked` is the majority from which the coordinator reads the newest stamp, if it does.
    fn begin_write(&self, me: usize, mut reading: u64, asked: &[usize]) -> Cluster {
        let mut world = self.clone();
        let last_begin = world.tick();
        world.zones.push(Zone { first_end: usize::MAX, last_begin });
        let mut plan = put::plan::Plan {
            me: id(me),
            homes: self.setup.homes().into_iter().map(|home| (home, true)).collect(),
            fallbacks: Vec::new(),
            stand_in_after: Duration::from_millis(150),
            w: self.setup.majority(),
            has_learned_stamp: false,
            second: None,
            deadline: Mono(u64::MAX),
            layout_version: LayoutVersion(1),
        };
        if self.setup.learns && plan.should_learn_stamp() {
            plan.has_learned_stamp = true;
            reading = reading.max(self.newest(asked).map_or(0, |newest| newest.stamp + 1));
        }
        let version = Version { stamp: 0, node: me, write: self.writes.len() };
        let messages = Vec::new();
        world.writes.push(Write {
            machine: Put::new(plan),
            me,
            reading,
            version,
            messages,
            is_gone: false,
            answers: Some(0),
        });
        world.step_write(self.writes.len(), put::Event::Start);
        // The put waits for no silent replica. To wait has the same effect as a `Superseded` that comes late.
        world.step_write(self.writes.len(), put::Event::StandInDue);
        world
    }

    fn step_write(&mut self, index: usize, event: put::Event) {
        if self.writes[index].is_gone {
            return;
        }
        if let (Some(answers), put::Event::Stored | put::Event::Answered { .. }) =
            (&mut self.writes[index].answers, &event)
        {
            *answers += 1;
        }
        let mut effects = Vec::new();
        self.writes[index].machine.checked_step(Mono(0), event, &mut effects);
        for effect in effects {
            match effect {
                put::Effect::Mint { above, .. } => {
                    let write = &mut self.writes[index];
                    let node = &mut self.nodes[write.me];
                    let floor =
                        node.version.map_or(0, |version| version.stamp).max(above.map_or(0, |above| above.0));
                    node.clock = write.reading.max(node.clock + 1).max(floor + 1);
                    write.version.stamp = node.clock;
                    write.answers = Some(0);
                    let before = node.version.replace(write.version);
                    if self.setup.sends_early {
                        node.durable = Some(before);
                        self.step_write(index, put::Event::Made);
                    }
                    if !(self.setup.sends_early && self.setup.counts_durable) {
                        self.step_write(index, put::Event::Stored);
                    }
                }
                put::Effect::Send { to, round } => {
                    let write = &mut self.writes[index];
                    let to = usize::try_from(to.0).expect("small");
                    write.messages.push(Message::Write { to, round, version: write.version });
                }
                put::Effect::Reply(result) => {
                    result.expect("no replica fails");
                    self.writes[index].answers = None;
                    let write = index + 1;
                    let now = self.tick();
                    self.zones[write].first_end = self.zones[write].first_end.min(now);
                }
                put::Effect::Arm(_)
                | put::Effect::ArmStandIn(_)
                | put::Effect::Hint(_)
                | put::Effect::Finished => {}
                put::Effect::StoreAgain { .. } | put::Effect::StandIn { .. } => {
                    unreachable!("no fallbacks, one map")
                }
            }
        }
    }

    /// The node has synced its own copy of a new version.
    fn sync(&self, node: usize) -> Cluster {
        let mut world = self.clone();
        world.nodes[node].durable = None;
        if self.setup.counts_durable {
            world.step_write(self.own_write(node), put::Event::Stored);
        }
        world
    }

    /// The node crashes before it has synced its own copy, and starts again. Its clock stays above all its stamps.
    fn crash(&self, node: usize) -> Cluster {
        let mut world = self.clone();
        world.writes[self.own_write(node)].is_gone = true;
        world.nodes[node].version = world.nodes[node].durable.take().expect("it syncs");
        world
    }

    fn own_write(&self, node: usize) -> usize {
        self.nodes[node].version.expect("it was made").write
    }

    /// Whether the node syncs its own copy now. Until that has ended, it answers no messages.
    fn is_syncing(&self, node: usize) -> bool {
        self.nodes[node].durable.is_some()
    }

    /// Whether the node holds a version of its own whose stamp is on trial.
    fn withholds(&self, node: usize) -> bool {
        let own = self.nodes[node].version.filter(|version| version.node == node);
        let write = own.map(|version| &self.writes[version.write]);
        self.setup.withholds && write.is_some_and(|write| write.machine.is_on_trial() && !write.is_gone)
    }

    fn can_show(&self, node: usize) -> bool {
        !self.is_syncing(node) && !self.withholds(node)
    }

    fn newest(&self, asked: &[usize]) -> Option<Version> {
        asked.iter().filter_map(|node| self.nodes[*node].version).max()
    }

    /// Delivers a message of a write. The answer of a replica may come in the same step, which keeps the histories short.
    fn deliver_write(&self, index: usize, message: usize) -> Vec<Cluster> {
        let mut world = self.clone();
        match world.writes[index].messages.remove(message) {
            Message::Write { to, round, version } => {
                let greater = world.take_write(to, version);
                world.writes[index].messages.insert(message, Message::Answer { from: to, round, greater });
                let mut all = world.deliver_write(index, message);
                // Only a trial depends on when an answer comes. After it, a late answer just lets the put end later.
                all.extend(self.writes[index].machine.is_on_trial().then_some(world));
                all
            }
            Message::Answer { from, round, greater } => {
                let answer =
                    greater.map_or(put::Answer::Acked, |stamp| put::Answer::Superseded(Stamp(stamp)));
                if round == world.writes[index].machine.round() {
                    world.step_write(index, put::Event::Answered { from: id(from), round, answer });
                }
                vec![world]
            }
            _ => unreachable!("a write sends nothing else"),
        }
    }

    /// Stores a new version. Returns the greater stamp that the node has, if it does not store it.
    fn take_write(&mut self, to: usize, version: Version) -> Option<u64> {
        let node = &mut self.nodes[to];
        let newer = node.version.filter(|mine| *mine > version);
        if newer.is_none() {
            node.version = Some(version);
            node.clock = node.clock.max(version.stamp);
        }
        let had_it = self.setup.remembers_copies && node.copies.contains(&version);
        newer.filter(|_| !had_it).map(|newer| newer.stamp)
    }

    fn begin_read(&self, first: usize) -> Cluster {
        let mut world = self.clone();
        let began = world.tick();
        let mut candidates = self.setup.homes();
        candidates.rotate_left(first);
        let plan = read::Plan {
            candidates,
            homes: self.setup.homes(),
            r: self.setup.majority(),
            holders: 1,
            second: None,
            floor: None,
            deadline: Mono(u64::MAX),
            hedge_after: Duration::from_secs(1),
            layout_version: LayoutVersion(1),
        };
        world.read = Some(SlowRead { machine: Read::new(plan), began, messages: Vec::new() });
        world.step_read(read::Event::Start);
        world
    }

    fn step_read(&mut self, event: read::Event<Copy>) {
        let read = self.read.as_mut().expect("it has begun");
        let mut effects = Vec::new();
        read.machine.checked_step(Mono(0), event, &mut effects);
        let node = |node: NodeId| usize::try_from(node.0).expect("small");
        let mut reply = None;
        for effect in effects {
            match effect {
                read::Effect::Fetch(to) => read.messages.push(Message::Fetch(node(to))),
                read::Effect::Repair(to, number, version) => {
                    read.messages.push(Message::WriteBack { to: node(to), number, version });
                }
                read::Effect::Reply(done) => {
                    reply = Some((done.expect("no replica fails").answer.0, read.began))
                }
                read::Effect::ArmDeadline(_) | read::Effect::ArmHedge(_) | read::Effect::Finished => {}
            }
        }
        if let Some((version, began)) = reply {
            self.saw(version, began);
        }
    }

    fn deliver_read(&self, message: usize) -> Cluster {
        let mut world = self.clone();
        let message = world.read.as_mut().expect("it has begun").messages.remove(message);
        let event = match message {
            Message::Fetch(to) => read::Event::Answered(id(to), Copy(world.nodes[to].version)),
            Message::WriteBack { to, number, version } => {
                let is_newer = world.take_copy(to, version);
                match if is_newer { self.setup.tells_newer } else { world.withholds(to) } {
                    true => read::Event::Outdated(id(to), number),
                    false => read::Event::Repaired(id(to), number),
                }
            }
            Message::Write { .. } | Message::Answer { .. } => unreachable!("a read writes nothing new"),
        };
        world.step_read(event);
        world
    }

    /// Stores a copy. Returns whether the node has a newer version.
    fn take_copy(&mut self, to: usize, version: Version) -> bool {
        let node = &mut self.nodes[to];
        if node.version < Some(version) {
            node.version = Some(version);
            node.clock = node.clock.max(version.stamp);
            node.copies.insert(version);
        }
        node.version > Some(version)
    }

    /// A read of a majority that takes no time.
    fn look(&self, asked: &[usize]) -> Cluster {
        let mut world = self.clone();
        world.looks += 1;
        let newest = self.newest(asked);
        if let Some(newest) = newest {
            for node in asked {
                world.take_copy(*node, newest);
            }
        }
        let began = world.tick();
        world.saw(newest, began);
        world
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.nodes, &self.writes, &self.read, self.looks, &self.zones).hash(state);
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let mut all = Vec::new();
        // Each write has a coordinator of its own. Which ones they are makes no difference.
        if self.writes.len() < self.setup.writes {
            let me = self.writes.len();
            for asked in self.setup.majorities().filter(|asked| asked.contains(&me)) {
                all.extend([1, 5].map(|reading| self.begin_write(me, reading, &asked)));
            }
        }
        for (index, write) in self.writes.iter().enumerate() {
            let can_answer = |message: &usize| match &write.messages[*message] {
                Message::Write { to, .. } => !self.is_syncing(*to),
                _ => true,
            };
            let messages = (0..write.messages.len()).filter(can_answer);
            all.extend(messages.flat_map(|message| self.deliver_write(index, message)));
        }
        match &self.read {
            None if self.setup.reads => all.extend((0..self.setup.nodes).map(|first| self.begin_read(first))),
            None => {}
            Some(read) => {
                let can_answer = |message: &usize| match &read.messages[*message] {
                    Message::Fetch(to) => self.can_show(*to),
                    Message::WriteBack { to, .. } => !self.is_syncing(*to),
                    Message::Write { .. } | Message::Answer { .. } => true,
                };
                let messages = (0..read.messages.len()).filter(can_answer);
                all.extend(messages.map(|message| self.deliver_read(message)));
            }
        }
        for node in (0..self.setup.nodes).filter(|node| self.is_syncing(*node)) {
            all.extend([self.sync(node), self.crash(node)]);
        }
        if self.looks < self.setup.looks {
            let can_answer = |asked: &Vec<usize>| asked.iter().all(|node| self.can_show(*node));
            all.extend(self.setup.majorities().filter(can_answer).map(|asked| self.look(&asked)));
        }
        all
    }

    /// See `tests/sim/check/register.rs`, which explains the rule.
    fn flaw(&self) -> Option<Flaw> {
        let waits = |write: &Write| {
            write.answers >= Some(self.setup.majority().into())
                && !write.is_gone
                && !self.is_syncing(write.me)
        };
        if self.setup.judges_waiting && self.writes.iter().any(waits) {
            return Some(Flaw::Waits);
        }
        let is_forward = |zone: &Zone| zone.first_end < zone.last_begin;
        let overlap = |a: &Zone, b: &Zone| a.first_end < b.last_begin && b.first_end < a.last_begin;
        let mut pairs = self
            .zones
            .iter()
            .enumerate()
            .flat_map(|(index, a)| self.zones[index + 1..].iter().map(move |b| (a, b)));
        let conflict = pairs.any(|(a, b)| (is_forward(a) || is_forward(b)) && overlap(a, b));
        conflict.then_some(Flaw::NotAtomic)
    }
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        let empty = Cluster {
            setup: self,
            nodes: vec![Node::default(); self.nodes],
            writes: Vec::new(),
            read: None,
            looks: 0,
            now: 0,
            zones: vec![Zone { first_end: 0, last_begin: 0 }],
        };
        if !self.begins_late {
            return empty;
        }
        let unanswered =
            empty.begin_write(0, 1, &[]).deliver_write(0, 1).pop().expect("the answer may be late");
        unanswered.begin_read(1).deliver_read(1)
    }
}

#[test]
fn an_lww_key_is_an_atomic_register() {
    assert_sound_deep(Setup { looks: 1, ..SOUND }, 7, 150_000);
    assert_sound(Setup { begins_late: true, ..SOUND }, 7, 10_000);
    assert_sound_deep(Setup { reads: false, ..SOUND }, 9, 10_000);
}

/// A version is sent while its coordinator still syncs its own copy, and the coordinator may crash then.
#[test]
fn an_lww_key_is_an_atomic_register_when_versions_are_sent_before_they_are_durable() {
    assert_sound_deep(Setup { reads: false, sends_early: true, ..SOUND }, 9, 10_000);
}

#[test]
fn canary_an_own_copy_that_counts_before_its_sync_is_lost_in_a_crash() {
    let setup = Setup { reads: false, sends_early: true, counts_durable: false, ..SOUND };
    assert_found(setup, 7, Flaw::NotAtomic);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn an_lww_key_is_an_atomic_register_for_longer_histories() {
    assert_sound(SOUND, 8, 1_000_000);
    assert_sound(Setup { begins_late: true, ..SOUND }, 9, 100_000);
}

#[test]
fn canary_a_read_that_returns_what_no_majority_stores_is_not_atomic() {
    assert_found(Setup { tells_newer: false, begins_late: true, ..SOUND }, 7, Flaw::NotAtomic);
}

#[test]
fn canary_a_replica_that_forgets_copies_makes_a_write_appear_twice() {
    assert_found(Setup { remembers_copies: false, reads: false, ..SOUND }, 7, Flaw::NotAtomic);
}

#[test]
fn canary_a_coordinator_that_shows_a_stamp_on_trial_makes_a_write_appear_twice() {
    assert_found(Setup { withholds: false, reads: false, ..SOUND }, 7, Flaw::NotAtomic);
}

const FIVE: Setup = Setup { nodes: 5, reads: false, ..SOUND };

#[test]
fn an_lww_key_with_five_replicas_is_an_atomic_register() {
    assert_sound_deep(FIVE, 6, 10_000);
}

/// A coordinator has a trial if it could not read the newest stamp. That is safe, but the put may have to wait.
#[test]
fn with_five_replicas_a_trial_is_safe_but_a_majority_may_not_end_it() {
    assert_sound_deep(Setup { learns: false, judges_waiting: false, ..FIVE }, 6, 10_000);
    assert_found(Setup { learns: false, ..FIVE }, 4, Flaw::Waits);
}
