//! How soon changes are filed, in simulated time.

use std::sync::Arc;

use futures_util::FutureExt as _;
use quoral::node::host::budget::Reservation;
use quoral::ring::route::Route;
use quoral::types::limits::{HINT_PAUSE, HISTORY_MEMORY_BYTES};
use quoral::types::log_position::Shard;
use quoral::types::time::millis;

use super::audit::Consumer;
use super::checker::Write;
use super::run::write_of;
use super::scripts::stage_with_history;
use crate::cas::client::KEYSPACE;
use crate::cas::history::{Action, Request};
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::clock::now_ms;
use crate::cluster::Cluster;
use crate::index::channel;
use crate::transactions::stored::registers;

/// Enough for each shard to get some.
const KEYS: usize = 16;
/// Without a fault, a change is readable this long after its write began.
const AT_ONCE_MS: u64 = 300;
/// Long enough to find a node silent a few times, and too short to find its links dead.
const SILENT_MS: u64 = 600;

fn put_all(stage: &mut Stage, node: usize, keys: impl IntoIterator<Item = String>) {
    let client = stage.client.clone();
    stage.spawn(keys.into_iter().map(|key| {
        let client = client.clone();
        async move { assert!(!client.once(node, Request::new(&key, Action::Put(1))).await.is_error()) }
    }));
    stage.join();
}

fn keys(prefix: &str) -> impl Iterator<Item = String> {
    (0..KEYS).map(move |number| format!("{prefix}{number}"))
}

fn running(stage: &Stage) -> impl Iterator<Item = usize> {
    (0..stage.cluster.hosts.len()).filter(|node| stage.cluster.is_up(*node))
}

/// Runs until no running node has an outbox, which is after its changes have become readable.
#[track_caller]
fn assert_trimmed_before(stage: &mut Stage, until_ms: u64) {
    let has_outbox =
        |stage: &Stage, node| registers(stage, node, KEYSPACE).iter().any(|one| one.outbox.is_some());
    while running(stage).any(|node| has_outbox(stage, node)) {
        assert!(stage.cluster.now_ms() < until_ms, "an outbox is left");
        stage.cluster.run_for(20);
    }
}

/// Writes through a node, while a consumer waits at the end of the history there. It does not drain. Returns the time of the writes.
fn put_and_read_at_once(stage: &mut Stage, node: usize, prefix: &str) -> u64 {
    let mut consumer = stage.operator.run(&mut stage.cluster, async move {
        let mut consumer = Consumer::begin(channel(node), KEYSPACE).await.expect("the history is open");
        consumer.read(channel(node), 0).await.expect("there is no fault");
        consumer
    });
    let written_ms = stage.cluster.now_ms();
    put_all(stage, node, keys(prefix));
    stage.operator.run(&mut stage.cluster, async move {
        let all = consumer.changes().len() + KEYS;
        let channel = channel(node);
        while consumer.changes().len() < all {
            consumer.read(channel.clone(), 0).await.expect("there is no fault");
            assert!(now_ms() <= written_ms + AT_ONCE_MS, "a change is not readable in time");
        }
    });
    written_ms
}

fn lose_a_filer(is_silent: bool) {
    let (mut stage, audit) = stage_with_history(3);
    // A replica declines the first quick vote of each coordinator, and would get such a trim only as a hint.
    for node in 0..3 {
        put_all(&mut stage, node, keys(&format!("first{node}")));
    }
    let settled_ms = stage.cluster.now_ms() + AT_ONCE_MS + millis(HINT_PAUSE);
    assert_trimmed_before(&mut stage, settled_ms);
    let written_ms = put_and_read_at_once(&mut stage, 1, "calm");
    assert_trimmed_before(&mut stage, written_ms + AT_ONCE_MS);

    let map = stage.cluster.newest_map();
    let keyspace = map.keyspace(KEYSPACE).expect("it exists");
    let (_, log) = map.modes.histories.open_log(keyspace.id).expect("it has a history");
    let partition = map.filing_partition(log, Shard(0));
    let filer = map.replicas(keyspace, partition).expect("it has owners").nodes()[0].0 as usize - 1;
    // It takes its own reports with it, and those that it has got.
    put_all(&mut stage, filer, keys("before"));
    stage.cluster.crash(filer, Cluster::LOSES_ALL, is_silent);
    let crashed_ms = stage.cluster.now_ms();
    put_all(&mut stage, (filer + 1) % 3, keys("after"));
    assert_trimmed_before(&mut stage, crashed_ms + 5_000);

    // The return is a change of the filer too.
    stage.cluster.heal();
    stage.wait_out(Stage::unconnected).expect("the node starts");
    stage.wait_out(Stage::unequal).expect("it catches up");
    let written_ms = put_and_read_at_once(&mut stage, filer, "back");
    // After its restart it declines each coordinator's first quick votes, so it gets some trims only as hints.
    assert_trimmed_before(&mut stage, written_ms + AT_ONCE_MS + millis(HINT_PAUSE));

    let writes: Vec<Write> = stage.client.history.borrow().operations.iter().filter_map(write_of).collect();
    let logged =
        audit.judge(&mut stage, Some(&writes), &mut Totals::default()).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(logged.changes.len(), 7 * KEYS);
}

fn filed(stage: &Stage) -> u64 {
    running(stage).map(|node| stage.service(node).coordinator.metrics.history.filed_changes.get()).sum()
}

/// Waits until the histories use no memory, and reserves all of it on each node.
fn take_all_memory(stage: &mut Stage) -> Vec<Reservation> {
    let is_free =
        |stage: &Stage, node| stage.service(node).history.memory.free_bytes() == HISTORY_MEMORY_BYTES;
    let in_use = |stage: &Stage| running(stage).find(|node| !is_free(stage, *node));
    stage
        .wait_out(|stage| in_use(stage).map(|node| format!("node {node} holds memory")))
        .expect("all is filed");
    let take = |node| stage.service(node).history.memory.reserve(HISTORY_MEMORY_BYTES).now_or_never();
    running(stage).map(|node| take(node).expect("it is free")).collect()
}

/// With five nodes, a filer reads some keys from its own copy, and others only from other nodes.
#[test]
fn filers_and_readers_wait_for_memory_and_need_only_that_of_one_record() {
    apart!();
    let (mut stage, audit) = stage_with_history(5);
    let written_ms = put_and_read_at_once(&mut stage, 0, "before");
    assert_trimmed_before(&mut stage, written_ms + 5_000);

    let mut taken = take_all_memory(&mut stage);
    put_all(&mut stage, 0, keys("waiting"));
    stage.operator.run(&mut stage.cluster, async {
        let read = async { Consumer::begin(channel(1), KEYSPACE).await?.read(channel(1), 0).await };
        assert_eq!(read.await.map_err(|status| status.code()), Err(tonic::Code::Unavailable));
    });
    assert_eq!(filed(&stage), KEYS as u64, "changes were read without memory");

    // That is room for one record or two, so reads, pages and trims must take turns.
    for reserved in &mut taken {
        reserved.shrink_to(HISTORY_MEMORY_BYTES - 400);
    }
    let freed_ms = stage.cluster.now_ms();
    assert_trimmed_before(&mut stage, freed_ms + 5_000);
    assert_eq!(filed(&stage), 2 * KEYS as u64);

    drop(taken);
    let writes: Vec<Write> = stage.client.history.borrow().operations.iter().filter_map(write_of).collect();
    audit.judge(&mut stage, Some(&writes), &mut Totals::default()).unwrap_or_else(|why| panic!("{why}"));
    // No reservation is left behind.
    take_all_memory(&mut stage);
}

#[test]
fn changes_are_filed_at_once_and_soon_after_their_filer_has_died() {
    apart!();
    lose_a_filer(false);
}

#[test]
fn changes_are_filed_soon_after_their_filer_has_fallen_silent() {
    apart!();
    lose_a_filer(true);
}

/// Only the trim of a large record waits, because a rival would send all of it again. The writes of a hot key wait for their trim.
#[test]
fn a_small_trim_does_not_wait_for_a_silent_coordinator() {
    apart!();
    let (mut stage, _) = stage_with_history(3);
    let written_ms = put_and_read_at_once(&mut stage, 0, "before");
    assert_trimmed_before(&mut stage, written_ms + 5_000);

    let map = Arc::new(stage.cluster.newest_map());
    let (_, log) = map.modes.histories.newest_log_named(KEYSPACE).expect("it is open");
    let keyspace = map.keyspace(KEYSPACE).expect("it exists");
    let with_nodes = |key: String| {
        let route = Route::find(map.clone(), KEYSPACE, key.as_bytes())?;
        let first = *log.partitions_of(map.partitions, log.shard_of(map.partitions, route.partition)).start();
        let nodes = [map.replicas(keyspace, first)?.nodes()[0], route.homes[0]];
        (nodes[0] != nodes[1]).then(|| (key, nodes.map(|node| node.0 as usize - 1)))
    };
    let (key, [filer, coordinator]) = keys("key").find_map(with_nodes).expect("the owners differ");
    let [from, to] = [filer, coordinator].map(|node| stage.cluster.hosts[node].name.clone());

    let silent_ms = stage.cluster.now_ms();
    stage.cluster.sim.hold(from.as_str(), to.as_str());
    put_all(&mut stage, filer, [key]);
    let left_ms = silent_ms + SILENT_MS - stage.cluster.now_ms();
    stage.cluster.run_for(left_ms);
    assert_eq!(filed(&stage), KEYS as u64 + 1);
    let has_outbox = registers(&stage, filer, KEYSPACE).iter().any(|one| one.outbox.is_some());
    assert!(!has_outbox, "no other coordinator has trimmed the key");
    stage.cluster.sim.release(from.as_str(), to.as_str());
    assert_trimmed_before(&mut stage, silent_ms + 5_000);
}
