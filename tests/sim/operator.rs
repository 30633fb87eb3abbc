//! An operator on a host of its own. It asks `/readyz` and `status` over the network, and sends requests to all
//! partitions. These requests use new keys, and don't appear in the history.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;

use bytes::Bytes;
use quoral::proto::{self, cluster_client::ClusterClient, kv_client::KvClient};
use quoral::types::key::Position;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use turmoil::net::TcpStream;

use crate::check::reports::{Failures, Look};
use crate::cluster::Cluster;
use crate::keyspaces::channel;

/// The keyspace that the operator looks at.
const KEYSPACE: &str = "default";
const TIMEOUT_MS: u64 = 2_000;

/// Its host runs until it is dropped. One host does all the work, because each further host makes every tick slower.
pub struct Operator {
    jobs: mpsc::UnboundedSender<Pin<Box<dyn Future<Output = ()>>>>,
    /// How many keys have been tried.
    keys: u64,
}

impl Operator {
    pub fn new(cluster: &mut Cluster) -> Operator {
        let (jobs, mut queue) = mpsc::unbounded_channel::<Pin<Box<dyn Future<Output = ()>>>>();
        cluster.client("operator", async move {
            while let Some(job) = queue.recv().await {
                job.await;
            }
        });
        Operator { jobs, keys: 0 }
    }

    /// Runs the simulation until the operator's host has done a job.
    pub fn run<T: 'static>(&self, cluster: &mut Cluster, job: impl Future<Output = T> + 'static) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = result.clone();
        let sent = self.jobs.send(Box::pin(async move { drop(slot.replace(Some(job.await))) }));
        assert!(sent.is_ok(), "the operator's host runs");
        loop {
            cluster.step();
            if let Some(result) = result.take() {
                return result;
            }
        }
    }

    /// Asks `/readyz` of these hosts, all at once. Returns the answers of those that are not ready.
    pub fn unready(&self, cluster: &mut Cluster, hosts: &[usize]) -> Vec<String> {
        let names: Vec<String> = hosts.iter().map(|host| cluster.hosts[*host].name.clone()).collect();
        self.run(cluster, async move {
            let asked: JoinSet<_> = names.into_iter().map(objection).collect();
            asked.join_all().await.into_iter().flatten().collect()
        })
    }

    /// Sends a get and a put to each partition, all at once. The hosts take turns.
    pub fn requests(&mut self, cluster: &mut Cluster, hosts: &[usize]) -> Failures {
        self.requests_in(cluster, KEYSPACE, hosts)
    }

    pub fn requests_in(&mut self, cluster: &mut Cluster, keyspace: &str, hosts: &[usize]) -> Failures {
        let keyspace = keyspace.to_owned();
        let partitions = cluster.first_map.partitions;
        let mut keys = Vec::new();
        for partition in partitions.all() {
            let candidates = (self.keys + 1..).map(|number| (number, format!("audit-{number}")));
            let mut inside = candidates
                .filter(|(_, key)| partitions.of(Position::of(&keyspace, key.as_bytes())) == partition);
            let (number, key) = inside.next().expect("there is no end of keys");
            self.keys = number;
            keys.push(Bytes::from(key));
        }
        let names: Vec<String> = hosts.iter().map(|host| cluster.hosts[*host].name.clone()).collect();
        self.run(cluster, async move {
            let nodes: Vec<_> = names.into_iter().map(|name| (KvClient::new(channel(&name)), name)).collect();
            let mut asked = JoinSet::new();
            for (key, (mut kv, name)) in keys.into_iter().zip(nodes.into_iter().cycle()) {
                let (keyspace, timeout_ms) = (keyspace.clone(), TIMEOUT_MS);
                let get = proto::GetRequest {
                    keyspace: keyspace.clone(),
                    key: key.clone(),
                    timeout_ms,
                    ..Default::default()
                };
                let put = proto::PutRequest { keyspace, key, timeout_ms, ..Default::default() };
                asked.spawn(async move {
                    let mut reader = kv.clone();
                    let (get, put) = tokio::join!(reader.get(get), kv.put(put));
                    let text = |status: tonic::Status| format!("{name} answers {:?}", status.message());
                    (get.err().map(text), put.err().map(text))
                });
            }
            let mut failures = Failures::default();
            for (get, put) in asked.join_all().await {
                failures.gets.extend(get);
                failures.puts.extend(put);
            }
            failures
        })
    }

    pub fn status(&self, cluster: &mut Cluster, host: usize) -> proto::StatusResponse {
        let name = cluster.hosts[host].name.clone();
        let asked = async move { ClusterClient::new(channel(&name)).status(proto::StatusRequest {}).await };
        self.run(cluster, asked).expect("a node that serves has a status").into_inner()
    }

    /// Asks a host that serves for its status, and then sends requests through it.
    pub fn look(&mut self, cluster: &mut Cluster, host: usize) -> Look {
        let status = self.status(cluster, host);
        let own = status.keyspaces.iter().find(|of| of.keyspace == KEYSPACE).expect("it can't be dropped");
        let failures = self.requests(cluster, &[host]);
        Look { at_ms: cluster.now_ms(), unreadable: own.unreadable, unwritable: own.unwritable, failures }
    }
}

/// Why `/readyz` of a node does not answer 200, if it does not.
async fn objection(node: String) -> Option<String> {
    let ask = async {
        let mut connection = TcpStream::connect((node.as_str(), 7402)).await?;
        connection.write_all(b"GET /readyz HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n").await?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let why = match ask.await {
        Ok(answer) if answer.starts_with("HTTP/1.1 200") => return None,
        Ok(answer) => answer.lines().last().unwrap_or_default().to_owned(),
        Err(error) => error.to_string(),
    };
    Some(format!("{node} is not ready: {why}"))
}
