//! `lww` puts whose first stamp is too low, because the clock of their coordinator is behind.

use std::sync::Arc;
use std::time::Duration;

use quoral::effort::effort;
use quoral::proto::{ClockReading, DeleteRequest, GetRequest, PutRequest};
use quoral::ring::route::Route;
use tokio::time::sleep;

use crate::check::check;
use crate::client::{Ask, Client};
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::{Outcome, Space};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 3, random_order: false, tick_ms: 1 };

/// A cluster in which every node is a replica, and a request for it. The clock of n2 is ahead.
fn cluster(nodes: u8) -> (Cluster, Ask) {
    cluster_with(nodes, 240)
}

fn cluster_with(nodes: u8, n2_ahead_ms: u64) -> (Cluster, Ask) {
    let mut offsets = vec![0; nodes.into()];
    offsets[1] = n2_ahead_ms;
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

/// The first attempt fails with a stamp below that of a finished write.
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

/// The same, but the coordinator restarts, and so forgets its consent. The repeat must succeed while n3 is away.
#[test]
fn a_repeat_is_not_lost_after_its_coordinator_has_restarted() {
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
    assert_eq!(cluster.recorder.ops().len(), 4, "the write and the get have not ended while n3 was away");
    cluster.bounce(2);
    cluster.run_clients();
    let ops = cluster.recorder.ops();
    assert!(matches!(&ops[3].outcome, Outcome::Read(values, _) if values[0].0 == 3), "{}", ops[3]);
    assert_eq!(check(&ops), Vec::new());
}

/// A hedge at n2 gets no answer from n1, and n3 says that the write is new. While that answer is on its way, n1 acknowledges the
/// first attempt, and the key is deleted. `cut` breaks the link between n1 and n2, in one direction or in both.
fn race_a_hedge(n2_ahead_ms: u64, cut: fn()) {
    let (mut cluster, _) = cluster_with(3, n2_ahead_ms);
    let map = Arc::new(cluster.newest_map());
    let is_led_by_n2 = |key: &String| {
        Route::find(map.clone(), "all", key.as_bytes()).expect("a route").homes[0] == map.layout.members[1].id
    };
    let key = (0..).map(|number| format!("k{number}")).find(is_led_by_n2).expect("a key");
    let put = move |id: u8| PutRequest {
        keyspace: "all".into(),
        key: key.clone().into(),
        request_id: vec![id; 16].into(),
        ..Default::default()
    };
    cluster.sim.set_link_latency("n2", "n3", Duration::from_millis(25));
    let client = client(&cluster, 0);
    cluster.client("client", async move {
        let client = client();
        let (mut n1, mut n2) = (client.kv_of(0), client.kv_of(1));
        let PutRequest { keyspace, key, .. } = put(0);
        n2.put(put(1)).await.expect("a put");
        let clock = n1.put(put(2)).await.expect("a put").into_inner().clock.expect("a clock");
        let first_sent = Some(ClockReading { at_us: clock.at_us + 120_000, ..clock });
        let first = PutRequest { first_sent, ..put(3) };
        sleep(Duration::from_millis(100)).await;
        cut();
        let hedge = tokio::spawn(async move { n2.put(put(3)).await.map(|_| n2) });
        // In simulated time, the peer request of n2 has just reached n3 then, and the answer needs 25 ms more.
        sleep(Duration::from_millis(28)).await;
        n1.put(first).await.expect("the first attempt");
        let delete = DeleteRequest { keyspace: keyspace.clone(), key: key.clone(), ..Default::default() };
        n1.delete(delete).await.expect("a delete");
        assert!(!hedge.is_finished());
        let mut n2 = hedge.await.expect("no panic").expect("the hedge");
        let found = n2.get(GetRequest { keyspace, key, ..Default::default() }).await.expect("a get");
        assert_eq!(found.into_inner().siblings, []);
    });
    cluster.run_clients();
}

#[test]
fn a_hedge_does_not_bring_back_a_key_that_was_deleted_after_the_first_attempt() {
    apart!();
    // The clock of n2 is ahead, so the hedge would win. But n2 has stored the first attempt, and makes no second version.
    race_a_hedge(240, || turmoil::partition_oneway("n2", "n1"));
    // Here n2 gets nothing from n1. It learns of the delete from n3, and must not give the hedge a greater stamp.
    race_a_hedge(0, || turmoil::partition("n2", "n1"));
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
