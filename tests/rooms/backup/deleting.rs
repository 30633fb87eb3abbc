//! Saved changes go with their backup, unless a restore needs them. Older releases don't stumble over them.

use std::collections::BTreeSet;

use quoral::types::time::WallMs;
use quoral_cli::backup::catalog::Catalog;
use quoral_cli::backup::chain::chains;
use quoral_cli::backup::hold::{Hold, Needs};
use quoral_cli::backup::names::ChainKind;
use quoral_cli::backup::prune::Pruner;
use quoral_cli::backup::retention::{Scope, Wish};
use quoral_cli::backup::segment::Event;

use super::{Place, Silent, chain, manifest, saved};

const DELETE: Event<'static> =
    Event { is_scanned: false, changed_at: Some(WallMs(1)), key: b"k", sort: b"", record: b"" };

/// Backup 2 was stopped before its manifest, so backup 3 has its changes.
async fn place() -> Place {
    let place = Place::new();
    place.write(&chain(2, "a", ChainKind::Changes), &[DELETE]).await;
    for (number, range) in [(1, (0, 90)), (3, (90, 290)), (4, (290, 390)), (5, (390, 490))] {
        let mut keyspace = saved(number, "a", Some(range));
        let changes = keyspace.changes.as_mut().expect("a history");
        changes.tip = place.write(&changes.chain, &[DELETE]).await;
        place.add(manifest(number, vec![keyspace])).await;
    }
    place
}

/// Prunes at the time 500. Returns the numbers of the backups that are left, and of those whose changes are.
async fn prune(place: &Place, keep_ms: u64) -> (Vec<u32>, Vec<u32>) {
    let store = &place.store;
    let pruner = Pruner {
        store,
        wish: Wish::Old { keep_ms, scope: Scope::default() },
        observer: &Silent,
        own_time: || WallMs(500),
        cluster_time: None,
        restores: BTreeSet::new(),
        fresh: BTreeSet::new(),
        with_stopped: false,
        is_dry: false,
    };
    pruner.run(Catalog::list(store).await.expect("a folder")).await.expect("pruned");
    let names = Catalog::list(store).await.expect("a folder").names;
    let changes = chains(store).await.expect("a folder");
    (names.iter().rev().map(|name| name.number).collect(), changes.iter().map(|chain| chain.backup).collect())
}

#[tokio::test]
async fn changes_go_with_their_backup_and_each_time_since_the_cutoff_stays_covered() {
    let place = place().await;
    assert_eq!(prune(&place, 1_000).await, (vec![1, 3, 4, 5], vec![1, 3, 4, 5]));
    assert_eq!(prune(&place, 150).await, (vec![3, 4, 5], vec![3, 4, 5]));
    for at in [350, 395, 490] {
        assert!(place.select(None, at).await.expect("a backup").1.exact.contains_key("a"), "at {at}");
    }
    assert_eq!(prune(&place, 0).await, (vec![5], vec![5]));
}

#[tokio::test]
async fn the_newest_whole_backup_stays_whatever_its_age() {
    let place = Place::new();
    let add = async |number, whole| {
        let mut keyspace = saved(number, "a", None);
        keyspace.whole = Some(whole);
        place.add(manifest(number, vec![keyspace])).await;
    };
    for (number, whole) in [(1, true), (2, true), (3, false), (4, false)] {
        add(number, whole).await;
    }
    assert_eq!(prune(&place, 0).await.0, [2, 4]);
    add(5, true).await;
    assert_eq!(prune(&place, 0).await.0, [5]);
}

#[tokio::test]
async fn a_restore_between_two_backups_keeps_both() {
    let place = place().await;
    let (newest, selection) = place.select(None, 150).await.expect("a backup");
    let hold = Hold::take_for_restore(&place.store, "it", WallMs(500), newest, &selection, &Silent).await;
    assert_eq!(prune(&place, 0).await, (vec![1, 3, 5], vec![1, 3, 5]));
    // Another command may have chosen to delete the manifest before it could see the hold.
    std::fs::remove_file(place.dir.path().join(newest.path())).expect("removed");
    assert_eq!(prune(&place, 0).await, (vec![1, 5], vec![1, 3, 5]));
    hold.expect("written").expect("a hold").release().await;
    assert_eq!(prune(&place, 0).await, (vec![5], vec![5]));
}

#[test]
fn the_chains_of_changes_have_their_own_fields() {
    let keyspace = saved(1, "a", Some((0, 90)));
    let all: BTreeSet<_> = keyspace.chains().map(|(chain, _)| chain.clone()).collect();
    let hold = serde_json::to_value(Needs::of_backup(WallMs(0), 1, all)).expect("JSON");
    assert_eq!(hold["chains"], serde_json::json!(["00000001-0-00000001-a"]));
    assert_eq!(hold["changes"], serde_json::json!(["changes-00000001-0-00000001-a"]));
    let (_, plain) = manifest(1, vec![saved(1, "a", None)]).encode();
    assert!(!String::from_utf8_lossy(&plain).contains("changes"));
}
