//! No fixed count or pause limits a job that is behind.

use quoral::feed::entry::{Entry, Gap};
use quoral::proto::{self, kv_client::KvClient};
use quoral::replica::journal::{self, Head};
use quoral::replica::request_packs::Packs;
use quoral::replica::requests::{RememberedRequest, WriteOutcome};
use quoral::storage::{Batch, Storage};
use quoral::telemetry::workers::Work;
use quoral::types::ids::{MapVersion, RequestId};
use quoral::types::limits::{REAP_MARGIN, REQUEST_MEMORY};
use quoral::types::time::{Mono, millis};
use quoral::version::hlc::Stamp;

use crate::cluster::{Cluster, Setup, Weather};
use crate::keyspaces::channel;
use crate::owners::step_until;
use crate::upkeep::{Purge, Upkeep};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 100 };

/// Makes one node with a slow disk, writes `batch` to its storage while it is down, and starts it again.
fn restarted_with(batch: impl FnOnce(&dyn Storage) -> Batch) -> Cluster {
    let mut setup = Setup { sync_ms: 500, ..Setup::plain(1, &[0], WEATHER) };
    setup.spaces.truncate(1);
    let mut cluster = Cluster::new(setup);
    cluster.until_ready(60_000);
    cluster.crash(0, 0, false);
    let storage = cluster.hosts[0].storage.clone();
    storage.write(&batch(&*storage)).expect("written");
    storage.sync().expect("synced");
    cluster.bounce(0);
    cluster.until_ready(60_000);
    cluster
}

fn syncs_until(cluster: &mut Cluster, is_done: impl Fn(&Cluster) -> bool) -> u64 {
    let before = cluster.hosts[0].storage.syncs();
    let deadline = cluster.now_ms() + 2 * REQUEST_MEMORY.as_millis() as u64;
    while !is_done(cluster) {
        assert!(cluster.now_ms() < deadline, "the job does not get there");
        cluster.step();
    }
    cluster.hosts[0].storage.syncs() - before
}

/// Whether operators see that a job is behind.
fn is_behind(cluster: &Cluster, work: Work) -> bool {
    let service = cluster.hosts[0].service().expect("the node runs");
    service.coordinator.metrics.workers.backlogs().contains_key(work.name())
}

/// Steps of the usual size would need 40 syncs.
#[test]
fn a_long_journal_is_deleted_in_growing_steps() {
    apart!();
    let feed = MapVersion(0);
    let mut head = Head::default();
    let mut rows = Batch::new();
    for _ in 0..40 * 512 {
        let row;
        (row, head) = head.append(feed, Stamp(1), feed, Entry::Gap(Gap::SwitchedOn));
        rows.writes.push(row);
    }
    let mut cluster = restarted_with(|_| rows);
    let is_gone = |cluster: &Cluster| journal::load(&*cluster.hosts[0].storage).expect("readable").is_empty();
    let syncs = syncs_until(&mut cluster, |cluster| is_behind(cluster, Work::Journals))
        + syncs_until(&mut cluster, is_gone);
    assert!((1..20).contains(&syncs), "{syncs} syncs");
    syncs_until(&mut cluster, |cluster| !is_behind(cluster, Work::Journals));
}

/// Steps of the usual size would need 30 syncs.
#[test]
fn many_request_ids_are_forgotten_in_growing_steps() {
    apart!();
    const IDS: u64 = 30 * 2_048;
    let mut cluster = restarted_with(|storage| {
        let outcome = WriteOutcome { fingerprint: None, stamp: Stamp(1), dot: None };
        let ids = (0..IDS).map(|id| RememberedRequest { id: RequestId(id.into()), outcome });
        let mut batch = Batch::new();
        let packs = Packs::load(storage, Mono(0)).expect("readable");
        packs.remember(&Vec::from_iter(ids), &mut batch);
        batch
    });
    let metrics = cluster.hosts[0].service().expect("the node runs").coordinator.metrics.clone();
    assert_eq!(metrics.requests_remembered.get(), IDS);
    syncs_until(&mut cluster, |_| metrics.requests_remembered.get() < IDS);
    let syncs = syncs_until(&mut cluster, |cluster| is_behind(cluster, Work::RequestIds))
        + syncs_until(&mut cluster, |_| metrics.requests_remembered.get() == 0);
    assert!(syncs < 20, "{syncs} syncs");
    syncs_until(&mut cluster, |_| metrics.workers.status(Work::RequestIds).finished.is_some());
    assert!(!is_behind(&cluster, Work::RequestIds));
}

/// After its restart, a node agrees to no purge until its first probation is over. Meanwhile the others read thousands of records that
/// they can't purge, which lengthens their pause. They must go on nevertheless as soon as the node agrees.
#[test]
fn a_backlog_is_purged_as_soon_as_a_node_that_is_back_can_agree() {
    apart!();
    const KEYS: u64 = 6_000;
    let purge = Purge { grace_ms: 3_000, age_ms: 2_000 };
    let upkeep = Upkeep { window_ms: Some(0), purge: Some(purge), ..Upkeep::USUAL };
    let weather = Weather { tick_ms: 5, ..WEATHER };
    let mut cluster = Cluster::new(Setup { upkeep, ..Setup::plain(1, &[0; 3], weather) });
    cluster.until_ready(10_000);
    cluster.is_watched = false;
    cluster.client("writer", async {
        let delete = |number: u64| {
            let acks = Some(proto::delete_request::Acks::W(3));
            let delete = proto::DeleteRequest { key: number.to_string().into(), acks, ..Default::default() };
            proto::BatchItem { request: Some(proto::batch_item::Request::Delete(delete)) }
        };
        for first in (0..KEYS).step_by(1_000) {
            let batch = proto::BatchRequest {
                items: (first..first + 1_000).map(delete).collect(),
                ..Default::default()
            };
            KvClient::new(channel("n1")).batch(batch).await.expect("all nodes are up");
        }
    });
    cluster.run_clients();
    cluster.crash(2, 0, false);
    cluster.run_for(12_000);
    assert_eq!(cluster.purged(), 0);
    cluster.bounce(2);
    let probation_ms = purge.age_ms + millis(REAP_MARGIN);
    step_until(&mut cluster, "the purge", probation_ms + 4_000, |cluster| cluster.purged() == KEYS);
}
