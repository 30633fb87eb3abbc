//! Random histories of a cluster that replaces dead nodes, with the real judge, clocks of absence and cluster maps.
//!
//! The links, the disks and the copying belong to the model, so that ten thousand histories take minutes. `tests/sim/dead.rs` has
//! whole nodes. Each node that thinks that it leads may act, on facts that it gathers through its own links.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::ring::automatic::Facts;
use quoral::ring::automatic::absence::{Absences, Gone, LOOK_EVERY};
use quoral::ring::automatic::dead::{Action, Judge, Step, Verdict};
use quoral::ring::layout::ClusterMap;
use quoral::ring::preflist::homes;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::ring::served::Handicaps;
use quoral::ring::transition::conditions::Report;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::ring::transition::steps::Reports;
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::time::Mono;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use crate::canaries;

/// In seconds, like all times of the model.
const DEAD_AFTER: u64 = 8;
const LASTS: u64 = 150;

/// A map, and the node that is down.
struct Copied<'a>(&'a ClusterMap, Option<NodeId>);

impl Reports for Copied<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        self.1 != Some(node)
    }

    fn report(&self, node: NodeId, partition: PartitionId, keyspaces: &[KeyspaceId]) -> Report {
        let table = self.0.layout.owners.table_of(keyspaces[0]).expect("a change has tables");
        let assignment = &table.partitions[usize::from(partition.0)];
        let owner = assignment.next().iter().find(|owner| Some(owner.node) == self.0.layout.index(node));
        Report {
            filled_since: owner.map(|owner| owner.since),
            synced_in: Some(assignment.epoch),
            ..Report::default()
        }
    }
}

/// The map at the end of its change, if all copies succeed.
pub fn finished(map: &ClusterMap, down: Option<NodeId>) -> ClusterMap {
    let mut map = map.clone();
    while let Some((_, next)) = map.next_step(&Copied(&map, down)).expect("valid steps") {
        map = next;
    }
    map
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    /// A member could reach the node within its time.
    NotDead,
    /// The cluster has given up the last disk with an acknowledged write.
    LostWrite,
    /// A node is dead for good and nothing else is wrong, but the cluster does not act.
    NoAction,
}

struct Node {
    /// It runs from then on.
    starts: u64,
    gone: Gone,
    is_full_until: u64,
    /// It has an empty disk, and copies its data back until then.
    is_refilled_until: u64,
    absences: Absences,
    judge: Judge,
    /// When a member could last reach it, or be reached by it.
    heard: u64,
}

struct World {
    rng: StdRng,
    now: u64,
    map: ClusterMap,
    has_hook: bool,
    nodes: BTreeMap<NodeId, Node>,
    /// Until when the first node can't connect to the second.
    cuts: BTreeMap<(NodeId, NodeId), u64>,
    /// The disks that have each acknowledged write. Repair is slow, so only a refill or a move adds a copy.
    writes: Vec<(PartitionId, BTreeSet<NodeId>)>,
    steps: Vec<Step>,
}

fn judge(has_hook: bool) -> Judge {
    Judge::new(Duration::from_secs(DEAD_AFTER), has_hook)
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = StdRng::seed_from_u64(seed);
        let map = ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(rng.random_range(3..=6)) };
        let has_hook = rng.random_bool(0.5);
        let node = |id| {
            let (absences, judge) = (Absences::default(), judge(has_hook));
            (
                id,
                Node {
                    starts: 0,
                    gone: Gone::Silently,
                    is_full_until: 0,
                    is_refilled_until: 0,
                    absences,
                    judge,
                    heard: 0,
                },
            )
        };
        let nodes = map.layout.members.iter().map(|member| node(member.id)).collect();
        World {
            rng,
            now: 0,
            map,
            has_hook,
            nodes,
            cuts: BTreeMap::new(),
            writes: Vec::new(),
            steps: Vec::new(),
        }
    }

    fn members(&self) -> Vec<NodeId> {
        self.map.layout.members.iter().map(|member| member.id).collect()
    }

    fn runs(&self, node: NodeId) -> bool {
        self.nodes[&node].starts <= self.now
    }

    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.runs(from) && self.runs(to) && self.cuts.get(&(from, to)).is_none_or(|until| *until <= self.now)
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("a node of the first map")
    }

    fn stop(&mut self, id: NodeId, until: u64, gone: Gone) {
        let judge = judge(self.has_hook);
        let node = self.node(id);
        (node.starts, node.gone) = (node.starts.max(until), gone);
        (node.absences, node.judge) = (Absences::default(), judge);
    }

    fn empty_disk(&mut self, node: NodeId) {
        self.writes.iter_mut().for_each(|(_, disks)| disks.retain(|disk| *disk != node));
    }

    fn cut(&mut self, from: &[NodeId], to: &[NodeId], until: u64) {
        self.cuts.extend(from.iter().flat_map(|from| to.iter().map(move |to| ((*from, *to), until))));
    }

    /// Some faults end just before or after the time that the judge waits.
    fn begin_fault(&mut self) {
        let mut members = self.members();
        members.shuffle(&mut self.rng);
        let until =
            self.now + [1, 3, DEAD_AFTER, 2 * DEAD_AFTER + 1, 30, 80].choose(&mut self.rng).expect("some");
        let (one, others) = members.split_at(1);
        let (some, rest) = members.split_at(self.rng.random_range(1..members.len()));
        match self.rng.random_range(0..9) {
            0 => self.stop(one[0], until, Gone::Silently),
            1 => self.stop(one[0], until, Gone::WithGoodbye),
            2 => self.stop(one[0], u64::MAX, Gone::Silently),
            3 => self.node(one[0]).is_full_until = until,
            4 => self.cut(others, one, until),
            5 => self.cut(one, others, until),
            // One member keeps its link.
            6 => [(one, &others[1..]), (&others[1..], one)]
                .into_iter()
                .for_each(|(from, to)| self.cut(from, to, until)),
            7 => [(some, rest), (rest, some)].into_iter().for_each(|(from, to)| self.cut(from, to, until)),
            _ => {
                self.empty_disk(one[0]);
                // What a broken disk takes along is not the fault of the judge.
                self.writes.retain(|(_, disks)| !disks.is_empty());
                self.node(one[0]).is_refilled_until = until;
                self.stop(one[0], self.now + 1, Gone::Silently);
            }
        }
    }

    fn write(&mut self) {
        let partition = PartitionId(self.rng.random_range(0..16));
        let mut owners = homes(&self.map, &self.map.keyspaces[0], partition).to_vec();
        owners.shuffle(&mut self.rng);
        let stores =
            |owner: &NodeId| self.reaches(owners[0], *owner) && self.nodes[owner].is_full_until <= self.now;
        let disks = BTreeSet::from_iter(owners.iter().copied().filter(stores).take(2));
        if disks.len() == 2 {
            self.writes.push((partition, disks));
        }
    }

    fn watch(&mut self) {
        let members = self.members();
        for me in members.iter().copied().filter(|me| self.runs(*me)).collect::<Vec<_>>() {
            let mut missing = BTreeMap::new();
            for other in members.iter().copied().filter(|other| *other != me) {
                match self.reaches(me, other) || self.reaches(other, me) {
                    true => self.node(other).heard = self.now,
                    false => drop(missing.insert(other, self.nodes[&other].gone)),
                }
            }
            let (now, node) = (self.now, self.node(me));
            node.absences.look(Mono(0) + LOOK_EVERY * now as u32, &missing, node.is_full_until > now);
        }
    }

    /// A refill ends only when it has compared its data with all other nodes.
    fn refill(&mut self) {
        let members = self.members();
        for id in members
            .iter()
            .copied()
            .filter(|id| self.nodes[id].is_refilled_until == self.now)
            .collect::<Vec<_>>()
        {
            if members.iter().all(|other| self.reaches(id, *other)) {
                let owns = |partition| homes(&self.map, &self.map.keyspaces[0], partition).contains(&id);
                self.writes.iter_mut().filter(|(at, _)| owns(*at)).for_each(|(_, disks)| disks.extend([id]));
            } else {
                self.node(id).is_refilled_until += 1;
            }
        }
    }

    fn facts(&self, me: NodeId) -> Facts {
        let mut facts = Facts::default();
        for id in self.members().into_iter().filter(|id| self.reaches(me, *id)) {
            let node = &self.nodes[&id];
            facts.working.insert(
                id,
                Handicaps { is_refilled: node.is_refilled_until > self.now, ..Handicaps::default() },
            );
            facts.disks.held.insert(id, 1);
            facts.linked.extend(self.members().into_iter().filter(|other| self.reaches(id, *other)));
            facts.testimonies.extend(node.absences.testimony().map(|testimony| (id, testimony)));
        }
        facts
    }

    /// The cluster does without this disk, so a running node must have each write that is on it.
    fn give_up(&mut self, dead: NodeId, step: Step) -> Result<(), Flaw> {
        let Node { heard, gone, .. } = self.nodes[&dead];
        let times = if step == Step::Remove { 2 } else { 1 } * if gone == Gone::WithGoodbye { 4 } else { 1 };
        if self.now - heard < times * DEAD_AFTER {
            return Err(Flaw::NotDead);
        }
        let is_lost = |disks: &BTreeSet<NodeId>| !disks.iter().any(|disk| *disk != dead && self.runs(*disk));
        match self.writes.iter().any(|(_, disks)| disks.contains(&dead) && is_lost(disks)) {
            true => Err(Flaw::LostWrite),
            false => Ok(()),
        }
    }

    fn act(&mut self, me: NodeId) -> Result<(), Flaw> {
        let (now, map, facts) = (Mono(0) + LOOK_EVERY * self.now as u32, self.map.clone(), self.facts(me));
        let Node { judge, absences, .. } = self.node(me);
        let verdict =
            judge.by_map(now, &map, !absences.is_empty()).unwrap_or_else(|| judge.by_facts(&map, &facts));
        let Verdict::Takes(Action { step, node, name, after: Duration::ZERO }) = verdict else {
            return Ok(());
        };
        let is_member = map.member(node).is_some();
        if step != Step::Abort && is_member {
            self.give_up(node, step)?;
        }
        let edit = match step {
            Step::Refill if self.rng.random_bool(0.9) => return Ok(()),
            Step::Refill => {
                self.empty_disk(node);
                let back = self.now + 3;
                (self.node(node).starts, self.node(node).is_refilled_until) = (back, back + 5);
                OwnEdit::Refilled(node, name)
            }
            Step::Remove => OwnEdit::Remove(node, self.now),
            Step::Abort => OwnEdit::Abort,
        };
        self.steps.push(step);
        self.map =
            map.edited(&ClusterEdit::Own(edit), Some(map.version)).expect("allowed").expect("a change");
        Ok(())
    }

    /// A change ends at some time at which all nodes that stay reach each other, and have their data.
    fn move_partitions(&mut self) -> Result<(), Flaw> {
        let staying = Vec::from_iter(
            self.members().into_iter().filter(|node| self.map.plans.being_removed() != Some(*node)),
        );
        let is_whole = staying.iter().all(|from| staying.iter().all(|to| self.reaches(*from, *to)));
        let is_complete = staying.iter().all(|node| self.nodes[node].is_refilled_until < self.now);
        if self.map.plans.change.is_some() && is_whole && is_complete && self.rng.random_bool(0.1) {
            if self.writes.iter().any(|(_, disks)| !staying.iter().any(|node| disks.contains(node))) {
                return Err(Flaw::LostWrite);
            }
            let is_down = |node: &NodeId| !self.reaches(staying[0], *node);
            self.map = finished(&self.map, self.map.plans.being_removed().filter(is_down));
            for (partition, disks) in &mut self.writes {
                *disks = homes(&self.map, &self.map.keyspaces[0], *partition).iter().copied().collect();
            }
        }
        Ok(())
    }

    fn second(&mut self) -> Result<(), Flaw> {
        self.now += 1;
        self.refill();
        self.watch();
        self.write();
        for me in self.members() {
            if self.map.voters().find(|voter| self.reaches(me, *voter)) == Some(me) {
                self.act(me)?;
            }
        }
        self.move_partitions()
    }
}

/// Returns the steps that the cluster has taken.
fn history(seed: u64) -> Result<Vec<Step>, Flaw> {
    let mut world = World::new(seed);
    let faults_per_second = *[0.02, 0.05, 0.15].choose(&mut world.rng).expect("some");
    for _ in 0..LASTS {
        if world.rng.random_bool(faults_per_second) {
            world.begin_fault();
        }
        world.second()?;
    }
    let is_calm = |world: &World| {
        let node = |node: &Node| node.is_full_until + 60 < world.now && node.is_refilled_until < world.now;
        world.nodes.values().all(node) && world.cuts.values().all(|until| *until < world.now)
    };
    let dead = world.nodes.values().filter(|node| node.starts == u64::MAX).count();
    let is_rest_up = world.nodes.values().all(|node| node.starts <= world.now || node.starts == u64::MAX);
    if dead == 1 && is_rest_up && is_calm(&world) && world.nodes.len() > 3 && world.steps.is_empty() {
        (0..10 * DEAD_AFTER).try_for_each(|_| world.second())?;
        if world.steps.is_empty() {
            return Err(Flaw::NoAction);
        }
    }
    Ok(world.steps)
}

#[test]
fn only_a_dead_node_is_replaced_and_no_write_is_lost() {
    let _guard = canaries::keep_out();
    let histories = effort(200, 10_000);
    let mut taken = BTreeMap::new();
    for seed in 0..histories {
        for step in history(seed).unwrap_or_else(|flaw| panic!("seed {seed}: {flaw:?}")) {
            *taken.entry(step.name()).or_insert(0) += 1;
        }
    }
    println!("{histories} histories: {taken:?}");
    assert!(taken.len() == 3 && taken.values().all(|count| *count >= histories / 100), "{taken:?}");
}

#[test]
#[ignore = "long: ./check full runs it"]
fn the_histories_need_the_rules_that_keep_data_safe() {
    let canaries = [
        (Canary::UnsettledIgnored, Flaw::LostWrite),
        (Canary::DoubtIgnored, Flaw::NotDead),
        (Canary::SecondNodeIgnored, Flaw::LostWrite),
        (Canary::ContactIgnored, Flaw::NotDead),
    ];
    for (canary, flaw) in canaries {
        let Some(_planted) = canaries::plant(canary) else { return };
        assert!((0..10_000).any(|seed| history(seed) == Err(flaw)), "{canary:?} is not found");
    }
}
