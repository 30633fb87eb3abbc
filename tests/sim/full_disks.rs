//! Reads of each policy while disks are full, and what `status` says meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use quoral::proto::{
    self, cluster_client::ClusterClient, indexes_client::IndexesClient, kv_client::KvClient,
};
use quoral::report::status::{notes, verdict};
use quoral::storage::Storage as _;
use quoral::types::limits::{DISK_RESERVE_BYTES, FAILURES_FADE, FAILURES_LAST, RESERVE_PART_FOR_READS};
use quoral::types::policy::Conflicts;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;

use crate::cas::client::KEYSPACE as CAS;
use crate::cas::stage::{Stage, setup};
use crate::cluster::Cluster;
use crate::history::Space;
use crate::keyspaces::channel;

const LWW: &str = "default";
const SIBLINGS: &str = "carts";
const KEYS: usize = 6;
/// The field of the values, and the name of its index.
const FIELD: &str = "kind";
/// The node that keeps its room longest.
const ROOMY: usize = 2;

/// Leaves a node only the reserve of its disk.
pub fn fill(cluster: &Cluster, node: usize) {
    let storage = &cluster.hosts[node].storage;
    storage.set_reserve(2 * DISK_RESERVE_BYTES);
    storage.set_capacity(Some(storage.disk_bytes() + DISK_RESERVE_BYTES));
}

fn fill_to_the_last_byte(cluster: &Cluster, node: usize) {
    let storage = &cluster.hosts[node].storage;
    storage.set_reserve(DISK_RESERVE_BYTES);
    storage.set_capacity(Some(storage.disk_bytes()));
}

/// The node can't store a larger map any more, however much it deletes. But it still reads from the others.
pub fn keep_old_map(cluster: &Cluster, node: usize) {
    cluster.hosts[node].storage.set_capacity(Some(0));
}

fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// The values of a key are told apart by their length.
fn put(keyspace: &str, key: usize, bytes: usize) -> proto::PutRequest {
    let mut value = format!(r#"{{"{FIELD}":"any"}}"#).into_bytes();
    value.resize(bytes, b' ');
    proto::PutRequest {
        keyspace: keyspace.into(),
        key: key.to_string().into(),
        value: value.into(),
        ..Default::default()
    }
}

fn get(keyspace: &str, key: usize) -> proto::GetRequest {
    proto::GetRequest { keyspace: keyspace.into(), key: key.to_string().into(), ..Default::default() }
}

fn replicas(count: u32) -> Option<proto::put_request::Acks> {
    Some(proto::put_request::Acks::W(count))
}

fn longest(siblings: &[proto::Sibling]) -> usize {
    siblings.iter().map(|sibling| sibling.value.len()).max().unwrap_or(0)
}

struct Script {
    stage: Stage,
}

impl Script {
    fn new(seed: u64) -> Script {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        let mut setup = setup(seed, 3, 3);
        let carts =
            Space { name: SIBLINGS.into(), conflicts: Conflicts::Siblings, ..(*setup.spaces[1]).clone() };
        setup.spaces.push(Arc::new(carts));
        Script { stage: Stage::new(setup) }
    }

    fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    /// Sends all at once, so that none learns of the refusal of another. Returns the errors.
    fn puts(&mut self, puts: impl IntoIterator<Item = proto::PutRequest>) -> Vec<Status> {
        let puts = Vec::from_iter(puts);
        self.run(async {
            let kv = KvClient::new(channel(&name(ROOMY)));
            let send = |(put, mut kv): (proto::PutRequest, KvClient<Channel>)| async move {
                kv.put(put).await.err()
            };
            let sent: JoinSet<_> = puts.into_iter().zip(std::iter::repeat(kv)).map(send).collect();
            sent.join_all().await.into_iter().flatten().collect()
        })
    }

    fn get(&mut self, node: usize, get: proto::GetRequest) -> Result<usize, Status> {
        self.run(async move {
            Ok(longest(&KvClient::new(channel(&name(node))).get(get).await?.get_ref().siblings))
        })
    }

    fn scan(&mut self, node: usize, keyspace: &str) -> Vec<(Bytes, usize)> {
        let request = proto::ScanRequest { keyspace: keyspace.into(), ..Default::default() };
        self.run(async move {
            let mut pages = KvClient::new(channel(&name(node))).scan(request).await.unwrap().into_inner();
            let mut rows = Vec::new();
            while let Some(page) = pages.message().await.unwrap() {
                rows.extend(page.entries.into_iter().map(|entry| (entry.key, longest(&entry.siblings))));
            }
            rows
        })
    }

    fn query(&mut self, node: usize, keyspace: &str) -> Result<Vec<(Bytes, usize)>, Status> {
        let request =
            proto::QueryRequest { keyspace: keyspace.into(), index: FIELD.into(), ..Default::default() };
        let page = self.run(async move { IndexesClient::new(channel(&name(node))).query(request).await })?;
        let entries = page.into_inner().rows.into_iter().filter_map(|row| row.entry);
        Ok(entries.map(|entry| (entry.key, longest(&entry.siblings))).collect())
    }

    fn create_index(&mut self, keyspace: &str) {
        let index = proto::IndexDefinition { name: FIELD.into(), field: FIELD.into(), ..Default::default() };
        let request = proto::CreateIndexRequest { keyspace: keyspace.into(), index: Some(index) };
        self.run(async { IndexesClient::new(channel("n1")).create_index(request).await }).unwrap();
        while (0..3).any(|node| self.query(node, keyspace).is_err()) {
            self.stage.cluster.run_for(100);
        }
    }

    /// Reads all keys in all ways through all nodes. None may fail, or show a shorter value than an earlier one.
    fn read_all(&mut self, keyspace: &str) -> [usize; KEYS] {
        let mut seen = [1; KEYS];
        for node in [ROOMY, 0, 1] {
            let scanned = self.scan(node, keyspace);
            let got =
                (0..KEYS).map(|key| (key.to_string().into(), self.get(node, get(keyspace, key)).unwrap()));
            let got = Vec::from_iter(got);
            for rows in [scanned, got, self.query(node, keyspace).unwrap()] {
                assert_eq!(rows.len(), KEYS, "{keyspace} through {}: {rows:?}", name(node));
                for (key, bytes) in rows {
                    let seen = &mut seen[usize::from(key[0] - b'0')];
                    assert!(bytes >= *seen, "{keyspace}: {key:?} has gone back from {seen} to {bytes} bytes");
                    *seen = bytes;
                }
            }
        }
        seen
    }

    fn status(&mut self) -> proto::StatusResponse {
        let asked = async { ClusterClient::new(channel("n1")).status(proto::StatusRequest {}).await };
        self.run(asked).unwrap().into_inner()
    }
}

/// Each key has a value of 20 bytes on all replicas.
fn with_keys(seed: u64) -> Script {
    let mut script = Script::new(seed);
    for keyspace in [LWW, SIBLINGS, CAS] {
        script.create_index(keyspace);
        assert!(script.puts((0..KEYS).map(|key| put(keyspace, key, 20))).is_empty());
    }
    script.stage.wait_out(Stage::unequal).unwrap();
    script
}

#[test]
fn refused_puts_leave_each_key_readable() {
    apart!();
    for seed in crate::script::seeds() {
        for fill in [fill, fill_to_the_last_byte] {
            let mut script = with_keys(seed);
            (0..ROOMY).for_each(|node| fill(&script.stage.cluster, node));
            let puts = [LWW, SIBLINGS, CAS].map(|keyspace| (0..KEYS).map(move |key| put(keyspace, key, 500)));
            let errors = script.puts(puts.into_iter().flatten());
            assert_eq!(errors.len(), 3 * KEYS);
            assert!(errors.iter().all(|error| error.message().contains("is full")), "{errors:?}");
            for is_third_full in [false, true] {
                if is_third_full {
                    fill(&script.stage.cluster, ROOMY);
                }
                script.read_all(SIBLINGS);
                assert_eq!([LWW, CAS].map(|keyspace| script.read_all(keyspace)), [[20; KEYS]; 2]);
            }
        }
    }
}

#[test]
fn a_write_that_only_one_replica_can_hold_blocks_no_read() {
    apart!();
    for seed in crate::script::seeds() {
        let mut script = with_keys(seed);
        (0..ROOMY).for_each(|node| fill_to_the_last_byte(&script.stage.cluster, node));
        for keyspace in [LWW, SIBLINGS] {
            let puts =
                (0..KEYS).map(|key| proto::PutRequest { acks: replicas(1), ..put(keyspace, key, 500) });
            assert!(script.puts(puts).is_empty());
            assert_eq!(script.read_all(keyspace), [20; KEYS]);
        }
    }
}

#[test]
fn no_further_put_is_stored_until_the_full_replicas_have_room() {
    apart!();
    for seed in crate::script::seeds() {
        let mut script = Script::new(seed);
        (0..ROOMY).for_each(|node| fill(&script.stage.cluster, node));
        assert_eq!(script.puts([put(SIBLINGS, 0, 20)]).len(), 1);
        for key in 1..KEYS {
            script.stage.cluster.run_for(1_500);
            let errors = script.puts([SIBLINGS, CAS].map(|keyspace| put(keyspace, key, 20)));
            let refused = errors.iter().filter(|error| error.message().ends_with("nothing was applied"));
            assert_eq!(refused.count(), 2, "{errors:?}");
        }
        script.stage.cluster.heal();
        script.stage.cluster.run_for(1_500);
        assert!(script.puts([SIBLINGS, CAS].map(|keyspace| put(keyspace, 0, 20))).is_empty());
    }
}

#[test]
fn a_cas_value_that_does_not_grow_needs_no_room() {
    apart!();
    for seed in crate::script::seeds() {
        let mut script = with_keys(seed);
        (0..ROOMY).for_each(|node| fill(&script.stage.cluster, node));
        assert_eq!(script.puts([put(CAS, 0, 500)]).len(), 1);
        assert!(script.puts([put(CAS, 0, 19)]).is_empty());
        assert_eq!(script.get(0, get(CAS, 0)).unwrap(), 19);
    }
}

/// One node is full and has missed all puts, and another is down. So each get must store its value on the full one.
#[test]
fn reads_use_a_bounded_reserve_and_status_says_when_they_fail() {
    const VALUE_BYTES: usize = 1 << 20;
    let fitting = (DISK_RESERVE_BYTES / RESERVE_PART_FOR_READS) as usize / VALUE_BYTES;
    let keyspace_of = |key: usize| [LWW, SIBLINGS, CAS][key % 3];
    apart!();
    for seed in crate::script::seeds() {
        let mut script = Script::new(seed);
        fill(&script.stage.cluster, 0);
        let keys = 0..fitting + 3;
        for key in keys.clone() {
            assert!(script.puts([put(keyspace_of(key), key, VALUE_BYTES)]).is_empty());
        }
        assert_eq!(script.puts([proto::PutRequest { acks: replicas(3), ..put(LWW, 99, 20) }]).len(), 1);
        assert_eq!(
            verdict::text(&script.status()),
            "Writes fine, reads fine.",
            "the client has asked for too much"
        );

        script.stage.cluster.crash(1, Cluster::LOSES_ALL, false);
        script.stage.wait_out(Stage::unconnected).unwrap();
        for key in 0..fitting {
            assert_eq!(script.get(ROOMY, get(keyspace_of(key), key)).unwrap(), VALUE_BYTES);
        }
        let hasty = proto::GetRequest { timeout_ms: 900, ..get(keyspace_of(fitting), fitting) };
        script.get(ROOMY, hasty).unwrap_err();
        assert!(
            verdict::text(&script.status()).contains("reads fine"),
            "the client has given too little time"
        );
        for key in (fitting..keys.end).cycle().take(6) {
            let error = script.get(ROOMY, get(keyspace_of(key), key)).unwrap_err();
            assert!(error.message().contains("is full"), "{error}");
            script.stage.cluster.run_for(FAILURES_LAST.as_millis() as u64 / 4);
        }
        let status = script.status();
        let said = verdict::text(&status) + &notes::text(&status);
        assert!(said.contains("reads of some keys keep failing in "), "{said}");
        assert!(
            said.lines().any(|line| line.starts_with("6 reads have failed") && line.contains("is full")),
            "{said}"
        );

        script.stage.cluster.bounce(1);
        script.stage.wait_out(Stage::unconnected).unwrap();
        for key in keys {
            assert_eq!(script.get(0, get(keyspace_of(key), key)).unwrap(), VALUE_BYTES);
        }
        script.stage.cluster.run_for(FAILURES_FADE.as_millis() as u64);
        let status = script.status();
        assert_eq!(
            (&*verdict::text(&status), verdict::is_refusing(&status)),
            ("Writes fine, reads fine.", false)
        );
    }
}
