//! Counts what a `cas` write and a transaction need on three nodes: round trips and syncs in a row, messages and versions.
//!
//! A request runs alone, once with a slow network and once with slow syncs. Its time then shows how many of each follow one another.

use std::time::Duration;

use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, TransactAction, transact_action::Kind};
use quoral::types::limits::CLOCK_LEASE;
use quoral::types::time::millis;

use crate::cas::client::KEYSPACE;
use crate::cas::stage::{Stage, setup};
use crate::clock::now_ms;
use crate::cluster::{Setup, Weather};
use crate::keyspaces::channel;

/// Much longer than a tick.
const SLOW_MS: u64 = 30;
const REQUESTS: u64 = 9;

#[derive(Clone, Copy)]
enum Verb {
    Write,
    Transact,
    PlainPut,
}

/// The most that any of some requests has needed.
#[derive(Debug, PartialEq, Eq)]
struct Counts {
    round_trips: u64,
    syncs: u64,
    /// Between the nodes, also after the answer.
    messages: u64,
    versions: u64,
}

/// Returns the time of the request in milliseconds. Its keys are new.
fn send(stage: &mut Stage, verb: Verb, number: u64) -> u64 {
    let name = format!("n{}", 1 + number % 3);
    stage.operator.run(&mut stage.cluster, async move {
        let mut kv = KvClient::new(channel(&name));
        let keyspace = if matches!(verb, Verb::PlainPut) { "default" } else { KEYSPACE }.to_owned();
        // It opens the connection.
        kv.get(proto::GetRequest { keyspace: keyspace.clone(), key: "other".into(), ..Default::default() })
            .await
            .unwrap();
        let began = now_ms();
        if let Verb::Transact = verb {
            let kind = Some(Kind::Put(proto::TransactPut { value: "1".into(), ..Default::default() }));
            let action = |key| TransactAction {
                key: format!("{key}{number}").into(),
                kind: kind.clone(),
                ..Default::default()
            };
            let request = proto::TransactRequest {
                keyspace,
                actions: ["a", "b"].map(action).into(),
                ..Default::default()
            };
            assert!(kv.transact(request).await.unwrap().into_inner().applied);
        } else {
            kv.put(proto::PutRequest {
                keyspace,
                key: format!("k{number}").into(),
                value: "1".into(),
                ..Default::default()
            })
            .await
            .unwrap();
        }
        now_ms() - began
    })
}

/// The messages and the versions of all nodes so far. Each peer request has an answer.
fn sent(stage: &Stage) -> [u64; 2] {
    let all = [0, 1, 2].map(|node| stage.service(node).coordinator.metrics.clone());
    let rounds =
        all.iter().map(|metrics| metrics.cas_prepares.get() + metrics.cas_versions.get()).sum::<u64>();
    let forwarded = all.iter().map(|metrics| metrics.forwarded.get()).sum::<u64>();
    [4 * rounds + 2 * forwarded, all.iter().map(|metrics| metrics.cas_versions.get()).sum()]
}

/// The milliseconds, the messages and the versions of some requests, each sorted. There is a pause before each request.
fn measure(verb: Verb, latency_ms: u64, sync_ms: u64) -> [Vec<u64>; 3] {
    let weather =
        Weather { latency_min: latency_ms, latency_max: latency_ms, random_order: false, tick_ms: 1 };
    let mut stage = Stage::new(Setup { weather, sync_ms, ..setup(1, 3, 3) });
    let mut all: [Vec<u64>; 3] = Default::default();
    for number in 0..2 * REQUESTS {
        let before = sent(&stage);
        let took_ms = send(&mut stage, verb, number);
        stage.cluster.run_for(8 * SLOW_MS);
        let after = sent(&stage);
        // The first requests make the ledger, store the bounds of promises, and bring the tickets.
        if number >= REQUESTS {
            let counts = [took_ms, after[0] - before[0], after[1] - before[1]];
            all.iter_mut().zip(counts).for_each(|(list, count)| list.push(count));
        }
    }
    all.iter_mut().for_each(|list| list.sort_unstable());
    all
}

fn count(verb: Verb) -> Counts {
    let most = |sorted: Vec<u64>| sorted[sorted.len() - 1];
    let [with_latency_ms, messages, versions] = measure(verb, SLOW_MS, 0).map(most);
    let [with_syncs_ms, ..] = measure(verb, 0, SLOW_MS).map(most);
    // One round trip is that of the client.
    Counts {
        round_trips: (with_latency_ms + SLOW_MS) / (2 * SLOW_MS) - 1,
        syncs: (with_syncs_ms + SLOW_MS / 3) / SLOW_MS,
        messages,
        versions,
    }
}

#[test]
fn a_write_of_a_quiet_key_takes_one_round_trip_through_any_home_replica() {
    apart!();
    assert_eq!(count(Verb::Write), Counts { round_trips: 1, syncs: 1, messages: 4, versions: 1 });
}

/// Only two syncs depend on each other. The third is that of a coordinator's own vote, behind which the next vote may wait.
#[test]
fn a_transaction_of_two_keys_takes_three_round_trips() {
    apart!();
    assert_eq!(count(Verb::Transact), Counts { round_trips: 3, syncs: 3, messages: 28, versions: 5 });
}

#[test]
fn a_plain_put_after_a_pause_waits_for_no_sync_of_the_clock() {
    apart!();
    const SYNC_MS: u64 = 15;
    let [took_ms, ..] = measure(Verb::PlainPut, 0, SYNC_MS);
    // Some puts arrive during a sync that renews the bound.
    assert!(took_ms[took_ms.len() / 2] < 2 * SYNC_MS, "{took_ms:?} ms");
}

#[test]
fn the_bound_of_the_clock_is_not_renewed_again_while_it_waits_for_its_sync() {
    apart!();
    let mut stage = Stage::new(setup(1, 3, 3));
    stage.cluster.run_for(1_000);
    stage.cluster.hosts[0].storage.set_sync_takes(Duration::from_secs(1));
    let metrics = stage.service(0).coordinator.metrics.clone();
    let before = metrics.commit_jobs.get();
    let jobs = || metrics.commit_jobs.get() - before;
    stage.spawn([async {
        let put = proto::PutRequest { key: "k".into(), value: "1".into(), ..Default::default() };
        drop(KvClient::new(channel("n1")).put(put).await);
    }]);
    while jobs() == 0 {
        stage.cluster.step();
    }
    stage.cluster.run_for(millis(CLOCK_LEASE) / 2);
    assert_eq!(jobs(), 1, "the put has written a new bound");
    stage.cluster.run_for(millis(CLOCK_LEASE) / 2);
    assert_eq!(jobs(), 2, "that bound is renewed before it ends");
}
