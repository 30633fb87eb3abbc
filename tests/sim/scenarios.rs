//! Scenarios that were written by hand, not drawn from a seed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::ring::preflist::homes;
use quoral::types::key::Position;

use crate::canaries::has_canaries;
use crate::check::check;
use crate::check::honest::g9_bounded;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::{Outcome, Space, digest};
use crate::nemesis::{Deed, NetFault, Plan};
use crate::swarm::{RECOVERY_MS, recover};

/// A client puts and gets on three hosts through a partition and its repair. Returns the trace.
fn through_a_partition(seed: u64) -> Vec<String> {
    let weather = Weather { latency_min: 1, latency_max: 20, random_order: false, tick_ms: 1 };
    let mut cluster = Cluster::new(Setup::plain(seed, &[0, 150, 50], weather));
    cluster.until_ready(10_000);
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    let patience = Duration::from_millis(200);
    let recorder = cluster.recorder.clone();
    cluster.client("client", async move {
        let mut client = Client::new(0, &names, patience, recorder);
        for turn in 0..60_usize {
            let key = format!("k{}", turn % 3);
            let ask = Ask { node: turn % 3, space: spaces[0].clone(), key, timeout_ms: 500, level: None };
            client.put(&ask).await;
            client.get(&Ask { node: (turn + 1) % 3, ..ask }).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    let begin = cluster.now_ms();
    let cut = NetFault::Cut(vec![(0, 1), (0, 2)]);
    let mut plan =
        Plan::new(seed, vec![(begin + 1_000, Deed::Begin(cut.clone())), (begin + 3_500, Deed::End(cut))]);
    while !cluster.step() {
        plan.act(&mut cluster);
    }
    assert!(plan.is_over(), "the client was done before the repair");
    let ops = cluster.recorder.ops();
    assert_eq!(check(&ops), Vec::new());
    let during = |ms: u64| (begin + 1_000..begin + 3_500).contains(&ms);
    let at_majority = |op: &&crate::history::Op| op.node != 0 && during(op.began_ms);
    let done = |op: &crate::history::Op| matches!(op.outcome, Outcome::Wrote(_) | Outcome::Read(..));
    assert!(ops.iter().filter(at_majority).filter(|op| done(op)).count() > 10, "the majority served");
    assert!(ops.iter().any(|op| op.node == 0 && during(op.began_ms) && !done(op)), "the minority did not");
    assert!(ops.iter().rev().take(6).all(done), "after the repair every node serves");
    cluster.recorder.trace()
}

/// A cluster with fast links, with one node for each offset of a clock. All nodes serve.
fn ready_cluster(seed: u64, offsets: &[u64]) -> Cluster {
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
    let mut cluster = Cluster::new(Setup::plain(seed, offsets, weather));
    cluster.until_ready(10_000);
    cluster
}

/// F30: a put that needs a copy whose sync fails returns "maybe". The node goes on to serve with the other replicas.
#[test]
fn f30_a_write_whose_sync_failed_is_in_doubt() {
    apart!();
    let mut cluster = ready_cluster(1, &[0, 0, 0]);
    let recorder = cluster.recorder.clone();
    let disk = cluster.hosts[0].storage.clone();
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    cluster.client("client", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
        for space in &spaces {
            let ask = Ask { node: 0, space: space.clone(), key: "k".into(), timeout_ms: 500, level: None };
            assert!(client.put(&ask).await);
        }
        disk.fail_next_sync("gone");
        let ask = Ask { node: 0, space: spaces[1].clone(), key: "k".into(), timeout_ms: 500, level: None };
        assert!(!client.put(&Ask { level: Some(3), ..ask.clone() }).await);
        assert!(client.get(&ask).await, "the others can be read through the failed node");
        // The failed node surely did not write it, so another home replica may.
        assert!(client.put(&Ask { key: "other".into(), ..ask.clone() }).await);
    });
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert_eq!(check(&ops), Vec::new());
    let [doubt, read, handed_on] = &ops[2..] else { panic!("there are not five operations") };
    assert!(matches!(doubt.outcome, Outcome::Unknown(_)), "{doubt}");
    assert!(
        matches!(&read.outcome, Outcome::Read(values, _) if values[0].0 == 3),
        "the others have it: {read}"
    );
    assert!(matches!(handed_on.outcome, Outcome::Wrote(_)), "{handed_on}");
}

/// The other replicas have a write before its coordinator has synced it. So it succeeds without the
/// coordinator's own copy.
#[test]
fn a_write_survives_the_failed_sync_of_its_coordinator() {
    apart!();
    for space in 0..2 {
        let mut cluster = ready_cluster(1, &[0, 0, 0]);
        let recorder = cluster.recorder.clone();
        let disk = cluster.hosts[0].storage.clone();
        let names = cluster.node_names();
        let space = cluster.setup.spaces[space].clone();
        cluster.client("client", async move {
            let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
            let ask = Ask { node: 0, space, key: "k".into(), timeout_ms: 500, level: None };
            assert!(client.put(&ask).await);
            disk.fail_next_sync("gone");
            assert!(client.put(&ask).await);
            assert!(client.get(&ask).await);
        });
        cluster.run_clients();
        assert_eq!(check(&cluster.recorder.ops()), Vec::new());
    }
}

/// With one bad disk among five, every node accepts requests, and a home replica with a good disk carries
/// them out.
#[test]
fn with_one_bad_disk_every_node_takes_writes() {
    apart!();
    let mut cluster = ready_cluster(1, &[0; 5]);
    let recorder = cluster.recorder.clone();
    let disk = cluster.hosts[0].storage.clone();
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    cluster.client("client", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
        let ask = |node: usize, turn: usize| {
            let space = spaces[turn % 2].clone();
            let key = format!("k{turn}");
            Ask { node, space, key, timeout_ms: 500, level: None }
        };
        disk.fail_next_sync("gone");
        // The first writes on the bad disk have an unknown outcome.
        for turn in 0..30 {
            client.put(&ask(0, turn)).await;
        }
        for turn in 100..160 {
            assert!(client.put(&ask(turn % 5, turn)).await, "turn {turn}");
            assert!(client.get(&ask((turn + 1) % 5, turn)).await, "turn {turn}");
        }
    });
    cluster.run_clients();
    assert_eq!(check(&cluster.recorder.ops()), Vec::new());
}

/// In turmoil, TCP does not send lost data again. So a link that was cut is dead until its keep-alive notices
/// it. However long the cut was, every node must reach all replicas soon after the repair.
#[test]
fn links_recover_soon_after_a_repair() {
    apart!();
    for (seed, cut_ms) in [20, 200, 600, 1_300, 1_700, 6_000].into_iter().enumerate() {
        let weather = Weather { latency_min: 1, latency_max: 10, random_order: false, tick_ms: 1 };
        let mut cluster = Cluster::new(Setup::plain(seed as u64, &[0, 0, 0], weather));
        cluster.until_ready(10_000);
        cluster.isolate(0);
        for _ in 0..cut_ms {
            cluster.step();
        }
        cluster.heal();
        let took = recover(&mut cluster, Duration::from_millis(100));
        println!("cut for {cut_ms} ms: recovered in {took} ms");
        assert!(took <= RECOVERY_MS, "cut for {cut_ms} ms: recovered in {took} ms");
        assert_eq!(cluster.missing(), Vec::<String>::new());
        assert_eq!(g9_bounded(&cluster.gauges()), Vec::new());
    }
}

/// Wall clocks jump by hours, forwards or backwards, one of them or all. Every request still succeeds, and no
/// write is out of order.
#[test]
fn clocks_that_jump_by_hours_stop_no_requests() {
    apart!();
    const HOUR: u64 = 3_600_000;
    let weather = Weather { latency_min: 1, latency_max: 20, random_order: false, tick_ms: 1 };
    let offsets = [10 * HOUR, 10 * HOUR + 100, 10 * HOUR];
    let mut cluster = Cluster::new(Setup::plain(3, &offsets, weather));
    cluster.until_ready(10_000);
    let first = [[10, 10, 10], [13, 10, 10], [10, 10, 10], [2, 10, 10], [13, 13, 13], [10, 10, 10]];
    // The clients start at once, while the nodes still use what they knew about the clocks. In the last phase
    // they start after the nodes have forgotten it.
    let phases = first.map(|hours| (hours, 0)).into_iter().chain([([10, 10, 10], 12)]);
    for (phase, (hours, later)) in phases.enumerate() {
        for (host, hours) in cluster.hosts.iter().zip(hours) {
            host.offset.store(hours * HOUR, Ordering::Relaxed);
        }
        let names = cluster.node_names();
        let spaces = cluster.setup.spaces.clone();
        let recorder = cluster.recorder.clone();
        cluster.client(&format!("client{phase}"), async move {
            tokio::time::sleep(Duration::from_secs(later)).await;
            let mut client = Client::new(phase, &names, Duration::from_millis(200), recorder);
            for turn in 0..30_usize {
                let space = spaces[turn / 15].clone();
                let key = format!("k{}", turn % 2);
                let ask = Ask { node: turn % 3, space, key, timeout_ms: 500, level: None };
                assert!(client.put(&ask).await, "phase {phase}, turn {turn}");
                assert!(client.get(&Ask { node: (turn + 1) % 3, ..ask }).await, "phase {phase}, turn {turn}");
            }
        });
        cluster.run_clients();
    }
    assert_eq!(check(&cluster.recorder.ops()), Vec::new());
}

/// Two clocks are wrong one after the other, never at the same time. They are no majority, so the third node
/// does not follow them, and all replicas go on accepting its writes.
#[test]
fn two_clocks_that_are_wrong_in_turn_stop_no_writes() {
    apart!();
    let mut cluster = ready_cluster(4, &[0, 0, 0]);
    for (phase, offsets) in [[0, 0, 0], [0, 1_100, 0], [0, 0, 0], [1_000, 0, 0]].into_iter().enumerate() {
        for (host, offset) in cluster.hosts.iter().zip(offsets) {
            host.offset.store(offset, Ordering::Relaxed);
        }
        let names = cluster.node_names();
        let space = cluster.setup.spaces[0].clone();
        let recorder = cluster.recorder.clone();
        cluster.client(&format!("client{phase}"), async move {
            let mut client = Client::new(phase, &names, Duration::from_millis(200), recorder);
            for turn in 0..30_usize {
                let space = space.clone();
                let key = format!("k{turn}");
                let ask = Ask { node: turn % 3, space, key, timeout_ms: 500, level: Some(3) };
                assert!(client.put(&ask).await, "phase {phase}, turn {turn}");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        cluster.run_clients();
    }
}

/// With two nodes nobody knows which clock is wrong. Keys that were written through the node whose clock is
/// ahead can be written again through every node, before and after its clock is set right.
#[test]
fn f17_a_node_alone_with_a_clock_ahead_poisons_no_key() {
    apart!();
    const HOUR: u64 = 3_600_000;
    let mut cluster = ready_cluster(5, &[10 * HOUR; 3]);
    cluster.crash(2, 1, false);
    // Waits until the nodes have forgotten the third clock.
    for _ in 0..12_000 {
        cluster.step();
    }
    for (phase, hours) in [11, 10, 10].into_iter().enumerate() {
        cluster.hosts[0].offset.store(hours * HOUR, Ordering::Relaxed);
        if phase == 2 {
            cluster.bounce(2);
        }
        for _ in 0..3_000 {
            cluster.step();
        }
        let names = cluster.node_names();
        let spaces = cluster.setup.spaces.clone();
        let recorder = cluster.recorder.clone();
        cluster.client(&format!("client{phase}"), async move {
            let mut client = Client::new(phase, &names, Duration::from_millis(200), recorder);
            for turn in 0..20_usize {
                let space = spaces[turn / 10].clone();
                let key = format!("k{phase}-{turn}");
                for node in [0, 1] {
                    let ask =
                        Ask { node, space: space.clone(), key: key.clone(), timeout_ms: 500, level: None };
                    assert!(client.put(&ask).await, "phase {phase}, turn {turn}, node {node}");
                    assert!(client.get(&ask).await, "phase {phase}, turn {turn}, node {node}");
                }
            }
        });
        cluster.run_clients();
    }
    assert_eq!(check(&cluster.recorder.ops()), Vec::new());
}

/// No read returns a write that is not synced yet, because a power cut may remove it, and then a later read
/// would be older (G3). With the planted bug the checker finds this. Only a read of a single replica can show
/// it, because other reads write back what they found, durably, before they answer.
#[test]
fn a_power_cut_takes_nothing_that_was_read() {
    apart!();
    let canaries = if has_canaries() { vec![None, Some(Canary::UnsyncedRead)] } else { vec![None] };
    for canary in canaries {
        let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
        let space = Arc::new(Space { name: "single".into(), n: 1, r: 1, w: 1, ..default_space(3) });
        let plain = Setup::plain(6, &[0, 0, 0], weather);
        let mut cluster =
            Cluster::new(Setup { spaces: vec![plain.spaces[0].clone(), space.clone()], canary, ..plain });
        cluster.until_ready(10_000);
        let keyspace = cluster.first_map.keyspace(&space.name).expect("it is in the first map");
        let partition = cluster.first_map.partitions.of(Position::of(&space.name, b"k"));
        let home = homes(&cluster.first_map, keyspace, partition)[0];
        let home = cluster.hosts.iter().position(|host| host.id == home).expect("a node");
        let ask = Ask { node: home, space, key: "k".into(), timeout_ms: 300, level: None };
        let names = cluster.node_names();
        let recorder = cluster.recorder.clone();
        let disk = cluster.hosts[home].storage.clone();
        let (before, again) =
            (move || Client::new(0, &names, Duration::from_millis(100), recorder), ask.clone());
        let after = before.clone();
        cluster.client("before", async move {
            let mut client = before();
            assert!(client.put(&ask).await);
            disk.set_sync_takes(Duration::from_secs(2));
            let mut writer = client.clone();
            let write = ask.clone();
            let write = tokio::spawn(async move { writer.put(&write).await });
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert_eq!(client.get(&ask).await, canary.is_some(), "a read waits for the sync");
            assert!(!write.await.expect("no panic"), "and so does the write");
        });
        cluster.run_clients();
        cluster.crash(home, Cluster::LOSES_ALL, true);
        cluster.mend(home);
        cluster.bounce(home);
        cluster.until_ready(10_000);
        cluster.client("after", async move { assert!(after().get(&again).await) });
        cluster.run_clients();
        let wrong = check(&cluster.recorder.ops());
        assert_eq!(wrong.iter().any(|finding| finding.rule == "G3"), canary.is_some(), "{wrong:?}");
    }
}

/// Two runs with the same seed give the same trace, and another seed gives another.
#[test]
fn three_hosts_put_and_get_through_a_partition_and_its_repair() {
    apart!();
    let one = through_a_partition(7);
    let again = through_a_partition(7);
    let other = through_a_partition(8);
    assert_eq!(one, again);
    assert_ne!(one, other, "the trace does not depend on the seed");
    println!("trace of seed 7: {}, {} events", digest(&one), one.len());
}

/// A node is cut off, and its links look open for a while. Writes with a request id whose first home replica it is go to
/// the next one soon. Without the look at its silence they would wait for more than a second.
#[test]
fn a_node_that_is_cut_off_delays_named_writes_only_a_little() {
    apart!();
    let mut cluster = ready_cluster(7, &[0, 0, 0]);
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    let recorder = cluster.recorder.clone();
    let begin = cluster.now_ms();
    cluster.client("client", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(200), recorder);
        let start = tokio::time::Instant::now();
        let mut turn = 0;
        while start.elapsed() < Duration::from_secs(3) {
            let space = spaces[turn % 2].clone();
            let ask =
                Ask { node: 1 + turn % 2, space, key: format!("k{turn}"), timeout_ms: 5_000, level: None };
            let asked = tokio::time::Instant::now();
            assert!(client.put_named(&ask, &[ask.node], false).await, "turn {turn}");
            let took = asked.elapsed();
            assert!(took < Duration::from_millis(200), "turn {turn} took {took:?} at {:?}", start.elapsed());
            turn += 1;
        }
    });
    while !cluster.step() {
        if cluster.now_ms() == begin + 1_000 {
            cluster.cut_off(0);
        }
    }
    assert_eq!(check(&cluster.recorder.ops()), Vec::new());
}

/// Between distant nodes each answer takes longer than a write with a request id may wait after the answers. Such writes
/// succeed nevertheless, and no node counts as silent only because it is far away.
#[test]
fn named_writes_succeed_between_distant_nodes() {
    apart!();
    let weather = Weather { latency_min: 90, latency_max: 100, random_order: false, tick_ms: 1 };
    let mut cluster = Cluster::new(Setup::plain(8, &[0, 0, 0], weather));
    cluster.until_ready(30_000);
    let names = cluster.node_names();
    let spaces = cluster.setup.spaces.clone();
    let recorder = cluster.recorder.clone();
    cluster.client("client", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(500), recorder);
        for turn in 0..30 {
            let space = spaces[turn % 2].clone();
            let ask = Ask { node: turn % 3, space, key: format!("k{turn}"), timeout_ms: 3_000, level: None };
            assert!(client.put_named(&ask, &[ask.node], false).await, "turn {turn}");
        }
    });
    cluster.run_clients();
    assert_eq!(check(&cluster.recorder.ops()), Vec::new());
}

/// A write is on n1 and n3. Then n3 loses its disk. If n3 answered reads before its refill, it would agree with n2 that the key
/// does not exist (G2). With the planted bug the checker finds this.
#[test]
fn a_node_that_lost_its_disk_does_not_say_that_a_key_is_missing() {
    apart!();
    let canaries = if has_canaries() { vec![None, Some(Canary::LostDiskAnswers)] } else { vec![None] };
    for canary in canaries {
        let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
        let mut cluster = Cluster::new(Setup { canary, ..Setup::plain(7, &[0, 0, 0], weather) });
        cluster.until_ready(10_000);
        let space = cluster.setup.spaces[0].clone();
        let put = Ask { node: 0, space, key: "k".into(), timeout_ms: 500, level: None };
        let get = Ask { node: 1, ..put.clone() };
        let patience = Duration::from_millis(200);

        // By then each node has noted the disks of the others.
        (0..3_000).for_each(|_| _ = cluster.step());
        cluster.crash(1, 1, false);
        let (names, recorder) = (cluster.node_names(), cluster.recorder.clone());
        cluster.client("writer", async move {
            assert!(Client::new(0, &names, patience, recorder).put(&put).await);
        });
        cluster.run_clients();
        cluster.crash(2, 1, false);
        cluster.lose_disk(2);
        cluster.bounce(1);
        cluster.bounce(2);
        // So n2 gets no hint, and the refill takes a while.
        cluster.sim.partition("n1", "n2");
        cluster.sim.set_link_latency("n1", "n3", Duration::from_millis(100));
        let (names, recorder) = (cluster.node_names(), cluster.recorder.clone());
        cluster.client("reader", async move {
            let mut client = Client::new(1, &names, patience, recorder);
            for _ in 0..200 {
                tokio::time::sleep(Duration::from_millis(50)).await;
                client.get(&get).await;
            }
        });
        cluster.run_clients();
        let found = check(&cluster.recorder.ops());
        assert_eq!(found.iter().any(|finding| finding.rule == "G2"), canary.is_some(), "{found:?}");
    }
}
