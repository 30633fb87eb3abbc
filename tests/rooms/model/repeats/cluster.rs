//! The state of the model, and the steps that lead from one state to the next.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use quoral::quorum::recall::Memory;
use quoral::version::hlc::Stamp;

use super::attempts::Attempt;
use super::gets::SlowGet;
use super::history::{History, Write};
use super::replica::{Replica, Version};
use super::setup::{ABD, D, Group, Node, Setup};
use crate::model::World;
use crate::model::shared::Shared;

/// What the wall clock of a coordinator shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Clock {
    /// Each stamp is just above those that the node has seen.
    Behind,
    /// Each stamp is above all that exist.
    Ahead,
}

/// One event. Attempts are numbered in the order in which they begin, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// An attempt of this write begins on this node.
    Begin(Write, Node, Clock),
    /// The oldest offer of this attempt to this replica arrives, and the vote comes back.
    Deliver(usize, Node),
    /// The offer arrives, but the vote is still on its way.
    Hold(usize, Node),
    /// This attempt gets the vote that has this place among those on their way.
    Hear(usize, usize),
    /// The connection of this attempt to this replica breaks.
    Break(usize, Node),
    /// The patience of this attempt ends.
    Patience(usize),
    /// This attempt reaches its deadline.
    Deadline(usize),
    /// This attempt has ended as a repeat, and now reads from these replicas and writes back.
    Repeat(usize, Group),
    /// The write `X` happens in one step on these replicas, with this stamp, as a version of this node.
    Rival(Group, u64, Node),
    /// A get reads from these replicas and writes back, in one step.
    Get(Group),
    /// The slow get begins, and asks this replica first.
    BeginGet(Node),
    /// The message of the slow get that has this place arrives, and the answer comes back.
    DeliverGet(usize),
    /// This replica hides a version, and learns which version a get has returned.
    Unhide(Node),
    /// This replica hides a version, and begins to rescue it. That is an attempt too.
    Rescue(Node, Clock),
    /// This rescue has found the hidden stamp final, and its replica withdraws consents.
    Uncover(usize),
    /// A hint or a repair brings this replica the version that has this place among the stored ones.
    Copy(Node, usize),
    /// The clock of this node jumps forward.
    Jump(Node),
    Crash(Node),
    LoseDisk(Node),
    /// The first node, whose copy is not complete, compares it with that of the second.
    Refill(Node, Node),
    /// The joint phase begins.
    Join,
    /// This new owner compares its copy with those of these old owners.
    Sync(Node, Group),
    /// The joint phase ends.
    Retire,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flaw {
    /// No order of the operations, with each write in it once, explains what the clients saw.
    NotLinearizable,
    /// A put has said that it was not applied, although it has sent its version.
    Denied,
    /// A write or a get can't end although enough replicas answer.
    Stuck,
    /// A rescue replaces a write that had ended, and had beaten `W`, before the rescue began.
    Revived,
    /// A rescue withdraws the consent to a stamp that is stored.
    WithdrawnThoughStored,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    Old,
    Joint,
    New,
}

/// How many faults of each kind there have been.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub struct Spent {
    pub jumps: u8,
    pub breaks: u8,
    pub crashes: u8,
    pub lost_disks: u8,
}

/// The steps that have led to a state, the last one first.
struct Trail(Step, Option<Rc<Trail>>);

#[derive(Clone)]
pub struct Cluster {
    pub setup: Rc<Setup>,
    pub replicas: Vec<Shared<Replica>>,
    pub attempts: Vec<Shared<Attempt>>,
    pub slow_get: Option<Shared<SlowGet>>,
    /// The versions that any replica or hint has held, in ascending order. A copy of each can arrive anywhere at any time.
    pub stored: Vec<Version>,
    /// The version of `W` that a get has returned.
    pub returned: Option<Version>,
    /// The greatest stamp that exists.
    pub top: Stamp,
    pub phase: Phase,
    pub spent: Spent,
    pub history: History,
    /// A flaw that a step has shown, and the history does not.
    pub noted_flaw: Option<Flaw>,
    trail: Option<Rc<Trail>>,
}

impl Cluster {
    /// The state after the opening of the scene.
    pub fn new(setup: Setup) -> Cluster {
        let nodes = setup.replicas + usize::from(setup.changes_owners);
        let mut cluster = Cluster {
            setup: Rc::new(setup),
            replicas: vec![Shared::new(Replica::new([Memory::Whole; 2])); nodes],
            attempts: Vec::new(),
            slow_get: None,
            stored: Vec::new(),
            returned: None,
            top: Stamp(0),
            phase: Phase::Old,
            spent: Spent::default(),
            history: History::new(),
            noted_flaw: None,
            trail: None,
        };
        for node in setup.earlier_write {
            cluster.top = Stamp(5);
            cluster.replicas[node].edit().merge(Version { stamp: cluster.top, node, write: Write::Earlier });
        }
        for step in setup.opening {
            assert!(cluster.steps().contains(step), "{step:?} can't follow {:?}", cluster.trail());
            cluster.take(*step);
        }
        cluster
    }

    pub fn trail(&self) -> Vec<Step> {
        let back = std::iter::successors(self.trail.as_deref(), |trail| trail.1.as_deref());
        let mut steps: Vec<Step> = back.map(|trail| trail.0).collect();
        steps.reverse();
        steps
    }

    /// The list of the owners, and the second list of the joint phase.
    pub fn lists(&self) -> (Group, Option<Group>) {
        let old = Group((1 << self.setup.replicas) - 1);
        match self.phase {
            Phase::Old => (old, None),
            Phase::Joint => (old, Some(ABD)),
            Phase::New => (ABD, None),
        }
    }

    pub fn owners(&self) -> Group {
        let (first, _) = self.lists();
        if self.phase == Phase::Joint { first.with(D) } else { first }
    }

    /// The owners that answer messages.
    pub fn present(&self) -> Group {
        Group(self.owners().0 & !self.setup.dead.0 & !self.setup.paused.0)
    }

    /// The smallest groups of present owners that are a majority of each list.
    pub fn quorums(&self) -> Vec<Group> {
        let (first, second) = self.lists();
        let is_quorum = |group: Group| {
            group.is_majority_of(first) && second.is_none_or(|second| group.is_majority_of(second))
        };
        let present = self.present();
        let mut quorums = Vec::new();
        for group in (1..=present.0).map(Group) {
            let is_present = group.0 & !present.0 == 0;
            if is_present && is_quorum(group) && !group.into_iter().any(|node| is_quorum(group.without(node)))
            {
                quorums.push(group);
            }
        }
        quorums
    }

    pub fn note_stored(&mut self, version: Version) {
        if let Err(at) = self.stored.binary_search(&version) {
            self.stored.insert(at, version);
        }
    }

    /// All steps that are possible now.
    pub fn steps(&self) -> Vec<Step> {
        let quorums = self.quorums();
        let mut steps = Vec::new();
        self.steps_of_attempts(&quorums, &mut steps);
        self.steps_of_rival(&quorums, &mut steps);
        self.steps_of_gets(&quorums, &mut steps);
        self.steps_of_rescues(&mut steps);
        self.steps_of_faults(&mut steps);
        for node in self.present() {
            for (place, version) in self.stored.iter().enumerate() {
                if Some(*version) > self.replicas[node].record {
                    steps.push(Step::Copy(node, place));
                }
            }
        }
        steps
    }

    /// `X` takes a stamp that its replicas would consent to: the least one, or one next to a stamp that exists.
    fn steps_of_rival(&self, quorums: &[Group], steps: &mut Vec<Step>) {
        if self.setup.rival_attempts > 0 || self.history.has_begun(Write::X) || self.attempts.is_empty() {
            return;
        }
        for group in quorums.iter().copied() {
            let floors = group.map(|node| self.replicas[node].stamp().max(self.replicas[node].lost_up_to));
            let floor = floors.max().unwrap_or_default();
            for stamp in floor.0 + 1..=self.top.0 + 1 {
                // Attempts draw only even stamps.
                if stamp % 2 == 1 {
                    steps.push(Step::Rival(group, stamp, 0));
                } else if self.setup.has_ties {
                    steps.extend([0, self.replicas.len()].map(|maker| Step::Rival(group, stamp, maker)));
                }
            }
        }
    }

    fn write_rival(&mut self, group: Group, version: Version) {
        for node in group {
            self.replicas[node].edit().merge(version);
        }
        self.note_stored(version);
        self.top = self.top.max(version.stamp);
        self.history.begin(Write::X);
        self.history.end(Write::X);
    }

    pub fn take(&mut self, step: Step) {
        self.trail = Some(Rc::new(Trail(step, self.trail.take())));
        match step {
            Step::Begin(write, node, clock) => self.begin(write, node, clock, None),
            Step::Deliver(attempt, to) => self.deliver(attempt, to, false),
            Step::Hold(attempt, to) => self.deliver(attempt, to, true),
            Step::Hear(attempt, place) => self.hear(attempt, place),
            Step::Break(attempt, to) => self.break_connection(attempt, to),
            Step::Patience(attempt) => self.end_patience(attempt),
            Step::Deadline(attempt) => self.reach_deadline(attempt),
            Step::Repeat(attempt, group) => self.repeat(attempt, group),
            Step::Rival(group, stamp, node) => {
                self.write_rival(group, Version { stamp: Stamp(stamp), node, write: Write::X });
            }
            Step::Get(group) => self.get(group),
            Step::BeginGet(first) => self.begin_get(first),
            Step::DeliverGet(place) => self.deliver_get(place),
            Step::Unhide(node) => self.unhide(node),
            Step::Rescue(node, clock) => self.rescue(node, clock),
            Step::Uncover(attempt) => self.uncover(attempt),
            Step::Copy(node, place) => {
                self.replicas[node].edit().take_copy(&self.setup, self.stored[place]);
            }
            Step::Jump(node) => self.jump(node),
            Step::Crash(node) => self.crash(node),
            Step::LoseDisk(node) => self.lose_disk(node),
            Step::Refill(node, source) => self.refill(node, source),
            Step::Join => self.join(),
            Step::Sync(node, sources) => self.sync(node, sources),
            Step::Retire => self.retire(),
        }
    }

    /// The flaw that the clients have seen, if any.
    pub fn seen_flaw(&self) -> Option<Flaw> {
        self.noted_flaw.or((!self.history.is_linearizable()).then_some(Flaw::NotLinearizable))
    }
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.replicas, &self.attempts, &self.slow_get, &self.stored).hash(state);
        (self.returned, self.top, self.phase, self.spent, self.history, self.noted_flaw).hash(state);
    }
}

impl World for Cluster {
    /// A flaw, and the steps that lead to it.
    type Flaw = (Flaw, Vec<Step>);

    fn next(&self) -> Vec<Cluster> {
        let after = |step| {
            let mut next = self.clone();
            next.take(step);
            next
        };
        self.steps().into_iter().map(after).collect()
    }

    fn flaw(&self) -> Option<Self::Flaw> {
        match self.seen_flaw() {
            Some(flaw) => Some((flaw, self.trail())),
            None => self.flaw_when_calm(),
        }
    }
}
