//! Jobs that are behind take larger steps, so that no count for each sync limits them. The disk of these nodes is slow.

use quoral::feed::entry::{Entry, Gap};
use quoral::replica::journal::{self, Head};
use quoral::replica::request_packs::{Packs, Testimony};
use quoral::replica::requests::{RememberedRequest, WriteOutcome};
use quoral::storage::{Batch, Storage};
use quoral::types::ids::{MapVersion, RequestId};
use quoral::types::limits::REQUEST_MEMORY;
use quoral::types::time::Mono;
use quoral::version::hlc::Stamp;

use crate::cluster::{Cluster, Setup, Weather};

const WEATHER: Weather = Weather { latency_min: 1, latency_max: 1, random_order: false, tick_ms: 100 };

/// One node that starts with this batch on its disk.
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
    let syncs = syncs_until(&mut cluster, is_gone);
    assert!((1..20).contains(&syncs), "{syncs} syncs");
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
        packs.remember(&Vec::from_iter(ids), Testimony::Sure, &mut batch);
        batch
    });
    let metrics = cluster.hosts[0].service().expect("the node runs").coordinator.metrics.clone();
    assert_eq!(metrics.requests_remembered.get(), IDS);
    syncs_until(&mut cluster, |_| metrics.requests_remembered.get() < IDS);
    let syncs = syncs_until(&mut cluster, |_| metrics.requests_remembered.get() == 0);
    assert!(syncs < 20, "{syncs} syncs");
}
