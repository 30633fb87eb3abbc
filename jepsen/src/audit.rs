//! Records what the cluster tells its operators, beside what requests really get. `checker/reports.rs` judges it.
//!
//! The requests use keys of their own, one in each partition, and are no operations of the history. Each key is used
//! once, so that blind puts breed no siblings.

use std::process::Stdio;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoral_client::route;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::checker::reports::{Look, SEE_END, SEE_REQUESTS, SEE_STATUS, STATUS_LAGS};
use crate::client::{Answer, Client, Params};
use crate::cluster::{Cluster, Node};
use crate::edn::Edn;
use crate::recorder::Recorder;
use crate::system::{Error, command};

/// The deadline of each request. Even a busy machine meets it.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The time between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(300);

/// Asks the cluster, and adds the answers to the history.
pub struct Audit {
    client: Client,
    recorder: Recorder,
    keyspace: String,
    /// How many keys have been tried.
    keys: u64,
    /// How many times `status` has been compared with requests.
    comparisons: u64,
}

/// The requests of one round that did not succeed.
#[derive(Default)]
struct Failures {
    gets: Vec<String>,
    puts: Vec<String>,
    /// Those of both lists that certainly had no effect.
    definite: Vec<String>,
}

impl Audit {
    /// An audit whose requests use this keyspace, with its own quorums.
    pub fn new(client: Client, recorder: Recorder, keyspace: &str) -> Audit {
        Audit { client, recorder, keyspace: keyspace.into(), keys: 0, comparisons: 0 }
    }

    /// Compares `quoral status` of a node with requests through the same node, until they agree or [`STATUS_LAGS`] is
    /// over. The faults must not change meanwhile. A node that gives no status claims nothing.
    pub async fn status(&mut self, cluster: &Cluster, node: usize) {
        self.comparisons += 1;
        let mut first: Option<Instant> = None;
        while let Some((unreadable, unwritable)) = self.claim(cluster, &cluster.nodes()[node]).await {
            let Failures { gets, puts, .. } = self.round(cluster, &[node]).await;
            let look = Look {
                comparison: self.comparisons,
                node: cluster.nodes()[node].name.clone(),
                unreadable,
                unwritable,
                failed_gets: gets,
                failed_puts: puts,
            };
            let is_late = first.is_some_and(|first| first.elapsed() >= STATUS_LAGS);
            self.recorder.nemesis(SEE_STATUS, look.to_edn());
            if look.agrees() || is_late {
                return;
            }
            first.get_or_insert_with(Instant::now);
            sleep(PAUSE).await;
        }
    }

    /// Sends requests through the nodes that clients use, if they run and stay. If some fail, a second round follows.
    pub async fn requests(&mut self, cluster: &Cluster) {
        let mut nodes = cluster.targets().now();
        nodes.retain(|node| cluster.nodes()[*node].is_running() && !cluster.nodes()[*node].leaves);
        let first = self.round(cluster, &nodes).await;
        let mut second = Failures::default();
        if !first.gets.is_empty() || !first.puts.is_empty() {
            sleep(PAUSE).await;
            second = self.round(cluster, &nodes).await;
        }
        let again = Edn::vector(second.gets.into_iter().chain(second.puts));
        self.recorder
            .nemesis(SEE_REQUESTS, Edn::map([("failed", Edn::vector(first.definite)), ("again", again)]));
    }

    /// Records whether the cluster has come to rest while there was no fault.
    pub fn end<T>(&self, result: &Result<T, Error>) {
        let problem = result.as_ref().err().map_or(Edn::Nil, |error| Edn::Str(error.to_string()));
        self.recorder.nemesis(SEE_END, Edn::map([("problem", problem)]));
    }

    /// How many partitions can't be read and can't be written, according to `quoral status`.
    async fn claim(&self, cluster: &Cluster, node: &Node) -> Option<(u64, u64)> {
        let mut status = tokio::process::Command::new(&cluster.options().binary);
        status.args(["--endpoints", &node.client.to_string(), "--timeout", "5s", "status", "-o", "json"]);
        if let Some(secrets) = cluster.secrets() {
            status.arg("--key-file").arg(secrets.key_file());
        }
        status.env_clear().stdin(Stdio::null()).kill_on_drop(true);
        let output = timeout(command::WITHIN, status.output()).await.ok()?.ok()?;
        let json: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        let own = json["keyspaces"].as_array()?.iter().find(|of| of["name"] == self.keyspace.as_str())?;
        Some((own["unreadable"].as_u64()?, own["unwritable"].as_u64()?))
    }

    /// Sends a get and a put to each partition, all at once. The nodes take turns.
    async fn round(&mut self, cluster: &Cluster, nodes: &[usize]) -> Failures {
        let partitions = usize::try_from(cluster.options().partitions).unwrap_or(1);
        let mut requests = JoinSet::new();
        for (partition, node) in (0..partitions).zip(nodes.iter().copied().cycle()) {
            let key = self.key_in(partition, partitions);
            let params =
                Params { keyspace: self.keyspace.clone(), key, timeout: ANSWER_WITHIN, ..Params::default() };
            let place = format!("partition {partition} through {}", cluster.nodes()[node].name);
            let mut reader = self.client.clone();
            let mut writer = self.client.clone();
            requests.spawn(async move {
                let put = writer.overwrite(node, &params, Bytes::from_static(b"0"));
                let (get, put) = tokio::join!(reader.get(node, &params), put);
                (place, get, put)
            });
        }
        let mut failures = Failures::default();
        for (place, get, put) in requests.join_all().await {
            note(get, &format!("a get of {place}"), &mut failures.gets, &mut failures.definite);
            note(put, &format!("a put of {place}"), &mut failures.puts, &mut failures.definite);
        }
        failures
    }

    fn key_in(&mut self, partition: usize, partitions: usize) -> String {
        loop {
            self.keys += 1;
            let key = format!("audit-{}", self.keys);
            let position = route::position(&self.keyspace, key.as_bytes());
            if route::partition(position, partitions).is_none_or(|found| found == partition) {
                return key;
            }
        }
    }
}

fn note<T>(answer: Answer<T>, request: &str, failed: &mut Vec<String>, definite: &mut Vec<String>) {
    match answer {
        Answer::Ok(_) => {}
        Answer::Info(why) => failed.push(format!("{request}: {why}")),
        Answer::Fail(why) => {
            failed.push(format!("{request}: {why}"));
            definite.push(format!("{request}: {why}"));
        }
    }
}
