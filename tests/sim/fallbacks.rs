//! The hint of a fallback may be the only copy of a write. It is never lost to its age, and never brings a deleted key back.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quoral::canary::Canary;
use quoral::ring::layout::Member;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::storage::Storage as _;
use quoral::telemetry::workers::Work;
use quoral::types::key::Position;

use crate::client::Ask;
use crate::cluster::Cluster;
use crate::deletes::{
    Deed, HASTY, ask, cluster, dead, does, places, records, space, tries, until_purged, with,
};
use crate::draw::default_space;
use crate::history::Space;
use crate::owners::{is_over, member, step_until};

/// By then the others have noticed that a node is away.
const NOTICED_MS: u64 = 2_500;
/// This is longer than the hint window, the grace and a probation together.
const LONG_MS: u64 = 8_000;

/// A keyspace with one replica, so that a fallback's hint is the only copy of a write.
fn single() -> Arc<Space> {
    Arc::new(Space { name: "single".into(), sloppy: true, ..default_space(1) })
}

fn only_copies(cluster: &Cluster, node: usize) -> u64 {
    cluster.hosts[node].service().expect("it runs").coordinator.metrics.hints_only_copies.get()
}

fn set_full(cluster: &Cluster, node: usize, is_full: bool) {
    let storage = &cluster.hosts[node].storage;
    storage.set_capacity(is_full.then(|| storage.disk_bytes() + 500_000));
    storage.set_reserve(if is_full { 1_000_000 } else { 0 });
}

/// Writes the key `k` through a fallback, while its home replica has no room for it.
fn put_beside_full_home(cluster: &mut Cluster, space: &Arc<Space>, home: usize, fallback: usize) {
    set_full(cluster, home, true);
    cluster.cut_off(fallback);
    cluster.run_for(NOTICED_MS);
    does(cluster, Deed::Put, ask(fallback, space, 1));
    cluster.rejoin(fallback);
    cluster.run_for(NOTICED_MS);
    assert_eq!(only_copies(cluster, fallback), 1);
}

/// Begins to replace a node by a new one, which gets all of its partitions.
fn replace(cluster: &mut Cluster, proposer: usize, leaver: usize) {
    let new = Member { zone: format!("z{leaver}"), ..member(cluster.hosts.len() as u64) };
    let replace = StagedChange::Replace { old: cluster.hosts[leaver].id, new: new.id };
    cluster.hosts[leaver].leaves.store(true, Ordering::Relaxed);
    for change in [StagedChange::Add(new), replace] {
        cluster.hosts[proposer].edit(ClusterEdit::Stage(change));
    }
    cluster.hosts[proposer].edit(ClusterEdit::Commit(1));
    step_until(cluster, "the commit", 20_000, |cluster| cluster.newest_map().plans.change.is_some());
    let copying = cluster.newest_map();
    cluster.add_node(&copying);
}

#[test]
fn a_sloppy_write_outlasts_a_partition_in_which_its_replica_deletes_other_keys() {
    apart!();
    for canary in with(Canary::OnlyCopiesAge) {
        let space = single();
        let mut cluster = cluster(3, 0, &space, HASTY, canary);
        let (homes, others) = places(&cluster, &space, "k");
        let mut keys = (0..).map(|number| format!("k{number}"));
        let key = keys.find(|key| places(&cluster, &space, key).0 == homes).expect("there is one");
        cluster.cut_off(others[0]);
        cluster.run_for(NOTICED_MS);
        does(&mut cluster, Deed::Put, ask(others[0], &space, 1));
        does(&mut cluster, Deed::Delete, Ask { key, ..ask(homes[0], &space, 1) });
        cluster.run_for(LONG_MS);
        let read = does(&mut cluster, Deed::Get, ask(others[0], &space, 1));
        assert_eq!(read.values().len() == 1, canary.is_none(), "on the side of the fallback: {read}");

        cluster.rejoin(others[0]);
        step_until(&mut cluster, "the end of the hints", 20_000, |cluster| cluster.hints() == 0);
        let read = does(&mut cluster, Deed::Get, ask(homes[0], &space, 1));
        assert_eq!(read.values().len() == 1, canary.is_none(), "at home: {read}");
    }
}

#[test]
fn f04_a_purge_waits_for_an_absent_fallback_and_names_it() {
    apart!();
    let space = space("sloppy", true);
    let mut cluster = cluster(4, 0, &space, HASTY, None);
    let (homes, others) = places(&cluster, &space, "k");
    cluster.cut_off(homes[2]);
    cluster.run_for(NOTICED_MS);
    does(&mut cluster, Deed::Put, ask(homes[0], &space, 3));
    assert_eq!(only_copies(&cluster, others[0]), 1);
    cluster.crash(others[0], 1, true);
    cluster.rejoin(homes[2]);
    cluster.run_for(NOTICED_MS);
    does(&mut cluster, Deed::Delete, ask(homes[0], &space, 3));
    cluster.run_for(LONG_MS);
    assert_eq!(dead(&cluster).len(), 3);
    let leader = cluster.hosts[homes[0]].service().expect("it runs");
    let waits_for = leader.coordinator.metrics.workers.status(Work::Tombstones).waits_for;
    assert_eq!(waits_for, [cluster.hosts[others[0]].id].into());

    cluster.bounce(others[0]);
    until_purged(&mut cluster);
    assert_eq!((records(&cluster), cluster.hints()), (vec![0; 4], 0));
}

#[test]
fn a_member_that_has_just_restarted_is_named_as_long_as_the_purge_waits_for_it() {
    apart!();
    let space = space("sloppy", true);
    let mut cluster = cluster(4, 0, &space, HASTY, None);
    let (homes, others) = places(&cluster, &space, "k");
    cluster.crash(others[0], 1, true);
    does(&mut cluster, Deed::Delete, ask(homes[0], &space, 3));
    cluster.run_for(LONG_MS);
    cluster.bounce(others[0]);
    let restarted = cluster.hosts[others[0]].id;
    step_until(&mut cluster, "the report that frees the purge", 20_000, |cluster| {
        let leader = cluster.hosts[homes[0]].service().expect("it runs");
        !leader.coordinator.metrics.workers.status(Work::Tombstones).waits_for.contains(&restarted)
    });
    let report = cluster.hosts[others[0]].service().expect("it runs").coordinator.hints.answer().report;
    assert!(report.is_some_and(|report| report.newest < report.gone_below), "{report:?}");
}

#[test]
fn a_node_that_leaves_takes_no_only_copy() {
    apart!();
    let space = single();
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    let (homes, others) = places(&cluster, &space, "k");
    let (leaver, stayer) = (others[0], others[1]);
    replace(&mut cluster, stayer, leaver);
    // Without the new node the change can't end.
    cluster.cut_off(3);
    cluster.crash(homes[0], 1, true);
    cluster.run_for(NOTICED_MS);
    assert!(!is_over(&cluster) && !tries(&mut cluster, Deed::Put, ask(leaver, &space, 1)));
    does(&mut cluster, Deed::Put, ask(stayer, &space, 1));
    assert_eq!([leaver, stayer].map(|node| only_copies(&cluster, node)), [0, 1]);
}

/// The node keeps running with its links, but nobody asks it for reports any more.
#[test]
fn f04_a_fallback_that_has_left_the_cluster_brings_no_deleted_key_back() {
    apart!();
    let space = single();
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    let (homes, others) = places(&cluster, &space, "k");
    put_beside_full_home(&mut cluster, &space, homes[0], others[0]);
    does(&mut cluster, Deed::Delete, ask(homes[0], &space, 1));
    replace(&mut cluster, others[1], others[0]);
    step_until(&mut cluster, "the end of the change", 60_000, is_over);
    until_purged(&mut cluster);
    assert_eq!(only_copies(&cluster, others[0]), 1);
    set_full(&cluster, homes[0], false);
    cluster.run_for(NOTICED_MS);
    assert_eq!(records(&cluster), [0; 4]);
}

/// The new owner may have compared its copy with the old one before the hint came, and the old one hands on only young versions.
#[test]
fn a_fallback_keeps_its_hint_while_the_replica_that_has_it_gives_the_key_away() {
    apart!();
    let space = single();
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    let (homes, others) = places(&cluster, &space, "k");
    let (home, fallback) = (homes[0], others[0]);
    put_beside_full_home(&mut cluster, &space, home, fallback);
    replace(&mut cluster, others[1], home);
    let is_joint = |cluster: &Cluster| {
        let map = cluster.hosts[fallback].service().expect("it runs").maps.current();
        let partition = map.partitions.of(Position::of(&space.name, b"k"));
        let replicas = map.replicas(map.keyspace(&space.name).expect("it exists"), partition);
        replicas.is_some_and(|replicas| replicas.second.is_some())
    };
    step_until(&mut cluster, "the joint phase", 30_000, is_joint);
    // Without the new owner the joint phase lasts for a while.
    cluster.cut_off(3);
    set_full(&cluster, home, false);
    step_until(&mut cluster, "the delivery", 3_000, |cluster| records(cluster)[home] == 1);
    cluster.run_for(100);
    assert!(is_joint(&cluster));
    assert_eq!(only_copies(&cluster, fallback), 1);

    cluster.rejoin(3);
    step_until(&mut cluster, "the end", 60_000, |cluster| is_over(cluster) && cluster.hints() == 0);
    assert_eq!(does(&mut cluster, Deed::Get, ask(fallback, &space, 1)).values().len(), 1);
}
