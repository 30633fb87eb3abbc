//! A model that tries every order of events while one dead record with three replicas is purged, with the real probations and the
//! real machine of the leader. A record is a number, and a merge keeps the greater one: nothing, the old value, its tombstone, a new
//! value. At the start two replicas have acknowledged the tombstone.
//!
//! Whoever holds a version sends it to everybody all the time. Such a message arrives often or never, for two more ticks. A probation is just long enough for that.
//! That stands for read repair, anti-entropy and transfers. A request to purge may arrive at any later time, often or never.
//! That covers all later passes, so none is begun.
//!
//! The models in `tests/rooms/model` have the rest: `fallbacks` rule 7, `sites` the marks, `cas` the fence and the votes, and `owners` the nodes that copy.

use std::collections::{BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use super::{Effect, Event, Plan, Reap, Verdict};
use crate::machine::Machine as _;
use crate::tombstone::probation::{Mirrored, Now, Probations};
use crate::types::ids::{NodeId, PartitionId};
use crate::types::time::{Mono, WallMs};

const NOTHING: u8 = 0;
const OLD: u8 = 1;
const DEAD: u8 = 2;
const NEW: u8 = 3;
const TICK: Duration = Duration::from_secs(1);
/// That is enough for a restart, for a probation that a late record has spoilt, and for another one.
const TICKS: u64 = 8;
const TREE: PartitionId = PartitionId(0);
const BACK: &str = "the deleted value is back";
const LOST: &str = "a later write is lost";
const EARLY: &str = "a record is purged within its grace";

/// A bug that is planted, to prove that the model finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Rule 1: the leader's clock sets all cutoffs.
    OneClock,
    /// Rule 2.
    LateNotNoted,
    /// Rule 2: a restart discards the notes, but not the probations.
    ProbationOutlivesRestart,
    /// Rule 3: a probation is one tick shorter.
    ShortProbation,
    /// Rule 4 (known failure F01).
    OneIsNotAsked,
    /// Rule 4: a replica deletes whatever it has.
    BlindPurge,
    /// Rule 6 (known failure F04).
    LateMessages,
    /// Rule 6.
    HintAfterPurge,
}

/// What can happen beside the purge. All at once would have too many states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scene {
    Restart,
    NewWrite,
    /// A node keeps a hint with a date and the old value for the last replica, and delivers it at any time.
    OldHint,
    /// The grace ends with the second tick, but the leader's clock is far ahead.
    WrongClock,
}

#[derive(Debug, Clone, Hash, Default)]
struct Replica {
    record: u8,
    probations: Probations,
}

#[derive(Debug, Clone, Hash, Default)]
struct World {
    tick: u64,
    replicas: [Replica; 3],
    /// For each version, the first tick in which no message has it any more.
    flies_until: [u64; 4],
    leader: Option<Reap>,
    /// The voters whose question is on its way.
    asked: BTreeSet<NodeId>,
    /// The voters that were told to purge.
    told: BTreeSet<NodeId>,
    /// Whether the restart or the write of the scene has happened, or the target of its hint has purged.
    is_spent: bool,
}

type Change<'a> = &'a dyn Fn(&mut World);

#[derive(Clone, Copy)]
struct Model {
    scene: Scene,
    bug: Option<Bug>,
}

impl Model {
    fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn dead_since(self) -> WallMs {
        WallMs(if self.scene == Scene::WrongClock { 2 } else { 0 })
    }

    fn advance(self, probations: &mut Probations, at: usize, tick: u64) {
        let is_ahead = self.scene == Scene::WrongClock && (at == 0 || self.has(Bug::OneClock));
        let cutoff = WallMs(if is_ahead { 100 } else { tick });
        let length = if self.has(Bug::ShortProbation) { TICK / 2 } else { TICK };
        let mono = Mono(tick * 1_000_000);
        probations.advance(
            Now { mono, wall: cutoff, cutoff, hints_gone: mono },
            length,
            &Mirrored::default(),
        );
    }

    fn store(self, replica: &mut Replica, version: u8) {
        if version == DEAD && replica.record < DEAD && !self.has(Bug::LateNotNoted) {
            replica.probations.note(TREE, b"key", self.dead_since());
        }
        replica.record = replica.record.max(version);
    }

    fn restart(self, world: &mut World, at: usize) {
        let probations = &mut world.replicas[at].probations;
        *probations = Probations::default();
        let first = if self.has(Bug::ProbationOutlivesRestart) { 0 } else { world.tick + 1 };
        for tick in first..=world.tick {
            self.advance(probations, at, tick);
        }
        if at == 0 {
            end(world);
        }
    }

    fn begin(self, world: &mut World) {
        let voters = (0..if self.has(Bug::OneIsNotAsked) { 2 } else { 3 }).map(NodeId).collect();
        world.leader = Some(Reap::new(Plan { me: NodeId(0), voters, deciders: None, records: 1 }));
        step(world, Event::Start);
    }

    fn judge(self, world: &mut World, node: NodeId) {
        let Replica { record, probations } = &world.replicas[node.0 as usize];
        let verdict = match *record {
            DEAD if probations.clears(TREE, b"key", self.dead_since()) => Verdict::Agrees,
            DEAD => Verdict::Late,
            _ => Verdict::Lacks,
        };
        let is_early = probations.cutoff() < Some(self.dead_since());
        world.asked.remove(&node);
        step(world, if is_early { Event::NotYet(node) } else { Event::Judged(node, vec![verdict]) });
        // Nothing should come of this purge any more, so the other answers need not be tried in each order.
        while verdict != Verdict::Agrees
            && let Some(other) = world.asked.first().copied()
        {
            self.judge(world, other);
        }
    }

    fn purge(self, world: &mut World, node: NodeId) {
        let record = &mut world.replicas[node.0 as usize].record;
        if *record == DEAD || self.has(Bug::BlindPurge) {
            *record = NOTHING;
            world.is_spent |= self.scene == Scene::OldHint && node == NodeId(2);
        }
        step(world, Event::Purged(node, 1));
    }

    /// Calls `then` with each change that can follow this state.
    fn changes(self, world: &World, then: &mut dyn FnMut(Change<'_>)) {
        if world.tick < TICKS {
            then(&|world| {
                world.tick += 1;
                for (at, replica) in world.replicas.iter_mut().enumerate() {
                    self.advance(&mut replica.probations, at, world.tick);
                }
            });
        }
        for at in 0..3 {
            for version in world.replicas[at].record + 1..=NEW {
                let is_late = version == OLD && self.has(Bug::LateMessages);
                if world.tick < world.flies_until[usize::from(version)] || is_late {
                    then(&|world| self.store(&mut world.replicas[at], version));
                }
            }
            if self.scene == Scene::Restart && !world.is_spent {
                then(&|world| {
                    world.is_spent = true;
                    self.restart(world, at);
                });
            }
            if self.scene == Scene::NewWrite && !world.is_spent {
                then(&|world| {
                    world.is_spent = true;
                    world.replicas[at].record = NEW;
                    world.replicas[(at + 1) % 3].record = NEW;
                });
            }
        }
        if self.scene == Scene::OldHint && (!world.is_spent || self.has(Bug::HintAfterPurge)) {
            then(&|world| self.store(&mut world.replicas[2], OLD));
        }
        let first = &world.replicas[0];
        let is_ready = first.record == DEAD && first.probations.cutoff().is_some();
        if is_ready && world.leader.is_none() && world.told.is_empty() {
            then(&|world| self.begin(world));
        }
        for node in &world.asked {
            then(&|world| self.judge(world, *node));
        }
        for node in &world.told {
            then(&|world| self.purge(world, *node));
        }
    }

    fn problem(self, world: &World) -> Option<&'static str> {
        let reads = [0, 1, 2].map(|at| world.replicas[at].record.max(world.replicas[(at + 1) % 3].record));
        if reads.contains(&OLD) {
            return Some(BACK);
        }
        if self.scene == Scene::NewWrite && world.is_spent && reads != [NEW; 3] {
            return Some(LOST);
        }
        (world.tick <= self.dead_since().0 && reads.contains(&NOTHING)).then_some(EARLY)
    }

    /// Returns how many states there are, and in how many of them the record is gone.
    fn explore(self) -> Result<(usize, usize), (&'static str, Box<World>)> {
        let mut open = Vec::new();
        for third in [NOTHING, OLD, DEAD] {
            // It makes no difference which of the two followers lacks the tombstone.
            for lacking in [0, 2] {
                let mut world = World::default();
                for (at, replica) in world.replicas.iter_mut().enumerate() {
                    replica.record = if at == lacking { third } else { DEAD };
                    self.advance(&mut replica.probations, at, 0);
                }
                open.push(sending(world));
            }
        }
        let mut seen = HashSet::new();
        let mut gone = 0;
        while let Some(world) = open.pop() {
            if let Some(problem) = self.problem(&world) {
                return Err((problem, Box::new(world)));
            }
            gone += usize::from(world.replicas.iter().all(|replica| replica.record == NOTHING));
            self.changes(&world, &mut |change| {
                let mut next = world.clone();
                change(&mut next);
                let next = sending(next);
                let mut hasher = DefaultHasher::new();
                next.hash(&mut hasher);
                if seen.insert(hasher.finish()) {
                    open.push(next);
                }
            });
            assert!(seen.len() < 1_000_000, "too many states");
        }
        Ok((seen.len(), gone))
    }
}

/// Lets each replica send its record, and drops what can't matter any more.
fn sending(mut world: World) -> World {
    if !world.told.is_empty() {
        world.replicas.iter_mut().for_each(|replica| replica.probations = Probations::default());
    }
    for until in &mut world.flies_until {
        if *until <= world.tick {
            *until = 0;
        }
    }
    for replica in world.replicas.iter().filter(|replica| replica.record != NOTHING) {
        world.flies_until[usize::from(replica.record)] = world.tick + 3;
    }
    world
}

/// Ends the leader. Its requests to purge may still arrive.
fn end(world: &mut World) {
    world.leader = None;
    world.asked.clear();
}

fn step(world: &mut World, event: Event) {
    let Some(leader) = &mut world.leader else { return };
    let mut effects = Vec::new();
    leader.checked_step(Mono(0), event, &mut effects);
    for effect in effects {
        match effect {
            Effect::Finish(_) => end(world),
            Effect::Ask(node) => _ = world.asked.insert(node),
            Effect::Purge(node, _) => _ = world.told.insert(node),
            // The leader sends its record all the time anyway, and this is no `cas` key.
            Effect::Push(..) | Effect::Settle(_) | Effect::Fence(_) => {}
        }
    }
}

fn assert_sound(scene: Scene) {
    let explored = Model { scene, bug: None }.explore();
    let (states, gone) =
        explored.unwrap_or_else(|(problem, world)| panic!("{scene:?}: {problem}: {world:#?}"));
    println!("{scene:?}: {states} states");
    assert!(states > 200 && gone > 0, "{scene:?}: the record is gone in {gone} of {states} states");
}

#[test]
fn f01_nothing_that_can_happen_brings_a_deleted_value_back() {
    for scene in [Scene::Restart, Scene::NewWrite, Scene::OldHint, Scene::WrongClock] {
        assert_sound(scene);
    }
}

#[test]
fn each_rule_is_needed() {
    for (bug, scene, expected) in [
        (Bug::OneClock, Scene::WrongClock, EARLY),
        (Bug::LateNotNoted, Scene::OldHint, BACK),
        (Bug::ProbationOutlivesRestart, Scene::Restart, BACK),
        (Bug::ShortProbation, Scene::OldHint, BACK),
        (Bug::OneIsNotAsked, Scene::OldHint, BACK),
        (Bug::BlindPurge, Scene::NewWrite, LOST),
        (Bug::LateMessages, Scene::OldHint, BACK),
        (Bug::HintAfterPurge, Scene::OldHint, BACK),
    ] {
        let found = Model { scene, bug: Some(bug) }.explore().map_err(|(problem, _)| problem);
        assert_eq!(found, Err(expected), "{bug:?}");
    }
}
