//! A history on full disks: a shorter window frees them, and deletes can't use up their reserves.

use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, KeepHistoryRequest, transact_action::Kind};
use quoral::storage::Storage as _;
use quoral::types::error::Applied;
use quoral::types::limits::{DISK_RESERVE_BYTES, HISTORY_WINDOW_MIN, RESERVE_PART_FOR_OLD_VALUES};
use quoral::types::log_position::VolumeNumber;
use quoral::types::time::millis;
use quoral_cli::cli::output::{CliError, Op};
use tonic::Status;

use super::admin::{Scene, kept};
use super::audit::Audit;
use super::checker::value_of;
use super::readers::Reader;
use crate::cas::client::KEYSPACE;
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::cluster::Cluster;
use crate::index::channel;

/// It is less than a quarter of the usual window, so the first volume still takes pages.
const HOURS_MS: u64 = 5 * 3_600_000;
const LARGE_BYTES: usize = 1 << 20;
/// So many deletes of large values use up their share of the reserve.
const FITTING: usize = (DISK_RESERVE_BYTES / RESERVE_PART_FOR_OLD_VALUES) as usize / LARGE_BYTES;
/// The node whose disk has room.
const ROOMY: usize = 2;

fn shorten_window(scene: &mut Scene) {
    let request = KeepHistoryRequest { window_ms: millis(HISTORY_WINDOW_MIN) };
    let kept = scene.run(async move { HistoriesClient::new(channel(0)).keep_history(request).await });
    kept.expect("the map fits into the reserve");
}

#[test]
fn a_shorter_window_frees_full_disks() {
    const VALUE_BYTES: usize = 50_000;
    apart!();
    let mut scene = Scene::new();
    scene.put(KEYSPACE, "key", vec![b'7'; VALUE_BYTES]);
    scene.put(KEYSPACE, "key", "1");
    scene.wait_until_filed(KEYSPACE);
    scene.pass_time(HOURS_MS);
    scene.fill_disks(3);
    // No page with this change fits, so the filer must seal the volume without it.
    scene.delete(0, "key").expect("it fits into the reserve");
    let has_pages =
        |stage: &Stage, node: usize| stage.cluster.hosts[node].storage.disk_bytes() > VALUE_BYTES as u64;
    assert!((0..3).all(|node| has_pages(&scene.stage, node)));

    shorten_window(&mut scene);
    let freed = scene.stage.wait_out(|stage| {
        let node = (0..3).find(|node| has_pages(stage, *node))?;
        Some(format!("n{} has its pages: {:?}", node + 1, stage.cluster.newest_map().modes.histories))
    });
    freed.expect("the volume is sealed and dropped");
    scene.stage.cluster.heal();
    let logged = Audit::new(KEYSPACE, false).judge(&mut scene.stage, None, &mut Totals::default());
    let changes = logged.unwrap_or_else(|why| panic!("{why}")).changes;
    assert!(matches!(&changes[..], [delete] if value_of(&delete.new).is_none()), "{changes:?}");
}

#[test]
fn a_shorter_window_spares_a_keyspace_that_was_just_dropped() {
    apart!();
    let (mut scene, _) = Scene::with_accident();
    scene.pass_time(HOURS_MS);
    let last = scene.rows();
    let hidden = scene.drop_keyspace();
    shorten_window(&mut scene);
    let sealed = scene.stage.wait_out(|stage| {
        let volumes = &stage.cluster.newest_map().modes.histories.volumes;
        let is_unsealed = volumes.get(&VolumeNumber(1)).is_some_and(|volume| !volume.is_sealed);
        is_unsealed.then(|| format!("the volumes are {volumes:?}"))
    });
    sealed.expect("the volume is sealed");
    scene.stage.cluster.run_for(1_000);
    assert_eq!(kept(&scene.stage.cluster, KEYSPACE), Some(hidden));
    assert_eq!(scene.restore("copy", None), last);
}

/// The keys that this node coordinates.
fn keys_of(scene: &Scene, node: usize, count: usize) -> Vec<String> {
    let all = (0..).map(|number: u32| number.to_string());
    all.filter(|key| scene.stage.homes(key)[0] == node).take(count).collect()
}

/// Also returns keys of the first node, whose deletes use up the share. They are older than the history, which saves their pages.
fn with_large_values() -> (Scene, Vec<String>) {
    let mut scene = Scene::without_history();
    let keys = keys_of(&scene, 0, FITTING);
    for key in &keys {
        scene.put(KEYSPACE, key, vec![b'7'; LARGE_BYTES]);
    }
    Reader::open(&mut scene.stage, KEYSPACE, 0);
    (scene, keys)
}

#[track_caller]
fn assert_not_applied(answer: Result<(), Status>) {
    let status = answer.expect_err("the share is used up");
    assert_eq!(CliError::from_status(&status, Op::Write).applied, Applied::No, "{status}");
    assert!(status.message().contains("history discard"), "{status}");
}

#[test]
fn deletes_are_refused_when_their_share_of_the_reserve_is_used() {
    apart!();
    let (mut scene, large) = with_large_values();
    let small = [0, ROOMY].map(|node| keys_of(&scene, node, FITTING + 1).remove(FITTING));
    for key in &small {
        scene.put(KEYSPACE, key, "1");
    }
    scene.wait_until_filed(KEYSPACE);
    scene.fill_disks(ROOMY);
    for key in &large {
        scene.delete(0, key).expect("it fits into the share");
    }
    for node in [ROOMY, 0] {
        for key in &small {
            assert_not_applied(scene.delete(node, key));
        }
    }

    scene.stage.cluster.heal();
    scene.wait_until_filed(KEYSPACE);
    assert_eq!(scene.rows().len(), small.len(), "a refused delete has taken effect");
    // The nodes look at their disks only now and then, and remember a refusal for three seconds.
    scene.stage.cluster.run_for(3_500);
    scene.delete(0, &small[0]).expect("the disks have room");
}

fn delete_in_transaction(scene: &mut Scene, key: &str) -> Result<(), Status> {
    let kind = Some(Kind::Delete(proto::TransactDelete {}));
    let actions = vec![proto::TransactAction { key: key.to_owned().into(), kind, ..Default::default() }];
    let request = proto::TransactRequest { keyspace: KEYSPACE.into(), actions, ..Default::default() };
    scene.run(async { KvClient::new(channel(0)).transact(request).await }).map(drop)
}

#[test]
fn the_deletes_of_transactions_count_for_the_share() {
    apart!();
    let (mut scene, large) = with_large_values();
    scene.put(KEYSPACE, "small", "1");
    scene.wait_until_filed(KEYSPACE);
    scene.fill_disks(3);
    for key in &large {
        delete_in_transaction(&mut scene, key).expect("it fits into the share");
    }
    // The last release comes after its answer.
    scene.stage.cluster.run_for(200);
    assert_not_applied(delete_in_transaction(&mut scene, "small"));
}

#[test]
fn an_expired_value_blocks_no_read_when_the_share_is_used() {
    const TTL_MS: u64 = 3_000;
    apart!();
    let (mut scene, large) = with_large_values();
    let request = proto::PutRequest {
        keyspace: KEYSPACE.into(),
        key: "brief".into(),
        value: "1".into(),
        ttl_ms: TTL_MS,
        ..Default::default()
    };
    scene.run(async { KvClient::new(channel(0)).put(request).await }).expect("there is no fault");
    let expired_ms = scene.stage.cluster.now_ms() + TTL_MS;
    scene.wait_until_filed(KEYSPACE);
    scene.fill_disks(3);
    for key in &large {
        scene.delete(0, key).expect("it fits into the share");
    }
    let left_ms =
        expired_ms.checked_sub(scene.stage.cluster.now_ms()).expect("the value has not expired yet");
    scene.stage.cluster.run_for(left_ms);

    let request = proto::GetRequest { keyspace: KEYSPACE.into(), key: "brief".into(), ..Default::default() };
    let got = scene.run(async { KvClient::new(channel(0)).get(request).await });
    assert!(!got.expect("a full disk answers reads").get_ref().found);
}

/// A stream ends without its last changes if the error says that a disk is full.
fn is_drain_blamed_on_disks(scene: &mut Scene, node: usize) -> bool {
    let shards = Some(proto::HistoryShards { keyspace: KEYSPACE.into(), ..Default::default() });
    let request = proto::DrainHistoryRequest { shards, timeout_ms: 1_000 };
    let drained = scene.run(async move { HistoriesClient::new(channel(node)).drain_history(request).await });
    drained.expect_err("nothing can be filed").message().contains("a disk is full")
}

#[test]
fn a_drain_blames_full_disks_through_any_node_but_only_if_they_are_the_cause() {
    apart!();
    let mut scene = Scene::new();
    let key = keys_of(&scene, 0, 1).remove(0);
    scene.put(KEYSPACE, &key, "1");
    scene.wait_until_filed(KEYSPACE);
    scene.fill_disks(ROOMY);
    scene.delete(0, &key).expect("it fits into the reserve");
    assert!(is_drain_blamed_on_disks(&mut scene, ROOMY));

    for node in [1, ROOMY] {
        scene.stage.cluster.crash(node, Cluster::LOSES_ALL, false);
    }
    assert!(!is_drain_blamed_on_disks(&mut scene, 0));
}
