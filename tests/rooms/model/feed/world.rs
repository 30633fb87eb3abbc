//! The state of the model, and which steps it allows.

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use quoral::feed::topology::owners_for_get;
use quoral::ring::transition::assignment::Assignment;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;

use super::checks::{Flaw, Truth};
use super::node::{Map, Node};
use super::setup::{Budget, Set, Setup, Step, each, has};
use super::stream::Stream;
use super::version::{Kind, Version};
use super::writes::OpenWrite;
use crate::feed::FEED;
use crate::model::shared::Shared;
use crate::model::{Start, World};

/// When the reader begins. Clocks stand still between a few such times, so that different orders can lead to the same state.
pub const BEGAN: WallMs = WallMs(3_600_000);

/// A part of the state that does not tell two states apart.
#[derive(Clone)]
pub struct Unhashed<T>(Rc<T>);

impl<T> Hash for Unhashed<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T> Deref for Unhashed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[derive(Clone, Hash)]
pub struct Cluster {
    pub setup: Unhashed<Setup>,
    pub steps: Unhashed<Vec<Vec<Step>>>,
    pub trail: Unhashed<Vec<Step>>,
    pub left: Budget,
    pub clock: Stamp,
    /// The newest one.
    pub map: Shared<Map>,
    pub nodes: Vec<Shared<Node>>,
    pub open: Vec<OpenWrite>,
    pub hints: Vec<Version>,
    pub stream: Option<Shared<Stream>>,
    pub truth: Shared<Truth>,
}

impl Start for Setup {
    type World = Cluster;

    fn start(self) -> Cluster {
        let map =
            Map::new(FEED, Assignment::new(0..self.quorum.n.into(), FEED), self.everyone(), self.quorum);
        let mut cluster = Cluster {
            setup: Unhashed(self.into()),
            steps: Unhashed(self.steps().into()),
            trail: Unhashed(Rc::default()),
            left: self.budget,
            clock: Stamp(1),
            nodes: (0..self.nodes).map(|node| Shared::new(Node::empty(node, 1, map.clone()))).collect(),
            map,
            open: Vec::new(),
            hints: Vec::new(),
            stream: None,
            truth: Shared::default(),
        };
        let old = Version { epoch: self.is_cas.then_some(FEED), number: 0, write: 0, kind: Kind::Put };
        for node in each(cluster.map.owners) {
            cluster.nodes[node].edit().disk.is_filled = true;
            cluster.nodes[node].edit().complete_in = Some(FEED);
            if self.has_old_value {
                cluster.accept(node, old);
            }
        }
        if self.has_old_value {
            cluster.acknowledge(old);
        }
        // A client may repeat a write for ten minutes.
        cluster.clock = Stamp::at(WallMs(BEGAN.0 - 600_000));
        for step in self.first {
            assert!(cluster.take_if_allowed(*step), "{step:?} is impossible after {:?}", *cluster.trail);
        }
        cluster
    }
}

impl World for Cluster {
    type Flaw = (Flaw, Vec<Step>);

    fn next(&self) -> Vec<Cluster> {
        let mut next = Vec::new();
        for steps in self.steps.iter().filter(|steps| self.allows_kind(steps[0])) {
            for step in steps.iter().filter(|step| self.allows(**step)) {
                let mut cluster = self.clone();
                cluster.take(*step);
                next.push(cluster);
            }
        }
        next
    }

    fn flaw(&self) -> Option<Self::Flaw> {
        self.truth
            .flaw
            .or_else(|| self.differs_at_rest().then_some(Flaw::Differs))
            .map(|flaw| (flaw, self.trail.to_vec()))
    }
}

impl Cluster {
    /// The members among `set` for which this holds.
    pub fn those(&self, set: Set, holds: impl Fn(&Node) -> bool) -> Set {
        let mut found = 0;
        let mut rest = set & self.map.members;
        while rest != 0 {
            let node = rest.trailing_zeros() as usize;
            found |= Set::from(holds(&self.nodes[node])) << node;
            rest &= rest - 1;
        }
        found
    }

    /// The nodes that would answer a get of a coordinator with this map.
    pub fn readable(&self, map: &Map) -> Set {
        let lacking = self.those(map.owners, |node| !node.is_complete());
        self.those(map.serving() & !lacking, |node| node.map.epoch() == map.epoch() && !node.is_refilled)
    }

    /// A get asks no more nodes than it needs.
    pub fn is_read_quorum(&self, map: &Map, set: Set) -> bool {
        let is_enough = |set| map.is_quorum(set, owners_for_get(self.setup.quorum));
        is_enough(set) && !each(set).any(|node| is_enough(set ^ 1 << node)) && set & !self.readable(map) == 0
    }

    /// The conditions that all steps of a kind share.
    pub fn allows_kind(&self, step: Step) -> bool {
        use Step::*;
        let left = &self.left;
        let stream = self.stream.as_deref();
        self.truth.gap.is_none()
            && match step {
                Write(_) => self.truth.writes < self.setup.writes.len() as u64,
                Store { .. } => !self.open.is_empty(),
                Sloppy => left.sloppy_writes > 0 && !self.setup.is_cas && !self.open.is_empty(),
                Hint(_) => !self.hints.is_empty(),
                Repair { .. } => left.repairs > 0,
                Expire => {
                    !self.truth.has_expired
                        && self.setup.writes[..self.truth.writes as usize].contains(&Kind::Expiring)
                }
                Purge(_) => left.purges > 0 && self.may_purge(),
                Crash(_) => left.crashes > 0,
                LoseDisk(_) => left.lost_disks > 0 && self.those(Set::MAX, |node| node.is_refilled) == 0,
                Trim(_) | Damage(_) | SkipPages(_) | Leave(_) => left.gaps > 0,
                ReadPage { .. } | StorePage(_) | Compare(..) | Learn(_) => {
                    self.map.version > FEED || !self.truth.losses.is_empty()
                }
                Commit(_) => left.changes > 0 && self.map.next == 0,
                Advance(_) => self.may_advance(),
                Retreat(_) => left.retreats > 0 && self.map.next != 0,
                Open(_) => stream.is_none(),
                Resume(_) => left.resumes > 0 && stream.is_some(),
                Follow => {
                    stream.is_some_and(|stream| stream.is_idle() && stream.map.version < self.map.version)
                }
                ListEarly(_) => left.early_listings > 0 && stream.is_some_and(Stream::is_idle),
                Round(_) => stream.is_some_and(|stream| stream.lookup.is_none()),
                Scan(_) => stream.is_some_and(|stream| stream.is_idle() && stream.next_page().is_some()),
                Get(_) | Hear(_) | GiveUp => stream.is_some_and(|stream| stream.lookup.is_some()),
            }
    }

    /// Only for a step whose kind is allowed.
    pub fn allows(&self, step: Step) -> bool {
        use Step::*;
        let is_member = |node| has(self.map.members, node);
        match step {
            Write(set) if self.setup.is_cas => self.is_read_quorum(&self.map, set),
            Write(set) => set == 0,
            Store { write, node } => {
                self.open.get(write).is_some_and(|write| is_member(node) && self.may_store(write, node))
            }
            Hint(node) => is_member(node) && has(self.nodes[node].map.holders(), node),
            Repair { from, to } => {
                self.nodes[from].disk.copy > self.nodes[to].disk.copy && has(self.peers(to), from)
            }
            Crash(node) => {
                is_member(node) && (self.nodes[node].synced.is_some() || self.nodes[node].page.is_some())
            }
            LoseDisk(node) | Resume(node) | ListEarly(node) => is_member(node),
            Trim(node) => self.nodes[node].disk.rows.0.len() > 1,
            Damage(node) => !self.nodes[node].disk.rows.0.is_empty(),
            ReadPage { from, to } => self.may_read_page(from, to),
            StorePage(node) => self.nodes[node].page.is_some(),
            SkipPages(node) => self.nodes[node].is_refilled && !self.nodes[node].disk.is_filled,
            Compare(node, set) => self.may_compare(node, set),
            Commit(set) => {
                set.count_ones() == self.map.owners.count_ones()
                    && set != self.map.owners
                    && set & !self.map.members == 0
            }
            Leave(node) => is_member(node) && !has(self.map.holders(), node),
            Learn(node) => self.nodes[node].map.version < self.map.version,
            Scan(set) => self.may_scan(set),
            Get(set) => self.stream().witnesses() == 0 && self.is_read_quorum(&self.stream().map, set),
            Hear(_) => self.stream().witnesses() != 0,
            Sloppy | Expire | Purge(_) | Advance(_) | Retreat(_) | Open(_) | Follow | Round(_) | GiveUp => {
                true
            }
        }
    }

    pub fn take_if_allowed(&mut self, step: Step) -> bool {
        let is_allowed = self.allows_kind(step) && self.allows(step);
        if is_allowed {
            self.take(step);
        }
        is_allowed
    }

    pub fn take(&mut self, step: Step) {
        use Step::*;
        Rc::make_mut(&mut self.trail.0).push(step);
        match step {
            Write(set) => self.begin_write(set),
            Store { write, node } => self.store(write, node),
            Sloppy => self.end_sloppily(),
            Hint(node) => self.deliver_hint(node),
            Repair { from, to } => self.repair(from, to),
            Expire => self.truth.edit().has_expired = true,
            Purge(set) => self.purge(set),
            Crash(node) => self.crash(node),
            LoseDisk(node) => self.lose_disk(node),
            Trim(node) => self.trim(node),
            Damage(node) => self.damage(node),
            ReadPage { from, to } => self.read_page(from, to),
            StorePage(node) => self.store_page(node),
            SkipPages(node) => self.skip_pages(node),
            Compare(node, set) => self.compare(node, set),
            Commit(set) => self.commit(set),
            Advance(set) => self.advance(set),
            Retreat(set) => self.retreat(set),
            Leave(node) => self.leave(node),
            Learn(node) => self.learn(node, &self.map.clone()),
            Open(set) => self.open_stream(set),
            Resume(node) => self.resume(node),
            Follow => self.follow(),
            ListEarly(node) => self.list_early(node),
            Round(set) => self.round(set),
            Scan(set) => self.scan(set),
            Get(set) => self.get_for_lookup(set),
            Hear(set) => self.hear(set),
            GiveUp => self.end_lookup(None),
        }
    }
}
