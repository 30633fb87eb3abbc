//! A write with a request id is applied once, however often and through whichever nodes it is sent.

use std::time::Duration;

use bytes::Bytes;
use quoral::effort::effort;
use quoral::proto;
use rustix::process::Signal;
use tonic::Code;

use crate::client::{self, Kv, PATIENT_MS, assert_refused, bytes, get, get_r, kv, patient_get, put, values};
use crate::cluster::{Cluster, cli, said};
use crate::semantics::siblings_keyspace;

fn id(number: u128) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn named(number: u128, key: &str, value: &str) -> proto::PutRequest {
    proto::PutRequest { request_id: id(number), ..put(key, value) }
}

fn kvs(cluster: &Cluster) -> Vec<Kv> {
    cluster.all_clients().into_iter().map(kv).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_first_answer_and_changes_nothing() {
    let mut cluster = Cluster::start(3);
    client::wait_for_all(&cluster.all_clients(), 3).await;
    let carts = siblings_keyspace(&cluster).await;
    let mut kvs = kvs(&cluster);
    for (ids, keyspace, conflicts) in [(0, "default", "lww"), (1_000, &carts[..], "siblings")] {
        let of = |request: proto::PutRequest| proto::PutRequest {
            keyspace: keyspace.into(),
            timeout_ms: PATIENT_MS,
            ..request
        };
        let of_get = |key: &str| proto::GetRequest { keyspace: keyspace.into(), ..patient_get(key) };
        let first = kvs[0].put(of(named(ids + 1, "k", "first"))).await.expect("put").into_inner();
        for kv in &mut kvs {
            let again = kv.put(of(named(ids + 1, "k", "first"))).await.expect("put").into_inner();
            assert_eq!((again.stamp, &again.context), (first.stamp, &first.context), "{conflicts}");
            assert!(again.acks >= 2);
        }
        // A later write stays, although the first one is sent again.
        let context = kvs[1].get(of_get("k")).await.expect("get").into_inner().context;
        let later = proto::PutRequest { context, ..of(put("k", "later")) };
        kvs[1].put(later).await.expect("put");
        for kv in &mut kvs {
            let again = kv.put(of(named(ids + 1, "k", "first"))).await.expect("put").into_inner();
            assert_eq!(again.stamp, first.stamp, "{conflicts}");
            let now = kv.get(of_get("k")).await.expect("get").into_inner();
            assert_eq!(values(&now), ["later"], "{conflicts}");
        }
        // The same write is sent through all nodes at once, many times. Each key gets one version.
        for round in 0..40u128 {
            let key = format!("at once {round}");
            let attempts = client::for_each((0..6).collect(), 6, |turn| {
                let mut kv = kvs[turn % 3].clone();
                let put = of(named(ids + 100 + round, &key, "v"));
                async move { kv.put(put).await }
            });
            for answer in attempts.await {
                answer.expect("each attempt succeeds");
            }
            let found = kvs[0].get(of_get(&key)).await.expect("get").into_inner();
            assert_eq!(values(&found), ["v"], "{conflicts}, round {round}");
        }
        // A delete can have a request id too. No other write may use the same id.
        let delete = proto::DeleteRequest {
            keyspace: keyspace.into(),
            key: bytes("k"),
            context: kvs[0].get(of_get("k")).await.expect("get").into_inner().context,
            request_id: id(ids + 2),
            timeout_ms: PATIENT_MS,
            ..Default::default()
        };
        let gone = kvs[2].delete(delete.clone()).await.expect("deleted").into_inner();
        kvs[1].put(of(put("k", "anew"))).await.expect("put");
        assert_eq!(kvs[0].delete(delete).await.expect("deleted").into_inner().stamp, gone.stamp);
        assert_eq!(values(kvs[2].get(of_get("k")).await.expect("get").get_ref()), ["anew"]);
        for other in
            [named(ids + 1, "k", "other"), named(ids + 1, "other", "first"), named(ids + 2, "k", "anew")]
        {
            let refused = kvs[0].put(of(other)).await.expect_err("this id belongs to another write");
            if refused.message().contains("is the id of another write") {
                assert_refused(&refused, Code::InvalidArgument, &["request_id"]);
            } else {
                panic!("{refused:?}");
            }
        }
    }
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_was_replaced_gets_its_first_answer_after_all_nodes_were_killed() {
    let mut cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let first = kv(clients[0]).put(named(1, "k", "first")).await.expect("put").into_inner();
    kv(clients[1]).put(put("k", "later")).await.expect("put");
    cluster.kill_all();
    cluster.start_all();
    cluster.wait_ready();
    client::wait_for_all(&clients, 3).await;
    for mut kv in kvs(&cluster) {
        let again = kv.put(named(1, "k", "first")).await.expect("put").into_inner();
        assert_eq!(again.stamp, first.stamp);
        assert_eq!(values(kv.get(get("k")).await.expect("get").get_ref()), ["later"]);
    }
    cluster.check();
}

/// The first coordinator stands still while it handles a write. Another node carries out the write, and another client
/// replaces it. When the first coordinator wakes up, it must not make the write the newest again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_coordinator_that_wakes_up_undoes_no_later_write() {
    let mut cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    for round in 0..9u128 {
        let away = usize::try_from(round % 3).expect("small");
        let next = clients[(away + 1) % 3];
        let writes: Vec<u128> = (0..40).map(|write| 1_000 * round + write).collect();
        let of = |number: u128| named(number, &format!("k{number}"), "early");
        let first = client::for_each(writes.clone(), 40, |number| {
            let mut kv = kv(clients[away]);
            async move { kv.put(of(number)).await }
        });
        let meanwhile = async {
            // The node is stopped while some of these writes are on their way.
            tokio::time::sleep(Duration::from_millis(u64::try_from(round).expect("small"))).await;
            cluster.nodes[away].signal(Signal::STOP);
            for value in ["early", "late"] {
                let sent = client::for_each(writes.clone(), 40, |number| {
                    let mut kv = kv(next);
                    let put = if value == "early" { of(number) } else { put(format!("k{number}"), value) };
                    async move { kv.put(put).await }
                });
                assert!(sent.await.iter().all(Result::is_ok), "two of three nodes run");
            }
            cluster.nodes[away].signal(Signal::CONT);
        };
        tokio::join!(first, meanwhile);
        client::wait_for_all(&clients, 3).await;
        for number in &writes {
            let found = kv(next).get(get_r(format!("k{number}"), 3)).await.expect("get").into_inner();
            assert_eq!(values(&found), ["late"], "{number}");
        }
    }
    cluster.check();
}

/// The first coordinator is stopped or killed while it handles the write. The next node that is asked finds
/// the write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn a_retry_after_its_coordinator_died_is_applied_once() {
    let mut cluster = Cluster::start(3);
    client::wait_for_all(&cluster.all_clients(), 3).await;
    let carts = siblings_keyspace(&cluster).await;
    for round in 0..effort(2, 6u128) {
        let away = usize::try_from(round % 3).expect("small");
        let clients = cluster.all_clients();
        let writes: Vec<u128> = (0..30).map(|write| 1_000 * round + write).collect();
        let of = |number: u128| proto::PutRequest {
            keyspace: carts.clone(),
            timeout_ms: 1_500,
            ..named(number, &format!("cart {number}"), "item")
        };
        // The node is killed or stopped while these requests are sent.
        let sent = client::for_each(writes.clone(), 30, |number| {
            let mut kv = kv(clients[away]);
            let put = of(number);
            // A stopped node never answers.
            async move { drop(tokio::time::timeout(Duration::from_secs(1), kv.put(put)).await) }
        });
        let node = &mut cluster.nodes[away];
        let goes = async {
            tokio::time::sleep(Duration::from_millis(u64::try_from(round).expect("small"))).await;
            match round % 2 {
                0 => node.kill(),
                _ => node.signal(Signal::STOP),
            }
        };
        tokio::join!(sent, goes);
        let others: Vec<_> = (0..3).filter(|at| *at != away).map(|at| clients[at]).collect();
        client::wait_for_all(&others, 2).await;
        for number in &writes {
            for at in &others {
                kv(*at).put(of(*number)).await.expect("two of three nodes run");
            }
        }
        match round % 2 {
            0 => cluster.nodes[away].start(),
            _ => cluster.nodes[away].signal(Signal::CONT),
        }
        cluster.wait_ready();
        client::wait_for_all(&clients, 3).await;
        for number in &writes {
            let get = proto::GetRequest { keyspace: carts.clone(), ..get_r(format!("cart {number}"), 3) };
            let found = kv(clients[0]).get(get).await.expect("get").into_inner();
            assert_eq!(values(&found), ["item"], "{number} was applied once");
        }
    }
    cluster.check();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_can_repeat_a_write_under_its_request_id() {
    let mut cluster = Cluster::start(3);
    client::wait_for_all(&cluster.all_clients(), 3).await;
    let clients = cluster.all_clients();
    let id = "00112233445566778899aabbccddeeff";
    for at in [0, 1] {
        let (output, _) = cli(&[clients[at]], &["put", "k", "v", "--request-id", id]);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
        let (output, _) = cli(&[clients[2]], &["put", "k", "between"]);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    }
    let (output, _) = cli(&[clients[0]], &["get", "k"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim_end(), "between");
    cluster.check();
}

/// A hint delivers only the version, not the list of remembered request ids. Still, the node that gets the
/// hint knows the request id, even after another write has replaced the version.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_is_known_by_nodes_that_got_the_write_by_a_hint() {
    let mut cluster = Cluster::start(3);
    let clients = cluster.all_clients();
    client::wait_for_all(&clients, 3).await;
    let acks = |w: u32| Some(proto::put_request::Acks::W(w));
    // With this `w`, the third node can answer the retry alone, but only if it knows the id.
    let first = proto::PutRequest { acks: acks(1), ..named(1, "k", "first") };
    cluster.nodes[2].kill();
    let first_attempt = proto::PutRequest { age_ms: Some(0), ..first.clone() };
    kv(clients[0]).put(first_attempt).await.expect("two replicas are enough");
    cluster.nodes[2].start();
    cluster.wait_ready();
    client::wait_for_all(&clients, 3).await;
    let (waited, _) = cli(&clients[..1], &["hints", "wait", "--timeout", "20s"]);
    assert_eq!(waited.status.code(), Some(0), "{}", said(&waited));
    kv(clients[0]).put(proto::PutRequest { acks: acks(3), ..put("k", "second") }).await.expect("put");
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    kv(clients[2]).put(first).await.expect("known");
    let found = kv(clients[2]).get(get_r("k", 1)).await.expect("get").into_inner();
    assert_eq!(values(&found), ["second"], "the retry is applied over a later write");
}

/// A node asks no other replica about a first attempt, and does not read its record. It must still notice a second copy of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_attempt_that_arrives_twice_at_one_node_is_applied_once() {
    let cluster = Cluster::start(3);
    client::wait_for_all(&cluster.all_clients(), 3).await;
    let mut kv = kvs(&cluster).remove(0);
    let first_sent = kv.put(named(1, "other", "v")).await.expect("put").into_inner().clock;
    assert!(first_sent.is_some(), "the answer tells the clock of the node");
    let request = proto::PutRequest { first_sent, ..named(2, "k", "v") };
    // Both are sent at once, because a request counts as a first attempt only for a moment.
    let mut other = kv.clone();
    let (first, again) = tokio::join!(kv.put(request.clone()), other.put(request));
    assert_eq!(first.expect("put").get_ref().stamp, again.expect("put").get_ref().stamp);
}
