//! A restore in the cluster map: its beginning, its stages, rival runners, and what is dropped meanwhile.

use quoral::ring::histories::{ClockStep, HistoryUpdate};
use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, ModesUpdate};
use quoral::ring::new_restore::{Outset, RestoreError, RestoreOf, RestoreRequest};
use quoral::ring::release::ReleaseLevel;
use quoral::ring::restores::{Progress, Task};
use quoral::ring::samples::{self, changed};
use quoral::ring::volumes::{Filed, Upkeep};
use quoral::types::ids::{KeyspaceId, MapVersion};
use quoral::types::index::Index;
use quoral::types::limits::CLOCK_STEPS_MAX;
use quoral::types::log_position::{LogPosition, PageId, VolumeNumber};
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;

pub(super) const CREATED: WallMs = WallMs(1_000);
pub(super) const AT: WallMs = WallMs(2_000);
pub(super) const NOW: WallMs = WallMs(3_000);
const VOLUME: VolumeNumber = VolumeNumber(1);
const PARTITIONS: u32 = 16;
pub(super) const TABLE: &str = r#"{"id":"1","created_ms":1,"indexes":[],"is_protected":true,"capacity":{},"tags":{},"ttl_attribute":"until",
    "key":{"partition":{"name":"pk","kind":"string"}}}"#;

pub(super) fn history(wanted: bool) -> ModesUpdate {
    let update =
        HistoryUpdate { now: CREATED, shards: Some(1), wanted: Some(wanted), ..HistoryUpdate::default() };
    ModesUpdate { history: Some(update), ..ModesUpdate::default() }
}

pub(super) fn update(name: &str, modes: ModesUpdate) -> KeyspaceChange {
    KeyspaceChange::Update(name.into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
}

/// It has the keyspace `a` with an index and a TTL, and the protected table `b`. Both have a history.
pub(super) fn sources() -> ClusterMap {
    let map = ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(3) };
    let a = NewKeyspace {
        n: Some(2),
        ttl_ms: Some(60_000),
        modes: history(true),
        ..NewKeyspace::with_defaults("a", Conflicts::Cas)
    };
    let table = Some(serde_json::from_str(TABLE).expect("a schema"));
    let b = NewKeyspace {
        modes: ModesUpdate { table, ..history(true) },
        ..NewKeyspace::with_defaults("b", Conflicts::Cas)
    };
    let index =
        Index { name: "by".into(), field: "f".into(), is_number: false, is_per_key: false, attributes: None };
    let indexed = KeyspaceUpdate { index: Some(IndexChange::Create(index)), ..KeyspaceUpdate::default() };
    let changes =
        [KeyspaceChange::Create(a), KeyspaceChange::Create(b), KeyspaceChange::Update("a".into(), indexed)];
    changes.into_iter().fold(map, |map, change| changed(&map, change))
}

pub(super) fn request(at: Option<WallMs>, pairs: &[(&str, &str)]) -> RestoreRequest {
    let of = |(source, target): &(&str, &str)| RestoreOf {
        source: (*source).into(),
        target: (*target).into(),
        table: None,
    };
    RestoreRequest { at, keyspaces: pairs.iter().map(of).collect() }
}

fn page(number: u32) -> Vec<LogPosition> {
    vec![LogPosition::start_of(PageId { volume: VOLUME, number })]
}

pub(super) fn begin(map: &ClusterMap, request: &RestoreRequest) -> Result<ClusterMap, RestoreError> {
    let starts = map.modes.histories.logs.keys().map(|log| (*log, page(0))).collect();
    map.with_restore(request, &Outset { now: NOW, cut: Stamp::at(AT), starts })
}

/// A restore of `a` and `b` to `a2` and `b2`.
pub(super) struct Running {
    pub(super) map: ClusterMap,
    id: MapVersion,
    pub(super) targets: [KeyspaceId; 2],
}

impl Running {
    fn new() -> Running {
        let map = begin(&sources(), &request(Some(AT), &[("a", "a2"), ("b", "b2")])).expect("it begins");
        let targets = ["a2", "b2"].map(|name| map.keyspace(name).expect("created").id);
        Running { id: map.version, map, targets }
    }

    fn task(&self) -> Option<Task> {
        self.map.restore_task(self.id)
    }

    fn problem(&self) -> String {
        self.map.restore_problem(&self.map.modes.restores[&self.id]).unwrap_or_default()
    }

    /// Returns whether the map has changed.
    pub(super) fn note(&mut self, progress: &Progress) -> bool {
        let Some(next) = self.map.with_restore_progress(self.id, progress).expect("allowed") else {
            return false;
        };
        assert_eq!(self.map.check_next(&next), Ok(()));
        assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
        self.map = next;
        true
    }

    /// All progress of the restore, in its order.
    pub(super) fn steps(&self) -> Vec<Progress> {
        let [a, b] = self.targets;
        vec![
            Progress::Copied { target: a, partitions: 8, items: 1 },
            Progress::Copied { target: a, partitions: PARTITIONS, items: 2 },
            Progress::Copied { target: b, partitions: PARTITIONS, items: 3 },
            Progress::AllCopied,
            Progress::FoundEnds([(a, page(0)), (b, page(9))].into()),
            Progress::Undone { target: b, up_to: page(4), changes: 4 },
            Progress::Undone { target: b, up_to: page(9), changes: 9 },
            Progress::AllUndone,
        ]
    }

    pub(super) fn after(steps: usize) -> Running {
        let mut running = Running::new();
        for progress in &running.steps()[..steps] {
            assert!(running.note(progress), "{progress:?}");
        }
        running
    }

    fn changed(self, change: KeyspaceChange) -> Running {
        Running { map: changed(&self.map, change), ..self }
    }
}

#[test]
fn a_target_gets_settings_indexes_and_schema_but_no_history_and_no_protection() {
    let Running { map, targets: [a2, b2], .. } = Running::new();
    assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    let copy = map.keyspace("a2").expect("created");
    assert_eq!((copy.conflicts, copy.n, copy.ttl_ms), (Conflicts::Cas, 2, Some(60_000)));
    assert!(map.modes.index(a2, "by").is_some());
    let table = &map.modes.tables[&b2];
    assert_eq!((table.is_protected, table.created_ms, table.id.len()), (false, NOW, 36));
    assert_eq!((&table.ttl_attribute, map.modes.indexes_of(b2).count()), (&None, 0), "the TTL is off");
    assert!(map.modes.histories.open_log(a2).is_none() && map.modes.histories.open_log(b2).is_none());
}

#[test]
fn a_request_that_can_not_be_met_names_its_cause() {
    let Running { map, id, .. } = Running::new();
    let window = "from 1970-01-01T00:00:01.000Z to 1970-01-01T00:00:03.000Z";
    for (at, pairs, cause) in [
        (Some(WallMs(999)), &[("a", "x")][..], window),
        (Some(WallMs(3_001)), &[("a", "x")], window),
        (None, &[], "must not be empty"),
        (None, &[("a", "x"), ("a", "y")], "source \"a\" is named twice"),
        (None, &[("a", "x"), ("b", "x")], "a target is named twice"),
        (None, &[("a", "x"), ("b", "default")], "never overwrites"),
        (None, &[("a", "a2")], "already being filled"),
        (None, &[("a", "@x")], "target"),
        (None, &[("nothing", "x")], "no keyspace"),
        (None, &[("default", "x")], "only a `cas` keyspace"),
        (None, &[("a2", "x")], "keyspace update a2 --history"),
    ] {
        let error = begin(&map, &request(at, pairs)).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
    let both = [("b", "b2"), ("a", "a2")];
    let found = [Some(AT), None, Some(NOW)].map(|at| map.restore_like(&request(at, &both)));
    assert_eq!(found, [Some(id), Some(id), None]);
    assert_eq!(map.restore_like(&request(None, &[("a", "b2"), ("b", "a2")])), None);
}

#[test]
fn a_slower_runner_changes_nothing_and_one_map_opens_all_targets() {
    let mut running = Running::new();
    let steps = running.steps();
    for (done, progress) in steps.iter().enumerate() {
        assert_eq!(running.map.modes.restoring.len(), 2);
        let opening = update("a2", ModesUpdate { restoring: Some(String::new()), ..ModesUpdate::default() });
        assert!(Edit::new(opening, None).next(&running.map).is_err());
        assert!(progress == &Progress::AllUndone || !running.note(&Progress::AllUndone));
        assert!(running.note(progress), "{progress:?}");
        assert!(!steps[..=done].iter().any(|earlier| running.note(earlier)), "after {progress:?}");
    }
    assert_eq!(running.task(), None);
    assert!(running.map.modes.restoring.is_empty() && running.map.modes.restores.is_empty());
}

#[test]
fn the_passes_begin_only_one_map_after_the_last_scan() {
    let tasks = [3, 4].map(|steps| Running::after(steps).task());
    assert_eq!(tasks, [Some(Task::Note(Progress::AllCopied)), Some(Task::FindEnds)]);
}

#[test]
fn a_dropped_target_leaves_its_restore_and_the_last_one_ends_it() {
    let running = Running::new().changed(KeyspaceChange::Drop("a2".into()));
    assert_eq!(running.task(), Some(Task::Copy(running.targets[1])));
    assert!(running.changed(KeyspaceChange::Drop("b2".into())).map.modes.restores.is_empty());
}

#[test]
fn a_restore_asks_to_keep_its_volumes_and_says_if_they_are_gone() {
    let mut running = Running::after(5);
    assert!(running.map.is_volume_in_restore(VOLUME));
    assert!(!Running::after(7).map.is_volume_in_restore(VOLUME));
    for step in [Upkeep::Add(NOW), Upkeep::Seal(VOLUME, Default::default()), Upkeep::DropOldest(Filed::new())]
    {
        running.map = running.map.after_upkeep(&step, Default::default()).expect("allowed");
    }
    assert_eq!(
        (running.task(), running.problem().as_str()),
        (None, "the changes of \"b\" are no longer kept")
    );
}

#[test]
fn the_windows_begin_after_the_steps_of_the_clocks_that_the_map_has_forgotten() {
    let mut map = sources();
    for number in 1..=CLOCK_STEPS_MAX as u64 + 1 {
        let to = WallMs(10_000 * number);
        map = map
            .with_clock_step(ClockStep { stamp: Stamp::at(to), from: WallMs(to.0 - 6_000), to })
            .expect("a map");
    }
    assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    let histories = &map.modes.histories;
    let (_, log) = histories.newest_log_named("a").expect("it is open");
    assert_eq!(
        (histories.clock_steps.len(), histories.earliest_time(log)),
        (CLOCK_STEPS_MAX, Some(WallMs(20_000)))
    );
}
