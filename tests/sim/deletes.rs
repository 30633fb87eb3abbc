//! Scenarios in which deleted and expired data must stay deleted. They repeat known failures of other
//! databases (`tests/README.md`), and failures that this one once had.

mod hint_age;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::effort::effort;
use quoral::hinted::queue::{Book, Limits};
use quoral::node::store::job::{Incoming, Job, Origin};
use quoral::replica::{last_purge, stored};
use quoral::ring::layout::Member;
use quoral::ring::preflist::homes;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::storage::{Storage, schema};
use quoral::telemetry::workers::Work;
use quoral::tombstone::dead_index::DeadPage;
use quoral::types::ids::{MapVersion, Nonce};
use quoral::types::key::{Key, Position};
use quoral::types::limits::LATE_RECORDS;
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;
use quoral::version::cas::receipts::Receipts;
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;

use crate::canaries::has_canaries;
use crate::check::state::{g5_purged, holding};
use crate::check::{Finding, check_with, g5_expired_stays_expired};
use crate::client::{Ask, Client};
use crate::clock::EPOCH_MS;
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::{Op, Space};
use crate::owners::{is_over, member, step_until};
use crate::upkeep::{BRIEF, Purge, Upkeep};

/// Tombstones are purged after about six seconds.
pub const HASTY: Upkeep = Upkeep {
    interval_ms: 300,
    read_repair: true,
    window_ms: Some(600),
    purge: Some(Purge { grace_ms: 2_000, age_ms: 800 }),
    rate_bytes: None,
};

pub fn cluster(
    nodes: usize,
    offsets: u64,
    space: &Arc<Space>,
    upkeep: Upkeep,
    canary: Option<Canary>,
) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
    let offsets: Vec<u64> = (0..nodes as u64).map(|node| node % 2 * offsets).collect();
    let plain = Setup::plain(7, &offsets, weather);
    let spaces = vec![plain.spaces[0].clone(), space.clone()];
    let mut cluster = Cluster::new(Setup { spaces, upkeep, canary, ..plain });
    cluster.until_ready(10_000);
    cluster
}

/// A keyspace with three replicas.
pub fn space(name: &str, sloppy: bool) -> Arc<Space> {
    Arc::new(Space { name: name.into(), sloppy, ..default_space(3) })
}

/// The indexes of a key's home replicas, in order, and of the other nodes.
pub fn places(cluster: &Cluster, space: &Space, key: &str) -> (Vec<usize>, Vec<usize>) {
    let map = &cluster.first_map;
    let keyspace = map.keyspace(&space.name).expect("it is in the first map");
    let homes = homes(map, keyspace, map.partitions.of(Position::of(&space.name, key.as_bytes())));
    let index = |node| cluster.hosts.iter().position(|host| host.id == node).expect("a node");
    let homes: Vec<usize> = homes.into_iter().map(index).collect();
    let others = (0..cluster.hosts.len()).filter(|node| !homes.contains(node)).collect();
    (homes, others)
}

pub fn ask(node: usize, space: &Arc<Space>, level: u8) -> Ask {
    Ask { node, space: space.clone(), key: "k".into(), timeout_ms: 1_000, level: Some(level) }
}

/// What a request does.
#[derive(Clone, Copy, PartialEq)]
pub enum Deed {
    Put,
    Delete,
    Get,
}

/// Sends one request, which must succeed. Returns the operation.
pub fn does(cluster: &mut Cluster, deed: Deed, ask: Ask) -> Op {
    assert!(tries(cluster, deed, ask), "the request failed: {:?}", cluster.recorder.ops().pop());
    cluster.recorder.ops().pop().expect("an operation was recorded")
}

/// Sends one request. Returns whether it succeeded.
pub fn tries(cluster: &mut Cluster, deed: Deed, ask: Ask) -> bool {
    let number = cluster.recorder.ops().len();
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let succeeded = Rc::new(Cell::new(false));
    let result = succeeded.clone();
    cluster.client(&format!("client{number}"), async move {
        let mut client = Client::new(number, &names, Duration::from_millis(500), recorder);
        let done = match deed {
            Deed::Put => client.put(&ask).await,
            Deed::Delete => client.delete(&ask).await,
            Deed::Get => client.get(&ask).await,
        };
        result.set(done);
    });
    cluster.run_clients();
    succeeded.get()
}

fn run(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms {
        cluster.step();
    }
}

/// All tombstones and expired values that are still stored, on any node.
pub fn dead(cluster: &Cluster) -> Vec<Finding> {
    let now = WallMs(EPOCH_MS + cluster.now_ms());
    cluster.hosts.iter().flat_map(|host| g5_purged(host.id, &*host.storage, now)).collect()
}

/// How many records each node stores.
pub fn records(cluster: &Cluster) -> Vec<usize> {
    cluster.hosts.iter().map(|host| holding(&*host.storage).len()).collect()
}

pub fn until_purged(cluster: &mut Cluster) {
    let until = cluster.now_ms() + 30_000;
    while !dead(cluster).is_empty() {
        assert!(cluster.now_ms() < until, "{:?}", dead(cluster));
        run(cluster, 100);
    }
}

/// No canary, and the given one if this build contains canaries.
pub fn with(canary: Canary) -> Vec<Option<Canary>> {
    if has_canaries() { vec![None, Some(canary)] } else { vec![None] }
}

/// A key is deleted on all home replicas (by `first` or afterwards), and its tombstone is purged. After that the request `then` is
/// sent, and a node comes back that has a hint with the request `first`.
fn hint_comes_late(first: Deed, then: Deed, canary: Option<Canary>) -> (Cluster, Arc<Space>) {
    let (mut cluster, space) = hint_outlives_purge(first, canary);
    let (homes, others) = places(&cluster, &space, "k");
    if then == Deed::Put {
        does(&mut cluster, Deed::Put, ask(homes[1], &space, 3));
    }
    cluster.bounce(others[0]);
    cluster.until_ready(20_000);
    run(&mut cluster, 8_000);
    (cluster, space)
}

/// The first half of [`hint_comes_late`]. The hint has a date, like one that a fallback has stored below level 15. It is put on the disk
/// of the stopped fallback after the purge, which would wait for that node.
fn hint_outlives_purge(first: Deed, canary: Option<Canary>) -> (Cluster, Arc<Space>) {
    let space = space("sloppy", true);
    let mut cluster = cluster(4, 0, &space, HASTY, canary);
    let (homes, others) = places(&cluster, &space, "k");
    let [fallback] = others[..] else { panic!("one of four nodes is no home replica") };
    does(&mut cluster, Deed::Put, ask(homes[0], &space, 3));
    if first == Deed::Delete {
        does(&mut cluster, Deed::Delete, ask(homes[0], &space, 3));
    }
    let storage = &*cluster.hosts[homes[0]].storage;
    let storage_key = holding(storage).into_keys().next().expect("it has the key");
    let record = stored::load(storage, &storage_key).expect("readable").expect("stored").record;
    if first == Deed::Put {
        does(&mut cluster, Deed::Delete, ask(homes[0], &space, 3));
    }
    until_purged(&mut cluster);
    assert_eq!(records(&cluster), [0; 4], "no node stores the key");
    let limits = Limits { window: Duration::MAX, target_bytes: 1_000, total_bytes: 1_000, disk_percent: 100 };
    cluster.crash(fallback, 1, true);
    let storage = &*cluster.hosts[fallback].storage;
    let (written, target) = (record.stamp().wall(), cluster.hosts[homes[2]].id);
    let mut book = Book::load(storage, limits).expect("readable");
    let hint = book.add(written, target, &storage_key, &codec::encode_record(&record), true);
    storage.write(&hint.expect("there is room").batch).expect("written");
    (cluster, space)
}

/// F03: a fallback delivers a tombstone that the home replicas have already purged. It must not delete a
/// write that came later.
#[test]
fn f03_a_tombstone_that_is_handed_on_late_kills_no_new_write() {
    apart!();
    let (mut cluster, space) = hint_comes_late(Deed::Delete, Deed::Put, None);
    let written = cluster.recorder.ops().len();
    for node in 0..4 {
        let read = does(&mut cluster, Deed::Get, ask(node, &space, 3));
        assert_eq!(read.values().len(), 1, "{read}");
    }
    assert_eq!((records(&cluster).iter().sum::<usize>(), cluster.hints()), (3, 0));
    assert_eq!(check_with(&cluster.recorder.ops()[..written], &HASTY), Vec::new());
}

/// F04: a write is kept as a hint until its key was deleted and the tombstone purged. No replica accepts it
/// then.
#[test]
fn f04_an_old_write_that_comes_after_the_purge_is_not_taken() {
    apart!();
    for canary in with(Canary::HintNeverTooOld) {
        let (mut cluster, space) = hint_comes_late(Deed::Put, Deed::Get, canary);
        let back: Vec<usize> =
            (0..4).map(|node| does(&mut cluster, Deed::Get, ask(node, &space, 3)).values().len()).collect();
        assert_eq!(back == [0; 4], canary.is_none(), "{canary:?}: {back:?}");
        assert_eq!(records(&cluster) == [0; 4], canary.is_none(), "{canary:?}");
    }
}

/// F04: the target of such a hint is replaced by a new node, which has never purged anything.
#[test]
fn f04_a_new_owner_takes_no_old_write_from_before_its_time() {
    apart!();
    for canary in with(Canary::NewCopyTakesOldHints) {
        let (mut cluster, space) = hint_outlives_purge(Deed::Put, canary);
        let (homes, others) = places(&cluster, &space, "k");
        let newcomer = Member { zone: format!("z{}", homes[2]), ..member(4) };
        let replace = StagedChange::Replace { old: cluster.hosts[homes[2]].id, new: newcomer.id };
        for change in [StagedChange::Add(newcomer), replace] {
            cluster.hosts[homes[0]].edit(ClusterEdit::Stage(change));
        }
        cluster.hosts[homes[0]].edit(ClusterEdit::Commit(1));
        step_until(&mut cluster, "the commit", 20_000, |cluster| cluster.newest_map().plans.change.is_some());
        let copying = cluster.newest_map();
        cluster.add_node(&copying);
        step_until(&mut cluster, "the end of the change", 60_000, is_over);
        cluster.crash(homes[2], 1, true);
        cluster.bounce(others[0]);
        step_until(&mut cluster, "the fallback's start", 20_000, |cluster| {
            cluster.hosts[others[0]].service().is_some()
        });
        step_until(&mut cluster, "the end of the hints", 60_000, |cluster| cluster.hints() == 0);
        assert_eq!(records(&cluster) == [0; 5], canary.is_none(), "{canary:?}");
    }
}

/// F06: a purged key stays deleted, whatever a power cut of all nodes has left of it on their disks.
#[test]
fn f06_a_power_cut_after_the_purge_brings_nothing_back() {
    apart!();
    for seed in 0..effort(1, 4) {
        let space = space("s", false);
        let mut cluster = cluster(3, 0, &space, HASTY, None);
        let (homes, _) = places(&cluster, &space, "k");
        does(&mut cluster, Deed::Put, ask(homes[0], &space, 3));
        does(&mut cluster, Deed::Delete, ask(homes[1], &space, 3));
        // Waits until the first replica has purged it. The others may be about to.
        while records(&cluster).iter().all(|count| *count == 1) {
            run(&mut cluster, 1);
        }
        (0..3).for_each(|node| cluster.crash(node, seed, true));
        (0..3).for_each(|node| cluster.bounce(node));
        cluster.until_ready(20_000);
        for node in 0..3 {
            assert_eq!(does(&mut cluster, Deed::Get, ask(node, &space, 2)).values(), [], "seed {seed}");
        }
        until_purged(&mut cluster);
        assert_eq!(records(&cluster), [0; 3], "seed {seed}");
        assert_eq!(check_with(&cluster.recorder.ops(), &HASTY), Vec::new());
    }
}

/// F08: a value expires on one replica before it expires on another. Repair does not treat this as a
/// difference, and the value is purged like a deleted one.
#[test]
fn f08_an_expired_value_is_no_difference_and_is_collected() {
    apart!();
    let space = space(BRIEF, false);
    let mut cluster = cluster(3, 200, &space, HASTY, None);
    let (homes, _) = places(&cluster, &space, "k");
    does(&mut cluster, Deed::Put, ask(homes[0], &space, 3));
    assert_eq!(records(&cluster), [1; 3]);
    until_purged(&mut cluster);
    // The value expired on some replicas before the others. No replica had a reason to send it.
    run(&mut cluster, 8_000);
    let mut compared = 0;
    let mut travelled = 0;
    for host in &cluster.hosts {
        let repair = &host.service().expect("it runs").coordinator.metrics.repair;
        compared += repair.compared.get();
        travelled += repair.sent.get() + repair.received.get();
    }
    assert!(compared > 0 && travelled == 0, "{travelled} records travelled, {compared} trees were compared");
    assert_eq!(records(&cluster), [0; 3]);
    for node in 0..3 {
        assert_eq!(does(&mut cluster, Deed::Get, ask(node, &space, 3)).values(), []);
    }
}

/// F08: a replica was away while a value lived, and repair brings the value after it has expired. It stays
/// expired there.
#[test]
fn f08_an_expired_value_that_repair_brings_is_not_revived() {
    apart!();
    for canary in with(Canary::ExpiryForgotten) {
        let space = space(BRIEF, false);
        let mut cluster = cluster(3, 200, &space, HASTY, canary);
        let (homes, _) = places(&cluster, &space, "k");
        cluster.isolate(homes[2]);
        run(&mut cluster, 2_500);
        does(&mut cluster, Deed::Put, ask(homes[0], &space, 2));
        run(&mut cluster, 2_500);
        cluster.rejoin(homes[2]);
        let mut brought = false;
        let mut back = 0;
        // A copy that has lost its expiry is never purged.
        let is_revived = |cluster: &Cluster| !g5_expired_stays_expired(&cluster.recorder.ops()).is_empty();
        while !is_revived(&cluster) && (!brought || !dead(&cluster).is_empty()) {
            assert!(cluster.now_ms() < 40_000, "it is neither brought nor purged: {:?}", records(&cluster));
            run(&mut cluster, 50);
            brought |= records(&cluster)[homes[2]] > 0;
            back += does(&mut cluster, Deed::Get, ask(homes[2], &space, 1)).values().len();
        }
        assert_eq!(back > 0, canary.is_some(), "{canary:?}: read {back} times");
        let read: Vec<Op> = cluster.recorder.ops();
        let found = g5_expired_stays_expired(&read);
        assert_eq!(found.is_empty(), canary.is_none(), "{canary:?}: {found:?}");
    }
}

/// F09: an acknowledged delete is on stable storage. After a power cut of all nodes the key is still deleted.
#[test]
fn f09_a_delete_survives_a_power_cut_of_all_nodes() {
    apart!();
    for canary in with(Canary::AckBeforeSync) {
        let mut back = 0;
        for seed in 0..4 {
            let space = space("s", false);
            let mut cluster = cluster(3, 0, &space, Upkeep::USUAL, canary);
            let (homes, _) = places(&cluster, &space, "k");
            does(&mut cluster, Deed::Put, ask(homes[0], &space, 3));
            run(&mut cluster, 1_000);
            cluster.hosts.iter().for_each(|host| host.storage.set_sync_takes(Duration::from_millis(300)));
            does(&mut cluster, Deed::Delete, ask(homes[0], &space, 2));
            (0..3).for_each(|node| cluster.crash(node, seed, true));
            (0..3).for_each(|node| {
                cluster.mend(node);
                cluster.bounce(node);
            });
            cluster.until_ready(20_000);
            back += does(&mut cluster, Deed::Get, ask(homes[1], &space, 2)).values().len();
        }
        assert_eq!(back > 0, canary.is_some(), "{canary:?}: back {back} times");
    }
}

/// F18: a replica without a record does not hide the record of another one, whichever node is asked and in
/// whatever order the replicas answer.
#[test]
fn f18_an_empty_replica_outvotes_no_full_one() {
    apart!();
    for canary in with(Canary::NotFoundWins) {
        let upkeep = Upkeep { window_ms: Some(0), read_repair: false, ..Upkeep::USUAL };
        let space = space("s", false);
        let mut cluster = cluster(3, 0, &space, upkeep, canary);
        let (homes, _) = places(&cluster, &space, "k");
        cluster.isolate(homes[2]);
        run(&mut cluster, 2_500);
        does(&mut cluster, Deed::Put, ask(homes[0], &space, 2));
        cluster.rejoin(homes[2]);
        run(&mut cluster, 2_500);
        assert_eq!(records(&cluster).iter().sum::<usize>(), 2, "one replica has no record");
        let mut lost = 0;
        for node in 0..3 {
            for level in [2, 3] {
                lost +=
                    usize::from(does(&mut cluster, Deed::Get, ask(node, &space, level)).values().is_empty());
            }
        }
        assert_eq!(lost > 0, canary.is_some(), "{canary:?}: not found {lost} times");
    }
}

/// How many entries each node has in its index of dead records.
fn listed(cluster: &Cluster) -> Vec<usize> {
    let count = |storage: &dyn Storage| {
        let page = DeadPage::read(storage, &[], WallMs(u64::MAX), &mut |_| Some(WallMs(u64::MAX)));
        page.expect("memory can be read").entries.values().map(Vec::len).sum()
    };
    cluster.hosts.iter().map(|host| count(&*host.storage)).collect()
}

/// Nothing is purged while a replica is away, and the backlog does not count as work that a leader could do. Afterwards nothing is
/// left of the keys, not even the entries of their renewals.
#[test]
fn a_backlog_waits_for_a_node_and_then_leaves_nothing_behind() {
    apart!();
    let space = space(BRIEF, false);
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    cluster.crash(2, 1, true);
    for _ in 0..3 {
        for key in 0..8 {
            does(&mut cluster, Deed::Put, Ask { key: format!("k{key}"), ..ask(0, &space, 2) });
        }
        run(&mut cluster, 600);
    }
    run(&mut cluster, 10_000);
    assert_eq!(records(&cluster), [8, 8, 0]);
    assert!(listed(&cluster)[0] > 8, "renewals have left entries: {:?}", listed(&cluster));
    let statuses = cluster.hosts[..2]
        .iter()
        .map(|host| host.service().expect("it runs").coordinator.metrics.workers.status(Work::Tombstones));
    let status = statuses.max_by_key(|status| status.backlog.oldest).expect("two nodes");
    assert_eq!(status.waits_for, [cluster.hosts[2].id].into());
    assert!(
        status.backlog.oldest > Duration::from_secs(1) && status.backlog.workable.is_zero(),
        "{status:?}"
    );

    cluster.bounce(2);
    step_until(&mut cluster, "an empty index", 30_000, |cluster| listed(cluster) == [0; 3]);
    assert_eq!(records(&cluster), [0; 3]);
}

/// Nobody reads the value, so the expiry must make its tombstone. The purge then needs no round of Paxos for it.
#[test]
fn a_cas_value_that_expires_is_purged_after_one_grace() {
    apart!();
    const GRACE_MS: u64 = 6_000;
    let space = Arc::new(Space { name: BRIEF.into(), conflicts: Conflicts::Cas, ..default_space(3) });
    let upkeep = Upkeep { purge: Some(Purge { grace_ms: GRACE_MS, age_ms: 800 }), ..HASTY };
    let mut cluster = cluster(3, 0, &space, upkeep, None);
    does(&mut cluster, Deed::Put, Ask { level: None, ..ask(0, &space, 2) });
    let has_value = |cluster: &Cluster| {
        cluster.hosts.iter().any(|host| {
            let value_of = |key: &Vec<u8>| stored::load(&*host.storage, key).ok().flatten();
            holding(&*host.storage).keys().filter_map(value_of).any(|found| found.record.has_value())
        })
    };
    step_until(&mut cluster, "the tombstone", GRACE_MS - 1_000, |cluster| !has_value(cluster));
    let before: Vec<_> = cluster.hosts.iter().map(|host| holding(&*host.storage)).collect();
    step_until(&mut cluster, "the purge", 2 * GRACE_MS, |cluster| {
        for (host, before) in cluster.hosts.iter().zip(&before) {
            let now = holding(&*host.storage);
            assert!(now.is_empty() || now == *before, "the tombstone was written again");
        }
        records(cluster) == [0; 3]
    });
}

/// Each tombstone of former owners needs a new version, which is late on all replicas. That must not keep the leader from going on.
#[test]
fn tombstones_of_former_owners_need_one_more_probation_however_many_they_are() {
    apart!();
    let space = Arc::new(Space { name: "cas".into(), conflicts: Conflicts::Cas, ..default_space(3) });
    let mut cluster = cluster(3, 0, &space, Upkeep { interval_ms: 0, ..HASTY }, None);
    run(&mut cluster, 4_000);
    let keyspace = cluster.first_map.keyspace("cas").expect("it is in the first map").id;
    let partition = cluster.first_map.partitions.of(Position::of("cas", b"k"));
    let record = Arc::new(Record::Cas(Arc::new(CasVersion {
        ballot: CasBallot { epoch: MapVersion(0), number: BallotNumber(1), process: Nonce(1), sequel: 0 },
        is_vote: false,
        register: Register { stamp: Stamp::at(WallMs(EPOCH_MS - 60_000)), ..Register::ABSENT },
        receipts: Receipts::default(),
    })));
    let count = 4 * LATE_RECORDS;
    for number in 0..count {
        let key = Key::new(&b"k"[..], number.to_be_bytes().to_vec()).expect("a valid key");
        for host in &cluster.hosts {
            let incoming = Incoming {
                storage_key: schema::record_key(partition, keyspace, &key),
                record: record.clone(),
                bytes: codec::encode_record(&record).into(),
                origin: Origin::Copy,
                old_hint: None,
                entry: None,
            };
            host.service()
                .expect("it runs")
                .coordinator
                .committer
                .submit(Job::Apply(incoming, Box::new(drop)));
        }
        if number % 256 == 0 {
            run(&mut cluster, 5);
        }
    }
    step_until(&mut cluster, "the purge", 9_000, |cluster| cluster.purged() == count as u64);
}

/// While all disks are full, deletes work and tombstones are purged, but puts fail. They work again when
/// there is room.
#[test]
fn full_disks_take_deletes_and_no_puts() {
    apart!();
    let space = space("wide", false);
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    does(&mut cluster, Deed::Put, ask(0, &space, 2));
    for host in &cluster.hosts {
        host.storage.set_capacity(Some(host.storage.disk_bytes() + 50_000));
        host.storage.set_reserve(100_000);
    }
    assert!(!tries(&mut cluster, Deed::Put, ask(1, &space, 2)), "a put needs room");
    does(&mut cluster, Deed::Get, ask(1, &space, 2));
    does(&mut cluster, Deed::Delete, ask(2, &space, 2));
    until_purged(&mut cluster);
    assert_eq!(records(&cluster), [0, 0, 0]);
    cluster.hosts.iter().for_each(|host| host.storage.set_reserve(0));
    // The nodes ask each other once a second whether they have room.
    run(&mut cluster, 1_100);
    does(&mut cluster, Deed::Put, ask(1, &space, 3));
}

/// If one of three disks is full, writes still work through every node.
#[test]
fn with_one_full_disk_the_others_take_the_puts() {
    apart!();
    let space = space("wide", false);
    let mut cluster = cluster(3, 0, &space, HASTY, None);
    let full = cluster.hosts[1].storage.clone();
    full.set_capacity(Some(full.disk_bytes() + 50_000));
    full.set_reserve(100_000);
    assert!(!tries(&mut cluster, Deed::Put, ask(0, &space, 3)), "the write needs all three replicas");
    for node in 0..3 {
        does(&mut cluster, Deed::Put, ask(node, &space, 2));
        does(&mut cluster, Deed::Get, ask(node, &space, 2));
    }
    full.set_capacity(None);
    run(&mut cluster, 10_000);
    assert_eq!(records(&cluster), [1, 1, 1], "the replica has got the writes that it missed");
}

/// The home replicas can't tell a write that has waited in the suspended machine from one that it forwards soon afterwards.
#[test]
fn f04_a_resumed_machine_forwards_no_write_that_may_be_old() {
    apart!();
    for conflicts in [Conflicts::Lww, Conflicts::Cas] {
        forward_after_a_suspension(Arc::new(Space { name: "strict".into(), conflicts, ..default_space(3) }));
    }
}

fn forward_after_a_suspension(space: Arc<Space>) {
    const AGE_MS: u64 = 5_000;
    let upkeep = Upkeep { purge: Some(Purge { grace_ms: 10_000, age_ms: AGE_MS }), ..HASTY };
    let mut cluster = cluster(4, 0, &space, upkeep, None);
    let (_, others) = places(&cluster, &space, "k");
    let resumed = others[0];
    let request = || Ask { level: None, ..ask(resumed, &space, 3) };
    does(&mut cluster, Deed::Put, request());
    let began = cluster.now_ms();
    *cluster.hosts[resumed].standstill.lock().unwrap() = began..began + 2 * AGE_MS;
    cluster.cut_off(resumed);
    run(&mut cluster, 2 * AGE_MS);
    cluster.heal();
    run(&mut cluster, 2_000);
    does(&mut cluster, Deed::Get, request());
    assert!(!tries(&mut cluster, Deed::Put, request()), "it may be from before");
    run(&mut cluster, AGE_MS);
    does(&mut cluster, Deed::Put, request());
}
