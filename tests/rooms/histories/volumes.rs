//! The rotation of volumes, and their replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use quoral::effort::effort;
use quoral::history::rotation::{self, Due, NOTE_AGES_AFTER, Stopwatch};
use quoral::ring::histories::LogState;
use quoral::ring::keyspaces::{Edit, KeyspaceChange, Next};
use quoral::ring::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::staging::{ClusterEdit, EditError};
use quoral::ring::volumes::{Filed, Upkeep};
use quoral::types::change_ends::{ChangeEnds, DroppedEnds};
use quoral::types::ids::{LogId, NodeId};
use quoral::types::limits::VOLUMES_MAX;
use quoral::types::log_position::{LogPosition, PageId, Shard, VolumeNumber};
use quoral::types::time::{Mono, WallMs};
use quoral::version::hlc::Stamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{NOW, accepted, changed, cluster, committed, create, keyspace, log, refusal, update, wanted};
use crate::canaries::keep_out;

const HOUR: Duration = Duration::from_hours(1);

#[track_caller]
fn after(map: &ClusterMap, step: Upkeep) -> ClusterMap {
    accepted(map, map.after_upkeep(&step, Duration::ZERO).expect("allowed"))
}

fn with_log(nodes: u64) -> ClusterMap {
    changed(&cluster(nodes), create("a", Some(wanted(true))))
}

fn replicas_of_newest(map: &ClusterMap) -> u8 {
    map.volume(map.modes.histories.newest_volume).expect("there is a volume").n
}

/// A node that runs the job. Its monotonic clock begins anew with each start.
#[derive(Clone, Default)]
struct Node {
    started: Duration,
    stopwatch: Stopwatch,
}

/// A cluster whose true time is known.
struct World {
    map: ClusterMap,
    now: Duration,
    nodes: [Node; 3],
    /// While this is set, some shard writes no pages.
    is_filer_stuck: bool,
    /// When each sealed volume could last get a page.
    sealed: BTreeMap<VolumeNumber, Duration>,
}

impl World {
    fn new(window: Duration) -> World {
        let map = with_log(3);
        let mut world = World {
            map,
            now: Duration::ZERO,
            nodes: Default::default(),
            is_filer_stuck: false,
            sealed: BTreeMap::new(),
        };
        world.keep(window);
        world
    }

    fn keep(&mut self, window: Duration) {
        if let Some(next) = self.map.with_history_window(window).expect("allowed") {
            self.map = next;
        }
    }

    fn restart(&mut self, node: usize) {
        self.nodes[node] = Node { started: self.now, ..Node::default() };
    }

    /// Lets a node take all steps that are due. `wall` is what its wall clock shows.
    fn run(&mut self, node: usize, wall: WallMs) {
        loop {
            let Node { started, stopwatch } = &mut self.nodes[node];
            let elapsed = stopwatch.read(&self.map.modes.histories, Mono(0) + (self.now - *started));
            let mut due = rotation::due(&self.map, elapsed);
            due.retain(|due| !(self.is_filer_stuck && matches!(due, Due::Seal(_))));
            let step = match due.first() {
                None => return,
                Some(Due::Add) => Upkeep::Add(wall),
                Some(Due::NoteAges) => Upkeep::NoteAges,
                Some(Due::Seal(number)) => {
                    self.sealed.insert(*number, self.now);
                    Upkeep::Seal(*number, Duration::ZERO)
                }
                Some(Due::Drop(number)) => {
                    let age = self.now - self.sealed.remove(number).expect("only a sealed volume is dropped");
                    assert!(age >= self.map.modes.histories.window(), "volume {number} goes after {age:?}");
                    Upkeep::DropOldest(Filed::new())
                }
            };
            self.map = self.map.after_upkeep(&step, elapsed).expect("allowed");
        }
    }

    /// Lets so many steps of five minutes pass without a fault. Returns the most volumes that there were.
    fn calm(&mut self, steps: usize) -> usize {
        let mut most = 0;
        for _ in 0..steps {
            self.now += HOUR / 12;
            self.run(0, NOW);
            most = most.max(self.map.modes.histories.volumes.len());
        }
        most
    }
}

#[test]
fn the_window_is_always_covered_and_the_volumes_are_bounded_whatever_clocks_and_nodes_do() {
    let _guard = keep_out();
    for seed in 0..effort(3, 50) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::new(HOUR);
        for _ in 0..600 {
            world.now += Duration::from_secs(random.random_range(0..900));
            match random.random_range(0..100) {
                0..10 => world.restart(random.random_range(0..3)),
                10 => (0..3).for_each(|node| world.restart(node)),
                11..15 => world.is_filer_stuck = random.random_bool(0.3),
                15..17 => world.keep(HOUR * random.random_range(1..12)),
                17..20 => world.map = changed(&world.map, update("a", wanted(random.random_bool(0.7)))),
                _ => {}
            }
            world.run(random.random_range(0..3), WallMs(random.random()));
            assert!(world.map.modes.histories.volumes.len() <= VOLUMES_MAX, "seed {seed}");
        }
        assert!(world.map.modes.histories.newest_volume > VolumeNumber(10), "seed {seed}");
        world.is_filer_stuck = false;
        world.keep(HOUR);
        world.calm(30);
        assert!(world.calm(30) <= 5, "seed {seed}");
        assert_eq!(ClusterMap::decode(&world.map.encode()).as_ref(), Ok(&world.map));
    }
}

#[test]
fn nodes_that_all_restart_each_day_still_finish_the_longest_window() {
    let _guard = keep_out();
    let mut world = World::new(35 * 24 * HOUR);
    let days = (1..60).find(|_| {
        world.calm(24 * 12);
        (0..3).for_each(|node| world.restart(node));
        world.map.volume(VolumeNumber(1)).is_none()
    });
    // The window and its quarter are 43.75 days, and each day loses an hour at most.
    assert!(days.is_some_and(|days| (44..=46).contains(&days)), "{days:?}");
}

#[test]
fn a_stuck_filer_adds_no_volumes_and_loses_none() {
    let _guard = keep_out();
    let mut world = World { is_filer_stuck: true, ..World::new(HOUR) };
    assert_eq!(world.calm(100), 2);
    assert!(world.map.volume(VolumeNumber(1)).is_some());
    assert!(rotation::due(&world.map, NOTE_AGES_AFTER).contains(&Due::NoteAges));
}

#[test]
fn a_window_that_keeps_growing_does_not_fill_the_map_and_a_shorter_one_frees_it_soon() {
    let _guard = keep_out();
    let mut world = World::new(HOUR);
    // The window is always a little longer than the age of the first volume, so nothing is dropped.
    while world.now < 34 * 24 * HOUR {
        world.now += HOUR.max(world.now / 16);
        world.keep((world.now + HOUR).min(35 * 24 * HOUR));
        world.run(0, NOW);
    }
    assert!((15..VOLUMES_MAX).contains(&world.map.modes.histories.volumes.len()));
    world.keep(HOUR);
    world.calm(16);
    assert!(world.map.modes.histories.volumes.len() <= 5);
}

#[test]
fn a_closed_log_stays_for_the_window_and_then_leaves_only_a_number() {
    let _guard = keep_out();
    let mut world = World::new(HOUR);
    world.calm(20);
    world.map = changed(&world.map, KeyspaceChange::Drop("a".into()));
    world.calm(12);
    assert!(log(&world.map, "a").has_ended());
    world.calm(4);
    let histories = &world.map.modes.histories;
    assert!(histories.logs.is_empty() && histories.volumes.is_empty());
    assert_eq!(world.map.keyspaces, cluster(3).keyspaces);

    let again = changed(&world.map, create("a", Some(wanted(true))));
    assert_eq!(log(&again, "a").first_volume, histories.newest_volume.next());
}

#[test]
fn a_drop_moves_the_beginning_of_the_window_above_all_that_it_loses() {
    let _guard = keep_out();
    let map = with_log(3);
    let (stamp, wall) = (Stamp::at(WallMs(NOW.0 + 9)), WallMs(NOW.0 + 5));
    let filed = Filed::from([(LogId(map.version.0), (stamp, wall))]);
    let steps = [Upkeep::Add(NOW), Upkeep::Seal(VolumeNumber(1), Duration::ZERO), Upkeep::DropOldest(filed)];
    let map = steps.into_iter().fold(map, |map, step| after(&map, step));
    assert_eq!(log(&map, "a").state, LogState::Open { since: stamp, wall });
    assert_eq!(map.modes.histories.start_of(log(&map, "a")).volume, VolumeNumber(2));
}

#[test]
fn the_ends_of_dropped_changes_do_not_outlast_the_next_drop() {
    let _guard = keep_out();
    let map = with_log(3);
    let id = LogId(map.version.0);
    let start_of = |volume| LogPosition::start_of(PageId::first_of(VolumeNumber(volume)));
    let without = |map: ClusterMap, volume| {
        let steps = [
            Upkeep::Add(NOW),
            Upkeep::Seal(VolumeNumber(volume), Duration::ZERO),
            Upkeep::DropOldest(Filed::new()),
        ];
        steps.into_iter().fold(map, |map, step| after(&map, step))
    };
    let ends_of =
        |map: &ClusterMap, shard| map.modes.histories.dropped_ends_of(id, log(map, "a"), Shard(shard));
    let quiet = ChangeEnds::at(start_of(1));
    let ends = DroppedEnds { before: VolumeNumber(2), logs: [(id, vec![quiet])].into() };
    let map = without(map, 1).with_dropped_ends(ends);
    assert_eq!([ends_of(&map, 0), ends_of(&map, 1)], [quiet, ChangeEnds::at(start_of(2))]);
    assert_eq!(ends_of(&without(map, 2), 0), ChangeEnds::at(start_of(3)));
}

#[test]
fn upkeep_does_not_make_a_plan_out_of_date_but_any_other_change_does() {
    let _guard = keep_out();
    let stage = ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 2));
    let staged = with_log(3).edited(&stage, None).expect("allowed").expect("it is new");
    let plan = Some(staged.version);
    let later = after(&after(&staged, Upkeep::Add(NOW)), Upkeep::Seal(VolumeNumber(1), Duration::ZERO));
    assert!(matches!(later.edited(&ClusterEdit::Commit(1), plan), Ok(Some(_))));
    let drop_a = |map: &ClusterMap| Edit::new(KeyspaceChange::Drop("a".into()), plan).next(map);
    assert!(matches!(drop_a(&later), Ok(Next::Propose(..))));

    let other = changed(&later, create("b", None));
    let overtaken = [after(&other, Upkeep::NoteAges), other];
    for map in &overtaken {
        assert!(matches!(map.edited(&ClusterEdit::Commit(1), plan), Err(EditError::Moved { .. })));
        assert!(matches!(drop_a(map), Err(KeyspaceError::Moved { .. })));
    }
}

#[test]
fn volumes_have_the_replicas_of_their_keyspaces() {
    let _guard = keep_out();
    let map = with_log(5);
    let five = NewKeyspace { n: Some(5), ..keyspace("five", Some(wanted(true))) };
    let wider = changed(&map, KeyspaceChange::Create(five));
    assert_eq!((log(&wider, "five").first_volume, replicas_of_newest(&wider)), (VolumeNumber(2), 5));

    let planned = |map: &ClusterMap| {
        let volume = map.volume(VolumeNumber(1)).expect("it is kept");
        map.plans.change.as_ref()?.quorums.get(&volume.id).map(|quorum| quorum.n)
    };
    let replicas = |map: &ClusterMap, name: &str, n: u8| {
        StagedChange::Replicas(
            map.keyspace(name).expect("known").id,
            Quorum { n, r: n / 2 + 1, w: n / 2 + 1 },
        )
    };
    assert_eq!(planned(&committed(&map, vec![replicas(&map, "a", 5)])), Some(5));
    assert_eq!(planned(&committed(&map, vec![replicas(&map, "default", 5)])), None);
    let map = with_log(3);
    let leave = StagedChange::Leave(NodeId(1), Departure::Leaves);
    let shrinking = committed(&map, vec![replicas(&map, "default", 2), replicas(&map, "a", 2), leave]);
    assert_eq!(planned(&shrinking), Some(2), "a volume keeps no node from leaving");

    let rotated = after(&after(&shrinking, Upkeep::Add(NOW)), Upkeep::Seal(VolumeNumber(1), Duration::ZERO));
    assert_eq!((replicas_of_newest(&rotated), rotated.volume_lacks_replicas()), (2, false));
    let aborted = rotated.edited(&ClusterEdit::Abort, None).expect("allowed").expect("a change");
    assert!(aborted.volume_lacks_replicas());
}

#[test]
fn volumes_come_and_go_while_a_node_is_replaced() {
    let _guard = keep_out();
    let newcomer = cluster(4).layout.members[3].clone();
    let replace = StagedChange::Replace { old: NodeId(1), new: newcomer.id };
    let copying =
        committed(&changed(&cluster(3), create("a", None)), vec![StagedChange::Add(newcomer), replace]);
    for change in [update("a", wanted(true)), create("b", Some(wanted(true)))] {
        let steps = [
            Upkeep::Add(NOW),
            Upkeep::Seal(VolumeNumber(1), Duration::ZERO),
            Upkeep::DropOldest(Filed::new()),
        ];
        let map = steps.into_iter().fold(changed(&copying, change), |map, step| after(&map, step));
        assert_eq!(replicas_of_newest(&map), 3);
        assert_eq!((&map.plans, map.layout.version), (&copying.plans, copying.layout.version));
    }
}

#[test]
fn no_volume_with_too_few_replicas_is_made_while_a_cluster_grows() {
    let _guard = keep_out();
    let grown = |map: &ClusterMap| {
        let mut staged = Vec::from_iter(cluster(3).layout.members.into_iter().skip(1).map(StagedChange::Add));
        staged
            .push(StagedChange::Replicas(map.keyspace("a").expect("known").id, Quorum { n: 3, r: 2, w: 2 }));
        committed(map, staged)
    };
    let growing = grown(&changed(&cluster(1), create("a", None)));
    assert!(refusal(&growing, update("a", wanted(true))).contains("when the change of the ring has ended"));
    assert!(!rotation::due(&grown(&with_log(1)), 24 * HOUR).contains(&Due::Add));
}

#[test]
fn a_shorter_window_counts_from_the_last_change_and_a_wrong_clock_shortens_no_usual_one() {
    const FIRST: VolumeNumber = VolumeNumber(1);
    let map = with_log(3);
    let year = 9_000 * HOUR;
    assert_eq!(rotation::age_at_seal(&map.modes.histories, FIRST, 12 * HOUR, year), Duration::ZERO);

    let short = map.with_history_window(HOUR).expect("allowed").expect("a change");
    let added = short.after_upkeep(&Upkeep::Add(NOW), 3 * HOUR).expect("allowed");
    let age = |quiet| rotation::age_at_seal(&added.modes.histories, FIRST, Duration::ZERO, quiet);
    assert_eq!([HOUR / 2, year].map(age), [HOUR / 2, 3 * HOUR - HOUR / 4]);
    let due = |quiet| rotation::due(&after(&added, Upkeep::Seal(FIRST, age(quiet))), Duration::ZERO);
    assert_eq!([HOUR / 2, HOUR].map(due), [vec![], vec![Due::Drop(FIRST)]]);
}
