//! Keyspaces that are created, changed and dropped while the network is cut.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use quoral::effort::{ci_effort, effort};
use quoral::proto::{self, cluster_client::ClusterClient};
use quoral::rpc::link;
use quoral::storage::{Storage as _, schema};
use quoral::types::ids::KeyspaceId;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::check::check;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::history::Space;
use crate::net::SimNetwork;

/// A connection to a node, for a client on a host of its own.
pub fn channel(node: &str) -> Channel {
    link::channel(Arc::new(SimNetwork::default()), &format!("{node}:7400")).expect("a valid address")
}

type Made = Result<proto::KeyspaceInfo, Status>;

/// The answers to several calls, each with the number of its call.
type Answers = std::rc::Rc<std::cell::RefCell<Vec<(usize, Made)>>>;

fn calm(seed: u64, nodes: usize) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 10, random_order: false, tick_ms: 1 };
    let mut cluster = Cluster::new(Setup::plain(seed, &vec![0; nodes], weather));
    cluster.until_ready(10_000);
    cluster
}

async fn create(node: String, name: &str, r: u32) -> Made {
    let request = proto::CreateKeyspaceRequest { name: name.into(), n: 3, r, w: 2, ..Default::default() };
    let answer = ClusterClient::new(channel(&node)).create_keyspace(request).await?;
    Ok(answer.into_inner().keyspace.expect("an answer has the keyspace"))
}

async fn update(node: String, request: proto::UpdateKeyspaceRequest) -> Made {
    let answer = ClusterClient::new(channel(&node)).update_keyspace(request).await?;
    Ok(answer.into_inner().keyspace.expect("an answer has the keyspace"))
}

async fn drop_it(node: String, name: &str) -> Made {
    let request = proto::DropKeyspaceRequest { name: name.into(), ..Default::default() };
    let answer = ClusterClient::new(channel(&node)).drop_keyspace(request).await?;
    Ok(answer.into_inner().keyspace.expect("an answer has the keyspace"))
}

/// Sends a call from a client of its own.
fn call(cluster: &mut Cluster, answers: &Answers, number: usize, work: impl Future<Output = Made> + 'static) {
    let answers = answers.clone();
    cluster.client(&format!("call{number}"), async move {
        let made = work.await;
        answers.borrow_mut().push((number, made));
    });
}

fn cut(cluster: &Cluster, one: &[usize], other: &[usize]) {
    for a in one {
        for b in other {
            cluster.sim.partition(cluster.hosts[*a].name.as_str(), cluster.hosts[*b].name.as_str());
        }
    }
}

fn run(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms {
        cluster.step();
    }
}

/// Waits until all nodes have the same cluster map, and returns it.
fn one_map(cluster: &mut Cluster) -> quoral::ring::layout::ClusterMap {
    for _ in 0..30_000 {
        let maps = cluster.maps();
        if maps.len() == cluster.hosts.len() && maps.iter().all(|(_, map)| *map == maps[0].1) {
            return maps[0].1.clone();
        }
        cluster.step();
    }
    panic!("the nodes have different maps: {:?}", cluster.maps());
}

/// F23: two clients create the same name at once, on two sides of a partition. One succeeds, and the other
/// gets an error.
#[test]
fn f23_of_two_creations_on_two_sides_one_wins() {
    apart!();
    let cuts = [(1, 3, vec![2]), (2, 3, vec![0]), (3, 5, vec![1, 3]), (4, 4, vec![0, 1])];
    for (seed, nodes, minority) in cuts.into_iter().take(effort(1, 4)) {
        let mut cluster = calm(seed, nodes);
        let majority: Vec<usize> = (0..nodes).filter(|node| !minority.contains(node)).collect();
        let names = cluster.node_names();
        cut(&cluster, &majority, &minority);
        let answers = Answers::default();
        for (number, node) in [majority[0], minority[0]].into_iter().enumerate() {
            let name = names[node].clone();
            call(&mut cluster, &answers, number, async move { create(name, "new", 1 + number as u32).await });
        }
        run(&mut cluster, 1_200);
        let won_early = answers.borrow().iter().any(|(number, made)| *number == 0 && made.is_ok());
        assert_eq!(won_early, 2 * majority.len() > nodes, "seed {seed}: {:?}", answers.borrow());
        assert!(answers.borrow().iter().all(|(number, _)| *number == 0), "the minority decides nothing");
        cluster.heal();
        cluster.run_clients();
        let answers = answers.borrow();
        let winners: Vec<_> = answers.iter().filter_map(|(_, made)| made.as_ref().ok()).collect();
        let losers: Vec<_> = answers.iter().filter_map(|(_, made)| made.as_ref().err()).collect();
        assert_eq!((winners.len(), losers.len()), (1, 1), "seed {seed}: {answers:?}");
        assert_eq!(losers[0].code(), Code::AlreadyExists, "seed {seed}: {losers:?}");
        let map = one_map(&mut cluster);
        let made = map.keyspace("new").expect("made");
        assert_eq!((made.id.0, u32::from(made.r)), (winners[0].id, winners[0].r), "seed {seed}");
    }
}

/// On one side of a partition a keyspace is dropped and created again. On the other side it is updated and
/// dropped. These changes are meant for the old keyspace, so they must fail and not affect the new one.
#[test]
fn a_change_of_a_dropped_keyspace_never_affects_its_successor() {
    apart!();
    let mut cluster = calm(5, 3);
    let names = cluster.node_names();
    let answers = Answers::default();
    let first = names[0].clone();
    call(&mut cluster, &answers, 0, async move { create(first, "k", 2).await });
    cluster.run_clients();
    one_map(&mut cluster);
    cut(&cluster, &[0, 1], &[2]);
    let away = |n: usize| names[n].clone();
    let wanted = |r, if_version| proto::UpdateKeyspaceRequest {
        name: "k".into(),
        r: Some(r),
        if_version,
        ..Default::default()
    };
    let far = away(2);
    call(&mut cluster, &answers, 1, async move { update(far, wanted(1, None)).await });
    let far = away(2);
    call(&mut cluster, &answers, 2, async move { drop_it(far, "k").await });
    let far = away(2);
    call(&mut cluster, &answers, 3, async move { update(far, wanted(3, Some(3))).await });
    let near = away(0);
    call(&mut cluster, &answers, 4, async move {
        drop_it(near.clone(), "k").await?;
        create(near, "k", 2).await
    });
    run(&mut cluster, 1_200);
    cluster.heal();
    cluster.run_clients();
    let mut answers = answers.borrow().clone();
    answers.sort_by_key(|(number, _)| *number);
    let [(_, Ok(old)), (_, Err(updated)), (_, Err(dropped)), (_, Err(versioned)), (_, Ok(new))] =
        &answers[..]
    else {
        panic!("{answers:?}")
    };
    assert!(new.id > old.id);
    for status in [updated, dropped, versioned] {
        assert_eq!(status.code(), Code::Aborted, "{status:?}");
    }
    let map = one_map(&mut cluster);
    let k = map.keyspace("k").expect("created again");
    assert_eq!((k.id.0, k.r), (new.id, 2));
}

#[test]
fn a_drop_that_names_an_id_leaves_a_newer_keyspace_alone() {
    apart!();
    let mut cluster = calm(7, 3);
    cluster.client("late", async {
        let drop_by_id = async |id| {
            let request = proto::DropKeyspaceRequest { name: "k".into(), if_version: None, if_id: Some(id) };
            ClusterClient::new(channel("n3")).drop_keyspace(request).await.map_err(|status| status.code())
        };
        let old = create("n1".into(), "k", 2).await.expect("created");
        drop_it("n1".into(), "k").await.expect("dropped");
        let new = create("n1".into(), "k", 2).await.expect("created again");
        assert_eq!(drop_by_id(old.id).await.err(), Some(Code::Aborted));
        assert_eq!(drop_by_id(new.id).await.err(), None);
    });
    cluster.run_clients();
}

/// Two of five nodes are cut off, and have two replicas of some keys. They would acknowledge puts that are
/// meant for a new keyspace with the same name.
#[test]
fn a_drop_waits_for_owners_that_could_serve_without_it() {
    apart!();
    let mut cluster = calm(7, 5);
    cut(&cluster, &[0, 1, 2], &[3, 4]);
    cluster.client("cut", async {
        for node in ["n1", "n2"] {
            let dropped = drop_it(node.into(), "carts").await.expect_err("it waits");
            assert_eq!(dropped.code(), Code::DeadlineExceeded, "{dropped:?}");
            assert!(dropped.message().contains("waits for n4, n5,"), "{dropped:?}");
        }
        let created = create("n3".into(), "carts", 2).await.expect_err("the name is not free");
        assert_eq!(created.code(), Code::Unavailable, "{created:?}");
        create("n3".into(), "other", 2).await.expect("other names are free");
    });
    cluster.run_clients();
    cluster.heal();
    let until = cluster.now_ms() + 20_000;
    while !one_map(&mut cluster).plans.notices.is_empty() {
        assert!(cluster.now_ms() < until, "the notice does not end");
        run(&mut cluster, 200);
    }
    cluster.client("healed", async {
        create("n4".into(), "carts", 2).await.expect("the name is free");
    });
    cluster.run_clients();
}

fn records_of(cluster: &Cluster, host: usize, keyspace: KeyspaceId) -> usize {
    let mut count = 0;
    let all = (Bound::Unbounded, Bound::Unbounded);
    let mut visit = |key: &[u8], _: &[u8]| {
        count += usize::from(schema::split_range(key).is_some_and(|(_, found)| found == keyspace));
        true
    };
    cluster.hosts[host].storage.scan(all.0, all.1, false, &mut visit).expect("readable");
    count
}

/// A node is down while a keyspace is dropped and created again. When it learns of this, it deletes the
/// records of the old keyspace, and accepts no hints for it. The other nodes delete theirs at once. The new
/// keyspace is empty on all nodes.
#[test]
fn a_node_that_missed_a_drop_deletes_its_records_too() {
    apart!();
    let mut cluster = calm(6, 3);
    let carts = cluster.setup.spaces[1].clone();
    let old = cluster.first_map.keyspace(&carts.name).expect("a keyspace from the start").id;
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let ask = |node: usize, space: &Arc<Space>, turn: usize| Ask {
        node,
        space: space.clone(),
        key: format!("k{turn}"),
        timeout_ms: 1_000,
        level: None,
    };
    let space = carts.clone();
    let clients = names.clone();
    cluster.client("before", async move {
        let mut client = Client::new(0, &clients, Duration::from_millis(500), recorder);
        for turn in 0..300 {
            assert!(client.put(&ask(turn % 3, &space, turn)).await);
        }
    });
    cluster.run_clients();
    run(&mut cluster, 500);
    assert!((0..3).all(|host| records_of(&cluster, host, old) == 300));
    cluster.crash(2, 1, true);
    let name = names[0].clone();
    let answers = Answers::default();
    let space = carts.clone();
    let clients = names.clone();
    let recorder = cluster.recorder.clone();
    cluster.client("hints", async move {
        let mut client = Client::new(1, &clients, Duration::from_millis(500), recorder);
        for turn in 300..320 {
            client.put(&ask(turn % 2, &space, turn)).await;
        }
    });
    cluster.run_clients();
    run(&mut cluster, 2_000);
    assert!(cluster.hints() > 0, "there are hints for the stopped node");
    call(&mut cluster, &answers, 0, async move {
        drop_it(name.clone(), "carts").await?;
        let request = proto::CreateKeyspaceRequest { name: "carts".into(), ..Default::default() };
        let made = ClusterClient::new(channel(&name)).create_keyspace(request).await?;
        Ok(made.into_inner().keyspace.expect("an answer has the keyspace"))
    });
    cluster.run_clients();
    let made = answers.borrow()[0].1.clone().expect("created again");
    run(&mut cluster, 5_000);
    for host in [0, 1] {
        assert_eq!(records_of(&cluster, host, old), 0, "n{} still has records", host + 1);
    }
    assert_eq!(cluster.hints(), 0, "hints of a dropped keyspace are deleted");
    assert!(records_of(&cluster, 2, old) > 0, "the stopped node still has the records");
    cluster.bounce(2);
    cluster.until_ready(20_000);
    one_map(&mut cluster);
    run(&mut cluster, 5_000);
    assert_eq!(records_of(&cluster, 2, old), 0, "n3 still has records");
    let found = std::rc::Rc::new(std::cell::Cell::new(usize::MAX));
    let told = found.clone();
    let clients = names.clone();
    cluster.client("after", async move {
        let mut found = 0;
        for node in &clients {
            for turn in (0..320).step_by(ci_effort(10, 1)) {
                let request = proto::GetRequest {
                    keyspace: "carts".into(),
                    key: format!("k{turn}").into(),
                    answers: Some(proto::get_request::Answers::R(3)),
                    ..Default::default()
                };
                let mut kv = proto::kv_client::KvClient::new(channel(node));
                found += usize::from(kv.get(request).await.expect("an answer").into_inner().found);
            }
        }
        told.set(found);
    });
    cluster.run_clients();
    assert_eq!(found.get(), 0, "the new keyspace is empty");
    let new = KeyspaceId(made.id);
    assert_eq!((0..3).map(|host| records_of(&cluster, host, new)).sum::<usize>(), 0);
    assert_eq!(check(&cluster.recorder.ops()), Vec::new(), "the operations before the drop are correct");
}

/// A keyspace is dropped while clients write to it through all nodes, and one node loses its power while it
/// deletes the records. In the end no disk has any record or hint of the keyspace.
#[test]
fn no_late_write_survives_a_drop() {
    apart!();
    for seed in 1..effort(2, 4) {
        let weather = Weather { latency_min: 1, latency_max: 10, random_order: true, tick_ms: 1 };
        let mut cluster = Cluster::new(Setup { sync_ms: 10, ..Setup::plain(seed, &[0; 3], weather) });
        cluster.until_ready(10_000);
        let carts = cluster.setup.spaces[1].clone();
        let old = cluster.first_map.keyspace(&carts.name).expect("a keyspace from the start").id;
        let names = cluster.node_names();
        let answers = Answers::default();
        for writer in 0..6_usize {
            let space = carts.clone();
            let clients = names.clone();
            let recorder = cluster.recorder.clone();
            cluster.client(&format!("writer{writer}"), async move {
                let mut client = Client::new(writer, &clients, Duration::from_millis(500), recorder);
                for turn in 0..150_usize {
                    let space = space.clone();
                    let key = format!("w{writer} {turn}");
                    client.put(&Ask { node: turn % 3, space, key, timeout_ms: 300, level: None }).await;
                }
            });
        }
        run(&mut cluster, 2_500);
        let before = records_of(&cluster, 1, old);
        assert!(before > 150, "seed {seed}: only {before} records");
        let name = names[0].clone();
        call(&mut cluster, &answers, 0, async move { drop_it(name, "carts").await });
        let is_midway = |cluster: &Cluster| records_of(cluster, 1, old) < before - 50;
        for _ in 0..10_000 {
            if is_midway(&cluster) {
                break;
            }
            cluster.step();
        }
        let left = records_of(&cluster, 1, old);
        assert!(is_midway(&cluster) && left > 0, "seed {seed}: {left} of {before} are left");
        cluster.crash(1, seed, true);
        run(&mut cluster, 1_000);
        cluster.bounce(1);
        cluster.run_clients();
        assert!(answers.borrow()[0].1.is_ok(), "seed {seed}: {:?}", answers.borrow());
        cluster.until_ready(20_000);
        one_map(&mut cluster);
        run(&mut cluster, 5_000);
        let left: Vec<usize> = (0..3).map(|host| records_of(&cluster, host, old)).collect();
        assert_eq!((left, cluster.hints()), (vec![0, 0, 0], 0), "seed {seed}, of {before}");
    }
}

/// The voter needs longer for a sync than the proposer waits after a decision.
#[test]
fn a_voter_with_a_slow_disk_votes_on_one_change_after_the_other() {
    apart!();
    let mut cluster = calm(1, 3);
    cluster.crash(2, 0, false);
    cluster.hosts[1].storage.set_sync_takes(Duration::from_millis(600));
    let node = cluster.hosts[0].name.clone();
    cluster.client("operator", async move {
        for name in ["one", "two", "three"] {
            create(node.clone(), name, 2).await.expect("a keyspace");
        }
    });
    cluster.run_clients();
}
