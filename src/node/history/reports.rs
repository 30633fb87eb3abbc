//! Tells the filers which keys have changes.
//!
//! A report may get lost: when a node stops, when there are too many, or when the log has closed. `lingering.rs` finds its keys again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::History;
use super::orders::Order;
use super::outboxes::switched_off;
use crate::node::peers::ask::AskError;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::filing::FileChanges;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{LogId, Nodes};
use crate::types::key::Key;
use crate::types::limits::{FILER_PAUSE, REPORT_GATHER, REPORT_KEYS, TIMEOUT_DEFAULT};
use crate::types::log_position::Shard;
use crate::types::time::Mono;

/// The most reports that a node has on their way.
const OPEN_REPORTS: usize = 1_024;

impl History {
    /// Returns when all that was decided for these keys before the call is in pages. The keys must belong to the shard.
    /// It fails if the log is closed, or if the deadline comes first.
    pub async fn file(
        &self,
        log: LogId,
        shard: Shard,
        keys: Vec<Key>,
        deadline: Mono,
    ) -> Result<(), Failure> {
        for keys in keys.chunks(REPORT_KEYS) {
            let request = FileChanges { log, shard, keys: keys.to_vec(), waits: true };
            while !self.tell_filer(&request, deadline).await? {
                if self.time_left(deadline) <= FILER_PAUSE {
                    let text =
                        "the history has not filed all changes in time (`quoral status` shows its lag)";
                    return Err(Failure::with_text(Cause::Unavailable, text));
                }
                sleep(FILER_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Passes keys to the filer on this node, whether or not that is the usual one. Returns the answer to the request.
    pub async fn file_here(&self, request: FileChanges, deadline: Mono) -> bool {
        let FileChanges { log, shard, keys, waits } = request;
        let filed = async {
            self.map_where(|map| map.version.0 >= log.0).await.ok()?;
            let (reply, answer) = oneshot::channel();
            let waiter = waits.then_some((deadline, reply));
            self.orders.sender.send(Order { log, shard, keys, waiter }).await.ok()?;
            if waits { answer.await.ok() } else { Some(true) }
        };
        timeout(self.time_left(deadline), filed).await == Ok(Some(true))
    }

    /// The nodes that are asked to file a shard, in their order: the reachable owners of one partition, or else this one.
    /// A node that is only silent keeps its place, because a busy one often seems so, and two filers are slower than one.
    pub(super) fn filers_of(&self, map: &ClusterMap, log: &Log, shard: Shard) -> Nodes {
        let partition = map.filing_partition(log, shard);
        let replicas =
            map.keyspace_by_id(log.keyspace).and_then(|keyspace| map.replicas(keyspace, partition));
        let mut nodes = replicas.map(|replicas| replicas.nodes()).unwrap_or_default();
        nodes.retain(|node| self.consensus.is_reachable(*node));
        nodes.push(self.coordinator.me);
        nodes
    }

    async fn tell_filer(&self, request: &FileChanges, deadline: Mono) -> Result<bool, Failure> {
        let map = self.map_where(|map| map.version.0 >= request.log.0).await?;
        let log = map.modes.histories.logs.get(&request.log).filter(|log| !log.is_closed());
        let filers = self.filers_of(&map, log.ok_or_else(switched_off)?, request.shard);
        for node in filers {
            if node == self.coordinator.me {
                break;
            }
            match self.consensus.links.ask(node, request.clone(), self.time_left(deadline)).await {
                Ok(answer) => return Ok(answer),
                Err(AskError::Late | AskError::Silent) => return Ok(false),
                Err(AskError::NotSent(_) | AskError::Lost | AskError::Nonsense | AskError::Refused(_)) => {}
            }
        }
        Ok(self.file_here(request.clone(), deadline).await)
    }

    /// Sends the reports of this node, as long as it runs.
    pub(super) async fn send_reports(self: Arc<Self>) {
        let mut sending = JoinSet::new();
        loop {
            let unfiled = self.consensus.unfiled.take().await;
            let map = self.consensus.maps.current();
            let mut shards = BTreeMap::<(LogId, Shard), Vec<Key>>::new();
            for (id, partition, key) in unfiled {
                if let Some(log) = map.modes.histories.logs.get(&id) {
                    shards.entry((id, log.shard_of(map.partitions, partition))).or_default().push(key);
                }
            }
            while sending.try_join_next().is_some() {}
            for ((log, shard), keys) in shards {
                for keys in keys.chunks(REPORT_KEYS) {
                    if sending.len() >= OPEN_REPORTS {
                        sending.join_next().await;
                    }
                    let request = FileChanges { log, shard, keys: keys.to_vec(), waits: false };
                    let history = self.clone();
                    let deadline = self.coordinator.clock.mono() + TIMEOUT_DEFAULT;
                    sending.spawn(async move { _ = history.tell_filer(&request, deadline).await });
                }
            }
            sleep(REPORT_GATHER).await;
        }
    }

    pub(super) fn time_left(&self, deadline: Mono) -> Duration {
        Duration::from_micros(deadline.micros_since(self.coordinator.clock.mono()))
    }
}
