//! The sections of the cluster map with ended streams, a sealed volume, a running restore, and the requests of nodes.

use std::sync::Arc;
use std::time::Duration;

use quoral::dynamodb::keys::KeySchema;
use quoral::ring::access::Audited;
use quoral::ring::discard::Discard;
use quoral::ring::histories::{
    Histories, HistoryUpdate, Log, LogState, Stream, StreamEnd, StreamView, Volume,
};
use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::ring::layout::{ClusterMap, NewKeyspace};
use quoral::ring::modes::{IndexChange, ModesUpdate};
use quoral::ring::notices::Subject;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::restores::{Part, Restore, Stage};
use quoral::ring::samples::{self, changed};
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::requests::leave_of;
use quoral::ring::transition::staging::{ClusterEdit, OwnEdit};
use quoral::ring::volumes::Upkeep;
use quoral::types::attribute::{KeyAttribute, ScalarType};
use quoral::types::change_ends::{ChangeEnds, DroppedEnds};
use quoral::types::ids::{KeyspaceId, LogId, MapVersion, NodeId};
use quoral::types::index::Index;
use quoral::types::log_position::{LogPosition, PageId, VolumeNumber};
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;

use crate::canaries::keep_out;

fn with_keyspace(map: &ClusterMap, name: &str, modes: ModesUpdate) -> ClusterMap {
    let keyspace = NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Cas) };
    changed(map, KeyspaceChange::Create(keyspace))
}

/// The keyspace `a` has the id 2 and the log 2, with one shard. The keyspaces 3 and 4 are volumes.
fn map_with_log() -> ClusterMap {
    let map = ClusterMap { level: ReleaseLevel(15), ..samples::map(3) };
    let history = Some(HistoryUpdate { shards: Some(1), wanted: Some(true), ..HistoryUpdate::default() });
    let map = with_keyspace(&map, "a", ModesUpdate { history, ..ModesUpdate::default() });
    map.after_upkeep(&Upkeep::Add(WallMs(1)), Duration::ZERO).expect("allowed")
}

fn position(volume: u32, number: u32, place: u32) -> Vec<LogPosition> {
    vec![LogPosition { page: PageId { volume: VolumeNumber(volume), number }, place }]
}

#[track_caller]
fn assert_section(map: &ClusterMap, tag: u8, expected: &[&[u8]]) {
    let bytes = map.encode();
    let sections: Vec<(u8, Vec<u8>)> = postcard::from_bytes(&bytes[3..]).expect("sections");
    assert_eq!(sections.last(), Some(&(tag, expected.concat())));
    assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(map));
}

#[test]
fn ended_streams_and_a_sealed_volume_have_these_bytes() {
    let _guard = keep_out();
    let stream = |created, view, begins, ends: Option<Vec<LogPosition>>| Stream {
        created: WallMs(created),
        view,
        key: KeySchema { partition: KeyAttribute { name: "k".into(), kind: ScalarType::Binary }, sort: None },
        begins,
        ended: ends.map(|ends| StreamEnd { ends, has_gap: false }),
    };
    let closed = Log {
        keyspace: KeyspaceId(9),
        name: "g".into(),
        shards: 4,
        created: WallMs(10),
        first_volume: VolumeNumber(1),
        state: LogState::Closed { last_volume: VolumeNumber(2) },
        is_wanted: false,
        recovery: None,
        fate: None,
        has_gap: false,
        streams: vec![stream(11, StreamView::KeysOnly, Vec::new(), Some(Vec::new()))],
    };
    let enabling = Log {
        keyspace: KeyspaceId(2),
        name: "a".into(),
        shards: 1,
        created: WallMs(20),
        first_volume: VolumeNumber(1),
        state: LogState::Enabling,
        is_wanted: true,
        recovery: None,
        fate: None,
        has_gap: false,
        streams: vec![
            stream(21, StreamView::NewImage, position(1, 5, 6), Some(position(2, 300, 7))),
            stream(22, StreamView::OldImage, position(2, 301, 8), None),
        ],
    };
    let sealed = Volume { keyspace: KeyspaceId(3), created: WallMs(30), is_sealed: true, age_ms: 300 };
    let newest = Volume { keyspace: KeyspaceId(4), created: WallMs(31), is_sealed: false, age_ms: 32 };
    let mut map = map_with_log();
    Arc::make_mut(&mut map.modes).histories = Histories {
        window_ms: None,
        logs: [(LogId(1), closed), (LogId(2), enabling)].into(),
        volumes: [(VolumeNumber(1), sealed), (VolumeNumber(2), newest)].into(),
        newest_volume: VolumeNumber(2),
        upkeep: Some((MapVersion(2), MapVersion(3))),
        clock_steps: Vec::new(),
        ..Histories::default()
    };
    let section: &[&[u8]] = &[
        // There is no window, and there are two logs.
        &[0, 2],
        // The closed log has a stream that has ended with it.
        &[1, 9, 1, b'g', 4, 10, 1, 2, 2, 0, 0, 1],
        &[11, 0, 1, b'k', 2, 0, 0, 1, 0],
        // The other log has a stream that has ended at a position, and an open one.
        &[2, 2, 1, b'a', 1, 20, 1, 0, 1, 0, 2],
        &[21, 1, 1, b'k', 2, 0, 1, 1, 5, 6, 1, 1, 2, 0xac, 2, 7],
        &[22, 2, 1, b'k', 2, 0, 1, 2, 0xad, 2, 8, 0],
        // The first of the two volumes is sealed.
        &[2, 1, 3, 30, 1, 0xac, 2, 2, 4, 31, 0, 32],
        // These are the newest volume, the upkeep and the steps of the clocks.
        &[2, 1, 2, 3, 0],
    ];
    assert_section(&map, 11, section);
}

#[test]
fn the_ends_of_dropped_changes_have_these_bytes() {
    let _guard = keep_out();
    let ends = ChangeEnds { changes: position(1, 300, 4)[0], records: position(1, 5, 6)[0] };
    let dropped = DroppedEnds { before: VolumeNumber(2), logs: [(LogId(2), vec![ends])].into() };
    let map = map_with_log().with_dropped_ends(dropped);
    assert_section(&map, 15, &[&[2, 1, 2, 1], &[1, 0xac, 2, 4], &[1, 5, 6]]);
}

#[test]
fn a_restore_has_these_bytes_in_each_stage() {
    let _guard = keep_out();
    let closed = ModesUpdate { restoring: Some("history-4".into()), ..ModesUpdate::default() };
    let mut map = with_keyspace(&map_with_log(), "target", closed);
    // Its section would come after that of the restore.
    Arc::make_mut(&mut map.modes).restored.clear();
    for (stage, stage_byte, until, until_bytes) in [
        (Stage::Copying, 0, Vec::new(), &[0][..]),
        (Stage::Closing, 1, Vec::new(), &[0]),
        (Stage::Undoing, 2, position(2, 8, 9), &[1, 2, 8, 9]),
    ] {
        let part = Part {
            log: LogId(2),
            source: "a".into(),
            copied_partitions: 16,
            copied_items: 301,
            from: position(1, 6, 7),
            until,
            read_changes: 302,
        };
        let parts = [(KeyspaceId(5), part)].into();
        let restore = Restore { at: WallMs(20), cut: Stamp(300), began: WallMs(30), stage, parts };
        Arc::make_mut(&mut map.modes).restores = [(MapVersion(4), restore)].into();
        let head = [1, 4, 20, 0xac, 2, 30, stage_byte];
        let part = [1, 5, 2, 1, b'a', 16, 0xad, 2, 1, 1, 6, 7];
        assert_section(&map, 12, &[&head, &part, until_bytes, &[0xae, 2]]);
    }
}

#[test]
fn a_kept_keyspace_and_a_discarded_log_have_these_bytes() {
    let _guard = keep_out();
    let map = map_with_log();
    let index =
        Index { name: "i".into(), field: "f".into(), is_number: true, is_per_key: false, attributes: None };
    let update = KeyspaceUpdate {
        index: Some(IndexChange::Create(index)),
        audit: Some(Audited::All),
        ..Default::default()
    };
    let map =
        changed(&changed(&map, KeyspaceChange::Update("a".into(), update)), KeyspaceChange::Drop("a".into()));
    assert_eq!(map.keyspaces[1].name, "@dropped-2-a");
    // One log with the id 2, and then: the fate, the map's version, the time, the volume, and whether the name was taken.
    let head: &[u8] = &[1, 2, 0, 5, 0, 2, 0];
    // No table, one index, and the audit.
    assert_section(&map, 13, &[head, &[0], &[1, 1, b'i', 1, b'f', 1, 0], &[2]]);

    let wish = Discard { keyspace: "a".into(), only_ended: false, ends_restores: false };
    let discarded = map.with_discard(&wish, WallMs(9)).expect("allowed").expect("a change");
    assert_section(&discarded, 13, &[&[1, 2, 2]]);
}

#[test]
fn the_gaps_of_a_log_and_of_a_stream_have_these_bytes_and_need_level_16() {
    let _guard = keep_out();
    let mut map = ClusterMap { level: ReleaseLevel(16), ..map_with_log() };
    let log = Arc::make_mut(&mut map.modes).histories.logs.get_mut(&LogId(2)).expect("a log");
    log.state = LogState::Closed { last_volume: VolumeNumber(2) };
    log.is_wanted = false;
    log.has_gap = true;
    log.streams.push(Stream {
        created: WallMs(1),
        view: StreamView::KeysOnly,
        key: KeySchema { partition: KeyAttribute { name: "k".into(), kind: ScalarType::Binary }, sort: None },
        begins: Vec::new(),
        ended: Some(StreamEnd { ends: position(1, 5, 6), has_gap: true }),
    });
    // There are two gaps: that of the log 2, and that of its first stream.
    assert_section(&map, 24, &[&[2], &[2, 0], &[2, 1, 0]]);
    assert!(ClusterMap::decode(&ClusterMap { level: ReleaseLevel(15), ..map }.encode()).is_err());
}

#[test]
fn a_request_and_a_hold_have_these_bytes() {
    let _guard = keep_out();
    let mut map = ClusterMap { level: ReleaseLevel(15), ..samples::map(4) };
    for edit in [ClusterEdit::Request(leave_of(NodeId(4))), ClusterEdit::Hold(Duration::from_secs(60))] {
        map = map.edited(&edit, None).expect("allowed").expect("it is new");
    }
    let one_leave = [1, 1, 4, 0];
    let since_map_3_for_60_s = [1, 3, 60, 0];
    assert_section(&map, 16, &[&one_leave, &since_map_3_for_60_s, &[0, 0]]);
}

#[test]
fn the_removal_of_a_dead_node_has_these_bytes() {
    let _guard = keep_out();
    let map = ClusterMap { level: ReleaseLevel(15), ..samples::map(4) };
    let removal = ClusterEdit::Own(OwnEdit::Remove(NodeId(4), 7, Vec::new()));
    let map = map.edited(&removal, None).expect("allowed").expect("it is new");
    let own_change = [1, 7];
    // The node, its name, that the hook is still needed, and the change.
    let cure = [1, 4, 2, b'n', b'4', 1, 1, 7];
    assert_section(&map, 16, &[&[0, 0], &own_change, &cure]);
}

#[test]
fn a_quota_has_these_bytes() {
    let _guard = keep_out();
    let modes = ModesUpdate { quota: Some(Some(1 << 21)), ..ModesUpdate::default() };
    let map = with_keyspace(&ClusterMap { level: ReleaseLevel(15), ..samples::map(3) }, "a", modes);
    assert_section(&map, 17, &[&[1, 2], &[0x80, 0x80, 0x80, 1]]);
    assert!(changed(&map, KeyspaceChange::Drop("a".into())).modes.quotas.is_empty());
}

#[test]
fn a_restored_keyspace_has_these_bytes() {
    let _guard = keep_out();
    let modes = ModesUpdate { restoring: Some("r".into()), ..ModesUpdate::default() };
    let map = with_keyspace(&ClusterMap { level: ReleaseLevel(15), ..samples::map(3) }, "a", modes);
    assert_section(&map, 18, &[&[1, 2]]);
    assert!(changed(&map, KeyspaceChange::Drop("a".into())).modes.restored.is_empty());
}

#[test]
fn the_floor_of_a_newcomer_has_these_bytes_and_needs_level_16() {
    let _guard = keep_out();
    let joined = |level| {
        let mut map = ClusterMap { level: ReleaseLevel(level), ..samples::map(3) };
        let newcomer = samples::map(4).layout.members[3].clone();
        for edit in [ClusterEdit::Stage(StagedChange::Add(newcomer)), ClusterEdit::Commit(7)] {
            map = map.edited(&edit, None).expect("allowed").expect("it is new");
        }
        map
    };
    let node_4_since_map_3 = [1, 4, 3, 0];
    assert_section(&joined(16), 19, &[&node_4_since_map_3]);
    assert!(ClusterMap::decode(&ClusterMap { level: ReleaseLevel(15), ..joined(16) }.encode()).is_err());
    assert!(joined(15).plans.floors.is_empty());
}

#[test]
fn notices_have_these_bytes() {
    let _guard = keep_out();
    let map = with_keyspace(&samples::map(3).at_level(ReleaseLevel(16)), "a", ModesUpdate::default());
    let mut map = samples::proposed(&map, KeyspaceChange::Drop("a".into()));
    map.add_revocation_notice(Subject::Revocation([7; 16]));
    // Each has the version of its map, and one group: its nodes and its quorum.
    let drop = [0, 1, b'a', 3, 1, 3, 1, 2, 3, 2];
    assert_section(&map, 21, &[&[2], &drop, &[1], &[7; 16], &[3, 1, 3, 1, 2, 3, 1]]);
}

#[test]
fn unchosen_keyspaces_have_these_bytes_and_need_level_16() {
    let _guard = keep_out();
    let with_w = NewKeyspace { w: Some(1), ..NewKeyspace::with_defaults("a", Conflicts::Lww) };
    let map = changed(&samples::map(1).at_level(ReleaseLevel(16)), KeyspaceChange::Create(with_w));
    assert_section(&map, 22, &[&[2], &[1, 0, 0], &[2, 0, 1, 1]]);
    assert!(ClusterMap::decode(&ClusterMap { level: ReleaseLevel(15), ..map }.encode()).is_err());
}
