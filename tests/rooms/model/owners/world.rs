//! The world of the model: nodes with a copy of one key each, the decided maps, and at most one request.

use std::collections::BTreeSet;
use std::rc::Rc;

use quoral::machine::Machine as _;
use quoral::quorum::put::Put;
use quoral::quorum::read::{Read, Readable};
use quoral::quorum::recall::{self, Plan, Recall};
use quoral::ring::transition::assignment::Assignment;
use quoral::ring::transition::partition_copy::{Copied, Effect, Event, Loss, PartitionCopy};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::stake::{Refusal, Stake, Ticket};
use quoral::types::ids::{MapVersion, NodeId};
use quoral::types::time::{Mono, WallMs};

use super::setup::{Canary, Setup};

/// What can go wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flaw {
    /// No node has a write that a client has seen.
    Lost,
    /// A get returns something older than what a client has seen.
    Older,
    /// A value is back that was deleted.
    Revived,
    /// A write that was acknowledged is applied a second time when the client sends it again.
    AppliedAgain,
}

/// No record.
pub const NOTHING: u8 = 0;
/// The version that a delete replaces.
pub const OLD: u8 = 1;
/// The tombstone, if the second write is a delete.
pub const TOMBSTONE: u8 = 2;

/// A record is a number, and a merge keeps the greater one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Value(pub u8);

impl Readable for Value {
    type Repair = u8;
    type Floor = ();

    fn merge(answers: &[&Value]) -> Option<Value> {
        answers.iter().map(|answer| answer.0).max().map(Value)
    }

    fn reaches(&self, (): &()) -> bool {
        true
    }

    fn missing(&self, answer: &Value) -> Option<u8> {
        (answer.0 < self.0).then_some(self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Node {
    /// The version of the node's map.
    pub map: usize,
    pub value: u8,
    pub copy: PartitionCopy,
    /// The peer request that the partition copy wants to send.
    pub asks: Option<Ticket>,
    /// Whether the node must hand on and delete its copy.
    pub leaves: bool,
    /// Whether the node remembers the request id of the first write.
    pub remembers: bool,
    /// A write that has passed the check of its epoch, and waits for the disk. Only with a canary.
    pub queued: bool,
}

/// Something that a request still has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Todo {
    /// Store the coordinator's own copy.
    Store,
    /// Send the version to a node.
    Send(u16, u8),
    /// Send the version to a fallback, which keeps it for an owner.
    StandIn(u16, u16, u8),
    /// Read from a node.
    Fetch(u16),
    /// Store on a node what it lacks.
    Repair(u16, u32, u8),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Kind {
    Put(Box<Put>, u8),
    Get(Box<Read<Value>>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Request {
    pub coordinator: u16,
    /// The version of the map that the request uses.
    pub map: usize,
    pub kind: Kind,
    pub todo: BTreeSet<Todo>,
    /// What the result of a get must reach.
    pub floor: u8,
    /// The nodes that have acknowledged under any map. Only with a canary.
    pub acked: BTreeSet<u16>,
}

/// A hint: a version that the owners should get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hint {
    /// The owner that missed the version. `None` if it is for all owners.
    pub missed_by: Option<u16>,
    pub value: u8,
}

/// An answer of a source that is on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Flying {
    pub to: u16,
    pub ticket: Ticket,
    pub is_complete: bool,
    pub value: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    /// The decided maps. Version 1 is the first one.
    pub maps: Vec<Rc<Assignment>>,
    /// For each map, which lists of the setup its owners and its next owners are.
    pub lists: Vec<(usize, usize)>,
    pub nodes: Vec<Rc<Node>>,
    pub request: Option<Request>,
    pub flying: BTreeSet<Flying>,
    pub hints: BTreeSet<Hint>,
    /// The greatest version that a client has seen: written, or returned by a get.
    pub floor: u8,
    /// The number of writes that have begun. Each one has this number as its version.
    pub puts: u8,
    pub gets: u8,
    /// Versions up to this one are older than the hint window.
    pub old: u8,
    pub purged: bool,
    /// Whether a client had seen the old version before it was deleted.
    pub was_seen: bool,
    pub down: BTreeSet<u16>,
    pub suspicions: u8,
    pub backs: u8,
    pub losses: u8,
    /// The node that lost its disk, as long as a request may count on the lost disk.
    pub settling: Option<u16>,
    /// Something that went wrong in the last step.
    pub flaw: Option<Flaw>,
}

pub fn id(node: u16) -> NodeId {
    NodeId(node.into())
}

pub fn index(node: NodeId) -> u16 {
    u16::try_from(node.0).expect("small")
}

impl World {
    pub fn new(setup: &Setup) -> World {
        let first = Assignment::new(setup.owners[0].iter().copied(), MapVersion(1));
        let node = Node {
            map: 0,
            value: NOTHING,
            copy: PartitionCopy::new(None, None),
            asks: None,
            leaves: false,
            remembers: false,
            queued: false,
        };
        let mut world = World {
            maps: vec![Rc::new(first)],
            lists: vec![(0, 0)],
            nodes: (0..setup.nodes).map(|_| Rc::new(node.clone())).collect(),
            request: None,
            flying: BTreeSet::new(),
            hints: BTreeSet::new(),
            floor: 0,
            puts: 0,
            gets: 0,
            old: 0,
            purged: false,
            was_seen: false,
            down: BTreeSet::new(),
            suspicions: 0,
            backs: 0,
            losses: 0,
            settling: None,
            flaw: None,
        };
        for node in 0..setup.nodes {
            world.feed(node, Event::Up(world.up()));
            world.learn(setup, node, 1);
        }
        world
    }

    pub fn node(&mut self, node: u16) -> &mut Node {
        Rc::make_mut(&mut self.nodes[usize::from(node)])
    }

    pub fn map(&self, version: usize) -> &Assignment {
        &self.maps[version - 1]
    }

    pub fn newest(&self) -> &Assignment {
        self.map(self.maps.len())
    }

    /// The nodes that seem to be up.
    pub fn up(&self) -> BTreeSet<NodeId> {
        (0..self.nodes.len() as u16).filter(|node| !self.down.contains(node)).map(id).collect()
    }

    /// The quorum of the owners in a map, or of the next owners.
    pub fn quorum(&self, setup: &Setup, version: usize, next: bool) -> Quorum {
        let (owners, next_owners) = self.lists[version - 1];
        setup.quorum(if next { next_owners } else { owners })
    }

    pub fn feed(&mut self, node: u16, event: Event) {
        let mut effects = Vec::new();
        let now = Mono(u64::from(self.settling != Some(node)));
        let state = self.node(node);
        state.copy.step(now, event, &mut effects);
        state.copy.check_invariants();
        for effect in effects {
            match effect {
                // The first pages bring nothing here. The comparisons after them bring everything.
                Effect::Take(page) => self.feed(node, Event::Page(page.ticket, None)),
                Effect::Compare(ticket) => self.node(node).asks = Some(ticket),
                Effect::HandOn => self.node(node).leaves = true,
                Effect::Delete => {
                    self.node(node).value = NOTHING;
                    self.feed(node, Event::Deleted(WallMs(0)));
                }
                Effect::Arm(_) => {}
            }
        }
    }

    /// A node gets a newer map.
    pub fn learn(&mut self, setup: &Setup, node: u16, version: usize) {
        if self.nodes[usize::from(node)].map >= version {
            return;
        }
        self.node(node).map = version;
        let quorum = self.quorum(setup, version, false);
        let map = MapVersion(version as u64);
        let mut stake = Stake::of(map, self.map(version), quorum, node, MapVersion(1), id);
        if setup.canary == Canary::OneSource {
            let last = self.map(version).owners.last().map(|owner| id(owner.node));
            stake.sources.retain(|source| Some(source.node) == last);
            stake.needed = 1;
        }
        if let Some(copied) = self.node(node).copy.copied().cloned()
            && let Some(since) = stake.since
        {
            let changed = match setup.canary {
                Canary::OldCopyUsed => Copied { since, ..copied.clone() },
                Canary::OldComparisons if copied.complete_in > MapVersion(1) => {
                    Copied { complete_in: stake.epoch, ..copied.clone() }
                }
                _ => copied.clone(),
            };
            if changed != copied {
                self.node(node).copy = PartitionCopy::new(Some(changed), None);
                self.feed(node, Event::Up(self.up()));
            }
        }
        self.node(node).asks = None;
        self.feed(node, Event::Map(stake, WallMs(0)));
        if setup.canary != Canary::LateAnswers {
            let nodes = &self.nodes;
            self.flying.retain(|answer| nodes[usize::from(answer.to)].copy.accepts(answer.ticket));
        }
    }

    /// Whether a node may serve a request of this epoch.
    pub fn check(&self, setup: &Setup, node: u16, epoch: MapVersion, reads: bool) -> Result<(), Refusal> {
        let copy = &self.nodes[usize::from(node)].copy;
        let own = copy.stake().map_or(epoch, |stake| stake.epoch);
        let epoch = if setup.canary == Canary::AnyEpoch { own } else { epoch };
        let checked = if reads { copy.check_read(epoch) } else { copy.check_write(epoch) };
        match checked {
            Err(Refusal::Incomplete) if setup.canary == Canary::UnsyncedAnswers => Ok(()),
            checked => checked,
        }
    }

    /// A node loses its disk, and starts again with an empty one and an old map.
    pub fn lose_disk(&mut self, setup: &Setup, node: u16, version: usize) {
        self.losses += 1;
        let known = self.node(node).map as u64;
        let barrier = if setup.canary == Canary::LostDiskTakesPart { 0 } else { known + 1 };
        let settled = Mono(u64::from(setup.canary != Canary::RefilledTooEarly));
        let loss = Loss { barrier: MapVersion(barrier), settled };
        self.settling = Some(node);
        self.request.take_if(|request| request.coordinator == node);
        let copy = PartitionCopy::new(None, Some(loss));
        let remembers = false;
        *self.node(node) =
            Node { map: 0, value: NOTHING, copy, asks: None, leaves: false, remembers, queued: false };
        self.feed(node, Event::Up(self.up()));
        self.learn(setup, node, version);
    }

    /// Whether the retry of a write could count as a new request at this moment, for a coordinator with this map.
    pub fn retry_counts_as_new(&self, setup: &Setup, me: u16, version: usize) -> bool {
        let assignment = self.map(version);
        let second = assignment.second().map(|owners| (owners, true));
        // A record names the request that has made it.
        let remembers = |state: &Node| state.remembers || state.value == OLD;
        let says_new = |node: u16| {
            let state = &self.nodes[usize::from(node)];
            let can_tell =
                state.copy.remembers_requests(WallMs(0)) || setup.canary == Canary::NewOwnersSayNew;
            can_tell && !remembers(state) && self.check(setup, node, assignment.epoch, false).is_ok()
        };
        if remembers(&self.nodes[usize::from(me)]) {
            return false;
        }
        [(&assignment.owners[..], false)].into_iter().chain(second).all(|(owners, second)| {
            let Quorum { n, w, .. } = self.quorum(setup, version, second);
            let others = owners.iter().filter(|owner| owner.node != me && says_new(owner.node)).count();
            let is_home = owners.iter().any(|owner| owner.node == me);
            let plan = Plan {
                n: n.into(),
                is_home,
                w: w.into(),
                // Rule 6 of the machine gives up the promise, so the model leaves it out.
                memory: if says_new(me) { recall::Memory::Whole } else { recall::Memory::Lost },
                is_sloppy: false,
                asked: others,
                deadline: Mono(1),
            };
            let mut effects = Vec::new();
            let mut recall = Recall::new(plan);
            recall.step(Mono(0), recall::Event::Start, &mut effects);
            (0..others).for_each(|_| recall.step(Mono(0), recall::Event::RemembersNothing, &mut effects));
            effects.last() == Some(&recall::Effect::New)
        })
    }

    /// What a get at this moment can return at worst, for each epoch: a coordinator may have any map. `None` if no
    /// get of this epoch can succeed.
    pub fn worst_get(&self, setup: &Setup, version: usize) -> Option<u8> {
        let assignment = self.map(version);
        let second = assignment.second().map(|owners| (owners, true));
        let lists = [(&assignment.owners[..], false)].into_iter().chain(second);
        let skips = |second: bool| match setup.canary {
            Canary::NewListOnly => assignment.is_joint() && !second,
            Canary::OldListOnly => second,
            _ => false,
        };
        let mut worst = NOTHING;
        for (owners, second) in lists.filter(|(_, second)| !skips(*second)) {
            let quorum = self.quorum(setup, version, second);
            let r = setup.r.unwrap_or(quorum.r).min(quorum.n);
            let w = setup.w.unwrap_or(quorum.w).min(quorum.n);
            // A write with fewer acknowledgements than usual is kept, but a get need not find it at once after a
            // change of owners.
            if r + w <= quorum.n || w < quorum.r.min(quorum.w) {
                return None;
            }
            let serves = |node: &u16| self.check(setup, *node, assignment.epoch, true).is_ok();
            let mut values: Vec<u8> = owners
                .iter()
                .map(|owner| owner.node)
                .filter(serves)
                .map(|node| self.nodes[usize::from(node)].value)
                .collect();
            values.sort_unstable();
            worst = worst.max(*values.get(usize::from(r) - 1)?);
        }
        Some(worst)
    }
}
