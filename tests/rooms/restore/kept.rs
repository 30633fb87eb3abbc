//! Dropped keyspaces that are kept for restores, and the discard of histories, in the cluster map.

use quoral::ring::new_restore::Restorable;
use std::sync::Arc;
use std::time::Duration;

use quoral::ring::discard::Discard;
use quoral::ring::histories::{Fate, HistoryUpdate, Log, StreamUpdate, StreamView};
use quoral::ring::keyspaces::{Edit, KeyspaceChange, Next};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::new_restore::RestoreError;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::route::Route;
use quoral::ring::samples;
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::staging::ClusterEdit;
use quoral::ring::volumes::{Filed, Upkeep};
use quoral::types::ids::NodeId;
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;

use super::map::{AT, CREATED, NOW, Running, TABLE, begin, history, request, sources, update};

const DROPPED: WallMs = WallMs(2_500);

/// Returns `next`, which each voter must accept after `map`.
#[track_caller]
fn accepted(map: &ClusterMap, next: ClusterMap) -> ClusterMap {
    assert_eq!(map.check_next(&next), Ok(()));
    assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
    next
}

#[track_caller]
fn changed(map: &ClusterMap, change: KeyspaceChange) -> ClusterMap {
    let Ok(Next::Propose(next, _)) = Edit::new(change, None).at(DROPPED).next(map) else {
        panic!("no change")
    };
    samples::heard(accepted(map, next))
}

#[track_caller]
fn dropped(map: &ClusterMap, name: &str) -> ClusterMap {
    changed(map, KeyspaceChange::Drop(name.into()))
}

#[track_caller]
fn created(map: &ClusterMap, name: &str, modes: ModesUpdate) -> ClusterMap {
    changed(
        map,
        KeyspaceChange::Create(NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Cas) }),
    )
}

fn empty_cluster() -> ClusterMap {
    ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(3) }
}

/// An unprotected table whose schema has at least so many bytes.
fn table(modes: ModesUpdate, bytes: usize) -> ModesUpdate {
    let mut table: quoral::dynamodb::table::Table = serde_json::from_str(TABLE).expect("a schema");
    table.is_protected = false;
    table.tags.extend((0..bytes / 250).map(|number| (number.to_string(), "x".repeat(250))));
    ModesUpdate { table: Some(Arc::new(table)), ..modes }
}

/// The newest volume is sealed, and the oldest one dropped.
#[track_caller]
fn rotated(map: &ClusterMap) -> ClusterMap {
    let seal = Upkeep::Seal(map.modes.histories.newest_volume, Duration::ZERO);
    let step = |map: ClusterMap, step: Upkeep| {
        accepted(&map, map.after_upkeep(&step, Duration::ZERO).expect("allowed"))
    };
    [Upkeep::Add(NOW), seal, Upkeep::DropOldest(Filed::new())].into_iter().fold(map.clone(), step)
}

fn wish(name: &str) -> Discard {
    Discard { keyspace: name.into(), only_ended: false, ends_restores: false }
}

#[track_caller]
fn discarded(map: &ClusterMap, wish: &Discard) -> ClusterMap {
    accepted(map, map.with_discard(wish, NOW).expect("allowed").expect("a change"))
}

#[track_caller]
fn log<'a>(map: &'a ClusterMap, name: &str) -> &'a Log {
    map.modes.histories.newest_log_named(name).expect("it has a log").1
}

fn kept(map: &ClusterMap) -> usize {
    map.keyspaces.iter().filter(|keyspace| keyspace.is_kept()).count()
}

#[test]
fn a_dropped_keyspace_is_restored_with_its_settings_until_the_volume_of_its_drop_goes() {
    let before = sources();
    let id = before.keyspace("a").expect("there").id;
    let map = dropped(&before, "a");
    assert!(map.keyspace("a").is_none() && map.is_gone_for_clients(id) && !map.has_dropped(id));
    assert!(log(&map, "a").has_ended() && map.modes.index(id, "by").is_none());

    let restoring = accepted(&map, begin(&map, &request(None, &[("a", "a")])).expect("it begins"));
    let copy = restoring.keyspace("a").expect("created");
    assert_eq!((copy.n, copy.ttl_ms), (2, Some(60_000)));
    assert!(restoring.modes.index(copy.id, "by").is_some());

    let later = rotated(&map);
    assert!(later.has_dropped(id) && later.modes.histories.newest_log_named("a").is_none());
    let alone = rotated(&dropped(&created(&empty_cluster(), "only", history(true)), "only"));
    assert_eq!(alone.keyspaces.len(), 1, "the volumes go with the last log");
}

#[test]
fn its_keys_stay_in_their_places_and_no_request_follows_them_there() {
    let before = Arc::new(sources());
    let old = Route::find(before.clone(), "a", b"key").expect("a route");
    let map = Arc::new(dropped(&before, "a"));
    let new = Route::of_key(map.clone(), old.keyspace.id, b"key").expect("a route");
    assert_eq!(
        (new.position, &new.homes, new.owners().epoch),
        (old.position, &old.homes, old.owners().epoch)
    );
    assert!(old.under(map.clone()).is_none());
    let usable_since = map.usable_since(&new.keyspace);
    assert!(old.owners().last_added < usable_since && usable_since <= new.owners().last_added);
    assert_eq!(map.purge_voters(new.tree()), before.purge_voters(old.tree()));
}

#[test]
fn the_time_chooses_among_the_keyspaces_that_have_had_a_name() {
    let first = sources();
    let id_in = |map: &ClusterMap| map.keyspace("a").expect("there").id;
    let gone = dropped(&first, "a");
    let source =
        |map: &ClusterMap, at| map.source_at("a", at, NOW).map(|found| found.map(|keyspace| keyspace.id));
    let with_history = |now| {
        let update = HistoryUpdate { now, wanted: Some(true), ..HistoryUpdate::default() };
        created(&gone, "a", ModesUpdate { history: Some(update), ..ModesUpdate::default() })
    };
    let second = with_history(NOW);
    let chosen = [Some(AT), Some(DROPPED), Some(NOW), None].map(|at| source(&second, at));
    assert_eq!(chosen, [&first, &first, &second, &second].map(|map| Ok(Some(id_in(map)))));

    let between = WallMs(DROPPED.0 + 1);
    let times = Restorable(vec![CREATED..=DROPPED, NOW..=NOW]);
    let refused = second.logs_to_restore(&request(Some(between), &[("a", "copy")]), NOW).map(drop);
    assert_eq!(refused, Err(RestoreError::Outside { keyspace: "a".into(), at: between, times }));

    let by_wrong_clock = with_history(AT);
    assert_eq!(source(&by_wrong_clock, Some(CREATED)), Ok(Some(id_in(&first))));
    assert!(
        source(&by_wrong_clock, Some(DROPPED))
            .expect_err("both cover it")
            .to_string()
            .contains("two keyspaces")
    );

    // Nothing stands for the time of a successor without a history, also after its drop.
    let plain = created(&gone, "a", ModesUpdate::default());
    for map in [dropped(&plain, "a"), plain] {
        let outside = RestoreError::Outside {
            keyspace: "a".into(),
            at: NOW,
            times: Restorable(vec![CREATED..=DROPPED]),
        };
        assert_eq!([Some(AT), None].map(|at| source(&map, at)), [Ok(Some(id_in(&first))), Err(outside)]);
    }
}

#[test]
fn a_table_with_only_a_stream_is_kept_only_while_a_restore_reads_it() {
    let stream = Some(StreamUpdate::Begin { view: StreamView::KeysOnly, begins: Vec::new() });
    let update = HistoryUpdate { now: CREATED, shards: Some(1), stream, ..HistoryUpdate::default() };
    let map =
        created(&empty_cluster(), "t", table(ModesUpdate { history: Some(update), ..Default::default() }, 0));
    assert_eq!(kept(&dropped(&map, "t")), 0);

    let restoring = dropped(&begin(&map, &request(None, &[("t", "copy")])).expect("it begins"), "t");
    assert!(kept(&restoring) == 1 && log(&restoring, "t").open_stream().is_none());
    let cancelled = dropped(&restoring, "copy");
    assert!(kept(&cancelled) == 0 && log(&cancelled, "t").is_closed());
}

#[test]
fn a_restore_outlasts_the_drop_of_a_source_and_the_end_of_its_history_at_each_stage() {
    for done in 0..8 {
        let mut running = Running::after(done);
        running.map = changed(&dropped(&running.map, "a"), update("b", history(false)));
        for progress in &running.steps()[done..] {
            assert!(!log(&running.map, "b").is_closed() && running.note(progress), "{progress:?}");
        }
        assert!(log(&running.map, "b").is_closed() && kept(&running.map) == 1);
    }
}

#[test]
fn a_kept_keyspace_lets_a_node_leave() {
    let mut map = empty_cluster();
    map.keyspaces[0] = quoral::types::policy::Keyspace { n: 1, r: 1, w: 1, ..map.keyspaces[0].clone() };
    let mut map = dropped(&created(&map, "wide", history(true)), "wide");
    map.plans.staged = vec![StagedChange::Leave(NodeId(3), Departure::Leaves)];
    accepted(&map, map.edited(&ClusterEdit::Commit(1), None).expect("allowed").expect("a change begins"));
}

#[test]
fn at_the_limit_of_the_map_the_first_dropped_keyspace_is_given_up() {
    let mut map = dropped(&created(&empty_cluster(), "first", table(history(true), 12_000)), "first");
    let log = map.modes.histories.logs.values().next().expect("its log").clone();
    let mut count = 1;
    while !map.has_dropped(log.keyspace) {
        let spec = NewKeyspace {
            modes: table(history(true), 12_000),
            ..NewKeyspace::with_defaults("t", Conflicts::Cas)
        };
        map = samples::changed(
            &samples::changed(&map, KeyspaceChange::Create(spec)),
            KeyspaceChange::Drop("t".into()),
        );
        count += 1;
    }
    assert!(count > 100 && kept(&map) == count - 1, "{count}");
    assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
}

#[test]
fn a_discard_asks_before_it_ends_a_restore() {
    let mut running = Running::after(5);
    let refusal = running.map.with_discard(&wish("a"), NOW).expect_err("it asks").to_string();
    assert!(refusal.contains("--end-restores"), "{refusal}");
    running.map = changed(&running.map, update("b", history(false)));
    running.map = discarded(&running.map, &Discard { ends_restores: true, ..wish("a") });
    assert_eq!(
        running.map.failed_restore_of(running.targets[1]).as_deref(),
        Some("the history of \"a\" was discarded")
    );
    assert!(log(&running.map, "b").is_closed(), "a failed restore keeps no log open");
}

#[test]
fn a_discard_drops_the_volumes_that_no_other_log_needs_and_has_its_pages_in_the_others_erased() {
    let map = created(&dropped(&sources(), "a"), "a", history(true));
    let volume = map.volume(map.modes.histories.newest_volume).expect("there").id;
    let ended = Discard { only_ended: true, ..wish("a") };
    let shared = discarded(&map, &ended);
    assert!(kept(&shared) == 0 && !shared.has_dropped(volume) && !log(&shared, "a").has_ended());
    assert_eq!(shared.with_discard(&ended, NOW), Ok(None));
    let (id, first) = shared.modes.histories.logs.first_key_value().expect("there");
    assert_eq!(first.fate, Some(Fate::Erasing));
    let erased = accepted(&shared, shared.with_erased_log(*id).expect("allowed").expect("a change"));
    assert_eq!(erased.with_erased_log(*id), Ok(None));

    let none = discarded(&discarded(&shared, &wish("a")), &wish("b"));
    assert!(none.has_dropped(volume) && none.keyspace("a").is_some());
    assert!(none.modes.histories.logs.values().all(|log| log.fate == Some(Fate::Erased)));
    assert!(rotated(&none).modes.histories.volumes.is_empty());
    assert!(none.with_discard(&wish("default"), NOW).is_err());
}
