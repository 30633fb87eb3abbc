//! Nodes lose ranges of records, as with a damaged block, and heal them. Neither hints nor anti-entropy help, unless a test says so.

use std::time::Duration;

use quoral::effort::ci_effort;
use quoral::replica::lost::{all_records, scan_around};
use quoral::replica::stored::LoadError;
use quoral::ring::transition::plans::StagedChange;
use quoral::storage::span::Span;
use quoral::storage::upkeep::Upkeep as _;
use quoral::storage::{Batch, KeyValue, Storage as _};
use quoral::types::key::Position;
use quoral::types::policy::Conflicts;

use crate::cas::scenario::purging;
use crate::check::state::{g7_converges, holding};
use crate::client::{Ask, Client, Deed, Part};
use crate::cluster::{Cluster, Setup, Weather};
use crate::history::Outcome;
use crate::owners::{commit, is_over, member};
use crate::script::Request::{BlindPut, Delete, Get, Put};
use crate::script::Role::{A, B, C};
use crate::script::Step::{Done, Found, LoseDisk, Refused, Start, Stop, Wait};
use crate::script::{Role, Stage, World, seeds};

fn records(cluster: &Cluster, node: usize) -> Vec<KeyValue> {
    let mut found = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        true
    };
    scan_around(&*cluster.hosts[node].storage, &all_records(), visit).unwrap();
    found
}

fn until(cluster: &mut Cluster, what: &str, is_reached: impl Fn(&Cluster) -> bool) {
    let end = cluster.now_ms() + 60_000;
    while !is_reached(cluster) {
        assert!(cluster.now_ms() < end, "seed {}: waited in vain for {what}", cluster.setup.seed);
        cluster.run_for(50);
    }
}

pub fn until_healed(cluster: &mut Cluster) {
    until(cluster, "the healing", |cluster| cluster.hosts.iter().all(|host| host.storage.lost().is_empty()));
}

/// Waits until the Merkle trees of three nodes are whole and equal, and count this many records.
fn until_trees_have(cluster: &mut Cluster, items: u64) {
    until(cluster, "equal trees", |cluster| {
        let roots = [0, 1, 2].map(|node| {
            cluster.hosts[node].service()?.coordinator.committer.with_forest(|forest| {
                let mut roots = forest
                    .tree_ids()
                    .into_iter()
                    .map(|tree| forest.root(tree))
                    .collect::<Option<Vec<_>>>()?;
                roots.retain(|(_, items)| *items > 0);
                (forest.health().items == items).then_some(roots)
            })
        });
        roots.iter().all(|of_node| of_node.is_some() && *of_node == roots[0])
    });
}

fn lose(stage: &Stage, role: Role, older: Vec<KeyValue>) {
    stage.cluster.hosts[stage.node(role)].storage.lose(&all_records(), older);
}

fn play(world: World, script: impl Fn(&mut Stage)) {
    for seed in seeds() {
        let mut stage = Stage::new(world, seed, None);
        script(&mut stage);
        let wrong = stage.finish();
        assert!(wrong.is_empty(), "seed {seed}: {wrong:?}");
    }
}

#[test]
fn a_range_waits_for_the_only_replica_with_the_last_write_and_shows_no_older_value() {
    apart!();
    for conflicts in [Conflicts::Lww, Conflicts::Siblings] {
        play(World { conflicts, ..World::NO_HINTS }, |stage| {
            stage.play(&[Done(Put(A, 3))]);
            let older = records(&stage.cluster, stage.node(A));
            stage.play(&[Stop(&[C]), Done(Put(A, 2)), Start(&[C]), Stop(&[B])]);
            lose(stage, A, older);
            stage.play(&[Wait(2_500), Refused(Get(C, 2)), Stop(&[A]), Start(&[A, B])]);
            until_healed(&mut stage.cluster);
            stage.play(&[Stop(&[B]), Done(Get(C, 2)), Found(1), Done(BlindPut(A, 2)), Done(Get(C, 2))]);
            stage.play(&[Found(if conflicts == Conflicts::Lww { 1 } else { 2 })]);
        });
    }
}

#[test]
fn a_purged_key_does_not_come_back() {
    apart!();
    play(World { upkeep: purging(0), ..World::LWW }, |stage| {
        stage.play(&[Done(Put(A, 3))]);
        let older = records(&stage.cluster, stage.node(A));
        stage.play(&[Done(Delete(A, 3))]);
        until_trees_have(&mut stage.cluster, 0);
        lose(stage, A, older);
        until_healed(&mut stage.cluster);
        stage.play(&[Done(Get(A, 3)), Found(0)]);
    });
}

#[test]
fn a_refill_and_a_lost_range_do_not_wait_for_each_other() {
    apart!();
    play(World::NO_HINTS, |stage| {
        stage.play(&[Done(Put(A, 3)), Stop(&[A, C]), LoseDisk(C)]);
        // After its crash A must rebuild the tree, so C can't compare with it before the range is healed.
        lose(stage, A, Vec::new());
        stage.play(&[Start(&[A, C])]);
        until_healed(&mut stage.cluster);
        until_trees_have(&mut stage.cluster, 1);
    });
}

#[test]
fn a_key_that_is_gone_without_a_trace_leaves_the_tree_and_the_stamp_cache() {
    apart!();
    let mut stage = Stage::new(World::NO_HINTS, 0, None);
    stage.play(&[Stop(&[B, C]), Done(Put(A, 1)), Start(&[B, C])]);
    lose(&stage, A, Vec::new());
    until_healed(&mut stage.cluster);
    until_trees_have(&mut stage.cluster, 0);
    stage.play(&[Done(Put(A, 3))]);
    until_trees_have(&mut stage.cluster, 1);
}

/// Three nodes with this many records in each of the first partitions, on average.
fn filled(count: usize, partitions: u16) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: true, tick_ms: 5 };
    let mut cluster =
        Cluster::new(Setup { upkeep: World::NO_HINTS.upkeep, ..Setup::plain(1, &[0, 0, 0], weather) });
    cluster.until_ready(10_000);
    cluster.run_for(500);
    let space = cluster.setup.spaces[0].clone();
    let is_wanted = |key: &String| {
        cluster.first_map.partitions.of(Position::of(&space.name, key.as_bytes())).0 < partitions
    };
    let part = |key| Part {
        ask: Ask { node: 0, space: space.clone(), key, timeout_ms: 5_000, level: Some(3) },
        deed: Deed::Put,
    };
    let keys = (0..).map(|number| format!("k{number}")).filter(is_wanted);
    let parts = Vec::from_iter(keys.take(count * usize::from(partitions)).map(part));
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.client("writer", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
        for parts in parts.chunks(200) {
            client.batch(parts).await;
        }
    });
    cluster.run_clients();
    cluster
}

const SLOW_SYNC: Duration = Duration::from_secs(2);

/// A copy of the third put counts already, and is damaged while the put is still on its way to other replicas. The node 0 is the
/// coordinator. Returns the number of the put that a get with `r = 1` finds on the damaged node after the healing.
fn read_after_healing(damaged: usize, damage: &'static str, w: u8, slow_down: impl Fn(&mut Cluster)) -> u64 {
    let mut cluster = filled(0, 1);
    let space = cluster.setup.spaces[0].clone();
    let request = |cluster: &mut Cluster, key: &str, level, is_get| {
        let ask = Ask {
            node: if is_get { damaged } else { 0 },
            space: space.clone(),
            key: key.into(),
            timeout_ms: 10_000,
            level: Some(level),
        };
        let (names, recorder) = (cluster.node_names(), cluster.recorder.clone());
        cluster.client(&format!("client{}", cluster.names.len()), async move {
            let mut client = Client::new(0, &names, Duration::from_millis(100), recorder.clone());
            let is_done = if is_get { client.get(&ask).await } else { client.put(&ask).await };
            assert!(is_done, "{damage} of node {damaged}: {:?}", recorder.ops());
        });
        cluster.run_for(100);
    };
    request(&mut cluster, "k", 3, false);
    let (key, first) = records(&cluster, 0).remove(0);
    slow_down(&mut cluster);
    request(&mut cluster, "keeps the slow disks busy", 1, false);
    request(&mut cluster, "k", w, false);
    // The put may first need the consent of a slow replica.
    while records(&cluster, damaged).contains(&(key.clone(), first.clone())) {
        request(&mut cluster, "keeps the slow disks busy", 1, false);
    }
    let host = &cluster.hosts[damaged];
    let committer = host.service().unwrap().coordinator.committer.clone();
    if damage == "range" {
        host.storage.lose(&Span::through(&key, &key), Vec::new());
    } else {
        let mut junk = Batch::new();
        junk.put(key.clone(), "junk");
        host.storage.write(&junk).unwrap();
        committer.suspect(&key, &LoadError::Damaged(String::new()));
    }
    cluster.run_clients();
    until_healed(&mut cluster);
    until(&mut cluster, "the record", |_| committer.waiting().is_empty());
    request(&mut cluster, "k", 1, true);
    cluster.run_clients();
    let get = cluster.recorder.ops().pop().unwrap();
    let Outcome::Read(values, _) = &get.outcome else { panic!("{get}") };
    values[0].0
}

#[test]
fn a_copy_that_counts_for_an_open_put_is_not_healed_to_an_older_version() {
    apart!();
    let read = [(0, "record"), (0, "range"), (1, "record"), (1, "range")].map(|(damaged, damage)| {
        read_after_healing(damaged, damage, 3, |cluster| {
            cluster.hosts[damaged + 1..].iter().for_each(|host| host.storage.set_sync_takes(SLOW_SYNC));
        })
    });
    assert_eq!(read, [3; 4], "a get with r = 1 misses the third put, which had w = 3");
}

/// The put succeeds without the coordinator's own copy, and reaches n3 only after n3 could have answered the healing.
#[test]
fn healing_reads_from_no_replica_before_the_puts_of_all_have_ended() {
    apart!();
    for damage in ["record", "range"].into_iter().take(ci_effort(1, 2)) {
        let read = read_after_healing(1, damage, 2, |cluster| {
            cluster.hosts[0].storage.set_sync_takes(2 * SLOW_SYNC);
            cluster.sim.set_link_latency("n1", "n3", Duration::from_millis(400));
        });
        assert_eq!(read, 3, "{damage}: a get with r = 1 misses a put that its node has acknowledged");
    }
}

#[test]
fn overlapping_ranges_of_all_replicas_are_healed_page_by_page() {
    apart!();
    let mut cluster = filled(1_300, 1);
    let before = holding(&*cluster.hosts[0].storage);
    let all = records(&cluster, 0);
    for (node, first, last) in
        [(0, 10, 1_250), (0, 1_200, 1_260), (1, 1_100, 1_280), (2, 1_261, 1_299), (2, 0, 20)]
    {
        cluster.hosts[node].storage.lose(&Span::through(&all[first].0, &all[last].0), all[1_150..].to_vec());
    }
    until_healed(&mut cluster);
    assert!(cluster.hosts.iter().all(|host| holding(&*host.storage) == before));
    until_trees_have(&mut cluster, 1_300);
}

#[test]
fn a_key_that_all_have_lost_stays_an_error_and_holds_up_nothing_else() {
    apart!();
    let mut cluster = filled(20, 4);
    let first = records(&cluster, 0).remove(0).0;
    let hole = Span::through(&first, &first);
    for (host, span) in cluster.hosts.iter().zip([&all_records(), &hole, &hole]) {
        host.storage.lose(span, Vec::new());
    }
    until(&mut cluster, "all but one key and its region", |cluster| {
        let node = cluster.hosts[0].service().unwrap();
        let scrub = &node.coordinator.metrics.scrub;
        let health = node.coordinator.committer.with_forest(|forest| forest.health());
        scrub.ranges_without_copy.get() == 1
            && scrub.passes.get() > 0
            && health.in_rebuild == 1
            && health.is_stalled
    });
    assert_eq!(Vec::from_iter(cluster.hosts[0].storage.lost().into_iter().map(|range| range.span)), [hole]);
    assert_eq!(records(&cluster, 0).len(), 79);
}

#[test]
fn a_dead_node_is_replaced_although_a_source_and_the_new_copy_lose_records() {
    apart!();
    let mut cluster = filled(20, 4);
    let before = holding(&*cluster.hosts[0].storage);
    cluster.crash(2, Cluster::LOSES_ALL, false);
    cluster.hosts[1].storage.lose(&all_records(), Vec::new());
    let replace = StagedChange::Replace { old: cluster.hosts[2].id, new: member(3).id };
    let map = commit(&mut cluster, &[StagedChange::Add(member(3)), replace], 1);
    let new = cluster.add_node(&map);
    until(&mut cluster, "the first page", |cluster| !records(cluster, new).is_empty());
    cluster.hosts[new].storage.lose(&all_records(), Vec::new());
    until(&mut cluster, "the end of the change", is_over);
    until_healed(&mut cluster);
    assert!([1, new].iter().all(|node| holding(&*cluster.hosts[*node].storage) == before));
}

#[test]
fn a_copy_that_is_handed_on_loses_its_range_and_is_deleted() {
    apart!();
    let mut cluster = filled(5, 16);
    let map = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    cluster.add_node(&map);
    let outdated = |cluster: &Cluster| {
        cluster.hosts[0].service().unwrap().coordinator.committer.with_copies(|copies| copies.outdated())
    };
    while outdated(&cluster) == 0 {
        assert!(cluster.now_ms() < 60_000, "the node gives no partition away");
        cluster.step();
    }
    cluster.hosts[0].storage.lose(&all_records(), records(&cluster, 0));
    until_healed(&mut cluster);
    until(&mut cluster, "each record on just its owners", |cluster| {
        let holdings = Vec::from_iter(cluster.hosts.iter().map(|host| (host.id, holding(&*host.storage))));
        is_over(cluster)
            && outdated(cluster) == 0
            && g7_converges(&cluster.newest_map(), &holdings).is_empty()
    });
    assert_eq!((0..4).map(|node| records(&cluster, node).len()).sum::<usize>(), 3 * 80);
}
