//! Requests of the runner itself to the nodes: during faults that must not stop reads, and after all faults.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::client::servers::Servers;
use crate::client::{Answer, Client, Params};
use crate::cluster::Cluster;
use crate::transactions::operation::GROUP;
use crate::workload::{Worker, Workload};

/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// How long one answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Tests whether the nodes answer reads.
#[derive(Debug, Clone)]
pub struct Reads {
    /// The client for these reads. It may have connections that are older than the fault.
    pub client: Client,
    /// The keyspace in which a key is read.
    pub keyspace: String,
    /// How long it may take until all nodes together have answered.
    pub patience: Duration,
}

impl Reads {
    /// Reads a key through each running node. Returns the nodes that do not answer in time, each with the
    /// reason. If a node has ended by itself this stops early, because the cluster reports that anyway.
    pub async fn silent(&mut self, cluster: &Cluster) -> Vec<String> {
        let keyspace = self.keyspace.clone();
        let key = "probe".to_owned();
        let params = Params { keyspace, key, timeout: ANSWER_WITHIN, ..Params::default() };
        let end = Instant::now() + self.patience;
        let mut silent = Vec::new();
        for at in cluster.active() {
            // The node may leave the cluster meanwhile.
            while cluster.is_member(at) && !(0..cluster.len()).any(|at| cluster.has_crashed(at)) {
                let why = match self.client.get(at, &params).await {
                    Answer::Ok(_) => break,
                    Answer::Fail(why) | Answer::Info(why) => why,
                };
                if Instant::now() > end {
                    silent.push(format!("{} does not answer reads: {why}", cluster.nodes()[at].name));
                    break;
                }
                sleep(PAUSE).await;
            }
        }
        silent
    }
}

/// Waits until each node reports that all nodes are alive, but not longer than `patience`. Returns a text for
/// each node that is still reported otherwise.
pub async fn not_seen_alive(cluster: &Cluster, patience: Duration) -> Vec<String> {
    let end = Instant::now() + patience;
    let mut all = Vec::new();
    let names = cluster.names();
    for at in cluster.members() {
        let name = &names[at];
        loop {
            let others = not_alive(cluster, at).await;
            if others.is_empty() || Instant::now() > end {
                all.extend(others.into_iter().map(|other| format!("{name} reports: {other}")));
                break;
            }
            sleep(PAUSE).await;
        }
    }
    all
}

/// Asks one node for the state of all nodes. Returns a text for each node that is not alive, or the reason
/// why there is no answer.
async fn not_alive(cluster: &Cluster, node: usize) -> Vec<String> {
    match cluster.operator().status(node).await {
        Ok(status) => {
            let others = status.nodes.into_iter().filter(|node| node.state != "alive");
            others.map(|node| format!("{} is {}", node.name, node.state)).collect()
        }
        Err(error) => vec![error.to_string()],
    }
}

/// Waits until all hints have been delivered, but not longer than `patience`. Each node can report the hints
/// of the whole cluster.
pub async fn wait_for_hints(cluster: &Cluster, patience: Duration) {
    let end = Instant::now() + patience;
    while Instant::now() < end {
        for node in cluster.members() {
            let hints = cluster.operator().hints(node).await;
            // A log without hints is still listed if it has refused some.
            if hints.is_ok_and(|hints| hints.silent.is_empty() && hints.logs.iter().all(|log| log.hints == 0))
            {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Waits until no node reports an unfinished transaction. No key is read meanwhile, so the nodes must finish them by themselves.
///
/// # Errors
///
/// After `patience` a node still has one, or does not say.
pub async fn wait_for_transactions(
    cluster: &Cluster,
    monitor: &Servers,
    patience: Duration,
) -> Result<(), String> {
    const GAUGE: &str = "quoral_transactions_unfinished";
    /// A node updates the gauge about every 2 s, so an earlier 0 may be older than the last transaction.
    const GAUGE_LAGS: Duration = Duration::from_millis(2_500);
    let end = Instant::now() + patience;
    sleep(GAUGE_LAGS).await;
    for node in cluster.members() {
        loop {
            let found = match timeout(ANSWER_WITHIN, monitor.metric(node, GAUGE)).await {
                Ok(Ok(0.0)) => break,
                Ok(Ok(count)) => count.to_string(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".into(),
            };
            if Instant::now() > end {
                return Err(format!("after all faults, {GAUGE} of n{} is not 0: {found}", node + 1));
            }
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// How many workers read and write so many keys at the end. A long run across regions has so many that one would need hours.
pub fn readers_for(keys: u64) -> u64 {
    keys.div_ceil(64).clamp(1, 32)
}

/// Deals the keys out to `readers` workers. The keys of one group go to the same worker, in their order.
fn share_of(reader: usize, readers: usize, keys: u64) -> impl Iterator<Item = u64> {
    (0..keys).filter(move |key| key / GROUP % readers as u64 == reader as u64)
}

/// Reads each key, and then the whole keyspace, through each node. Returns a text for each read that got no answer in time.
pub async fn final_reads(
    workload: &dyn Workload,
    readers: &mut [Worker],
    keys: u64,
    nodes: &[usize],
    patience: Duration,
) -> Vec<String> {
    let count = readers.len();
    let reads = readers.iter_mut().enumerate().map(|(at, reader)| {
        read_through_all(workload, reader, share_of(at, count, keys).map(Some).collect(), nodes, patience)
    });
    let mut unread = join_all(reads).await.concat();
    unread.extend(read_through_all(workload, &mut readers[0], vec![None], nodes, patience).await);
    unread
}

/// `None` among the keys stands for the whole keyspace. Only reads that fail use up `patience`.
async fn read_through_all(
    workload: &dyn Workload,
    reader: &mut Worker,
    keys: Vec<Option<u64>>,
    nodes: &[usize],
    patience: Duration,
) -> Vec<String> {
    let mut unread = Vec::new();
    let mut waited = Duration::ZERO;
    for key in keys {
        for node in nodes.iter().copied() {
            let mut since = Instant::now();
            while !match key {
                Some(key) => workload.final_read(reader, key, node).await,
                None => workload.final_scan(reader, node).await,
            } {
                waited += since.elapsed();
                since = Instant::now();
                if waited > patience {
                    let what = key.map_or("the keyspace".into(), |key| format!("key {key}"));
                    unread.push(format!("{what} through n{}", node + 1));
                    break;
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
    unread
}

/// Writes each key through one node, and repeats this until a write is acknowledged, but not longer than
/// `patience` after the first pass, whose time grows with the run. [`crate::checker::Writable`] judges the result.
pub async fn final_writes(writers: &mut [Worker], keys: u64, nodes: &[usize], patience: Duration) {
    let count = writers.len();
    let writes = writers
        .iter_mut()
        .enumerate()
        .map(|(at, writer)| write_each(writer, share_of(at, count, keys).collect(), nodes, patience));
    join_all(writes).await;
}

async fn write_each(writer: &mut Worker, mut refused: Vec<u64>, nodes: &[usize], patience: Duration) {
    let mut end = None;
    loop {
        let mut still = Vec::new();
        for key in refused {
            // The node stays the same for each key. Otherwise another node could hide that this one refuses
            // the key.
            writer.go(nodes[usize::try_from(key).unwrap_or(0) % nodes.len()]);
            if !writer.write_at_end(key).await {
                still.push(key);
            }
        }
        if still.is_empty() || Instant::now() > *end.get_or_insert_with(|| Instant::now() + patience) {
            return;
        }
        refused = still;
        sleep(PAUSE).await;
    }
}
