//! A node that lost its disk gets thousands of records back in pages.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use quoral::storage::{Storage as _, schema};
use quoral::types::key::Position;
use quoral::version::record::Digest;

use crate::client::{Ask, Client, Deed, Part};
use crate::cluster::{Cluster, Setup, Weather};
use crate::upkeep::Upkeep;

const RECORDS: usize = 4_000;
/// How many records are written in one batch.
const BATCH: usize = 200;
/// The host that loses its disk, and one of its two sources.
const LOST: usize = 2;
const SOURCE: usize = 0;

/// The digests of all records that a host stores.
fn records(cluster: &Cluster, host: usize) -> BTreeMap<Vec<u8>, Digest> {
    let from = [schema::RECORD_TAG];
    let to = [schema::RECORD_TAG + 1];
    let mut found = BTreeMap::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        let stored = quoral::replica::stored::decode(key, value).expect("not damaged");
        found.insert(key.to_vec(), stored.record.digest());
        true
    };
    let storage = &cluster.hosts[host].storage;
    storage.scan(Bound::Included(&from), Bound::Excluded(&to), false, visit).expect("readable");
    found
}

/// How many pages the refilled node has stored since its last start, and how many records it has received.
fn received(cluster: &Cluster) -> (u64, u64) {
    let node = cluster.hosts[LOST].service();
    node.map_or((0, 0), |node| {
        let repair = &node.coordinator.metrics.repair;
        (repair.pages_received.get(), repair.received.get())
    })
}

/// How many records the refilled node has, by its Merkle trees.
fn has(cluster: &Cluster) -> u64 {
    let node = cluster.hosts[LOST].service();
    node.map_or(0, |node| node.coordinator.committer.with_forest(|forest| forest.health().items))
}

fn step_until(cluster: &mut Cluster, what: &str, is_reached: impl Fn(&Cluster) -> bool) {
    let until = cluster.now_ms() + 30_000;
    while !is_reached(cluster) {
        assert!(cluster.now_ms() < until, "{what} is not reached: {:?}", received(cluster));
        cluster.step();
    }
}

/// While a node gets its records back, one of its sources loses power, and then the node itself. It continues where
/// it was, gets everything, and needs about one sync for each page, not for each record.
#[test]
fn a_lost_disk_is_refilled_in_pages_although_a_source_dies_and_the_node_restarts() {
    apart!();
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: false, tick_ms: 1 };
    // Nothing else brings the node any records.
    let upkeep = Upkeep { interval_ms: 0, read_repair: false, window_ms: Some(0), ..Upkeep::USUAL };
    let plain = Setup::plain(3, &[0, 0, 0], weather);
    let mut cluster = Cluster::new(Setup { spaces: plain.spaces[..1].to_vec(), upkeep, sync_ms: 5, ..plain });
    cluster.until_ready(10_000);
    let space = cluster.setup.spaces[0].clone();
    let map = cluster.first_map.clone();
    // The records are in a few partitions, so that each of them has several pages.
    let is_wanted = |key: &String| map.partitions.of(Position::of(&space.name, key.as_bytes())).0 < 4;
    let keys: Vec<String> =
        (0..).map(|number| format!("k{number}")).filter(is_wanted).take(RECORDS).collect();
    let names = cluster.node_names();
    let recorder = cluster.recorder.clone();
    cluster.client("writer", async move {
        let mut client = Client::new(0, &names, Duration::from_millis(100), recorder);
        for keys in keys.chunks(BATCH) {
            let part = |key: &String| {
                let key = key.clone();
                let ask = Ask { node: 1, space: space.clone(), key, timeout_ms: 5_000, level: Some(3) };
                Part { ask, deed: Deed::Put }
            };
            client.batch(&keys.iter().map(part).collect::<Vec<_>>()).await;
        }
    });
    cluster.run_clients();
    let all = records(&cluster, 1);
    assert_eq!((all.len(), records(&cluster, LOST) == all), (RECORDS, true), "every write is on every node");

    cluster.crash(LOST, 1, false);
    cluster.lose_disk(LOST);
    let syncs = cluster.hosts[LOST].storage.syncs();
    cluster.bounce(LOST);
    step_until(&mut cluster, "the first pages", |cluster| received(cluster).0 >= 2);
    cluster.crash(SOURCE, 2, true);
    let before = received(&cluster).0;
    step_until(&mut cluster, "pages of the other source", |cluster| received(cluster).0 >= before + 2);
    cluster.crash(LOST, 3, true);
    let kept = records(&cluster, LOST).len();
    assert!(0 < kept && kept < RECORDS, "it restarts in the middle: {kept}");
    cluster.bounce(LOST);
    step_until(&mut cluster, "the rest", |cluster| has(cluster) == RECORDS as u64);
    assert!(!cluster.refilled().is_empty(), "it waits for the other source");
    let again = received(&cluster).1;
    assert!(again < RECORDS as u64, "{again} records were received after the restart, {kept} were there");
    cluster.bounce(SOURCE);
    step_until(&mut cluster, "the end", |cluster| cluster.refilled().is_empty());

    assert_eq!(records(&cluster, LOST), all);
    let syncs = cluster.hosts[LOST].storage.syncs() - syncs;
    assert!(syncs < RECORDS as u64 / 20, "{syncs} syncs for {RECORDS} records");
}
