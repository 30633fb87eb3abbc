//! Tests of the cluster map: the same bootstrap list always gives the same map, and no damaged map is
//! accepted.

use super::*;
use crate::ring::transition::plans::StagedChange;
use crate::ring::transition::staging::ClusterEdit;
use proptest::prelude::*;

fn member(id: u64) -> Member {
    let zone = format!("z{}", id % 2);
    Member { id: NodeId(id), name: format!("n{id}"), zone, weight: 1, address: format!("10.0.0.{id}:7401") }
}

fn partitions(count: u32) -> Partitions {
    Partitions::new(count).expect("valid")
}

/// The lists of owners of a map in the first format.
fn lists(map: &mut ClusterMap) -> &mut Vec<Vec<u16>> {
    match &mut map.layout.owners {
        Owners::First(lists) => lists,
        Owners::Tables(_) => panic!("the owners have changed"),
    }
}

fn boot(ids: &[u64]) -> ClusterMap {
    let nodes = ids.iter().map(|id| member(*id)).collect();
    ClusterMap::bootstrap("test", partitions(16), nodes).expect("valid")
}

#[test]
fn bootstrap_does_not_depend_on_the_order_of_the_list() {
    let map = boot(&[1, 2, 3, 4]);
    assert_eq!(map, boot(&[3, 1, 4, 2]));
    assert_eq!((map.version, map.layout.version), (MapVersion(1), LayoutVersion(1)));
    let mut ids = vec![map.cluster, boot(&[1, 2, 3]).cluster, boot(&[1, 2, 3, 5]).cluster];
    let nodes: Vec<Member> = [1, 2, 3, 4].map(member).into();
    ids.push(ClusterMap::bootstrap("other", partitions(16), nodes.clone()).expect("valid").cluster);
    ids.push(ClusterMap::bootstrap("test", partitions(32), nodes.clone()).expect("valid").cluster);
    for change in 0..3 {
        let mut nodes = nodes.clone();
        match change {
            0 => nodes[0].weight = 2,
            1 => nodes[0].address = "10.0.0.9:7401".into(),
            _ => nodes[0].name = "other".into(),
        }
        ids.push(ClusterMap::bootstrap("test", partitions(16), nodes).expect("valid").cluster);
    }
    let distinct: BTreeSet<ClusterId> = ids.iter().copied().collect();
    assert_eq!(distinct.len(), ids.len(), "each different list must give another cluster");
}

#[test]
fn the_first_map_shows_whether_a_cluster_name_is_right() {
    let first = boot(&[1, 2, 3]);
    assert!(first.may_be_named("test") && !first.may_be_named("other"));
    let next = first.with_keyspace(NewKeyspace::with_defaults("carts", Conflicts::Lww)).expect("valid");
    assert!(next.may_be_named("test") && next.may_be_named("other"), "a later map can't tell");
}

/// The cluster id depends on which nodes own which partitions. If a new release placed the partitions
/// differently, its nodes would compute another cluster id and refuse their own cluster.
#[test]
fn bootstrap_is_the_same_in_every_release() {
    assert_eq!(boot(&[1, 2, 3]).cluster.to_string(), "16b9bd6c607fa6714f17fec2f6af60f8");
    assert_eq!(boot(&[1, 2, 3, 4, 5]).cluster.to_string(), "0cca3078245303be47b2fb642cebbc37");
}

#[test]
fn the_default_keyspace_fits_the_nodes() {
    for (ids, n, majority) in
        [(&[1][..], 1, 1), (&[1, 2], 2, 2), (&[1, 2, 3], 3, 2), (&[1, 2, 3, 4, 5], 3, 2)]
    {
        let map = boot(ids);
        let default = map.keyspace("default").expect("there");
        assert_eq!((default.n, default.r, default.w), (n, majority, majority));
        assert_eq!((default.id, default.conflicts, default.sloppy), (KeyspaceId(1), Conflicts::Lww, false));
        assert_eq!((default.ttl_ms, map.keyspace_by_id(KeyspaceId(1))), (None, Some(default)));
    }
}

#[test]
fn the_error_of_an_invalid_bootstrap_list_names_the_field() {
    let refused = |change: &dyn Fn(&mut Vec<Member>)| {
        let mut nodes: Vec<Member> = [1, 2, 3].map(member).into();
        change(&mut nodes);
        ClusterMap::bootstrap("test", partitions(16), nodes).expect_err("refused").to_string()
    };
    let has = |text: String, parts: &[&str]| {
        assert!(parts.iter().all(|part| text.contains(part)), "{text:?} lacks one of {parts:?}");
    };
    has(refused(&|nodes| nodes.clear()), &["nodes", "empty"]);
    has(refused(&|nodes| nodes[1].id = NodeId(1)), &["nodes", "0000000000000001"]);
    has(refused(&|nodes| nodes[1].name = "n1".into()), &["nodes", "name", "n1"]);
    has(refused(&|nodes| nodes[1].address = "10.0.0.1:7401".into()), &["nodes", "address", "10.0.0.1:7401"]);
    has(refused(&|nodes| nodes[1].name = "a b".into()), &["nodes.name", "a b"]);
    has(refused(&|nodes| nodes[1].zone = String::new()), &["nodes[n2].zone", "empty"]);
    has(refused(&|nodes| nodes[1].weight = 0), &["nodes[n2].weight", "0", "1000"]);
    has(refused(&|nodes| nodes[1].weight = 1_001), &["nodes[n2].weight", "1001", "1000"]);
    for bad in ["", "host", ":1", "h:", "h:0", "h:65536", "h:+1", "a b:1", "::1:1", "[x]:1", "h\n:1"] {
        has(refused(&|nodes| nodes[1].address = bad.into()), &["nodes[n2].address", "host:port"]);
    }
    has(refused(&|nodes| nodes[1].address = "h".repeat(300) + ":1"), &["nodes[n2].address", "260", "302"]);
    let many = |nodes: &mut Vec<Member>| *nodes = (1..=1_001).map(member).collect();
    has(refused(&many), &["nodes", "1001", "1000"]);
    let e = ClusterMap::bootstrap("no/name", partitions(16), vec![member(1)]).expect_err("refused");
    has(e.to_string(), &["cluster", "no/name"]);
    let mut six = member(1);
    six.address = "[::1]:7401".into();
    assert!(ClusterMap::bootstrap("test", partitions(16), vec![six]).is_ok());
}

#[test]
fn members_and_ownership_are_found_by_id() {
    let map = boot(&[1, 2, 3, 4, 9]);
    assert_eq!(map.member(NodeId(9)).map(|member| member.name.as_str()), Some("n9"));
    assert_eq!((map.member(NodeId(8)), map.ownership(NodeId(8))), (None, 0.0));
    let shares: Vec<f64> = [1, 2, 3, 4, 9].map(|id| map.ownership(NodeId(id))).into();
    assert!((shares.iter().sum::<f64>() - 1.0).abs() < 1e-9, "{shares:?}");
    assert!(shares.iter().all(|share| *share > 0.1), "{shares:?}");
}

#[test]
fn a_keyspace_can_be_added_only_once() {
    let map = boot(&[1, 2, 3, 4]);
    let spec = NewKeyspace::with_defaults("carts", Conflicts::Siblings);
    let next = map.with_keyspace(spec.clone()).expect("valid");
    assert_eq!((next.version, next.layout.version), (MapVersion(2), LayoutVersion(1)));
    let carts = next.keyspace("carts").expect("there").clone();
    assert_eq!((carts.id, carts.n, carts.r, carts.w), (KeyspaceId(2), 3, 2, 2));
    assert_eq!(next.with_keyspace(spec.clone()), Err(KeyspaceError::Exists(carts)));
    assert_ne!(map.digest(), next.digest());
    let invalid = |change: &dyn Fn(&mut NewKeyspace), field: &str| {
        let mut spec = spec.clone();
        change(&mut spec);
        match map.with_keyspace(spec) {
            Err(KeyspaceError::Invalid(invalid)) => assert_eq!(invalid.field, field),
            other => panic!("{field}: {other:?}"),
        }
    };
    invalid(&|spec| spec.n = Some(5), "n");
    invalid(&|spec| spec.n = Some(0), "n");
    invalid(&|spec| spec.r = Some(4), "r");
    invalid(&|spec| spec.w = Some(0), "w");
    invalid(&|spec| spec.ttl_ms = Some(0), "ttl");
    invalid(&|spec| spec.name = "a/b".into(), "name");
    let sloppy = NewKeyspace { sloppy: true, ttl_ms: Some(5), n: Some(4), ..spec };
    let next = next.with_keyspace(NewKeyspace { name: "s".into(), ..sloppy }).expect("valid");
    let keyspace = next.keyspace_by_id(KeyspaceId(3)).expect("there");
    assert_eq!((keyspace.n, keyspace.r, keyspace.sloppy, keyspace.ttl_ms), (4, 3, true, Some(5)));
}

#[test]
fn a_voter_accepts_only_a_map_that_can_follow_its_own() {
    let map = boot(&[1, 2, 3, 4]);
    let next = map.with_keyspace(NewKeyspace::with_defaults("carts", Conflicts::Lww)).expect("valid");
    assert_eq!(map.check_next(&next), Ok(()));
    let refused = |field: &str, change: &dyn Fn(&mut ClusterMap)| {
        let mut next = next.clone();
        change(&mut next);
        assert_eq!(map.check_next(&next).expect_err(field).field, field);
    };
    refused("map", &|next| next.cluster = ClusterId(1));
    refused("map.version", &|next| next.version = MapVersion(1));
    refused("map.version", &|next| next.version = MapVersion(3));
    refused("map.layout", &|next| next.layout.version = LayoutVersion(2));
    refused("map.layout", &|next| next.layout.members[0].weight = 2);
    refused("map.keyspaces", &|next| next.keyspaces[0].conflicts = Conflicts::Siblings);
    refused("map.keyspaces", &|next| next.keyspaces[0].name = "other".into());
    refused("map", &|next| next.next_keyspace = KeyspaceId(1));
    let changed = |change: &dyn Fn(&mut ClusterMap)| {
        let mut next = next.clone();
        change(&mut next);
        assert_eq!(map.check_next(&next), Ok(()));
    };
    changed(&|next| next.keyspaces[0].sloppy = true);
    changed(&|next| drop(next.keyspaces.remove(0)));
    changed(&|next| (next.layout.version, next.layout.members[0].weight) = (LayoutVersion(2), 2));
    let mut banning = next.clone();
    banning.banned = BTreeSet::from([NodeId(9)]);
    assert_eq!(map.check_next(&banning), Ok(()));
    let after = ClusterMap { version: MapVersion(3), ..next };
    assert_eq!(banning.check_next(&after).expect_err("a ban is for ever").field, "map");
}

#[test]
fn the_number_of_keyspaces_is_limited() {
    let mut map = boot(&[1]);
    for index in 1..limits::KEYSPACES_MAX {
        map = map
            .with_keyspace(NewKeyspace::with_defaults(&format!("k{index}"), Conflicts::Lww))
            .expect("valid");
    }
    assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
    let e = map.with_keyspace(NewKeyspace::with_defaults("more", Conflicts::Lww)).expect_err("refused");
    assert!(e.to_string().contains("1001") && e.to_string().contains("1000"), "{e}");
}

#[test]
fn decoding_refuses_each_broken_invariant() {
    let map = boot(&[1, 2, 3, 4]);
    assert_eq!(ClusterMap::decode(&map.encode()), Ok(map.clone()));
    let refused = |what: &str, change: &dyn Fn(&mut ClusterMap)| {
        let mut map = map.clone();
        change(&mut map);
        match ClusterMap::decode(&map.encode()) {
            Err(BadMap::Invariant(problem)) => assert!(problem.contains(what), "{what}: {problem}"),
            other => panic!("{what}: {other:?}"),
        }
    };
    refused("sorted", &|map| map.layout.members.swap(0, 1));
    refused("id", &|map| map.layout.members[1].id = NodeId(1));
    refused("weight", &|map| map.layout.members[1].weight = 0);
    refused("banned", &|map| map.banned = BTreeSet::from([NodeId(1)]));
    refused("versions", &|map| map.layout.version = LayoutVersion(0));
    refused("versions", &|map| map.layout.version = LayoutVersion(2));
    refused("owners", &|map| drop(lists(map).pop()));
    refused("owners", &|map| lists(map)[3].truncate(3));
    refused("owners", &|map| lists(map)[3][0] = 4);
    refused("owners", &|map| lists(map)[3][0] = lists(map)[3][1]);
    refused("owners", &|map| drop(map.layout.members.pop()));
    refused("never given", &|map| map.next_keyspace = KeyspaceId(1));
    refused("two of one name", &|map| map.keyspaces.push(map.keyspaces[0].clone()));
    refused("n: ", &|map| map.keyspaces[0].n = 5);
    refused("r: ", &|map| map.keyspaces[0].r = 0);
}

#[test]
fn each_kind_of_bad_bytes_has_its_own_error() {
    let bytes = boot(&[1, 2, 3]).encode();
    assert_eq!(ClusterMap::decode(&[]), Err(BadMap::Marker));
    assert_eq!(ClusterMap::decode(b"R\x01"), Err(BadMap::Marker));
    assert_eq!(ClusterMap::decode(b"M\x02"), Err(BadMap::Body));
    assert_eq!(ClusterMap::decode(b"M\x0a"), Err(BadMap::Version(10)));
    for cut in 2..bytes.len() {
        assert!(ClusterMap::decode(&bytes[..cut]).is_err(), "cut at {cut}");
    }
    assert_eq!(ClusterMap::decode(&[&bytes[..], &[0]].concat()), Err(BadMap::Body));
    // The map version 1, encoded with two bytes instead of one.
    let at = bytes.windows(2).position(|pair| pair == [1, 16]).expect("version, partitions");
    let longer = [&bytes[..at], &[0x81, 0], &bytes[at + 1..]].concat();
    assert_eq!(ClusterMap::decode(&longer), Err(BadMap::Body), "equal maps must have equal bytes");
}

/// A map as the first releases have stored it. Every later release must read it.
#[test]
fn maps_of_the_first_format_stay_readable() {
    let fixture = FIRST_FORMAT_MAP.split_whitespace().collect::<String>();
    let byte = |at: usize| u8::from_str_radix(&fixture[at..at + 2], 16).expect("hexadecimal");
    let bytes: Vec<u8> = (0..fixture.len()).step_by(2).map(byte).collect();
    let mut map = boot(&[1, 2, 3]).with_keyspace(NewKeyspace::with_defaults("carts", Conflicts::Siblings));
    if let Ok(map) = &mut map {
        map.banned = BTreeSet::from([NodeId(9)]);
        map.proposal = 300;
    }
    let map = map.expect("valid");
    assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(&map));
}

#[test]
fn only_the_first_map_has_format_1_and_the_level_never_falls() {
    let first = boot(&[1, 2, 3]);
    let staged = first.edited(&ClusterEdit::Stage(StagedChange::Weight(NodeId(1), 2)), None);
    let staged = staged.expect("valid").expect("a change");
    let risen = first.risen_to(ReleaseLevel(2)).expect("valid");
    for (map, format) in [(&first, 1), (&staged, MAP_FORMAT), (&risen, MAP_FORMAT)] {
        let bytes = map.encode();
        assert_eq!(bytes[1], format);
        assert_eq!(ClusterMap::decode(&bytes).as_ref(), Ok(map));
    }
    assert_eq!(first.check_next(&risen), Ok(()));
    let fallen = ClusterMap { level: ReleaseLevel(1), version: MapVersion(3), ..risen.clone() };
    let problem = risen.check_next(&fallen).expect_err("the level falls");
    assert!(problem.to_string().contains("never falls below 2"), "{problem}");
}

#[test]
fn a_map_of_a_newer_level_is_refused_by_its_level() {
    let mut bytes = boot(&[1, 2, 3]).risen_to(ReleaseLevel(2)).expect("valid").encode();
    assert_eq!(bytes[..3], [MAP_MARKER, MAP_FORMAT, 2]);
    bytes[2] = 99;
    assert_eq!(ClusterMap::decode(&bytes), Err(BadMap::Level(ReleaseLevel(99))));
}

const FIRST_FORMAT_MAP: &str = "
    4d01f8c1bdb5afd8ff8bcfe299fd878cdbdeb92d0210010301026e31027a31010d31302e302e302e313a3734303102026e32
    027a30010d31302e302e302e323a3734303103026e33027a31010d31302e302e302e333a3734303110030201000301020003
    0201000302010003000102030102000300010203020100030001020300010203000102030001020301020003010002030100
    020302010002010764656661756c7400030202000002056361727473010302020000030109ac02
";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// Damaged or hostile bytes give an error or a map that keeps the invariants. Nothing panics.
    #[test]
    fn hostile_bytes_are_refused_or_valid(
        changes in proptest::collection::vec((any::<u16>(), any::<u8>()), 1..6),
        junk in proptest::collection::vec(any::<u8>(), 0..64),
    ) {
        let mut bytes = boot(&[1, 2, 3]).encode();
        for (at, byte) in changes {
            let at = usize::from(at) % bytes.len();
            bytes[at] = byte;
        }
        for bytes in [bytes, [&[MAP_MARKER, MAP_FORMAT], junk.as_slice()].concat()] {
            if let Ok(map) = ClusterMap::decode(&bytes) {
                // A map of an older format is written in the present one, unless it is a first map.
                let written = map.encode();
                prop_assert!(written == bytes || (written[1] > bytes[1] && map.version != MapVersion(1)));
                prop_assert_eq!(&ClusterMap::decode(&written), &Ok(map.clone()));
                let keyspace = &map.keyspaces.first().cloned();
                for partition in map.partitions.all() {
                    if let Some(keyspace) = keyspace {
                        let list = crate::ring::preflist::preference_list(&map, keyspace, partition);
                        prop_assert_eq!(list.homes.len(), usize::from(keyspace.n));
                        prop_assert_eq!(list.homes.len() + list.fallbacks.len(), map.layout.members.len());
                    }
                }
            }
        }
    }
}
