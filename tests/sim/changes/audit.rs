//! Switches the history of a keyspace on, follows it during the faults, and reads all of it after them. It uses gRPC, as consumers do.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quoral::proto::cluster_client::ClusterClient;
use quoral::proto::histories_client::HistoriesClient;
use quoral::proto::kv_client::KvClient;
use quoral::proto::{self, HistoryChange, HistoryInfo, HistoryPosition};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::checker::{Drain, Logged, Rows, Write};
use crate::cas::run::Totals;
use crate::cas::stage::Stage;
use crate::clock::{EPOCH_MS, now_ms};
use crate::index::channel;
use crate::transactions::stored::registers;
use crate::upkeep::APART_MS;

/// The deadline of a call during the faults, in milliseconds.
const TIMEOUT_MS: u64 = 1_500;
/// The longest pause between two tries or two reads.
const PAUSE_MS: u64 = 600;

/// Makes calls on a new connection, because a simulated one that has lost a message is broken for good.
pub async fn through<T>(
    node: usize,
    calls: impl AsyncFnOnce(Channel) -> Result<T, Status>,
) -> Result<T, Status> {
    let limited = tokio::time::timeout(Duration::from_millis(2 * TIMEOUT_MS), Box::pin(calls(channel(node))));
    limited.await.unwrap_or_else(|_| Err(Status::unavailable("no answer")))
}

pub async fn switch(channel: Channel, keyspace: &str, is_on: bool) -> Result<(), Status> {
    let request =
        proto::UpdateKeyspaceRequest { name: keyspace.into(), history: Some(is_on), ..Default::default() };
    ClusterClient::new(channel).update_keyspace(request).await.map(drop)
}

pub async fn scan(channel: Channel, keyspace: &str) -> Result<Rows, Status> {
    let request = proto::ScanRequest { keyspace: keyspace.into(), ..Default::default() };
    let mut pages = KvClient::new(channel).scan(request).await?.into_inner();
    let mut rows = Rows::new();
    while let Some(page) = pages.message().await? {
        rows.extend(page.entries.into_iter().map(|mut entry| (entry.key, entry.siblings.remove(0))));
    }
    Ok(rows)
}

/// A consumer of all shards of one log.
#[derive(Clone)]
pub(super) struct Consumer {
    info: HistoryInfo,
    open_ms: u64,
    /// For each shard, what it has read and where it goes on.
    shards: Vec<(Vec<HistoryChange>, HistoryPosition)>,
}

impl Consumer {
    /// Fails unless the newest history of the keyspace is open.
    pub(super) async fn begin(channel: Channel, keyspace: &str) -> Result<Consumer, Status> {
        let shards = Some(proto::HistoryShards { keyspace: keyspace.into(), ..Default::default() });
        let request = proto::SeekHistoryRequest { shards, start: None, timeout_ms: TIMEOUT_MS };
        let found = HistoriesClient::new(channel).seek_history(request).await?.into_inner();
        let info = found.history.expect("an answer names its history");
        if info.state != "open" {
            return Err(Status::unavailable(format!("the history is {}", info.state)));
        }
        let shards = found.positions.into_iter().map(|position| (Vec::new(), position)).collect();
        Ok(Consumer { info, open_ms: now_ms(), shards })
    }

    async fn drain(&self, channel: Channel) -> Result<Drain, Status> {
        let began_ms = now_ms();
        let shards = Some(proto::HistoryShards { log: self.info.log, ..Default::default() });
        let request = proto::DrainHistoryRequest { shards, timeout_ms: TIMEOUT_MS };
        let ends = HistoriesClient::new(channel).drain_history(request).await?.into_inner().positions;
        Ok(Drain { began_ms, ends })
    }

    /// Reads each shard to its end. After an error it goes on where it was.
    pub(super) async fn read(&mut self, channel: Channel, limit: u32) -> Result<(), Status> {
        let reads = self.shards.iter_mut().map(|(changes, next)| {
            let mut client = HistoriesClient::new(channel.clone());
            async move {
                loop {
                    let from = Some(*next);
                    let request = proto::ReadHistoryRequest {
                        from,
                        limit,
                        timeout_ms: TIMEOUT_MS,
                        ..Default::default()
                    };
                    let page = client.read_history(request).await?.into_inner();
                    changes.extend(page.changes);
                    *next = page.next.expect("an answer says where to go on");
                    if page.at_end {
                        return Ok::<(), Status>(());
                    }
                }
            }
        });
        futures_util::future::try_join_all(reads).await.map(drop)
    }

    pub(super) fn changes(&self) -> Vec<HistoryChange> {
        self.shards.iter().flat_map(|(changes, _)| changes.clone()).collect()
    }
}

/// What was seen during the faults.
#[derive(Default)]
struct Seen {
    consumer: Option<Consumer>,
    drains: Vec<Drain>,
    /// An error after which a real consumer would give up.
    problem: Option<String>,
}

/// Clones share what they have seen.
#[derive(Clone)]
pub struct Audit {
    pub keyspace: String,
    /// Whether the keyspace was created with the history that is judged.
    is_new: bool,
    seen: Rc<RefCell<Seen>>,
}

/// When a follower works, and through how many nodes.
pub struct Following {
    pub rng: StdRng,
    pub nodes: usize,
    pub from_ms: u64,
    pub until_ms: u64,
}

impl Following {
    /// Pauses, and chooses a node. `None` if the time is up.
    pub async fn next_node(&mut self) -> Option<usize> {
        let pause_ms = self.from_ms.saturating_sub(now_ms()) + self.rng.random_range(0..PAUSE_MS);
        sleep(Duration::from_millis(pause_ms)).await;
        (now_ms() < self.until_ms).then(|| self.rng.random_range(0..self.nodes))
    }
}

impl Audit {
    pub fn new(keyspace: &str, is_new: bool) -> Audit {
        Audit { keyspace: keyspace.into(), is_new, seen: Rc::default() }
    }

    /// Switches the history on, and then drains and reads it until the time is up.
    pub async fn follow(self, mut following: Following) {
        let mut consumer = loop {
            let Some(node) = following.next_node().await else { return };
            let begun = through(node, async |channel| {
                switch(channel.clone(), &self.keyspace, true).await?;
                Consumer::begin(channel, &self.keyspace).await
            });
            if let Ok(consumer) = begun.await {
                break consumer;
            }
        };
        while let Some(node) = following.next_node().await {
            // A drain would hide that nothing else has the changes filed, so most reads go without one.
            let drains = following.rng.random_bool(0.2);
            let limit = following.rng.random_range(0..8);
            let read = through(node, async |channel| {
                if drains {
                    let drain = consumer.drain(channel.clone()).await?;
                    self.seen.borrow_mut().drains.push(drain);
                }
                consumer.read(channel, limit).await
            });
            if let Err(status) = read.await
                && matches!(status.code(), Code::InvalidArgument | Code::NotFound | Code::OutOfRange)
            {
                let problem = format!("at {} ms n{} refuses a reader: {status}", now_ms(), node + 1);
                self.seen.borrow_mut().problem.get_or_insert(problem);
            }
        }
        self.seen.borrow_mut().consumer = Some(consumer);
    }

    /// Switches the history on in a cluster without faults, and waits until it is open.
    pub fn open(&self, stage: &mut Stage) -> Result<(), String> {
        let keyspace = self.keyspace.clone();
        let node = stage.members()[0];
        let switched = async move { switch(channel(node), &keyspace, true).await };
        stage.operator.run(&mut stage.cluster, switched).map_err(|status| format!("no history: {status}"))?;
        stage.wait_out(|stage| {
            let is_open = |node: &usize| {
                let map = stage.service(*node).maps.current();
                let histories = &map.modes.histories;
                histories
                    .newest_log_named(&self.keyspace)
                    .is_some_and(|(_, log)| histories.earliest(log).is_some())
            };
            let node = stage.members().into_iter().find(|node| !is_open(node))?;
            Some(format!("n{} has no open history of {}", node + 1, self.keyspace))
        })
    }

    /// Reads the history through each member, and judges it. The clients must have ended, and the cluster must have recovered.
    pub fn judge(
        &self,
        stage: &mut Stage,
        writes: Option<&[Write]>,
        totals: &mut Totals,
    ) -> Result<Logged, String> {
        self.open(stage)?;
        // This comes before the drain, because the nodes must find each outbox by themselves.
        stage.wait_out(|stage| unfiled(stage, &self.keyspace))?;
        let read = read_in_calm(stage.members(), self.keyspace.clone());
        let (last, rows) =
            stage.operator.run(&mut stage.cluster, read).map_err(|status| status.to_string())?;
        let mut logged = Logged {
            since: if self.is_new { 0 } else { last.info.earliest_stamp.expect("it is open") },
            open_ms: if self.is_new { 0 } else { last.open_ms },
            changes: last.changes(),
            drains: Vec::new(),
            rows,
            hidden_until_ms: EPOCH_MS + stage.cluster.now_ms() + APART_MS,
        };
        let seen = self.seen.borrow();
        if let Some(early) = seen.consumer.as_ref().filter(|early| early.info.log == last.info.log) {
            if early.shards.iter().zip(&last.shards).any(|((early, _), (all, _))| !all.starts_with(early)) {
                return Err(format!(
                    "a follower has read {:?}, but there is {:?}",
                    early.changes(),
                    logged.changes
                ));
            }
            logged.open_ms = logged.open_ms.min(early.open_ms);
            logged.drains.clone_from(&seen.drains);
            totals.add("history.followed", early.changes().len() as u64);
            totals.add("history.drains", seen.drains.len() as u64);
        }
        totals.add("history.changes", logged.changes.len() as u64);
        logged.check(writes).map_err(|problem| format!("in the history of {}, {problem}", self.keyspace))?;
        seen.problem.clone().map_or(Ok(logged), Err)
    }
}

/// Describes an outbox that a member still stores.
pub fn unfiled(stage: &Stage, keyspace: &str) -> Option<String> {
    stage.members().into_iter().find_map(|node| {
        let found =
            registers(stage, node, keyspace).into_iter().find(|register| register.outbox.is_some())?;
        Some(format!("n{} has an outbox in {keyspace}: {found:?}", node + 1))
    })
}

/// The whole history, and the rows at its end. Each call must succeed at its first attempt.
async fn read_in_calm(members: Vec<usize>, keyspace: String) -> Result<(Consumer, Rows), Status> {
    let first = channel(members[0]);
    let start = Consumer::begin(first.clone(), &keyspace).await?;
    let mut all = start.clone();
    // Values may still expire. So the scan is repeated until nothing has changed around it.
    let rows = loop {
        let before = all.changes();
        let rows = scan(first.clone(), &keyspace).await?;
        all.drain(first.clone()).await?;
        all.read(first.clone(), 0).await?;
        if all.changes() == before {
            break rows;
        }
    };
    for node in &members[1..] {
        let mut other = start.clone();
        other.read(channel(*node), 0).await?;
        if other.shards.iter().zip(&all.shards).any(|((own, _), (all, _))| !own.starts_with(all)) {
            return Err(Status::data_loss(format!("n{} tells other changes or positions", node + 1)));
        }
    }
    Ok((all, rows))
}
