//! Logs, streams and recovery, as users switch them on and off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use quoral::dynamodb::table::{Table, Units};
use quoral::ring::histories::{
    Histories, HistoryUpdate, LogState, Recovery, StreamEnd, StreamUpdate, StreamView,
};
use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate, Next};
use quoral::ring::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::partition::Partitions;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::types::ids::{KeyspaceId, LogId};
use quoral::types::limits::KEYSPACES_MAX;
use quoral::types::log_position::{LogPosition, PageId, Shard, VolumeNumber};
use quoral::types::policy::{Conflicts, Keyspace};
use quoral::version::hlc::Stamp;

use super::{
    NOW, accepted, at_now, attempt, changed, cluster, create, keyspace, log, refusal, update, wanted,
};
use crate::canaries::keep_out;
use crate::dynamodb::seeded;
use crate::dynamodb::tables::table;

fn begin(view: StreamView, begins: Vec<LogPosition>) -> HistoryUpdate {
    HistoryUpdate { stream: Some(StreamUpdate::Begin { view, begins }), ..at_now() }
}

fn end(ends: Vec<LogPosition>) -> HistoryUpdate {
    HistoryUpdate { stream: Some(StreamUpdate::End { ends, has_gap: false }), ..at_now() }
}

fn recovery(days: Option<u8>) -> HistoryUpdate {
    HistoryUpdate { recovery: Some(Some(Recovery { days })), ..at_now() }
}

/// One for each of the four shards.
fn positions(number: u32) -> Vec<LogPosition> {
    vec![LogPosition::start_of(PageId { volume: VolumeNumber(1), number }); 4]
}

fn create_table(name: &str, history: HistoryUpdate) -> KeyspaceChange {
    let mut spec = keyspace(name, Some(history));
    spec.modes.table = Some(Table { is_protected: false, ..table() }.into());
    KeyspaceChange::Create(spec)
}

fn set_restoring(name: &str, restoring: &str) -> KeyspaceChange {
    let modes = ModesUpdate { restoring: Some(restoring.into()), ..ModesUpdate::default() };
    KeyspaceChange::Update(name.into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
}

#[test]
fn a_new_keyspace_gets_the_next_id_and_its_open_log_and_the_first_volume_in_one_map() {
    let _guard = keep_out();
    let before = cluster(3);
    let map = changed(&before, create("a", Some(wanted(true))));
    assert_eq!(map.keyspace("a").map(|made| made.id), Some(before.next_keyspace));
    let (id, first) = map.modes.histories.open_log(before.next_keyspace).expect("it has a log");
    assert_eq!(id, LogId(map.version.0));
    assert_eq!(first.state, LogState::Open { since: Stamp::at(NOW), wall: NOW });
    assert!(map.volume(first.first_volume).is_some_and(|volume| volume.is_internal() && volume.n == 3));

    let map = changed(&changed(&map, create("b", None)), update("b", wanted(true)));
    assert_eq!(log(&map, "b").state, LogState::Enabling, "it may have data");
    assert_eq!(map.modes.histories.volumes.len(), 1, "all logs share the volume");
    assert_eq!(changed(&map, update("b", wanted(true))), map);
}

#[test]
fn bad_input_is_refused_with_its_reason() {
    let _guard = keep_out();
    let plain = changed(&cluster(3), create("a", None));
    let map = changed(&plain, update("a", wanted(true)));
    let shards = |count| HistoryUpdate { shards: Some(count), ..wanted(true) };
    for (map, change, words) in [
        (&plain, update("default", wanted(true)), "needs a `cas` keyspace"),
        (&plain, update("a", shards(0)), "is 0, must divide the 16 partitions"),
        (&plain, update("a", shards(3)), "is 3, must divide the 16 partitions"),
        (&plain, update("a", shards(32)), "is 32, must divide the 16 partitions"),
        (&plain, update("a", HistoryUpdate { wanted: None, ..shards(2) }), "only together with a history"),
        (&map, update("a", shards(8)), "has 4 until it ends"),
        (&map, update("a", begin(StreamView::KeysOnly, positions(0))), "is no DynamoDB table"),
        (&map, set_restoring("a", "r1"), "would miss what a restore brings"),
        (&map, KeyspaceChange::Drop("@history-1".into()), "there is no keyspace"),
        (&map, create("@history-2", None), "volumes"),
    ] {
        let refusal = refusal(map, change);
        assert!(refusal.contains(words), "{refusal}");
    }
    assert_eq!(changed(&plain, update("a", wanted(false))), plain, "nothing is switched off");

    for window in [Duration::ZERO, Duration::from_mins(59), Duration::from_hours(35 * 24 + 1), Duration::MAX]
    {
        let refusal = map.with_history_window(window).expect_err("refused").to_string();
        assert!(refusal.contains("must be from 1h to 35d"), "{refusal}");
    }
}

#[test]
fn new_histories_keep_two_days_and_no_chosen_or_running_window_changes() {
    let _guard = keep_out();
    let day = Duration::from_hours(24);
    let with_log = |map: &ClusterMap, name| changed(map, create(name, Some(wanted(true))));
    let mut first = with_log(&cluster(3), "a");
    assert_eq!(first.modes.histories.window(), 2 * day);
    assert_eq!(first.with_history_window(2 * day), Ok(None));

    let chosen = cluster(3).with_history_window(day).expect("allowed").expect("a change");
    assert_eq!(with_log(&chosen, "a").modes.histories.window(), day);
    // Release 0.5.0 has named no window in its maps.
    Arc::make_mut(&mut first.modes).histories.window_ms = None;
    assert_eq!(with_log(&first, "b").modes.histories.window(), day);
}

#[test]
fn a_log_that_ends_undrained_has_a_gap_unless_a_drain_after_the_drop_succeeds() {
    let _guard = keep_out();
    let undrained = |map: &ClusterMap, change| match Edit::new(change, None).undrained().next(map) {
        Ok(Next::Propose(next, _)) => accepted(map, next),
        other => panic!("{other:?}"),
    };
    let state = |map: &ClusterMap| (log(map, "t").is_closed(), log(map, "t").has_gap);
    let drop = || KeyspaceChange::Drop("t".into());
    let history = changed(&cluster(3), create_table("t", wanted(true)));
    assert_eq!(state(&undrained(&history, update("t", wanted(false)))), (true, true));
    assert_eq!(state(&undrained(&history, update("t", recovery(None)))), (false, false));
    assert_eq!(state(&undrained(&history, drop())), (false, false), "its readers can still drain it");

    let stream = changed(&cluster(3), create_table("t", begin(StreamView::KeysOnly, Vec::new())));
    let dropped = undrained(&stream, drop());
    assert!(log(&dropped, "t").awaits_drain());
    let (id, _) = dropped.modes.histories.newest_log_named("t").expect("a log");
    for is_drained in [true, false] {
        let next = dropped.after_last_drain(id, is_drained).expect("allowed").expect("a change");
        let next = accepted(&dropped, next);
        assert_eq!(state(&next), (true, !is_drained));
        assert!(!next.keyspaces.iter().any(Keyspace::is_kept));
        assert_eq!(next.after_last_drain(id, true), Ok(None));
    }
    let older = ClusterMap { level: ReleaseLevel(15), ..stream };
    assert_eq!(state(&undrained(&older, drop())), (true, false), "a node of level 15 knows no gaps");
}

#[test]
fn a_stream_comes_and_goes_while_recovery_keeps_the_log_and_the_last_use_closes_it() {
    let _guard = keep_out();
    let map = changed(&cluster(3), create_table("t", recovery(None)));
    assert!(refusal(&map, update("t", begin(StreamView::NewImage, Vec::new()))).contains("in the meantime"));
    let map = changed(&map, update("t", begin(StreamView::NewImage, positions(2))));
    assert!(refusal(&map, update("t", begin(StreamView::OldImage, positions(3)))).contains("another view"));
    assert!(refusal(&map, update("t", end(Vec::new()))).contains("in the meantime"), "the log goes on");
    let map = changed(&map, update("t", end(positions(5))));
    let map = changed(&map, update("t", begin(StreamView::KeysOnly, positions(7))));
    let map = changed(&map, update("t", recovery(Some(1))));
    assert_eq!(log(&map, "t").recovery, Some(Recovery { days: Some(1) }));
    assert_eq!(changed(&map, update("t", wanted(false))), map, "an operator has not asked for it");

    let map = changed(&map, update("t", HistoryUpdate { recovery: Some(None), ..at_now() }));
    assert!(!log(&map, "t").is_closed());
    let map = changed(&map, update("t", end(Vec::new())));
    assert_eq!(log(&map, "t").state, LogState::Closed { last_volume: VolumeNumber(1) });
    let streams = &log(&map, "t").streams;
    let ends = Vec::from_iter(streams.iter().map(|stream| stream.ended.clone()));
    assert_eq!(ends, [Some(StreamEnd { ends: positions(5), has_gap: false }), Some(StreamEnd::default())]);
    assert!(streams[0].created < streams[1].created, "labels differ although the clock stands still");
    assert_eq!(map.modes.histories.logs.len(), 1);
}

#[test]
fn a_drop_closes_the_log_and_its_stream_and_the_name_gets_a_new_log_and_label() {
    let _guard = keep_out();
    let with_stream = || create_table("t", begin(StreamView::NewAndOldImages, Vec::new()));
    let dropped = changed(&changed(&cluster(3), with_stream()), KeyspaceChange::Drop("t".into()));
    let old = log(&dropped, "t");
    assert!(old.is_closed() && old.open_stream().is_none() && old.streams[0].key == table().key);
    assert_eq!(dropped.modes.histories.earliest(old), None);

    let again = changed(&dropped, with_stream());
    let new = log(&again, "t");
    assert!(!new.is_closed() && new.keyspace != old.keyspace);
    assert!(new.streams[0].created > old.streams[0].created);
    assert_eq!(again.modes.histories.logs.len(), 2);
}

#[test]
fn the_log_of_a_restored_keyspace_opens_only_after_the_restore() {
    let _guard = keep_out();
    let mut spec = keyspace("a", Some(wanted(true)));
    spec.modes.restoring = Some("r1".into());
    let closed = changed(&cluster(3), KeyspaceChange::Create(spec));
    let id = LogId(closed.version.0);
    assert_eq!(log(&closed, "a").state, LogState::Enabling);
    assert_eq!(closed.with_open_log(id, Stamp(7), NOW), Ok(None));

    let restored = changed(&closed, set_restoring("a", ""));
    let open = restored.with_open_log(id, Stamp(7), NOW).expect("allowed").expect("it opens");
    assert_eq!(open.modes.histories.earliest(log(&open, "a")), Some(Stamp(7)));
    assert_eq!(open.with_open_log(id, Stamp(1), NOW), Ok(None), "a slower node changes nothing");
}

#[test]
fn a_proposal_in_doubt_is_not_made_twice() {
    let _guard = keep_out();
    let map = changed(&cluster(3), create("a", None));
    let in_doubt = |change: KeyspaceChange| {
        let mut edit = Edit::new(change, None);
        let Ok(Next::Propose(next, made)) = edit.next(&map) else { panic!("it is a change") };
        edit.is_in_doubt(made);
        (edit, next)
    };
    let (edit, decided) = in_doubt(update("a", wanted(true)));
    assert!(matches!(edit.clone().next(&decided), Ok(Next::Done(..))));
    let switched_off = changed(&decided, update("a", wanted(false)));
    assert_eq!(edit.clone().next(&switched_off), Err(KeyspaceError::InDoubt));

    let (edit, own) = in_doubt(create("b", Some(wanted(true))));
    assert_eq!(edit.clone().next(&own), Err(KeyspaceError::InDoubt));
    assert!(matches!(edit.clone().next(&decided), Ok(Next::Propose(..))), "a volume has taken its id");
}

#[test]
fn the_most_keyspaces_leave_room_for_a_volume() {
    let _guard = keep_out();
    let mut map = changed(&cluster(3), create("a", None));
    let sample = map.keyspaces[0].clone();
    for id in 3..=KEYSPACES_MAX as u32 {
        map.keyspaces.push(Keyspace { id: KeyspaceId(id), name: format!("k{id}"), ..sample.clone() });
        map.next_keyspace = KeyspaceId(id + 1);
    }
    let map = changed(&map, update("a", wanted(true)));
    assert!(map.with_keyspace(NewKeyspace::with_defaults("one-more", Conflicts::Lww)).is_err());
}

#[test]
fn ended_streams_fill_the_map_only_up_to_a_limit_at_which_they_can_still_end() {
    let _guard = keep_out();
    let partitions = Partitions::new(256).expect("valid");
    let first = ClusterMap::bootstrap("c", partitions, cluster(3).layout.members).expect("valid");
    let wide = HistoryUpdate { shards: Some(256), ..wanted(true) };
    let mut map = changed(&ClusterMap { level: ReleaseLevel::NEWEST, ..first }, create_table("t", wide));
    let far = PageId { volume: VolumeNumber::LAST, number: u32::MAX };
    let far = vec![LogPosition { page: far, place: u32::MAX }; 256];
    map = changed(&map, update("t", begin(StreamView::KeysOnly, far.clone())));
    map = changed(&map, update("t", end(far.clone())));
    // Most streams are copies, because each change would check the whole map.
    for log in Arc::make_mut(&mut map.modes).histories.logs.values_mut() {
        log.streams = vec![log.streams[0].clone(); 133];
    }
    let refusal = loop {
        let mut edit = Edit::new(update("t", begin(StreamView::KeysOnly, far.clone())), None);
        match edit.next(&map) {
            Ok(Next::Propose(next, _)) => map = samples::changed(&next, update("t", end(far.clone()))),
            other => break other.expect_err("refused").to_string(),
        }
    };
    assert!(log(&map, "t").streams.len() > 133);
    assert!(refusal.contains("quoral history keep"), "{refusal}");
    assert!((1 << 19..1 << 20).contains(&postcard::to_stdvec(&map.modes.histories).expect("encoded").len()));
    assert!(attempt(&map, KeyspaceChange::Drop("t".into())).is_ok());
}

/// It has an open log with two streams, and a closed one.
fn busy_map() -> ClusterMap {
    let changes = [
        create_table("t", HistoryUpdate { wanted: Some(true), ..begin(StreamView::KeysOnly, Vec::new()) }),
        update("t", end(positions(1))),
        update("t", begin(StreamView::OldImage, positions(2))),
        create("gone", Some(wanted(true))),
        update("gone", wanted(false)),
        KeyspaceChange::Drop("gone".into()),
    ];
    changes.into_iter().fold(cluster(3), |map, change| changed(&map, change))
}

#[test]
fn a_map_that_breaks_an_invariant_is_not_decoded() {
    let _guard = keep_out();
    const OPEN: LogId = LogId(2);
    const FIRST: VolumeNumber = VolumeNumber(1);
    let forgeries: [fn(&mut Histories); 13] = [
        |of| of.window_ms = Some(1),
        |of| of.volumes.clear(),
        |of| of.logs.clear(),
        |of| of.newest_volume = VolumeNumber(2),
        |of| of.volumes.get_mut(&FIRST).unwrap().keyspace = KeyspaceId(2),
        |of| of.volumes.get_mut(&FIRST).unwrap().is_sealed = true,
        |of| drop(of.logs.insert(LogId(3), of.logs[&OPEN].clone())),
        |of| of.logs.get_mut(&OPEN).unwrap().shards = 0,
        |of| of.logs.get_mut(&OPEN).unwrap().shards = 2,
        |of| of.logs.get_mut(&OPEN).unwrap().keyspace = KeyspaceId(1),
        |of| of.logs.get_mut(&OPEN).unwrap().first_volume = VolumeNumber(2),
        |of| of.logs.get_mut(&OPEN).unwrap().streams[0].ended = None,
        |of| of.logs.get_mut(&OPEN).unwrap().state = LogState::Closed { last_volume: FIRST },
    ];
    let map = busy_map();
    for (index, forge) in forgeries.into_iter().enumerate() {
        let mut forged = map.clone();
        forge(&mut Arc::make_mut(&mut forged.modes).histories);
        assert!(ClusterMap::decode(&forged.encode()).is_err(), "forgery {index}");
    }
}

#[test]
fn the_shards_divide_the_partitions() {
    let _guard = keep_out();
    let mut log = log(&busy_map(), "t").clone();
    for (count, shards) in [(16, 1), (16, 16), (65_536, 1), (65_536, 256)] {
        let partitions = Partitions::new(count).expect("valid");
        log.shards = shards;
        let mut next = 0;
        for shard in log.all_shards() {
            let (first, last) = log.partitions_of(partitions, shard).into_inner();
            assert_eq!(u32::from(first.0), next);
            assert_eq!([first, last].map(|partition| log.shard_of(partitions, partition)), [shard; 2]);
            next = u32::from(last.0) + 1;
        }
        assert_eq!(next, count);
    }
}

fn any_position() -> impl Strategy<Value = LogPosition> {
    (0..=VolumeNumber::LAST.0, any::<u32>(), 0..10_000_000_u32).prop_map(|(volume, number, place)| {
        LogPosition { page: PageId { volume: VolumeNumber(volume), number }, place }
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn sequence_numbers_come_back_and_sort_like_positions(a in any_position(), b in any_position(), shard in 0..256_u16) {
        let [first, second] = [a, b].map(|position| position.sequence_number(Shard(shard)));
        prop_assert_eq!(first.len(), 30);
        prop_assert_eq!(first.cmp(&second), a.cmp(&b));
        prop_assert_eq!(LogPosition::parse("from", &first), Ok((Shard(shard), a)));
    }

    #[test]
    fn other_text_is_no_sequence_number(text in "[01]?[0-9]{20,28}[0-9+é ]{0,4}") {
        if let Ok((shard, position)) = LogPosition::parse("from", &text) {
            prop_assert_eq!(position.sequence_number(shard), text);
        }
    }
}

#[test]
fn changed_bytes_of_the_section_are_refused_or_are_exactly_another_map() {
    let _guard = keep_out();
    let map = busy_map();
    let whole = map.encode();
    let section = postcard::to_stdvec(&map.modes.histories).expect("encoded");
    assert!(whole.ends_with(&section));
    proptest!(seeded(), |(at in any::<Index>(), byte in any::<u8>())| {
        let mut bytes = whole.clone();
        bytes[whole.len() - 1 - at.index(section.len())] = byte;
        if let Ok(other) = ClusterMap::decode(&bytes) {
            prop_assert_eq!(other.encode(), bytes);
        }
    });
}

#[test]
fn a_table_that_has_one_partition_at_amazon_gets_one_shard() {
    let _guard = keep_out();
    let shards = |units: Option<(i64, i64)>, history: HistoryUpdate| {
        let mut schema = table();
        schema.capacity.provisioned =
            units.map(|(read, write)| Units { read: Some(read), write: Some(write) });
        let mut spec = keyspace("t", Some(history));
        spec.modes.table = Some(schema.into());
        log(&changed(&cluster(3), KeyspaceChange::Create(spec)), "t").shards
    };
    let stream = || begin(StreamView::KeysOnly, Vec::new());
    assert_eq!([shards(Some((1_500, 500)), stream()), shards(Some((5, 5)), recovery(None))], [1, 4]);
    for units in [None, Some((1_501, 500)), Some((i64::MAX, i64::MAX))] {
        assert_eq!(shards(units, stream()), 4, "{units:?}");
    }
    assert_eq!(shards(Some((5, 5)), wanted(true)), 4);
}

#[test]
fn a_large_cluster_gives_a_stream_more_shards_and_each_node_some_to_file() {
    let _guard = keep_out();
    let with_history = |map: &ClusterMap, name: &str| {
        changed(map, KeyspaceChange::Create(keyspace(name, Some(wanted(true)))))
    };
    let stream_shards = |nodes| {
        let mut spec = keyspace("t", Some(begin(StreamView::KeysOnly, Vec::new())));
        spec.modes.table = Some(table().into());
        log(&changed(&cluster(nodes), KeyspaceChange::Create(spec)), "t").shards
    };
    assert_eq!([3, 23, 24].map(stream_shards), [4, 4, 8]);
    assert_eq!(log(&with_history(&cluster(24), "t"), "t").shards, 4);

    let names = Vec::from_iter((0..16).map(|number| format!("t{number}")));
    let map = names.iter().fold(cluster(3), |map, name| with_history(&map, name));
    let of_first_shard = |name: &String| map.filing_partition(log(&map, name), Shard(0));
    assert!(BTreeSet::from_iter(names.iter().map(of_first_shard)).len() > 2);
}
