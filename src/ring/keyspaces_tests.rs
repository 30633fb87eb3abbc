//! Tests of changes of the keyspaces: each rule, and changes that compete with each other.

use super::*;
use crate::ring::samples;
use crate::types::policy::Conflicts;

fn boot() -> ClusterMap {
    samples::map(3)
}

fn create(name: &str) -> Edit {
    Edit::new(KeyspaceChange::Create(NewKeyspace::with_defaults(name, Conflicts::Lww)), None)
}

fn update(name: &str, r: u8) -> Edit {
    let update = KeyspaceUpdate { r: Some(r), ..KeyspaceUpdate::default() };
    Edit::new(KeyspaceChange::Update(name.into(), update), None)
}

fn drop_of(name: &str) -> Edit {
    Edit::new(KeyspaceChange::Drop(name.into()), None)
}

/// Makes a change and returns the new map. Checks that every voter accepts it as the next one.
#[track_caller]
fn after(map: &ClusterMap, edit: &mut Edit) -> ClusterMap {
    match edit.next(map) {
        Ok(Next::Propose(next, _)) => {
            assert_eq!(map.check_next(&next), Ok(()));
            assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
            next
        }
        other => panic!("nothing is proposed: {other:?}"),
    }
}

#[test]
fn an_update_changes_only_the_given_settings() {
    let map = after(&boot(), &mut create("carts"));
    let before = map.keyspace("carts").expect("made").clone();
    let everything = KeyspaceUpdate {
        site: None,
        index: None,
        modes: Default::default(),
        r: Some(1),
        w: Some(3),
        sloppy: Some(true),
        ttl_ms: Some(Some(5)),
        audit: None,
    };
    let mut edit = Edit::new(KeyspaceChange::Update("carts".into(), everything), None);
    let next = after(&map, &mut edit);
    let now = next.keyspace("carts").expect("there").clone();
    assert_eq!(now, Keyspace { r: 1, w: 3, sloppy: true, ttl_ms: Some(5), ..before });
    let for_ever = KeyspaceUpdate { ttl_ms: Some(None), ..KeyspaceUpdate::default() };
    let last = after(&next, &mut Edit::new(KeyspaceChange::Update("carts".into(), for_ever), None));
    assert_eq!(last.keyspace("carts"), Some(&Keyspace { ttl_ms: None, ..now }));
    // If the same change is made again, the map needs no new version.
    assert!(matches!(edit.next(&next), Ok(Next::Done(_, version)) if version == next.version));
    after(&map, &mut update(DEFAULT_KEYSPACE, 1));
}

#[test]
fn a_closed_default_is_replaced_by_one_with_the_same_settings() {
    let modes = ModesUpdate { feed: Some(true), restoring: Some("restore".into()), ..ModesUpdate::default() };
    let close = KeyspaceUpdate { r: Some(3), audit: Some(Audited::All), modes, ..KeyspaceUpdate::default() };
    let map = ClusterMap { level: crate::ring::release::ReleaseLevel(6), ..boot() };
    let closed = after(&map, &mut Edit::new(KeyspaceChange::Update("default".into(), close), None));
    let mut edit = drop_of("default");
    let next = after(&closed, &mut edit);
    let (old, id) = (closed.keyspaces[0].clone(), closed.next_keyspace);
    assert_eq!(next.keyspaces, [Keyspace { id, ..old.clone() }]);
    assert!(next.has_dropped(old.id) && next.access.audited(id) == Audited::All);
    assert!(next.modes.feeds.is_empty() && next.modes.restoring.keys().eq([&id]));
    edit.is_in_doubt(old);
    assert!(matches!(edit.next(&next), Ok(Next::Done(..))), "the successor is not dropped too");
}

fn opening(restoring: &str, completed: Option<KeyspaceId>) -> Edit {
    let modes = ModesUpdate { restoring: Some(restoring.into()), completed, ..ModesUpdate::default() };
    Edit::new(
        KeyspaceChange::Update("bank".into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() }),
        None,
    )
}

fn with_closed_bank(map: &ClusterMap) -> ClusterMap {
    let modes = ModesUpdate { restoring: Some("first".into()), ..ModesUpdate::default() };
    let new = NewKeyspace { modes, ..NewKeyspace::with_defaults("bank", Conflicts::Cas) };
    after(map, &mut Edit::new(KeyspaceChange::Create(new), None))
}

#[test]
fn only_the_restore_for_which_a_keyspace_was_created_can_complete_it() {
    let id = boot().next_keyspace;
    let is_complete = |steps: &[(&str, Option<KeyspaceId>)]| {
        let mut map = with_closed_bank(&boot());
        for (restoring, completed) in steps {
            match opening(restoring, *completed).next(&map) {
                Ok(Next::Propose(next, _)) => map = next,
                other => assert!(matches!(other, Ok(Next::Done(..)))),
            }
        }
        map.modes.has_complete_restore(id)
    };
    let completed = ("", Some(id));
    let by_hand = ("", None);
    assert!(is_complete(&[completed]));
    assert!(is_complete(&[completed, completed, by_hand]), "these change nothing");
    assert!(!is_complete(&[]));
    assert!(!is_complete(&[by_hand, completed]));
    assert!(!is_complete(&[("other", None), completed]));
    assert!(!is_complete(&[completed, ("first", None), completed]));
}

#[test]
fn a_late_restore_does_not_open_the_keyspace_of_its_second_run() {
    let first = ClusterMap { level: crate::ring::release::ReleaseLevel(15), ..boot() };
    let dropped = after(&with_closed_bank(&first), &mut Edit::new(KeyspaceChange::Drop("bank".into()), None));
    let late = opening("", Some(first.next_keyspace)).next(&with_closed_bank(&dropped));
    assert!(matches!(late, Err(KeyspaceError::Replaced(_))), "{late:?}");
}

#[test]
fn an_error_names_the_field_the_limit_and_the_value() {
    let map = boot();
    let refused = |edit: &mut Edit, parts: &[&str]| {
        let problem = edit.next(&map).expect_err("refused").to_string();
        assert!(parts.iter().all(|part| problem.contains(part)), "{parts:?}: {problem}");
    };
    refused(&mut update("default", 0), &["r", "0", "at least 1"]);
    refused(&mut update("default", 4), &["r", "4", "3"]);
    refused(&mut drop_of("default"), &["name", "default"]);
    refused(&mut update("none", 1), &["none"]);
    refused(&mut drop_of("none"), &["none"]);
    assert_eq!(update("none", 1).next(&map), Err(KeyspaceError::Unknown("none".into())));
}

#[test]
fn an_id_is_never_given_again() {
    let made = after(&boot(), &mut create("carts"));
    let old = made.keyspace("carts").expect("made").id;
    assert!(!made.has_dropped(old) && made.dropped() == 0);
    let dropped = after(&made, &mut drop_of("carts"));
    assert!(dropped.keyspace("carts").is_none() && dropped.has_dropped(old));
    let again = after(&dropped, &mut create("carts"));
    let new = again.keyspace("carts").expect("made").id;
    assert!(new > old);
    assert!(again.has_dropped(old) && !again.has_dropped(new) && again.dropped() == 1);
    assert!(!made.has_dropped(new), "an older map does not know whether it was dropped");
    let mut reused = dropped.clone();
    reused.version = again.version;
    reused.next_keyspace = old;
    assert!(dropped.check_next(&reused).is_err(), "a voter accepted a map that gives ids again");
    let mut revived = made.clone();
    revived.version = again.version;
    assert!(
        dropped.check_next(&revived).is_err(),
        "a voter accepted a map that brings a dropped keyspace back"
    );
}

#[test]
fn a_change_never_affects_a_later_keyspace_of_the_same_name() {
    let made = after(&boot(), &mut create("carts"));
    let dropped = after(&made, &mut drop_of("carts"));
    let again = after(&dropped, &mut create("carts"));
    for mut edit in [update("carts", 1), drop_of("carts")] {
        after(&made, &mut edit);
        assert_eq!(edit.clone().next(&dropped), Err(KeyspaceError::Unknown("carts".into())));
        assert_eq!(edit.next(&again), Err(KeyspaceError::Replaced("carts".into())));
    }
}

#[test]
fn a_change_that_lost_is_made_on_the_newer_map() {
    let map = after(&boot(), &mut create("carts"));
    let mut slow = update("carts", 1);
    after(&map, &mut slow);
    let w = KeyspaceUpdate { w: Some(3), ..KeyspaceUpdate::default() };
    let other = after(&map, &mut Edit::new(KeyspaceChange::Update("carts".into(), w), None));
    let both = after(&other, &mut slow);
    let now = both.keyspace("carts").expect("there");
    assert_eq!((now.r, now.w), (1, 3), "the map must contain both changes");
    let mut second = create("carts");
    assert!(matches!(second.next(&map), Err(KeyspaceError::Exists(_))));
}

#[test]
fn a_change_for_one_version_is_not_made_on_another() {
    let map = boot();
    let on = |version| Edit { if_version: Some(version), ..update("default", 1) };
    let next = after(&map, &mut on(MapVersion(1)));
    let moved = KeyspaceError::Moved { wanted: MapVersion(1), now: MapVersion(2) };
    assert_eq!(
        on(MapVersion(1)).next(&next),
        Err(moved.clone()),
        "this also holds for a change without an effect"
    );
    let early = Err(KeyspaceError::Moved { wanted: MapVersion(7), now: MapVersion(2) });
    assert_eq!(on(MapVersion(7)).next(&next), early);
    assert!(moved.to_string().contains('1') && moved.to_string().contains('2'), "{moved}");
}

/// If an earlier proposal may have been decided in a version that this node never saw, the change is not made
/// twice.
#[test]
fn a_change_that_may_be_decided_is_not_proposed_again() {
    let map = after(&boot(), &mut create("carts"));
    let carts = map.keyspace("carts").expect("made").clone();
    let doubtful = |mut edit: Edit, made: &Keyspace| {
        edit.next(&map).ok();
        edit.is_in_doubt(made.clone());
        edit
    };
    // Another node has changed the keyspace in the meantime. So it is unknown whether this node's update was
    // decided before that change, or never.
    let theirs = after(&map, &mut update("carts", 3));
    assert_eq!(doubtful(update("carts", 1), &carts).next(&theirs), Err(KeyspaceError::InDoubt));
    assert!(matches!(doubtful(update("carts", 3), &carts).next(&theirs), Ok(Next::Done(..))));
    // If the keyspace no longer exists, the drop is done. If it still exists, no drop was decided.
    let gone = after(&map, &mut drop_of("carts"));
    let again = after(&gone, &mut create("carts"));
    for now in [&gone, &again] {
        assert!(matches!(doubtful(drop_of("carts"), &carts).next(now), Ok(Next::Done(..))));
    }
    after(&theirs, &mut doubtful(drop_of("carts"), &carts));
    // A new keyspace may have been decided if its id was given to an equal one, or to one that no longer
    // exists. If a different keyspace has the id, the new one was not decided.
    let mut creation = create("new");
    let Ok(Next::Propose(_, made)) = creation.next(&map) else { panic!("proposed") };
    creation.is_in_doubt(made);
    let ours = after(&map, &mut create("new"));
    let changed = after(&ours, &mut update("new", 1));
    let dropped = after(&ours, &mut drop_of("new"));
    for now in [&ours, &changed, &dropped] {
        assert_eq!(creation.clone().next(now), Err(KeyspaceError::InDoubt));
    }
    let another = after(&map, &mut create("another"));
    after(&another, &mut creation);
    // A change for one version can't be tried on a newer map, so its outcome stays unknown.
    let mut on_version = Edit { if_version: Some(map.version), ..doubtful(update("carts", 1), &carts) };
    assert_eq!(on_version.next(&theirs), Err(KeyspaceError::InDoubt));
}
