//! Nodes join and leave while clients read and write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quoral::proto::change_nodes_request::Change;
use quoral::proto::{self, cluster_client::ClusterClient};
use quoral::ring::layout::{ClusterMap, Member};
use quoral::ring::transition::plans::{Departure, StagedChange};
use quoral::ring::transition::quorum::Quorum;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::ids::{KeyspaceId, NodeId};

use crate::check::state::{g7_converges, holding};
use crate::check::{Finding, check};
use crate::client::{Ask, Client, Deed, Part};
use crate::cluster::{Cluster, Setup, Weather, mix};
use crate::history::{Op, Outcome, Space};
use crate::keyspaces::channel;
use crate::upkeep::Upkeep;

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
pub const KEYS: u64 = 40;
/// The number of keys that only one node has, and of clients that read them.
const LONE_KEYS: u64 = 2_000;
const READERS: u64 = 48;

pub fn member(index: u64) -> Member {
    Member {
        id: NodeId(index + 1),
        name: format!("n{}", index + 1),
        zone: format!("z{index}"),
        weight: 1,
        address: format!("n{}:7401", index + 1),
    }
}

/// Adds a client that reads and writes at these nodes until this time.
fn add_client(cluster: &mut Cluster, number: usize, nodes: &'static [usize], until_ms: u64) {
    add_client_while(cluster, number, nodes, 10, move |time| time < Duration::from_millis(until_ms));
}

/// Adds a client that reads and writes at these nodes while `goes_on` says so. That is told how long the client has run.
pub fn add_client_while(
    cluster: &mut Cluster,
    number: usize,
    nodes: &'static [usize],
    pause_ms: u64,
    goes_on: impl Fn(Duration) -> bool + 'static,
) {
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let spaces = cluster.setup.spaces.clone();
    let seed = cluster.setup.seed;
    cluster.client(&format!("client{number}"), async move {
        let mut client = Client::new(number, &names, Duration::from_millis(200), recorder);
        client.has_session(number % 2 == 1);
        let begin = tokio::time::Instant::now();
        for turn in 0.. {
            if !goes_on(begin.elapsed()) {
                return;
            }
            let draw = mix(seed, number as u64, turn);
            let space: Arc<_> = spaces[draw as usize % spaces.len()].clone();
            let ask = Ask {
                node: nodes[(draw >> 8) as usize % nodes.len()],
                space,
                key: format!("k{}", (draw >> 16) % KEYS),
                timeout_ms: 2_000,
                level: None,
            };
            match (draw >> 32) % 8 {
                0..4 => drop(client.put(&ask).await),
                4 => drop(client.delete(&ask).await),
                _ => drop(client.get(&ask).await),
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    });
}

pub fn step_until(cluster: &mut Cluster, what: &str, within_ms: u64, is_reached: impl Fn(&Cluster) -> bool) {
    let until = cluster.now_ms() + within_ms;
    while !is_reached(cluster) {
        assert!(
            cluster.now_ms() < until,
            "{what} is not reached; the map is {:?}",
            cluster.newest_map().plans
        );
        cluster.step();
    }
}

/// Makes a change of the cluster's nodes, and waits until it has begun.
pub fn commit(cluster: &mut Cluster, changes: &[StagedChange], id: u64) -> ClusterMap {
    for change in changes {
        cluster.hosts[0].edit(ClusterEdit::Stage(change.clone()));
    }
    cluster.hosts[0].edit(ClusterEdit::Commit(id));
    step_until(cluster, "the commit", 5_000, |cluster| cluster.newest_map().plans.change.is_some());
    cluster.newest_map()
}

pub fn is_over(cluster: &Cluster) -> bool {
    let map = cluster.newest_map();
    map.plans.change.is_none() && map.plans.staged.is_empty()
}

/// The requests that have failed.
fn failed(ops: &[Op]) -> Vec<String> {
    let is_failed =
        |op: &&Op| matches!(op.outcome, Outcome::Refused(_) | Outcome::Unknown(_) | Outcome::Late);
    let text = |op: &Op| format!("{:?} at {} ms, node {}: {:?}", op.action, op.ended_ms, op.node, op.outcome);
    ops.iter().filter(is_failed).map(text).collect()
}

/// The replicas of the members by the newest map that are not equal, and the records that a node has although it does
/// not own them.
fn differences(cluster: &Cluster) -> Vec<Finding> {
    let map = cluster.newest_map();
    let members = cluster.hosts.iter().filter(|host| map.member(host.id).is_some());
    let nodes: Vec<_> = members.map(|host| (host.id, holding(&*host.storage))).collect();
    g7_converges(&map, &nodes)
}

/// Waits until all replicas are equal, which must happen within this time.
fn converge(cluster: &mut Cluster, within_ms: u64) {
    let until = cluster.now_ms() + within_ms;
    while !differences(cluster).is_empty() && cluster.now_ms() < until {
        cluster.step();
    }
    assert_eq!(differences(cluster), [], "seed {}", cluster.setup.seed);
}

#[test]
#[ignore = "long: ./check full runs it"]
fn a_node_joins_and_another_one_leaves_under_load() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    for number in 0..4 {
        add_client(&mut cluster, number, &[0, 2], 25_000);
    }
    let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    cluster.add_node(&copying);
    step_until(&mut cluster, "the end of the join", 20_000, is_over);
    assert_eq!(cluster.newest_map().layout.members.len(), 4);
    commit(&mut cluster, &[StagedChange::Leave(NodeId(2), Departure::Leaves)], 2);
    step_until(&mut cluster, "the end of the departure", 20_000, is_over);
    assert_eq!(cluster.newest_map().member(NodeId(2)), None);
    assert_eq!(holding(&*cluster.hosts[1].storage).len(), 0, "the former member has handed on everything");
    cluster.run_clients();
    converge(&mut cluster, 10_000);
    let ops = cluster.recorder.ops();
    assert!(ops.len() > 1_000, "only {} requests", ops.len());
    assert_eq!(failed(&ops), Vec::<String>::new());
    assert_eq!(check(&ops), []);
}

/// Only one replica has the records, so each read must write one back. While a node joins, many of these write-backs meet
/// new owners. Then the read begins again, and the client does not notice it.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_write_back_that_meets_new_owners_fails_no_read() {
    apart!();
    let alone = 2;
    // The nodes learn of a new map at different times.
    let slow = Weather { latency_min: 5, latency_max: 40, ..WEATHER };
    // Nothing else brings the other replicas these records.
    let upkeep = Upkeep { interval_ms: 0, window_ms: Some(0), ..Upkeep::USUAL };
    let mut cluster = Cluster::new(Setup { upkeep, ..Setup::plain(2, &[0, 0, 0], slow) });
    cluster.until_ready(10_000);
    let space = cluster.setup.spaces[0].clone();
    let ask = move |node: usize, key: u64, level: u8| Ask {
        node,
        space: space.clone(),
        key: format!("k{key}"),
        timeout_ms: 2_000,
        level: Some(level),
    };
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.cut_off(alone);
    let write = ask.clone();
    cluster.client("writer", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(200), recorder);
        let keys: Vec<u64> = (0..LONE_KEYS).collect();
        for keys in keys.chunks(100) {
            let part = |key: &u64| Part { ask: write(alone, *key, 1), deed: Deed::Put };
            client.batch(&keys.iter().map(part).collect::<Vec<_>>()).await;
        }
    });
    cluster.run_clients();
    cluster.heal();
    step_for(&mut cluster, 2_000);
    let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    for reader in 0..READERS {
        let names = cluster.node_names();
        let recorder = cluster.recorder.clone();
        let read = ask.clone();
        cluster.client(&format!("reader{reader}"), async move {
            let mut client = Client::new(1 + reader as usize, &names, Duration::from_millis(200), recorder);
            for key in (reader..LONE_KEYS).step_by(READERS as usize) {
                client.get(&read(key as usize / 7 % 3, key, 3)).await;
            }
        });
    }
    cluster.add_node(&copying);
    cluster.run_clients();
    step_until(&mut cluster, "the end of the join", 20_000, is_over);
    assert_eq!(failed(&cluster.recorder.ops()), Vec::<String>::new());
}

/// A node is cut off and takes writes that only it has. Meanwhile the owners change. When it is back, it follows the
/// newest map, and the new owners get these writes.
#[test]
fn f19_an_owner_that_slept_through_a_change_hands_on_what_only_it_has() {
    apart!();
    let asleep = 2;
    let mut cluster = Cluster::new(Setup::plain(2, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    cluster.cut_off(asleep);
    let space = cluster.setup.spaces[0].clone();
    let ask = move |node: usize, key: u64, level: u8| Ask {
        node,
        space: space.clone(),
        key: format!("alone{key}"),
        timeout_ms: 2_000,
        level: Some(level),
    };
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let write = ask.clone();
    cluster.client("writer", async move {
        let mut client = Client::new(8, &names, Duration::from_millis(200), recorder);
        for key in 0..KEYS {
            assert!(client.put(&write(asleep, key, 1)).await, "one replica is enough");
        }
    });
    cluster.run_clients();
    let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    cluster.add_node(&copying);
    cluster.cut_off(asleep);
    step_until(&mut cluster, "the end of the join", 30_000, is_over);
    cluster.heal();
    converge(&mut cluster, 30_000);
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.client("reader", async move {
        let mut client = Client::new(9, &names, Duration::from_millis(200), recorder);
        for key in 0..KEYS {
            client.get(&ask(0, key, 3)).await;
        }
    });
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    let is_found = |op: &&Op| matches!(&op.outcome, Outcome::Read(values, _) if !values.is_empty());
    assert_eq!(ops.iter().filter(is_found).count() as u64, KEYS, "{:?}", failed(&ops));
}

/// Nodes crash and are cut off, one at a time, until the change is over. A node that `leaves` does not crash: if it were
/// started after the change, the others would refuse it.
fn with_faults(cluster: &mut Cluster, seed: u64, what: &str, leaves: Option<NodeId>) {
    let until = cluster.now_ms() + 60_000;
    for turn in 0.. {
        if is_over(cluster) {
            return;
        }
        assert!(cluster.now_ms() < until, "{what} never ends: {:?}", cluster.newest_map().plans);
        let draw = mix(seed, 77, turn);
        let host = draw as usize % cluster.hosts.len();
        let (pause, length) = (200 + (draw >> 8) % 1_500, 100 + (draw >> 24) % 1_500);
        step_for(cluster, pause);
        let crashes = (draw >> 40).is_multiple_of(2) && leaves != Some(cluster.hosts[host].id);
        if crashes {
            cluster.crash(host, draw, (draw >> 41).is_multiple_of(2));
        } else {
            cluster.cut_off(host);
        }
        step_for(cluster, length);
        if crashes {
            cluster.bounce(host);
        }
        cluster.heal();
    }
}

fn step_for(cluster: &mut Cluster, ms: u64) {
    let until = cluster.now_ms() + ms;
    while cluster.now_ms() < until {
        cluster.step();
    }
}

/// A node joins and another one leaves, while nodes crash and are cut off. No acknowledged write is lost.
#[test]
#[ignore = "long: ./check full runs it"]
fn changes_of_the_owners_survive_faults() {
    apart!();
    for seed in seeds() {
        // A node can crash after a failed write and before it has kept hints for it. Then only anti-entropy makes the
        // replicas equal.
        let upkeep = Upkeep { interval_ms: 2_000, ..Upkeep::USUAL };
        let mut cluster = Cluster::new(Setup { upkeep, ..Setup::plain(seed, &[0, 0, 0], WEATHER) });
        cluster.until_ready(10_000);
        for number in 0..4 {
            add_client(&mut cluster, number, &[0, 1, 2], 20_000);
        }
        let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
        cluster.add_node(&copying);
        with_faults(&mut cluster, seed, "the join", None);
        step_for(&mut cluster, 3_000);
        let leaves = NodeId(2 + seed % 2);
        commit(&mut cluster, &[StagedChange::Leave(leaves, Departure::Leaves)], 2);
        with_faults(&mut cluster, seed + 1_000_000, "the departure", Some(leaves));
        cluster.run_clients();
        converge(&mut cluster, 60_000);
        let ops = cluster.recorder.ops();
        assert_eq!(check(&ops), [], "seed {seed}");
    }
}

/// How many seeds to try, and the first of them: `QUORAL_CHANGE_SEEDS` and `QUORAL_CHANGE_FIRST`.
fn seeds() -> std::ops::Range<u64> {
    let number =
        |name: &str, usual| std::env::var(name).map_or(usual, |text| text.parse().expect("a number"));
    let first = number("QUORAL_CHANGE_FIRST", 1);
    first..first + number("QUORAL_CHANGE_SEEDS", 1)
}

/// A node joins. Meanwhile one of the four nodes loses its disk and begins anew on an empty one. No acknowledged write is
/// lost.
#[test]
#[ignore = "long: ./check full runs it"]
fn a_disk_is_lost_in_the_middle_of_a_change() {
    apart!();
    for seed in seeds() {
        let mut cluster = Cluster::new(Setup::plain(seed, &[0, 0, 0], WEATHER));
        cluster.until_ready(10_000);
        for number in 0..4 {
            add_client(&mut cluster, number, &[0, 1, 2], 15_000);
        }
        step_for(&mut cluster, 2_000);
        let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
        cluster.add_node(&copying);
        let draw = mix(seed, 78, 0);
        step_for(&mut cluster, draw % 2_000);
        let host = (draw >> 16) as usize % 4;
        cluster.crash(host, draw, (draw >> 40).is_multiple_of(2));
        step_for(&mut cluster, (draw >> 20) % 1_000);
        cluster.lose_disk(host);
        cluster.bounce(host);
        let is_whole = |cluster: &Cluster| is_over(cluster) && cluster.refilled().is_empty();
        step_until(&mut cluster, "the end of the join", 120_000, is_whole);
        cluster.run_clients();
        converge(&mut cluster, 60_000);
        let ops = cluster.recorder.ops();
        assert_eq!(check(&ops), [], "seed {seed}");
    }
}

/// Asks a node for a change of the cluster's nodes, as `quoral cluster` does. Returns the error's text if it is refused.
async fn ask(node: String, change: Change, if_version: Option<u64>) -> Result<u64, String> {
    let mut cluster = ClusterClient::new(channel(&node));
    let request = proto::ChangeNodesRequest { if_version, change: Some(change) };
    let made = cluster.change_nodes(request).await;
    made.map(|plan| plan.into_inner().map_version).map_err(|status| status.message().to_owned())
}

/// A keyspace gets one replica, and then three again. No request fails, and nothing is lost.
#[test]
#[ignore = "long: ./check full runs it"]
fn the_number_of_replicas_changes_under_load() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(4, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    for number in 0..4 {
        add_client(&mut cluster, number, &[0, 1, 2], 20_000);
    }
    for (id, n, majority) in [(1, 1, 1), (2, 3, 2)] {
        let quorum = Quorum { n, r: majority, w: majority };
        commit(&mut cluster, &[StagedChange::Replicas(KeyspaceId(1), quorum)], id);
        step_until(&mut cluster, "the new number", 30_000, is_over);
    }
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert_eq!(failed(&ops), Vec::<String>::new());
    assert_eq!(check(&ops), []);
}

/// Messages are slow, so many puts begin under one number of replicas and end under another one. Each of them is answered with
/// the numbers under which it has ended.
#[test]
fn a_put_that_outlasts_a_change_of_the_number_of_replicas_succeeds() {
    apart!();
    let slow = Weather { latency_min: 5, latency_max: 80, tick_ms: 5, ..WEATHER };
    let mut cluster = Cluster::new(Setup::plain(4, &[0, 0, 0], slow));
    cluster.until_ready(10_000);
    let has_ended = Arc::new(AtomicBool::new(false));
    for number in 0..12 {
        let names = cluster.node_names();
        let recorder = cluster.recorder.clone();
        let has_ended = has_ended.clone();
        cluster.client(&format!("writer{number}"), async move {
            let mut kv = Client::new(number, &names, Duration::ZERO, recorder).kv_of(number % 3);
            for turn in (0..).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                let key = format!("k{number}-{turn}").into();
                let put = proto::PutRequest { key, session: Some(Default::default()), ..Default::default() };
                let done = kv.put(put).await.expect("a put").into_inner();
                assert!(done.acks >= done.w, "{done:?}");
            }
        });
    }
    for (id, n, majority) in [(1, 1, 1), (2, 3, 2)] {
        let quorum = Quorum { n, r: majority, w: majority };
        commit(&mut cluster, &[StagedChange::Replicas(KeyspaceId(1), quorum)], id);
        step_until(&mut cluster, "the new number", 60_000, is_over);
    }
    has_ended.store(true, Ordering::Relaxed);
    cluster.run_clients();
}

/// A keyspace is created and written to while a node joins. The change also moves this keyspace, and all writes are there.
#[test]
fn a_keyspace_that_is_created_while_a_node_joins_moves_too() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(5, &[0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    let space = Arc::new(Space { name: "late".into(), ..(*cluster.setup.spaces[0]).clone() });
    let ask = move |key: u64| Ask {
        node: 0,
        space: space.clone(),
        key: format!("k{key}"),
        timeout_ms: 2_000,
        level: None,
    };
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    let write = ask.clone();
    cluster.client("writer", async move {
        let request = proto::CreateKeyspaceRequest { name: "late".into(), ..Default::default() };
        let made = ClusterClient::new(channel(&names[0])).create_keyspace(request).await;
        made.expect("a keyspace can be created during a change");
        let mut client = Client::new(0, &names, Duration::from_millis(200), recorder);
        for key in 0..KEYS {
            assert!(client.put(&write(key)).await, "the present owners take the write");
        }
    });
    cluster.run_clients();
    let added = cluster.add_node(&copying);
    step_until(&mut cluster, "the end of the join", 30_000, is_over);
    assert!(!holding(&*cluster.hosts[added].storage).is_empty(), "the new node owns some of these keys");
    converge(&mut cluster, 10_000);
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.client("reader", async move {
        let mut client = Client::new(1, &names, Duration::from_millis(200), recorder);
        for key in 0..KEYS {
            client.get(&ask(key)).await;
        }
    });
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert_eq!(failed(&ops), Vec::<String>::new());
    assert_eq!(check(&ops), []);
}

/// Two operators have seen the same plan, and commit on two sides of a partition. One commit wins, and the other operator
/// is told.
#[test]
fn of_two_commits_on_two_sides_of_a_partition_one_wins() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(3, &[0, 0, 0, 0, 0], WEATHER));
    cluster.until_ready(10_000);
    let weight = |node: &str| Change::Weight(proto::NodeWeight { node: node.into(), weight: 2 });
    let (first, last) = (cluster.node_names()[0].clone(), cluster.node_names()[4].clone());
    let seen = Arc::new(AtomicU64::new(0));
    let staged = seen.clone();
    cluster.client("stager", async move {
        staged.store(ask(first, weight("n2"), None).await.expect("staged"), Ordering::Relaxed);
    });
    cluster.run_clients();
    let version = seen.load(Ordering::Relaxed);
    step_until(&mut cluster, "the plan", 5_000, |cluster| {
        cluster.maps().iter().all(|(_, map)| map.version.0 == version)
    });
    cluster.cut_off(3);
    cluster.cut_off(4);
    let first = cluster.node_names()[0].clone();
    let minority = last.clone();
    cluster.client("operators", async move {
        let refused = ask(minority, Change::Commit(2), Some(version)).await;
        assert!(refused.is_err(), "two of five nodes have decided a cluster map: {refused:?}");
        ask(first, Change::Commit(1), Some(version)).await.expect("three of five nodes decide");
    });
    cluster.run_clients();
    cluster.heal();
    cluster.client("late operator", async move {
        let refused = ask(last, Change::Commit(2), Some(version)).await.expect_err("the other plan has won");
        assert!(refused.contains("the plan is of cluster map"), "{refused}");
        assert!(refused.contains("staged changes were "), "{refused}");
    });
    cluster.run_clients();
    step_until(&mut cluster, "the end of the change", 30_000, is_over);
    assert_eq!(cluster.newest_map().member(NodeId(2)).map(|member| member.weight), Some(2));
}

/// A node that has moved may be the only one with the map that has its new address, if it could not pass that map on.
#[test]
fn a_map_is_fetched_from_a_node_whose_new_address_only_that_map_has() {
    apart!();
    let mut cluster = Cluster::new(Setup::plain(1, &[0, 0, 0], Weather { tick_ms: 5, ..WEATHER }));
    cluster.is_watched = false;
    cluster.until_ready(10_000);
    // The others would also try the address of a node that their bootstrap lists name.
    let copying = commit(&mut cluster, &[StagedChange::Add(member(3))], 1);
    cluster.add_node(&copying);
    step_until(&mut cluster, "the end of the join", 20_000, is_over);
    let operator = crate::operator::Operator::new(&mut cluster);
    let id = cluster.hosts[3].id;
    let adopt = |cluster: &mut Cluster, hosts: &[usize], address: &str| {
        let map = cluster.newest_map().with_address(id, address).expect("valid").expect("another address");
        for node in
            Vec::from_iter(hosts.iter().map(|host| cluster.hosts[*host].service().expect("it serves")))
        {
            let map = map.clone();
            operator.run(cluster, async move { node.maps.adopt(map).await.expect("it is stored") });
        }
    };
    adopt(&mut cluster, &[0, 1, 2, 3], "n4:7499");
    cluster.crash(3, 0, false);
    cluster.run_for(2_000);
    cluster.bounce(3);
    cluster.until_ready(10_000);
    adopt(&mut cluster, &[3], "n4:7401");
    step_until(&mut cluster, "a link to the node", 20_000, |cluster| {
        cluster.hosts[0].service().is_some_and(|node| node.coordinator.links.up(id).is_some())
    });
}
