//! Nodes whose disks stand still until the test lets them go on.
//!
//! The nodes run in this process, on real ports and with their real threads, because only so can the test give them its own
//! storage. All their tasks share the one async thread of the test.

mod greetings;
mod top;
mod writes;

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use quoral::node::config::Config;
use quoral::node::host::env::Env;
use quoral::node::lifecycle::node::{Disk, Node};
use quoral::node::lifecycle::{bootstrap_map, starting_map};
use quoral::proto;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage, StorageError, Visit, schema};
use quoral::types::error::Cause;
use quoral::types::ids::{DiskId, Incarnation};
use quoral::types::limits::{HEDGES_AT_ONCE, READ_THREADS, READS_WAITING, RETRY_DELAY, TIMEOUT_MAX};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tonic::Code;

use crate::client::{Kv, bytes, for_each, get_r, kv, put_w, values, wait_for_all};
use crate::cluster::{Cluster, cli, eventually, http_get, said};

/// Only a test that fails waits so long.
const PATIENCE: Duration = Duration::from_secs(50);

/// A storage whose caches have only the keys that end with `cached`.
#[derive(Default)]
struct SlowDisk {
    data: MemoryStorage,
    is_stalled: Mutex<bool>,
    resumed: Condvar,
    /// A sync waits while the test holds this lock.
    sync_gate: tokio::sync::Mutex<()>,
    /// Whether the commit thread stalls too.
    stalls_commits: AtomicBool,
    /// How many reads of clients have come to the stalled disk.
    stalled_reads: watch::Sender<usize>,
    /// The thread that must not read. It is set when the node has started.
    async_thread: Mutex<Option<ThreadId>>,
    /// The keys that it has read nevertheless.
    forbidden_reads: Mutex<Vec<String>>,
}

impl SlowDisk {
    fn stall(&self, is_stalled: bool) {
        *self.is_stalled.lock().expect("no panic") = is_stalled;
        self.resumed.notify_all();
    }

    fn read(&self, what: &dyn std::fmt::Debug) {
        let thread = thread::current();
        if *self.async_thread.lock().expect("no panic") == Some(thread.id()) {
            self.forbidden_reads.lock().expect("no panic").push(format!("{what:?}"));
        } else if thread.name() == Some("read")
            || (thread.name() == Some("commit") && self.stalls_commits.load(Ordering::Relaxed))
        {
            let is_stalled = self.is_stalled.lock().expect("no panic");
            self.stalled_reads.send_modify(|reads| *reads += usize::from(*is_stalled));
            drop(self.resumed.wait_while(is_stalled, |is_stalled| *is_stalled));
        }
    }

    async fn has_stalled(&self, reads: usize) {
        let mut stalled = self.stalled_reads.subscribe();
        let reached = tokio::time::timeout(PATIENCE, stalled.wait_for(|stalled| *stalled >= reads)).await;
        assert!(reached.is_ok(), "fewer than {reads} reads wait for the disk at once");
    }
}

impl Storage for SlowDisk {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.read(&key);
        self.data.get(key)
    }

    fn get_cached(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let is_cached =
            schema::StoredKey::of(key).is_some_and(|key| key.key.partition_key().ends_with(b"cached"));
        if is_cached { self.data.get(key) } else { Err(StorageError::NotCached) }
    }

    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.read(&from);
        self.data.scan(from, to, reverse, visit)
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.data.write(batch)
    }

    fn check_room(&self, bytes: u64) -> Result<(), StorageError> {
        self.data.check_room(bytes)
    }

    fn sync(&self) -> Result<(), StorageError> {
        while self.sync_gate.try_lock().is_err() {
            thread::sleep(Duration::from_millis(1));
        }
        self.data.sync()
    }

    fn disk_bytes(&self) -> u64 {
        self.data.disk_bytes()
    }
}

/// Starts the nodes of a cluster, each on a [`SlowDisk`]. `more` is added to their configurations.
async fn start(cluster: &Cluster, more: &str) -> (Vec<Node>, Vec<Arc<SlowDisk>>) {
    let mut nodes = Vec::new();
    let mut disks = Vec::new();
    for (id, files) in (1..).zip(&cluster.nodes) {
        files.configure("", &format!("{}{more}", cluster.bootstrap()));
        let config = Config::load(&files.config).expect("a valid configuration");
        let storage = Arc::new(SlowDisk::default());
        let map = bootstrap_map(&config).and_then(|map| map.founded(0)).expect("a valid list");
        let map = starting_map(&*storage, map).expect("stored");
        let disk = Disk { id: DiskId(id), incarnation: Incarnation(1), names: Incarnation(1), starts: 1 };
        nodes.push(Node::start(Env::system(), &config, storage.clone(), disk, map).await.expect("started"));
        *storage.async_thread.lock().expect("no panic") = Some(thread::current().id());
        disks.push(storage);
    }
    let admitted = futures_util::future::join_all(nodes.iter().map(Node::admitted)).await;
    for (node, admitted) in nodes.iter().zip(admitted) {
        admitted.expect("admitted");
        node.open().await;
    }
    wait_for_all(&cluster.all_clients(), u32::try_from(nodes.len()).expect("a few")).await;
    (nodes, disks)
}

/// Gets a key whose value is the key itself.
async fn check(mut kv: Kv, key: &'static str, r: u32) {
    let request = proto::GetRequest { timeout_ms: PATIENCE.as_secs() * 1_000, ..get_r(key, r) };
    let end = Instant::now() + PATIENCE;
    loop {
        match kv.get(request.clone()).await {
            // On a busy machine a node takes fewer requests at once.
            Err(status) if status.code() == Code::ResourceExhausted && Instant::now() < end => {
                sleep(RETRY_DELAY).await
            }
            answer => return assert_eq!(values(answer.expect("get").get_ref()), [key]),
        }
    }
}

async fn write(kv: &mut Kv, key: &'static str) {
    let request = proto::PutRequest { timeout_ms: PATIENCE.as_secs() * 1_000, ..put_w(key, key, 3) };
    kv.put(request).await.expect("put");
}

fn assert_no_forbidden_reads(disks: &[Arc<SlowDisk>]) {
    for disk in disks {
        assert_eq!(
            *disk.forbidden_reads.lock().expect("no panic"),
            [""; 0],
            "the async thread has read the disk"
        );
    }
}

#[tokio::test]
#[ignore = "CI runs it: ./check tests"]
async fn a_node_serves_while_many_reads_wait_for_its_disk() {
    let cluster = Cluster::made(3);
    let (_nodes, disks) = start(&cluster, "").await;
    let mut slow = kv(cluster.nodes[0].client);
    let other = kv(cluster.nodes[1].client);
    write(&mut slow, "cold").await;
    write(&mut slow, "cached").await;
    disks[0].stall(true);

    // These gets need the stalled copy: as the coordinator's own one, and as that of a peer.
    let mut waiting = JoinSet::new();
    for kv in [&slow, &other].repeat(4) {
        waiting.spawn(check(kv.clone(), "cold", 3));
    }
    disks[0].has_stalled(waiting.len()).await;
    let http = cluster.nodes[0].http;
    let health = spawn_blocking(move || http_get(http, "/healthz")).await.expect("no panic");
    assert_eq!(health.map(|(status, _)| status), Ok(200));
    write(&mut slow, "also cached").await;

    // These gets ask other replicas instead. They are more than the budget for hedges allows.
    let gets = HEDGES_AT_ONCE as usize * 3 / 2;
    for_each(vec![slow.clone(); gets], 32, |kv| check(kv, "cold", 1)).await;
    disks[0].has_stalled(READ_THREADS).await;
    check(slow.clone(), "cached", 3).await;
    check(other.clone(), "also cached", 3).await;

    assert_eq!(*disks[0].stalled_reads.borrow(), READ_THREADS);
    assert!(waiting.try_join_next().is_none(), "a get has not waited for all replicas");
    disks[0].stall(false);
    waiting.join_all().await;
    assert_no_forbidden_reads(&disks);
}

/// With `r = 3` no replica is left for a hedged request, so the timer for hedges is not set. The other replicas must still be asked.
#[tokio::test]
async fn a_scan_asks_the_other_replicas_although_its_own_disk_stands_still() {
    let cluster = Cluster::made(3);
    let (_nodes, disks) = start(&cluster, "").await;
    let mut kv = kv(cluster.nodes[0].client);
    write(&mut kv, "cold").await;
    disks.iter().for_each(|disk| disk.stall(true));
    let answers = Some(proto::scan_request::Answers::R(3));
    let timeout_ms = PATIENCE.as_secs() * 1_000;
    let request = proto::ScanRequest { key: "cold".into(), answers, timeout_ms, ..Default::default() };
    let scan = tokio::spawn(async move { kv.scan(request).await?.into_inner().message().await });
    for disk in &disks {
        disk.has_stalled(1).await;
    }
    disks.iter().for_each(|disk| disk.stall(false));
    assert_eq!(scan.await.expect("no panic").expect("a scan").expect("a page").entries.len(), 1);
}

#[tokio::test]
async fn too_many_reads_are_refused_and_abandoned_ones_never_reach_the_disk() {
    let cluster = Cluster::made(1);
    let (nodes, disks) = start(&cluster, "").await;
    let committer = &nodes[0].service().coordinator.committer;
    let begun = Arc::new(AtomicUsize::new(0));
    let read = |within| {
        let committer = committer.clone();
        let begun = begun.clone();
        async move {
            let read = committer.read_disk(within, move |_, storage| {
                begun.fetch_add(1, Ordering::Relaxed);
                storage.get(b"key")
            });
            read.await.map(drop)
        }
    };
    disks[0].stall(true);
    let running: JoinSet<_> = (0..READ_THREADS).map(|_| read(TIMEOUT_MAX)).collect();
    disks[0].has_stalled(READ_THREADS).await;
    assert!(matches!(read(Duration::ZERO).await, Err(Cause::Overloaded(_))), "it ends at its deadline");

    // That read is still in the queue. So there is no room for one of these.
    let mut waiting: JoinSet<_> = (0..READS_WAITING).map(|_| read(TIMEOUT_MAX)).collect();
    assert!(matches!(waiting.join_next().await, Some(Ok(Err(Cause::Overloaded(_))))));
    assert!(waiting.try_join_next().is_none(), "only one is refused");
    waiting.shutdown().await;
    disks[0].stall(false);
    assert!(running.join_all().await.iter().all(Result::is_ok));
    while read(TIMEOUT_MAX).await.is_err() {
        tokio::task::yield_now().await;
    }
    assert_eq!(begun.load(Ordering::Relaxed), READ_THREADS + 1);
}

#[tokio::test]
#[ignore = "CI runs it: ./check tests"]
async fn no_request_and_no_background_job_reads_the_disk_on_the_async_thread() {
    let cluster = Cluster::made(3);
    let upkeep = "[hints]\nwindow_ms = 500\n[repair]\ntombstone_grace_ms = 3100\nmessage_age_ms = 2000\n";
    let (nodes, disks) = start(&cluster, upkeep).await;
    let at = cluster.nodes[0].client;
    let run = move |line: &'static str| async move {
        let arguments: Vec<&str> = line.split(' ').collect();
        let (output, _) = spawn_blocking(move || cli(&[at], &arguments)).await.expect("no panic");
        assert!(output.status.success(), "{line}: {}", said(&output));
    };
    write(&mut kv(at), "deleted").await;
    kv(at)
        .delete(proto::DeleteRequest { key: bytes("deleted"), ..Default::default() })
        .await
        .expect("delete");

    // The full node looks at its record before it refuses the write. Then a hint or anti-entropy brings the write.
    disks[2].data.set_capacity(Some(1 << 30));
    disks[2].data.set_reserve(1 << 30);
    for _ in 0..2 {
        run("put key value --request-id 000102030405060708090a0b0c0d0e0f").await;
    }
    run("explain key").await;
    disks[2].data.set_reserve(0);
    for line in ["repair", "scan", "keyspace create other", "status"] {
        run(line).await;
    }
    let metrics: Vec<_> = cluster.nodes.iter().map(|node| node.http).collect();
    let has_purged = move || {
        let text = |at: &_| http_get(*at, "/metrics").map(|(_, text)| text);
        let texts = metrics.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        texts
            .iter()
            .any(|text| text.contains("quoral_repair_tombstones_purged_total 1"))
            .then_some(())
            .ok_or("no purge".into())
    };
    spawn_blocking(move || eventually(PATIENCE, has_purged)).await.expect("the tombstone is purged");
    assert!(nodes.iter().all(|node| node.problem().is_none()));
    assert_no_forbidden_reads(&disks);
}
