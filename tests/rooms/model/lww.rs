//! A model of `lww` records: a finished write never wins over a later one, whatever the clocks show (F16).
//!
//! There are three replicas with `w = 2`. Any of them can coordinate a write, and each message is delivered
//! at any time or never. Each reading of a clock may give any of the allowed times. So a clock may stand
//! still, jump by hours, or be slow for ever, which is the worst that a wrong clock can do. Records and
//! clocks are the real ones. The coordinator is the one of older releases, which takes a new stamp when a replica
//! answers `Superseded` (`src/replica/apply.rs`). `repeats/` has today's coordinator, which makes offers.
//!
//! A node may also lose its disk. It starts again with an empty one, and asks the other nodes for their
//! greatest stamp. It answers `Superseded` to every write with a stamp that is not greater than that
//! (`src/node/refill.rs`, rule 4). This is right only if each node's clock follows every stamp that the node
//! stores, however far in the future it is.

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use quoral::effort::ci_effort;
use quoral::types::ids::NodeId;
use quoral::types::limits::CLOCK_SKEW_DEFAULT;
use quoral::types::time::WallMs;
use quoral::version::hlc::{Hlc, Stamp};
use quoral::version::record::{LwwVersion, Payload, Record};

use super::{Start, World, assert_found, assert_sound};

/// When a write gets its one new stamp, after a replica has answered `Superseded`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rule {
    Never,
    AtOnce,
    /// When `w` replicas have answered, as it should be.
    AfterQuorum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Setup {
    nodes: usize,
    w: usize,
    writes: usize,
    /// The times that a clock may show, in milliseconds.
    readings: &'static [u64],
    rule: Rule,
    /// Whether only acknowledgements of the newest stamp count, as they should.
    newest_only: bool,
    /// How many disks may be lost.
    losses: usize,
    /// Whether a node's clock follows the stamps that the node stores, as it should.
    follows: bool,
}

const SOUND: Setup = Setup {
    nodes: 3,
    w: 2,
    writes: 3,
    readings: &[1, 2 * HOUR],
    rule: Rule::AfterQuorum,
    newest_only: true,
    losses: 0,
    follows: true,
};

const HOUR: u64 = 3_600_000;

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    /// A write has a smaller version than another one that was finished before it began.
    EarlierWins,
    /// Too many replicas lack a finished write, so a later quorum could miss it.
    Stale,
}

type Order = (Stamp, NodeId);

#[derive(Debug, Clone)]
struct Node {
    clock: Hlc,
    record: Option<Record>,
    /// After the node lost its disk: it may have lost a version with a stamp up to this one.
    least: Stamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Put {
    me: usize,
    round: u8,
    order: Order,
    acks: Vec<bool>,
    /// The greatest stamp that a replica has reported for the first round.
    greater: Option<Stamp>,
    /// The messages that are not delivered yet: `(round, order, to)`.
    sent: Vec<(u8, Order, usize)>,
    finished: bool,
    /// The greatest version that was acknowledged before this write began.
    before: Option<Order>,
}

#[derive(Debug, Clone)]
struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    puts: Vec<Put>,
    /// The greatest version that was acknowledged to a client.
    acknowledged: Option<Order>,
    /// How many disks were lost.
    lost: usize,
}

fn order_of(record: &Record) -> Order {
    match record {
        Record::Cas(_) => unreachable!("this model makes none"),
        Record::Lww(version) => version.order(),
        Record::Siblings(_) => unreachable!("the model makes no siblings"),
    }
}

fn record_of((stamp, node): Order) -> Record {
    let payload = Payload::Value(Bytes::from(format!("{stamp} {node}")));
    Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None })
}

impl Node {
    fn order(&self) -> Option<Order> {
        self.record.as_ref().map(order_of)
    }

    fn merge(&mut self, record: &Record) {
        match &mut self.record {
            Some(mine) => drop(mine.merge(record).expect("one policy")),
            none => *none = Some(record.clone()),
        }
    }
}

impl Cluster {
    fn new(setup: Setup) -> Cluster {
        let node =
            Node { clock: Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT), record: None, least: Stamp::default() };
        Cluster { setup, nodes: vec![node; setup.nodes], puts: Vec::new(), acknowledged: None, lost: 0 }
    }

    /// The coordinator gives the write a stamp above its own copy, stores it and sends it to the others.
    fn mint(&mut self, put: usize, reading: u64, above: Stamp) {
        let Put { me, round, .. } = self.puts[put];
        let node = &mut self.nodes[me];
        let floor = node.order().map_or(above, |(stamp, _)| stamp.max(above));
        let order = (node.clock.issue(WallMs(reading), floor).stamp, NodeId(me as u64));
        node.merge(&record_of(order));
        let others = (0..self.setup.nodes).filter(|to| *to != me);
        let put = &mut self.puts[put];
        if self.setup.newest_only {
            put.acks = vec![false; self.setup.nodes];
        }
        put.acks[me] = true;
        put.order = order;
        put.sent.extend(others.map(|to| (round, order, to)));
    }

    fn begin(&self, me: usize, reading: u64) -> Cluster {
        let mut world = self.clone();
        world.puts.push(Put {
            me,
            round: 0,
            order: (Stamp(0), NodeId(0)),
            acks: vec![false; self.setup.nodes],
            greater: None,
            sent: Vec::new(),
            finished: false,
            before: self.acknowledged,
        });
        world.mint(self.puts.len(), reading, Stamp(0));
        world.judge(self.puts.len());
        world
    }

    /// Delivers a message, and also its answer if `answered`. If the write gets a new stamp, the clock shows
    /// `reading`.
    fn deliver(&self, index: usize, message: usize, answered: bool, reading: u64) -> Cluster {
        let mut world = self.clone();
        let (round, order, to) = world.puts[index].sent.remove(message);
        let node = &mut world.nodes[to];
        let least = Some((node.least, NodeId(0))).filter(|_| order.0 <= node.least);
        let there = node.order().filter(|mine| *mine > order);
        if there.is_none() {
            node.merge(&record_of(order));
            if world.setup.follows {
                node.clock.observe(order.0);
            }
        }
        let there = there.or(least);
        let put = &mut world.puts[index];
        if !answered || put.finished || (self.setup.newest_only && round != put.round) {
            return world;
        }
        put.acks[to] = true;
        put.greater = put.greater.max(there.map(|(stamp, _)| stamp)).filter(|_| put.round == 0);
        let is_due = match self.setup.rule {
            Rule::Never => false,
            Rule::AtOnce => true,
            Rule::AfterQuorum => put.acks.iter().filter(|ack| **ack).count() >= self.setup.w,
        };
        if let Some(stamp) = put.greater.take_if(|_| is_due) {
            put.round += 1;
            world.mint(index, reading, stamp);
        }
        world.judge(index);
        world
    }

    /// A node loses its disk, and with its process every write that it coordinates. It hears from the other
    /// nodes before it takes part again.
    fn lose(&self, lost: usize) -> Cluster {
        let mut world = self.clone();
        world.lost += 1;
        let others = self.nodes.iter().enumerate().filter(|(node, _)| *node != lost);
        let least = others.map(|(_, node)| node.clock.last()).max().unwrap_or_default();
        let mut clock = Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT);
        clock.observe(least);
        world.nodes[lost] = Node { clock, record: None, least };
        for put in world.puts.iter_mut().filter(|put| put.me == lost && !put.finished) {
            put.sent.clear();
        }
        world
    }

    fn judge(&mut self, index: usize) {
        let put = &mut self.puts[index];
        if !put.finished && put.acks.iter().filter(|ack| **ack).count() >= self.setup.w {
            put.finished = true;
            self.acknowledged = self.acknowledged.max(Some(put.order));
        }
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for node in &self.nodes {
            (node.clock.last(), node.order(), node.least).hash(state);
        }
        (&self.puts, self.acknowledged, self.lost).hash(state);
    }
}

impl World for Cluster {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Cluster> {
        let mut all = Vec::new();
        if self.lost < self.setup.losses {
            all.extend((0..self.setup.nodes).map(|node| self.lose(node)));
        }
        for reading in self.setup.readings.iter().copied() {
            if self.puts.len() < self.setup.writes {
                all.extend((0..self.setup.nodes).map(|me| self.begin(me, reading)));
            }
            for (index, put) in self.puts.iter().enumerate() {
                for message in 0..put.sent.len() {
                    all.push(self.deliver(index, message, true, reading));
                    // The clock is only read for a new stamp. Without an answer there is none, so one reading
                    // is enough.
                    if reading == self.setup.readings[0] {
                        all.push(self.deliver(index, message, false, reading));
                    }
                }
            }
        }
        all
    }

    fn flaw(&self) -> Option<Flaw> {
        if self.puts.iter().any(|put| put.finished && Some(put.order) < put.before) {
            return Some(Flaw::EarlierWins);
        }
        // A node that lost its disk answers reads only after its data is restored. That is not part of this
        // model.
        if self.lost > 0 {
            return None;
        }
        // At least w replicas must hold the acknowledged version or a newer one.
        let behind = self.nodes.iter().filter(|node| node.order() < self.acknowledged).count();
        (behind > self.setup.nodes - self.setup.w).then_some(Flaw::Stale)
    }
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        Cluster::new(self)
    }
}

/// F16, and guarantee G4 for `lww` keyspaces.
#[test]
fn f16_a_finished_write_never_beats_a_later_one() {
    assert_sound(SOUND, ci_effort(5, 6), ci_effort(15_000, 150_000));
    assert_sound(Setup { writes: 2, ..SOUND }, 8, 20_000);
}

/// F16 and F17: a write whose stamp is hours in the future is replaced by a later write, even if a node that
/// held it has lost its disk.
#[test]
fn f17_a_lost_disk_forgets_no_stamp_from_far_ahead() {
    assert_sound(Setup { writes: 2, losses: 1, ..SOUND }, 6, 30_000);
}

#[test]
fn f17_canary_a_clock_that_does_not_follow_lets_an_earlier_write_win() {
    assert_found(Setup { writes: 2, losses: 1, follows: false, ..SOUND }, 6, Flaw::EarlierWins);
}

#[test]
fn f16_canary_without_new_stamps_an_earlier_write_wins() {
    assert_found(Setup { rule: Rule::Never, ..SOUND }, 6, Flaw::EarlierWins);
}

#[test]
fn f16_canary_acknowledgements_of_an_earlier_stamp_leave_a_stale_quorum() {
    assert_found(Setup { newest_only: false, nodes: 5, w: 3, writes: 2, ..SOUND }, 6, Flaw::Stale);
}

/// With `2 w <= n` there is no such guarantee, so the search must find a fault.
#[test]
fn f16_canary_with_half_a_quorum_an_earlier_write_wins() {
    assert_found(Setup { w: 1, writes: 2, ..SOUND }, 3, Flaw::EarlierWins);
}

/// Five replicas with `w = 3`. The first answer names an unfinished write. If the new stamp is made at once, the finished
/// write on the other replicas is taken for a concurrent one.
fn the_first_answer_names_an_unfinished_write(rule: Rule) -> Cluster {
    let mut world = Cluster::new(Setup { nodes: 5, w: 3, writes: 4, rule, ..SOUND });
    let deliver = |world: &mut Cluster, put: usize, round: u8, to: usize| {
        let sent = &world.puts[put].sent;
        let message = sent.iter().position(|(r, _, t)| (*r, *t) == (round, to)).expect("it was sent");
        *world = world.deliver(put, message, true, 1);
    };
    // Two writes stay unfinished. A third one reaches two more replicas and is finished. Then the write to be
    // examined begins.
    for (me, reading) in [(2, 3), (3, 5), (4, 7)] {
        world = world.begin(me, reading);
    }
    deliver(&mut world, 2, 0, 2);
    deliver(&mut world, 2, 0, 3);
    assert!(world.puts[2].finished);
    world = world.begin(0, 1);
    deliver(&mut world, 0, 0, 1);
    deliver(&mut world, 3, 0, 1);
    while !world.puts[3].finished {
        let round = world.puts[3].round;
        let to = (2..4).find(|to| world.puts[3].sent.iter().any(|(r, _, t)| (*r, t) == (round, to)));
        deliver(&mut world, 3, round, to.expect("a replica that has not answered this round"));
    }
    world
}

#[test]
fn f16_on_five_replicas_a_new_stamp_needs_the_answers_of_a_majority() {
    assert_eq!(the_first_answer_names_an_unfinished_write(Rule::AtOnce).flaw(), Some(Flaw::EarlierWins));
    assert_eq!(the_first_answer_names_an_unfinished_write(Rule::AfterQuorum).flaw(), None);
}
