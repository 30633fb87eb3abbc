//! A model that tries every order of events while a fallback has a deleted value, with the real book of hints, reports and probations.
//!
//! The replica stands for the last voter that has got the tombstone, at tick 0. `src/tombstone/reap_model.rs` shows that no other voter purges
//! before it agrees. All wall clocks are as wrong as can be: the grace is over from the start, and the fallback's clock jumps.
//!
//! A message arrives in its own tick or in the next one. One that brings the value to the fallback was sent at tick 0. While the
//! fallback has the hint, it sends the value to the replica all the time, and also to a third member, which passes it on like a get.
//!
//! What must hold: when the replica agrees to the purge, the value can't reach it any more.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use quoral::effort::ci_effort;
use quoral::hinted::kept::OnlyCopies;
use quoral::hinted::queue::{self, AGELESS, Book, Hint, Limits};
use quoral::hinted::reports::{Members, Report, Reporter, Reports};
use quoral::storage::Storage as _;
use quoral::storage::memory::MemoryStorage;
use quoral::tombstone::probation::{Mirrored, Now, Probations};
use quoral::types::ids::{MapVersion, NodeId};
use quoral::types::time::{Mono, WallMs};

const TICK: Duration = Duration::from_secs(1);
/// That is enough for a probation, for a hint to be gone, and for a restart after that.
const TICKS: u64 = 6;
/// The members have run for this long before tick 0, so their first reports need no wait.
const WARM_UP: Duration = Duration::from_secs(2);
const REPLICA: usize = 0;
const READER: usize = 1;
const FALLBACK: usize = 2;
const TARGET: NodeId = NodeId(7);
const HEIR: NodeId = NodeId(8);
const DELETED: &[u8] = b"deleted";
const LIMITS: Limits =
    Limits { window: TICK, target_bytes: 1 << 20, total_bytes: 1 << 20, disk_percent: 100 };

/// A bug that is planted, to prove that the model finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The probation waits for no report.
    NotAwaited,
    /// A report counts although the message with the hint may still have been on its way.
    AskedTooEarly,
    /// A hint counts as gone when it is deleted.
    GoneAtOnce,
    /// A hint that was handed on counts as new.
    NewNumberBelieved,
    /// A report counts whatever the member's map is.
    AnyMap,
    /// A member that learns of other members goes on with its reports.
    ReporterGoesOn,
}

/// What can happen beside the purge. All at once would have too many states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scene {
    /// The fallback gets a hint for another key.
    OtherHint,
    /// The hint's target leaves the cluster.
    HandOn,
    /// The fallback starts again, with a clock that is far behind, and gets a hint for another key.
    Restart,
    /// The fallback has just joined, and the replica does not know that yet.
    Join,
    /// The fallback is removed, and does not hear of that.
    Removal,
}

#[derive(Clone)]
struct World {
    tick: u64,
    book: Book,
    hints: Vec<(NodeId, Hint)>,
    /// The first tick in which no message has the deleted value any more.
    flies_until: u64,
    /// For each member, whether it has the second map.
    has_new_map: [bool; 3],
    reporters: [Reporter; 3],
    reports: Reports,
    probations: Probations,
    has_arrived: bool,
    has_other_hint: bool,
    /// The numbers of the book when the hint was handed on, or the fallback was started again.
    spent_at: Option<u64>,
}

impl World {
    fn mono(&self) -> Mono {
        Mono(0) + WARM_UP + TICK * self.tick as u32
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let hints = Vec::from_iter(self.hints.iter().map(|(target, hint)| (target, hint.seq, &hint.record)));
        (self.tick, hints, self.book.only_copies(), self.book.last(), self.flies_until).hash(&mut hasher);
        (self.has_new_map, &self.reporters, &self.reports, &self.probations).hash(&mut hasher);
        (self.has_arrived, self.has_other_hint, self.spent_at).hash(&mut hasher);
        hasher.finish()
    }

    fn has_deleted_value(&self) -> bool {
        self.hints.iter().any(|(_, hint)| hint.record == DELETED)
    }

    fn keep(&mut self, clock: WallMs, record: &'static [u8]) {
        let new = self.book.add_written(clock, AGELESS, TARGET, b"key", record, true).expect("there is room");
        let (storage_key, record) = (b"key".to_vec(), record.into());
        let hint = Hint { seq: new.seq, at: AGELESS, storage_key, record, stands_in: true, bytes: new.bytes };
        self.hints.push((TARGET, hint));
    }

    fn forget(&mut self, at: usize) -> Hint {
        let (target, hint) = self.hints.remove(at);
        self.book.strike(target, hint.seq, hint.bytes, true);
        hint
    }

    fn hand_on(&mut self) {
        let handed_on =
            self.book.hand_on(WallMs(0), TARGET, &self.hints[0].1, &[HEIR]).expect("there is room");
        let (_, seq, _) = handed_on.counted[0];
        let hint = self.forget(0);
        self.hints.push((HEIR, Hint { seq, ..hint }));
        self.spent_at = Some(seq);
    }

    fn restart(&mut self) {
        let storage = MemoryStorage::default();
        let mut writer = Book::load(&storage, LIMITS).expect("readable");
        for (target, hint) in &self.hints {
            let clock = WallMs(hint.seq >> 16);
            let new = writer.add_written(clock, AGELESS, *target, b"key", &hint.record, true);
            storage.write(&new.expect("there is room").batch).expect("written");
        }
        let stored = queue::page(&storage, TARGET, 0, 9, u64::MAX).expect("readable").hints;
        assert!(stored.iter().eq(self.hints.iter().map(|(_, hint)| hint)), "the same hints are stored");
        self.book = Book::load(&storage, LIMITS).expect("readable");
        self.reporters[FALLBACK] = Reporter::default();
        self.spent_at = Some(self.book.last());
    }
}

type Change<'a> = &'a dyn Fn(&mut World);

#[derive(Clone, Copy)]
struct Model {
    scene: Scene,
    bug: Option<Bug>,
    ticks: u64,
}

impl Model {
    fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn members(self, world: &World, node: usize) -> Members {
        let is_new = world.has_new_map[node];
        let has_fallback = if self.scene == Scene::Join { is_new } else { !is_new };
        let nodes = (0..2 + u64::from(has_fallback)).map(NodeId).collect();
        Members { map: MapVersion(is_new.into()), nodes }
    }

    fn held(self, world: &World, node: usize) -> OnlyCopies {
        if node != FALLBACK {
            return OnlyCopies { newest: 0, deleted_below: 1 };
        }
        let held = world.book.only_copies();
        match world.hints.first() {
            Some((_, first)) if self.has(Bug::NewNumberBelieved) => {
                OnlyCopies { deleted_below: first.seq, ..held }
            }
            _ => held,
        }
    }

    fn report(self, world: &mut World, node: usize, now: Mono) -> Report {
        let mut members = self.members(world, node);
        if self.has(Bug::AnyMap) {
            members.map = self.members(world, REPLICA).map;
        }
        if self.has(Bug::ReporterGoesOn) {
            members.nodes.clear();
        }
        let life = if self.has(Bug::GoneAtOnce) { Duration::ZERO } else { TICK };
        let held = self.held(world, node);
        world.reporters[node].report(now, life, &members, held)
    }

    /// The replica asks these members for their reports, and they answer at once. A slow answer is not modelled, because it only delays the purge.
    fn ask(self, world: &mut World, nodes: &[usize]) {
        let now = world.mono();
        let own = self.members(world, REPLICA);
        world.reports.follow(&own);
        for node in nodes.iter().copied() {
            let report = self.report(world, node, now);
            world.reports.hear(NodeId(node as u64), now, report);
        }
    }

    fn advance(self, world: &mut World) {
        let mono = world.mono();
        let hints_gone = match self.bug {
            Some(Bug::NotAwaited) => mono,
            Some(Bug::AskedTooEarly) if world.reports.all_gone() > Mono(0) => mono,
            _ => world.reports.all_gone(),
        };
        let now = Now { mono, wall: AGELESS, cutoff: AGELESS, hints_gone };
        world.probations.advance(now, TICK, &Mirrored::default());
    }

    /// Calls `then` with each change that can follow this state.
    fn changes(self, world: &World, then: &mut dyn FnMut(Change<'_>)) {
        if world.tick < self.ticks {
            then(&|world| world.tick += 1);
        }
        then(&|world| self.ask(world, &[REPLICA, READER]));
        then(&|world| self.ask(world, &[REPLICA, READER, FALLBACK]));
        if world.tick <= 1 && !world.has_arrived {
            then(&|world| {
                world.has_arrived = true;
                world.keep(WallMs(1_000), DELETED);
            });
        }
        for at in 0..world.hints.len() {
            then(&|world| _ = world.forget(at));
        }
        let is_spent = world.spent_at.is_some();
        let gets_other_hint = self.scene == Scene::OtherHint || (self.scene == Scene::Restart && is_spent);
        if gets_other_hint && !world.has_other_hint {
            then(&|world| {
                world.has_other_hint = true;
                world.keep(WallMs(1), b"other");
            });
        }
        match self.scene {
            Scene::HandOn if !is_spent && !world.hints.is_empty() => then(&World::hand_on),
            Scene::Restart if !is_spent => then(&World::restart),
            Scene::Join | Scene::Removal => {
                for node in [REPLICA, READER] {
                    then(&|world| world.has_new_map[node] = true);
                }
            }
            Scene::OtherHint | Scene::HandOn | Scene::Restart => {}
        }
    }

    /// Whether a member would take the deleted value from the fallback now.
    fn is_sending(self, world: &World) -> bool {
        let is_shut_out =
            self.scene == Scene::Removal && world.has_new_map[REPLICA] && world.has_new_map[READER];
        world.has_deleted_value() && !is_shut_out
    }

    fn start(self) -> World {
        let has_joined = self.scene == Scene::Join;
        let mut world = World {
            tick: 0,
            book: Book::load(&MemoryStorage::default(), LIMITS).expect("readable"),
            hints: Vec::new(),
            flies_until: 2,
            has_new_map: [false, has_joined, has_joined],
            reporters: Default::default(),
            reports: Reports::default(),
            probations: Probations::default(),
            has_arrived: false,
            has_other_hint: false,
            spent_at: None,
        };
        for now in [Mono(0), world.mono()] {
            for node in [REPLICA, READER, FALLBACK] {
                self.report(&mut world, node, now);
            }
        }
        self.advance(&mut world);
        world
    }

    /// Returns in how many states the replica agrees although the fallback has had the hint. The error is the tick of a wrong one.
    fn explore(self) -> Result<usize, u64> {
        let mut open = vec![self.start()];
        let mut seen = HashSet::new();
        let mut agreed = 0;
        while let Some(world) = open.pop() {
            if world.probations.cutoff().is_some() {
                if self.is_sending(&world) || world.tick < world.flies_until {
                    return Err(world.tick);
                }
                agreed += usize::from(world.has_arrived);
                continue;
            }
            self.changes(&world, &mut |change| {
                let mut next = world.clone();
                change(&mut next);
                if self.is_sending(&next) {
                    next.flies_until = next.tick + 2;
                }
                self.advance(&mut next);
                if seen.insert(next.fingerprint()) {
                    open.push(next);
                }
            });
            assert!(seen.len() < 1_000_000, "too many states");
        }
        println!("{:?}: {} states", self.scene, seen.len());
        Ok(agreed)
    }
}

#[test]
fn f04_no_hint_of_a_fallback_outlives_a_tombstone() {
    for scene in [Scene::OtherHint, Scene::HandOn, Scene::Restart, Scene::Join, Scene::Removal] {
        let agreed = Model { scene, bug: None, ticks: ci_effort(3, TICKS) }.explore();
        assert!(agreed.is_ok_and(|states| states > 0), "{scene:?}: {agreed:?}");
    }
}

#[test]
fn each_part_of_the_rule_is_needed() {
    for (bug, scene) in [
        (Bug::NotAwaited, Scene::OtherHint),
        (Bug::AskedTooEarly, Scene::OtherHint),
        (Bug::GoneAtOnce, Scene::OtherHint),
        (Bug::NewNumberBelieved, Scene::HandOn),
        (Bug::AnyMap, Scene::Join),
        (Bug::ReporterGoesOn, Scene::Removal),
    ] {
        assert!(Model { scene, bug: Some(bug), ticks: TICKS }.explore().is_err(), "{bug:?}");
    }
}
