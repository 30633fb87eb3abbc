//! A repeated scan or query behind deleted and expired rows does not read them again, and still finds a row that comes back.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quoral::proto::{self, indexes_client::IndexesClient, kv_client::KvClient};
use quoral::types::policy::Conflicts;

use crate::cas::stage::{self, Stage};
use crate::history::Space;
use crate::index::{self, channel};
use crate::upkeep::SKEW_MS;

const KEYSPACE: &str = "queues";
const DEAD: u8 = 60;
/// The live rows are the first and the last one, and the dead ones lie between them.
const LIVE: [u8; 2] = [0, DEAD + 1];

#[derive(Debug, Clone, Copy)]
enum Read {
    Scan { reverse: bool },
    WholeKeyspace,
    Query { reverse: bool },
}

const READS: [Read; 5] = [
    Read::Scan { reverse: false },
    Read::Scan { reverse: true },
    Read::WholeKeyspace,
    Read::Query { reverse: false },
    Read::Query { reverse: true },
];

/// The rows that a read finds through a node, in rising order.
async fn rows(read: Read, node: usize) -> Vec<u8> {
    let keyspace = KEYSPACE.to_string();
    let mut entries = Vec::new();
    let (key, reverse) = match read {
        Read::Scan { reverse } | Read::Query { reverse } => (Bytes::from("q"), reverse),
        Read::WholeKeyspace => (Bytes::new(), false),
    };
    if let Read::Query { .. } = read {
        let request =
            proto::QueryRequest { keyspace, index: "indexed".into(), reverse, ..Default::default() };
        let page = IndexesClient::new(channel(node)).query(request).await.expect("a query").into_inner();
        assert!(page.cursor.is_empty(), "one page is enough");
        entries.extend(page.rows.into_iter().filter_map(|row| row.entry));
    } else {
        let request = proto::ScanRequest { keyspace, key, reverse, ..Default::default() };
        let mut pages = KvClient::new(channel(node)).scan(request).await.expect("a scan").into_inner();
        while let Some(page) = pages.message().await.expect("a page") {
            entries.extend(page.entries);
        }
    }
    if reverse {
        entries.reverse();
    }
    entries.iter().map(|entry| entry.sort[0]).collect()
}

/// Writes these rows. Each has the same term, and is deleted again if `deletes` is set.
fn write(stage: &mut Stage, rows: Vec<u8>, ttl_ms: u64, deletes: bool) {
    stage.operator.run(&mut stage.cluster, async move {
        let kv = KvClient::new(channel(0));
        let one = |row: u8| {
            let mut kv = kv.clone();
            async move {
                let (keyspace, key, sort) = (KEYSPACE.to_string(), Bytes::from("q"), Bytes::from(vec![row]));
                let delete = proto::DeleteRequest { keyspace, key, sort, ..Default::default() };
                let proto::DeleteRequest { keyspace, key, sort, .. } = delete.clone();
                let value = r#"{"f":"term"}"#.into();
                let put = proto::PutRequest { keyspace, key, sort, value, ttl_ms, ..Default::default() };
                let context = kv.put(put).await.expect("a put").into_inner().context;
                if deletes {
                    kv.delete(proto::DeleteRequest { context, ..delete }).await.expect("a delete");
                }
            }
        };
        for rows in rows.chunks(30) {
            join_all(rows.iter().copied().map(one)).await;
        }
    });
}

/// How many rows all nodes read for one read through `node`.
fn cost(stage: &mut Stage, read: Read, node: usize, expected: &[u8]) -> u64 {
    let reads = |stage: &Stage| stage.cluster.hosts.iter().map(|host| host.storage.reads()).sum::<u64>();
    let before = reads(stage);
    assert_eq!(stage.operator.run(&mut stage.cluster, rows(read, node)), expected, "{read:?}");
    reads(stage) - before
}

/// The cost of the cheapest of four reads. The first may have to decide expiries, and each replica must find its spans.
fn repeated(stage: &mut Stage, read: Read, node: usize) -> u64 {
    (0..4).map(|_| cost(stage, read, node, &LIVE)).min().expect("four reads")
}

/// A cluster whose keyspace has an index and the live rows.
fn stage_of(conflicts: Conflicts, nodes: usize) -> Stage {
    let mut setup = stage::setup(1, nodes, 3);
    setup.spaces.push(Arc::new(Space { name: KEYSPACE.into(), conflicts, ..(*setup.spaces[1]).clone() }));
    let mut stage = Stage::new(setup);
    assert!(stage.operator.run(&mut stage.cluster, async { index::create(KEYSPACE, channel(0)).await }));
    write(&mut stage, LIVE.into(), 0, false);
    stage.wait_out(|stage| index::inexact(stage, None)).expect("the index is built");
    stage
}

fn behind_dead_rows(conflicts: Conflicts, nodes: usize) {
    let mut stage = stage_of(conflicts, nodes);
    let with_none = READS.map(|read| cost(&mut stage, read, 0, &LIVE));

    write(&mut stage, (1..=DEAD / 3).collect(), 0, true);
    write(&mut stage, (DEAD / 3 + 1..=DEAD).collect(), 1, false);
    stage.cluster.run_for(SKEW_MS + 100);
    for (read, with_none) in READS.into_iter().zip(with_none) {
        let cost = repeated(&mut stage, read, 0);
        assert!(cost <= 3 * with_none, "{read:?} reads {cost} rows, and without dead rows {with_none}");
    }
    // Of four nodes, one is no replica of the queue.
    for node in 1..nodes {
        let cost = repeated(&mut stage, READS[0], node);
        assert!(
            cost <= 3 * with_none[0],
            "node {node} reads {cost} rows, and without dead rows {with_none:?}"
        );
    }

    // An expired row gets the same value again, so its entry in the index is not written.
    write(&mut stage, vec![DEAD / 6, DEAD / 2], 0, false);
    for read in READS {
        cost(&mut stage, read, 0, &[LIVE[0], DEAD / 6, DEAD / 2, LIVE[1]]);
    }
}

#[test]
fn lww() {
    apart!();
    behind_dead_rows(Conflicts::Lww, 4);
}

#[test]
fn siblings() {
    apart!();
    behind_dead_rows(Conflicts::Siblings, 3);
}

#[test]
fn cas() {
    apart!();
    behind_dead_rows(Conflicts::Cas, 3);
}

/// The node gets the tombstones as copies, which are no votes. So it leaves out other rows than the two other replicas.
#[test]
fn the_scans_of_other_nodes_avoid_a_cas_replica_that_has_missed_the_deletes() {
    apart!();
    let mut stage = stage_of(Conflicts::Cas, 3);
    stage.cluster.crash(2, 1, false);
    write(&mut stage, (1..=DEAD).collect(), 0, true);
    stage.cluster.bounce(2);
    stage.wait_out(|stage| stage.unconnected().or_else(|| stage.unequal())).expect("the hints are delivered");
    repeated(&mut stage, READS[0], 0);
    let costs = [(); 4].map(|()| cost(&mut stage, READS[0], 0, &LIVE));
    assert!(costs.iter().all(|cost| *cost < DEAD.into()), "the scans read {costs:?} rows");
}
