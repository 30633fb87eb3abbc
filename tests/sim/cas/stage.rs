//! A cluster with a `cas` keyspace and its clients, for seeds and scripts. All clients share one host, because each further host
//! makes every tick slower.

use std::sync::Arc;

use quoral::node::service::clients::NodeService;
use quoral::replica::stored;
use quoral::ring::preflist::homes;
use quoral::storage::schema::StoredKey;
use quoral::storage::{Batch, Storage as _};
use quoral::types::key::{Key, Position};
use quoral::types::policy::Conflicts;
use quoral::version::record::Record;
use tokio::task::JoinHandle;

use super::checker::{Breach, check};
use super::client::{Client, KEYSPACE, TICK_MS};
use super::history::{Answer, Operation, Request};
use crate::check::state::{g7_converges, holding};
use crate::cluster::{Cluster, Setup, Weather};
use crate::draw::default_space;
use crate::history::Space;
use crate::operator::Operator;

/// The longest wait for anything that the cluster must do by itself.
const EVENT_MS: u64 = 60_000;
/// How many events the report of a breach shows.
const STORY_LINES: usize = 40;

/// A cluster with right clocks and a fast network, in which the keyspace has `n` replicas.
pub fn setup(seed: u64, nodes: usize, n: u8) -> Setup {
    let weather = Weather { latency_min: 1, latency_max: 5, random_order: true, tick_ms: TICK_MS };
    let space = Space {
        name: KEYSPACE.into(),
        conflicts: Conflicts::Cas,
        n,
        r: n / 2 + 1,
        w: n / 2 + 1,
        sloppy: false,
    };
    let spaces = vec![Arc::new(default_space(nodes)), Arc::new(space)];
    Setup { spaces, ..Setup::plain(seed, &vec![0; nodes], weather) }
}

pub struct Stage {
    pub client: Client,
    /// The most that any clock has been ahead.
    pub ahead_ms: u64,
    tasks: Vec<JoinHandle<()>>,
    pub operator: Operator,
    pub cluster: Cluster,
}

impl Stage {
    pub fn new(setup: Setup) -> Stage {
        crate::log::begin();
        let ahead_ms = setup.offsets.iter().copied().max().unwrap_or(0);
        let mut cluster = Cluster::new(setup);
        let operator = Operator::new(&mut cluster);
        let mut stage = Stage { client: Client::new(5_000), ahead_ms, tasks: Vec::new(), operator, cluster };
        stage.wait_out(Stage::unconnected).expect("a cluster without faults starts");
        stage
    }

    /// Sends a request once, and runs the simulation until it has ended.
    pub fn ask(&mut self, node: usize, request: Request) -> Answer {
        let client = self.client.clone();
        self.operator.run(&mut self.cluster, async move { client.once(node, request).await })
    }

    /// Starts clients, all in the same tick.
    pub fn spawn<F: Future<Output = ()> + 'static>(&mut self, clients: impl IntoIterator<Item = F>) {
        let clients = Vec::from_iter(clients);
        let start = async { Vec::from_iter(clients.into_iter().map(tokio::task::spawn_local)) };
        self.tasks.extend(self.operator.run(&mut self.cluster, start));
    }

    /// Runs until all clients have ended.
    pub fn join(&mut self) {
        let tasks = std::mem::take(&mut self.tasks);
        self.operator.run(&mut self.cluster, async {
            for task in tasks {
                task.await.expect("no client panics");
            }
        });
    }

    /// Runs until `problem` finds none. The error is the problem that has stayed.
    pub fn wait_out(&mut self, problem: impl Fn(&Stage) -> Option<String>) -> Result<(), String> {
        let until = self.cluster.now_ms() + EVENT_MS;
        while let Some(problem) = problem(self) {
            if self.cluster.now_ms() >= until {
                return Err(format!("after {EVENT_MS} ms of waiting, {problem}"));
            }
            self.cluster.run_for(100);
        }
        Ok(())
    }

    pub fn service(&self, node: usize) -> Arc<NodeService> {
        self.cluster.hosts[node].service().expect("the node serves")
    }

    /// The nodes that have not left, according to the first node that serves.
    pub fn members(&self) -> Vec<usize> {
        let hosts = &self.cluster.hosts;
        let map = hosts.iter().find_map(|host| Some(host.service()?.maps.current()));
        (0..hosts.len())
            .filter(|node| map.as_ref().is_none_or(|map| map.member(hosts[*node].id).is_some()))
            .collect()
    }

    /// A running member that does not serve, or whose links are not those to the other running members.
    pub fn unconnected(&self) -> Option<String> {
        let cluster = &self.cluster;
        let members = self.members();
        members.iter().filter(|node| cluster.is_up(**node)).find_map(|node| {
            let name = &cluster.hosts[*node].name;
            let Some(service) = cluster.hosts[*node].service() else {
                return Some(format!("{name} does not serve"));
            };
            let has_link = |other: usize| service.coordinator.links.up(cluster.hosts[other].id).is_some();
            let other =
                members.iter().find(|other| *other != node && has_link(**other) != cluster.is_up(**other))?;
            Some(format!("{name} is wrong about whether n{} runs", other + 1))
        })
    }

    pub fn unfilled(&self) -> Option<String> {
        let problem = |node: usize| match self.cluster.hosts[node].service() {
            // A node that has left may be switched off before the others know that.
            None => Some(format!("n{} is down, and still counts as a member", node + 1)),
            Some(service) => {
                service.coordinator.refill.is_filling().then(|| format!("n{} is not refilled", node + 1))
            }
        };
        self.unconnected().or_else(|| self.members().into_iter().find_map(problem))
    }

    /// A key whose replicas differ in more than their votes, or a hint that is left.
    pub fn unequal(&self) -> Option<String> {
        let holdings = self.members().into_iter().map(|node| {
            let host = &self.cluster.hosts[node];
            let mut records = holding(&*host.storage);
            for (storage_key, digest) in &mut records {
                if let Ok(Some(found)) = stored::load(&*host.storage, storage_key) {
                    *digest = Ok(format!("{:?}", found.record.digest()));
                }
            }
            (host.id, records)
        });
        let differences = g7_converges(&self.cluster.newest_map(), &Vec::from_iter(holdings));
        let has_hints = |node: &usize| self.service(*node).coordinator.hints.count() > 0;
        let hints = || Some(format!("n{} still has hints", self.members().into_iter().find(has_hints)? + 1));
        differences.into_iter().next().map(|finding| finding.text).or_else(hints)
    }

    /// The home replicas of a key by the first map. The first is its usual coordinator.
    pub fn homes(&self, key: &str) -> Vec<usize> {
        let map = &self.cluster.first_map;
        let keyspace = map.keyspace(KEYSPACE).expect("it is in the first map");
        let homes = homes(map, keyspace, map.partitions.of(Position::of(KEYSPACE, key.as_bytes())));
        homes.iter().filter_map(|home| self.cluster.hosts.iter().position(|host| host.id == *home)).collect()
    }

    pub fn storage_key(&self, key: &str) -> Vec<u8> {
        let map = &self.cluster.first_map;
        let keyspace = map.keyspace(KEYSPACE).expect("it is in the first map");
        let partition = map.partitions.of(Position::of(KEYSPACE, key.as_bytes()));
        let key = Key::new(bytes::Bytes::from(key.to_owned()), bytes::Bytes::new()).expect("a valid key");
        StoredKey::new(partition, keyspace.id, key).storage_key.into()
    }

    /// `None` if the node has no sound record of the key.
    pub fn record(&self, node: usize, key: &str) -> Option<Record> {
        Some(stored::load(&*self.cluster.hosts[node].storage, &self.storage_key(key)).ok()??.record)
    }

    /// Flips a bit of a sound record. Returns whether there was one.
    pub fn damage(&self, node: usize, key: &str) -> bool {
        let storage = &self.cluster.hosts[node].storage;
        let storage_key = self.storage_key(key);
        let Some(mut bytes) = self.record(node, key).and_then(|_| storage.get(&storage_key).ok()?) else {
            return false;
        };
        *bytes.last_mut().expect("a record has bytes") ^= 1;
        let mut batch = Batch::new();
        batch.put(storage_key, bytes);
        self.cluster
            .recorder
            .note(self.cluster.now_ms(), &format!("n{} has a damaged record of {key}", node + 1));
        storage.write(&batch).is_ok()
    }

    /// These operations and all faults, up to a time.
    fn events<'a>(&self, operations: impl Iterator<Item = &'a Operation>, until_ms: u64) -> Vec<String> {
        let faults =
            self.cluster.recorder.notes().into_iter().map(|(ms, text)| (ms, format!("{ms} ms ** {text}")));
        let mut events = Vec::from_iter(operations.map(|one| (one.begin.ms, one.to_string())).chain(faults));
        events.sort_by_key(|(ms, _)| *ms);
        events.into_iter().filter(|(ms, _)| *ms <= until_ms).map(|(_, line)| line).collect()
    }

    /// Checks all answers so far. The error has the events that led to the breach.
    pub fn judge(&self) -> Result<(), String> {
        let history = self.client.history.borrow();
        if std::env::var_os("QUORAL_SIM_TRACE").is_some() {
            println!("{}", self.events(history.operations.iter(), u64::MAX).join("\n"));
        }
        check(&history, self.ahead_ms + TICK_MS).map_err(|Breach { problem, operation }| {
            let end = operation.attempts.last().map_or(operation.begin, |attempt| attempt.end);
            let events = self.events(history.of_key(&operation.request.key), end.ms);
            format!(
                "{problem}: {operation}\n  {}",
                events[events.len().saturating_sub(STORY_LINES)..].join("\n  ")
            )
        })
    }
}
