//! `lww` puts whose first stamp is too low, because the clock of their coordinator is behind.

use std::sync::Arc;
use std::time::Duration;

use quoral::effort::effort;
use tokio::time::sleep;

use crate::check::check;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::{Outcome, Space};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 3, random_order: false, tick_ms: 1 };

/// A cluster in which every node is a replica, and a request for it. The clock of n2 is ahead.
fn cluster(nodes: u8) -> (Cluster, Ask) {
    let mut offsets = vec![0; nodes.into()];
    offsets[1] = 240;
    let majority = nodes / 2 + 1;
    let space =
        Arc::new(Space { name: "all".into(), n: nodes, r: majority, w: majority, ..default_space(3) });
    let mut setup = Setup::plain(1, &offsets, WEATHER);
    setup.spaces.push(space.clone());
    let mut cluster = Cluster::new(setup);
    cluster.until_ready(10_000);
    (cluster, Ask { node: 0, space, key: "k".into(), timeout_ms: 500, level: None })
}

/// Returns a function that makes a client. It must be called inside the simulation.
fn client(cluster: &Cluster, number: usize) -> impl FnOnce() -> Client + use<> {
    let (names, recorder) = (cluster.node_names(), cluster.recorder.clone());
    move || Client::new(number, &names, Duration::from_millis(200), recorder)
}

/// The first attempt fails with a stamp below that of a finished write. The other replicas hear of it only by hints.
#[test]
fn a_repeated_write_does_not_lose_against_one_that_was_finished_before_it() {
    apart!();
    let (mut cluster, ask) = cluster(3);
    let client = client(&cluster, 0);
    cluster.client("client", async move {
        let mut client = client();
        // From this answer the client learns the clock of n1, so that n1 coordinates its next write.
        assert!(client.put_named(&ask, &[0], false).await);
        turmoil::partition("n1", "n2");
        turmoil::partition("n1", "n3");
        sleep(Duration::from_millis(20)).await;
        assert!(client.put(&Ask { node: 1, ..ask.clone() }).await);
        client.forget(&ask);
        tokio::spawn(async {
            sleep(Duration::from_millis(100)).await;
            turmoil::repair("n1", "n2");
            turmoil::repair("n1", "n3");
        });
        assert!(client.put_named(&ask, &[0; 2_000], false).await);
        assert!(client.get(&ask).await);
    });
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert!(matches!(&ops[3].outcome, Outcome::Read(values, _) if values[0].0 == 3), "{}", ops[3]);
    assert_eq!(check(&ops), Vec::new());
}

/// The same, but the coordinator restarts, and n3 stays away for a while. So for that time nobody knows how the trial has ended.
#[test]
fn a_coordinator_that_has_restarted_is_no_witness_for_its_own_write() {
    apart!();
    let (mut cluster, ask) = cluster(3);
    let client = client(&cluster, 0);
    cluster.client("client", async move {
        let mut client = client();
        assert!(client.put_named(&ask, &[0], false).await);
        turmoil::partition("n1", "n2");
        turmoil::partition("n1", "n3");
        sleep(Duration::from_millis(20)).await;
        assert!(client.put(&Ask { node: 1, ..ask.clone() }).await);
        client.forget(&ask);
        assert!(client.put_named(&ask, &[0; 20_000], false).await);
        assert!(client.get(&ask).await);
    });
    cluster.run_for(300);
    cluster.crash(2, 1, false);
    cluster.crash(0, 1, false);
    cluster.bounce(0);
    cluster.run_for(8_000);
    assert_eq!(cluster.recorder.ops().len(), 3, "the write has ended while n3 was away");
    cluster.bounce(2);
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert!(matches!(&ops[3].outcome, Outcome::Read(values, _) if values[0].0 == 3), "{}", ops[3]);
    assert_eq!(check(&ops), Vec::new());
}

/// Clients write and read one key through all nodes, while n1 hears nothing from as many nodes as it can do without.
#[test]
fn a_busy_key_is_atomic_and_no_put_waits_for_a_silent_replica() {
    apart!();
    for nodes in effort(vec![3], vec![3, 5]) {
        let (mut cluster, ask) = cluster(nodes);
        let names = cluster.node_names();
        for silent in &names[names.len() / 2 + 1..] {
            cluster.sim.hold("n1", silent.as_str());
        }
        for number in 0..2 * names.len() {
            let client = client(&cluster, number);
            let ask = Ask { node: number / 2, ..ask.clone() };
            cluster.client(&format!("client{number}"), async move {
                let mut client = client();
                for _ in 0..40 {
                    client.forget(&ask);
                    let is_done =
                        if number % 2 == 0 { client.put(&ask).await } else { client.get(&ask).await };
                    assert!(is_done, "{nodes} nodes, client {number}");
                }
            });
        }
        cluster.run_clients();
        assert_eq!(check(&cluster.recorder.ops()), Vec::new(), "{nodes} nodes");
    }
}
