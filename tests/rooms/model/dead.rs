//! Random histories of a cluster that heals and scales by itself, with the real autopilot, clocks of absence
//! and cluster maps.
//!
//! The links, the disks and the copying belong to the model, so that ten thousand histories take minutes. `tests/sim/dead.rs` has
//! whole nodes. Each node that thinks that it leads may act, on facts that it gathers through its own links.

mod rounds;
mod settling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::ring::automatic::Facts;
use quoral::ring::automatic::absence::{Absences, Gone, LOOK_EVERY};
use quoral::ring::automatic::autopilot::{Autopilot, Settings, Verdicts};
use quoral::ring::automatic::dead::Step;
use quoral::ring::automatic::wait::Remedy;
use quoral::ring::histories::HistoryUpdate;
use quoral::ring::keyspaces::KeyspaceChange;
use quoral::ring::layout::{ClusterMap, Member, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::preflist::homes;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::ring::served::{Gap, Handicaps, Working};
use quoral::ring::transition::conditions::Report;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::requests::leave_of;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::ring::transition::steps::Reports;
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::policy::Conflicts;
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

/// The map before the last step of its change, when all partitions have moved.
pub fn moved(map: &ClusterMap) -> ClusterMap {
    let mut map = map.clone();
    while map.moving_partitions() > 0 {
        map = map.next_step(&Copied(&map, None)).expect("valid steps").expect("all nodes are up").1;
    }
    map
}

/// The map after the keyspace `scratch`, with a history and `n` replicas, was created and dropped.
pub fn with_dropped(map: &ClusterMap, n: u8) -> ClusterMap {
    let history = Some(HistoryUpdate { shards: Some(1), wanted: Some(true), ..HistoryUpdate::default() });
    let modes = ModesUpdate { history, ..ModesUpdate::default() };
    let scratch = NewKeyspace { n: Some(n), modes, ..NewKeyspace::with_defaults("scratch", Conflicts::Cas) };
    let created = samples::changed(map, KeyspaceChange::Create(scratch));
    samples::changed(&created, KeyspaceChange::Drop("scratch".into()))
}

/// Some clusters have a second keyspace that needs all its replicas.
fn first_map(rng: &mut StdRng) -> ClusterMap {
    let map = ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(rng.random_range(3..=6)) };
    let (n, r, w) = match rng.random_range(0..16) {
        0 => return with_dropped(&map, 1),
        1 => (1, 1, 1),
        2 => (3, 1, 3),
        3 => (3, 2, 3),
        _ => return map,
    };
    let defaults = NewKeyspace::with_defaults("second", Conflicts::Lww);
    let second = NewKeyspace { n: Some(n), r: Some(r), w: Some(w), ..defaults };
    samples::changed(&map, KeyspaceChange::Create(second))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    /// A member could reach the node within its time.
    NotDead,
    /// The cluster has given up the last disk with an acknowledged write.
    LostWrite,
    /// A node is dead for good and nothing else is wrong, but the cluster does not act.
    NoAction,
    /// The cluster does not settle, although a person does all that the verdicts say.
    Stuck,
    /// A node has left its failed proposal with the voters.
    OpenVote,
    /// The map does not allow what the autopilot proposes.
    Refused,
}

struct Node {
    /// It runs from then on.
    starts: u64,
    gone: Gone,
    is_full_until: u64,
    /// It has an empty disk, and copies its data back until then. Zero if it has its data.
    is_refilled_until: u64,
    /// It asks to leave until it has left. Each other node that is no member asks to join.
    leaves: bool,
    /// Its hints for this member are the only copies of sloppy writes.
    stands_in_for: Option<NodeId>,
    absences: Absences,
    autopilot: Autopilot,
    verdicts: Option<Verdicts>,
    /// When a member could last reach it, or be reached by it.
    heard: u64,
}

struct World {
    rng: StdRng,
    now: u64,
    map: Arc<ClusterMap>,
    /// The next map, which the voters have accepted although its proposal has failed.
    accepted: Option<ClusterMap>,
    /// The node whose proposal has failed last, unless it has restarted since.
    doubter: Option<NodeId>,
    has_hook: bool,
    /// No hook and no proposal fails any more.
    is_calm: bool,
    nodes: BTreeMap<NodeId, Node>,
    /// Until when the first node can't connect to the second.
    cuts: BTreeMap<(NodeId, NodeId), u64>,
    /// The disks that have each acknowledged write. Repair is slow, so only a refill or a move adds a copy.
    writes: Vec<(PartitionId, BTreeSet<NodeId>)>,
    steps: Vec<Step>,
}

fn member(id: NodeId) -> Member {
    let name = format!("n{}", id.0);
    Member { id, zone: format!("z{}", id.0), weight: 1, address: format!("{name}:7401"), name }
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = StdRng::seed_from_u64(seed);
        let map = Arc::new(first_map(&mut rng));
        let has_hook = rng.random_bool(0.5);
        let mut world = World {
            rng,
            now: 0,
            map,
            accepted: None,
            doubter: None,
            has_hook,
            is_calm: false,
            nodes: BTreeMap::new(),
            cuts: BTreeMap::new(),
            writes: Vec::new(),
            steps: Vec::new(),
        };
        for _ in world.members() {
            world.add_node();
        }
        world
    }

    fn autopilot(&self, me: NodeId) -> Autopilot {
        let settings = Settings {
            me,
            zone: None,
            gathers_for: Duration::from_secs(3),
            dead_after: Some(Duration::from_secs(DEAD_AFTER)),
            has_hook: self.has_hook,
        };
        Autopilot::new(settings, &self.map)
    }

    fn add_node(&mut self) {
        let id = NodeId(self.nodes.len() as u64 + 1);
        let node = Node {
            starts: 0,
            gone: Gone::Silently,
            is_full_until: 0,
            is_refilled_until: 0,
            leaves: false,
            stands_in_for: None,
            absences: Absences::default(),
            autopilot: self.autopilot(id),
            verdicts: None,
            heard: self.now,
        };
        self.nodes.insert(id, node);
    }

    fn describe(&self) -> String {
        let mut lines = vec![format!("at {} s, map {}: {:?}", self.now, self.map.version, self.map.plans)];
        lines.push(format!("steps: {:?}", self.steps));
        for (id, Node { leaves, verdicts, .. }) in &self.nodes {
            let (is_member, runs) = (self.map.member(*id).is_some(), self.runs(*id));
            let state = format!("member {is_member}, runs {runs}, refilled {}", self.is_refilled(*id));
            lines.push(format!("n{}: {state}, leaves {leaves}, {verdicts:?}", id.0));
        }
        lines.join("\n")
    }

    fn mono(&self) -> Mono {
        Mono(0) + LOOK_EVERY * self.now as u32
    }

    fn is_refilled(&self, node: NodeId) -> bool {
        self.nodes[&node].is_refilled_until > 0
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
        self.nodes.get_mut(&node).expect("a known node")
    }

    fn stop(&mut self, id: NodeId, until: u64, gone: Gone) {
        let autopilot = self.autopilot(id);
        self.doubter.take_if(|doubter| *doubter == id);
        let node = self.node(id);
        (node.starts, node.gone) = (node.starts.max(until), gone);
        (node.absences, node.autopilot) = (Absences::default(), autopilot);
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

    /// What the machines of a cloud and their operator do meanwhile.
    fn begin_request(&mut self) {
        let members = self.members();
        let id = *members.choose(&mut self.rng).expect("some");
        match self.rng.random_range(0..12) {
            0..=2 => self.add_node(),
            3 => {
                self.add_node();
                self.ask();
                self.stop(NodeId(self.nodes.len() as u64), u64::MAX, Gone::Silently);
            }
            4..=8 => self.node(id).leaves = true,
            9 => self.edit(&ClusterEdit::Hold(Duration::from_secs(20))),
            10 => self.edit(&ClusterEdit::Stage(StagedChange::Weight(id, 2))),
            _ => self.edit(&ClusterEdit::Commit(self.now)),
        }
    }

    /// A node whose leave is refused gives up, as `cluster leave --self` does.
    fn ask(&mut self) {
        let asks = |id: &NodeId| self.runs(*id) && self.reaches_majority(*id);
        for id in Vec::from_iter(self.nodes.keys().copied().filter(asks)) {
            let leaves = self.nodes[&id].leaves;
            if !leaves && self.map.known_nodes().all(|known| known.id != id) {
                self.edit(&ClusterEdit::Stage(StagedChange::Add(member(id))));
            } else if leaves && self.map.member(id).is_some() && self.map.plans.change.is_none() {
                match self.map.edited(&ClusterEdit::Request(leave_of(id)), None) {
                    Ok(Some(next)) => _ = self.decide(next),
                    Ok(None) => {}
                    Err(_) => self.node(id).leaves = false,
                }
            }
        }
    }

    /// Hints wait until their target is reached, or is no member any more.
    fn hand_off(&mut self) {
        let members = self.members();
        for id in members.iter().copied() {
            let is_missed = |target: &NodeId| members.contains(target) && !self.reaches(id, *target);
            let kept = self.nodes[&id].stands_in_for.filter(is_missed);
            let missed = members.iter().copied().find(is_missed);
            let is_fallback = self.runs(id) && !self.is_calm && self.rng.random_bool(0.05);
            self.node(id).stands_in_for = if is_fallback { kept.or(missed) } else { kept };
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
            let (now, mono, node) = (self.now, self.mono(), self.node(me));
            node.absences.look(mono, &missing, node.is_full_until > now);
        }
    }

    /// A refill ends only when it has compared its data with all other nodes.
    fn refill(&mut self) {
        let members = self.members();
        for id in members
            .iter()
            .copied()
            .filter(|id| (1..=self.now).contains(&self.nodes[id].is_refilled_until))
            .collect::<Vec<_>>()
        {
            if members.iter().all(|other| self.reaches(id, *other)) {
                let owns = |partition| homes(&self.map, &self.map.keyspaces[0], partition).contains(&id);
                self.writes.iter_mut().filter(|(at, _)| owns(*at)).for_each(|(_, disks)| disks.extend([id]));
                self.node(id).is_refilled_until = 0;
            }
        }
    }

    fn handicaps(&self, node: NodeId) -> Handicaps {
        if !self.is_refilled(node) {
            return Handicaps::default();
        }
        let gap = Arc::new(Gap { unreadable: self.map.partitions.all().collect(), ..Gap::default() });
        let gaps = self.map.keyspaces.iter().map(|keyspace| (keyspace.id, gap.clone())).collect();
        Handicaps { is_refilled: true, gaps, ..Handicaps::default() }
    }

    fn facts(&self, me: NodeId) -> Facts {
        let mut facts = Facts::default();
        for id in self.members().into_iter().filter(|id| self.reaches(me, *id)) {
            let node = &self.nodes[&id];
            facts.working.insert(id, self.handicaps(id));
            facts.disks.held.insert(id, 1);
            if node.stands_in_for.is_some() {
                facts.keepers.insert(id);
            }
            facts.linked.extend(self.members().into_iter().filter(|other| self.reaches(id, *other)));
            facts.testimonies.extend(node.absences.testimony().map(|testimony| (id, testimony)));
        }
        let newcomers = self.map.plans.newcomers().map(|newcomer| newcomer.id);
        facts.silent = newcomers.filter(|id| !self.reaches(me, *id)).collect();
        facts
    }

    /// The cluster does without this disk, so a running node must have each write that is on it.
    fn give_up(&mut self, dead: NodeId, step: &Step) -> Result<(), Flaw> {
        let Node { heard, gone, .. } = self.nodes[&dead];
        let times = if *step == Step::Refill { 1 } else { 2 } * if gone == Gone::WithGoodbye { 4 } else { 1 };
        if self.now - heard < times * DEAD_AFTER {
            return Err(Flaw::NotDead);
        }
        let is_lost = |disks: &BTreeSet<NodeId>| !disks.iter().any(|disk| *disk != dead && self.runs(*disk));
        match self.writes.iter().any(|(_, disks)| disks.contains(&dead) && is_lost(disks)) {
            true => Err(Flaw::LostWrite),
            false => Ok(()),
        }
    }

    /// A change ends at some time at which at most one member is away, the others reach each other, and no
    /// partition waits for a node.
    fn move_partitions(&mut self) -> Result<(), Flaw> {
        let Some(change) = &self.map.plans.change else { return Ok(()) };
        let is_aborted = change.is_aborted;
        let removed = self.map.plans.being_removed();
        let (up, away): (Vec<NodeId>, Vec<NodeId>) =
            self.members().into_iter().partition(|node| self.runs(*node) && removed != Some(*node));
        let is_whole = up.iter().all(|from| up.iter().all(|to| self.reaches(*from, *to)));
        if away.len() > 1 || !is_whole || !(self.is_calm || self.rng.random_bool(0.1)) {
            return Ok(());
        }
        let working: Working = up.iter().map(|node| (*node, self.handicaps(*node))).collect();
        if !is_aborted && !self.map.obstacles(&working).is_empty() {
            return Ok(());
        }
        let down = away.first().copied().filter(|node| !self.reaches(up[0], *node));
        let (before, next) = (self.members(), finished(&self.map, down));
        let old_map = self.map.clone();
        if next.plans.change.is_some() || !self.decide(next) {
            return Ok(());
        }
        for (partition, disks) in &mut self.writes {
            let owners_in =
                |map: &ClusterMap| BTreeSet::from_iter(homes(map, &map.keyspaces[0], *partition).to_vec());
            let owners = owners_in(&self.map);
            if owners == owners_in(&old_map) {
                continue;
            }
            if !up.iter().any(|node| disks.contains(node)) {
                return Err(Flaw::LostWrite);
            }
            let copies = |node: &NodeId| working.get(node).is_some_and(|of| !of.is_refilled);
            *disks = owners.into_iter().filter(|node| copies(node) || disks.contains(node)).collect();
        }
        // A node that is no member any more restarts on an empty disk.
        for id in before {
            if self.map.member(id).is_none() {
                self.stop(id, 0, self.nodes[&id].gone);
                self.node(id).is_refilled_until = 0;
            }
        }
        Ok(())
    }

    fn second(&mut self) -> Result<(), Flaw> {
        self.now += 1;
        self.refill();
        self.watch();
        self.hand_off();
        if !self.is_calm {
            self.write();
        }
        self.ask();
        for me in self.members() {
            if self.runs(me) {
                self.round(me)?;
            }
        }
        self.move_partitions()
    }
}

/// Returns what a person had to do at the end.
fn history(world: &mut World) -> Result<Vec<Remedy>, Flaw> {
    let faults_per_second = *[0.02, 0.05, 0.15].choose(&mut world.rng).expect("some");
    let requests_per_second = *[0.0, 0.02, 0.05].choose(&mut world.rng).expect("some");
    for _ in 0..LASTS {
        if world.rng.random_bool(faults_per_second) {
            world.begin_fault();
        }
        if world.rng.random_bool(requests_per_second) {
            world.begin_request();
        }
        world.second()?;
    }
    world.settle()
}

#[test]
fn only_a_dead_node_is_replaced_no_write_is_lost_and_each_wait_ends() {
    let _guard = canaries::keep_out();
    let histories = effort(200, 10_000);
    let mut taken = BTreeMap::new();
    let mut needed = BTreeMap::new();
    let mut flaws = Vec::new();
    for seed in 0..histories {
        let mut world = World::new(seed);
        let remedies = history(&mut world).unwrap_or_else(|flaw| {
            flaws.push(format!("seed {seed}: {flaw:?}\n{}", world.describe()));
            Vec::new()
        });
        for step in world.steps {
            *taken.entry(step.name()).or_insert(0) += 1;
        }
        for remedy in remedies {
            let kind: String = format!("{remedy:?}").chars().take_while(char::is_ascii_alphabetic).collect();
            *needed.entry(kind).or_insert(0) += 1;
        }
    }
    println!("{histories} histories: {taken:?}, and by a person {needed:?}");
    assert!(flaws.is_empty(), "{}", flaws.join("\n"));
    assert!(taken.len() == 3 && taken.values().all(|count| *count >= histories / 100), "{taken:?}");
    assert_eq!(needed.len(), 5, "each remedy that the model can need: {needed:?}");
}

#[test]
fn the_histories_find_a_removal_that_waits_for_requests_and_a_vote_that_stays_open() {
    find(&[(Canary::RemovalTakesAll, Flaw::NoAction), (Canary::VoteLeftOpen, Flaw::OpenVote)]);
}

fn find(canaries: &[(Canary, Flaw)]) {
    for (canary, flaw) in canaries {
        let Some(_planted) = canaries::plant(*canary) else { return };
        assert!(
            (0..10_000).any(|seed| history(&mut World::new(seed)) == Err(*flaw)),
            "{canary:?} is not found"
        );
    }
}

#[test]
#[ignore = "long: ./check full runs it"]
fn the_histories_need_the_rules_that_keep_data_safe() {
    find(&[
        (Canary::UnsettledIgnored, Flaw::LostWrite),
        (Canary::DoubtIgnored, Flaw::NotDead),
        (Canary::SecondNodeIgnored, Flaw::LostWrite),
        (Canary::ContactIgnored, Flaw::NotDead),
    ]);
}
