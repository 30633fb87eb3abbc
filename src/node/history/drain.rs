//! Has all changes filed that were committed before a call (rule 7 of `src/history/mod.rs`).
//!
//! Such a change is in a page, or a majority has voted for its outbox or its hold. So any majority lists its key in the hidden index
//! (`src/replica/unfiled.rs`). Listings count as those of a query do: not from a replica that is refilled, still builds the index, or
//! has other owners in its map.
//!
//! A drain passes once through the index, and does not wait until that is empty. So new writes can't keep it from ending.
//!
//! Caveat: the drain of a closed log files nothing, and succeeds. A caller that needs all changes must see that the log is still open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};

use super::History;
use super::pages::outdated_map;
use super::reading::log_in;
use crate::node::requests::Coordinator;
use crate::node::store::disks::full_disks;
use crate::quorum::query::Shortfall;
use crate::quorum::transaction::finisher::Goal;
use crate::replica::index::ListEntries;
use crate::replica::unfiled;
use crate::ring::histories::Log;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::rpc::messages::disk::AskDisk;
use crate::storage::span::successor;
use crate::types::error::{Applied, Failure};
use crate::types::ids::{LogId, PartitionId};
use crate::types::index::IndexId;
use crate::types::key::Key;
use crate::types::limits::SCAN_PAGE_ITEMS;
use crate::types::log_position::{LogPosition, Shard};
use crate::types::time::Mono;

/// The pause after a failed step. Owners may be changing, or replicas may be building the index.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How many keys are read at a time, to find their holds.
const READS_AT_ONCE: usize = 64;

/// What one step of a drain works on.
struct Step<'a> {
    map: &'a Arc<ClusterMap>,
    id: LogId,
    log: &'a Log,
    shard: Option<Shard>,
    /// The entries up to this one are done.
    after: Option<&'a [u8]>,
    deadline: Mono,
}

impl History {
    /// Drains one shard, or all. Returns the end of each after that. It tries again until the deadline.
    pub async fn drain(
        self: &Arc<Self>,
        id: LogId,
        shard: Option<Shard>,
        deadline: Mono,
    ) -> Result<Vec<LogPosition>, Failure> {
        let mut after: Option<Vec<u8>> = None;
        let shards: Vec<Shard> = loop {
            let map = self.map_for(id).await?;
            let log = log_in(&map, id, shard)?;
            if !log.is_closed() {
                let step = Step { map: &map, id, log, shard, after: after.as_deref(), deadline };
                match self.drain_step(&step).await {
                    Ok(None) => {}
                    Ok(last) => {
                        after = last;
                        continue;
                    }
                    // A try with very little time would hide the cause behind a timeout.
                    Err(failure) if self.time_left(deadline) <= 2 * RETRY_PAUSE => {
                        return Err(self.blaming_full_disks(&map, failure).await);
                    }
                    Err(_) => {
                        tokio::time::sleep(RETRY_PAUSE).await;
                        continue;
                    }
                }
            }
            break shard.map_or_else(|| log.all_shards().collect(), |shard| vec![shard]);
        };
        try_join_all(shards.into_iter().map(|shard| self.end_of(id, shard, deadline))).await
    }

    /// A filer does not say why it can't file. If disks are full, trying again won't help, and the caller must know that.
    /// A stream then ends without its last changes, so disks that leave the volume its majorities must not be blamed.
    async fn blaming_full_disks(&self, map: &Arc<ClusterMap>, failure: Failure) -> Failure {
        let Coordinator { me, committer, clock, links, .. } = &*self.coordinator;
        // Only the filers may have been refused, and not this node.
        let others = map.layout.members.iter().map(|member| member.id).filter(|node| node != me);
        let reports = others.map(async |node| (node, links.ask(node, AskDisk, RETRY_PAUSE).await));
        for (node, report) in join_all(reports).await {
            if report.is_ok_and(|report| report.is_full) {
                committer.disks().refused_by(node, clock.mono());
            }
        }
        let volume = map.keyspaces.iter().rfind(|keyspace| keyspace.is_volume());
        let route = volume.and_then(|volume| Route::of_key(map.clone(), volume.id, &[]));
        let full_replicas =
            |partition| self.consensus.full_replicas(&route.as_ref()?.in_partition(partition));
        let Some(full) = map.partitions.all().find_map(full_replicas) else {
            return Failure { applied: Applied::No, ..failure };
        };
        let text = format!("{}, and a disk is full", failure.problem());
        Failure::with_text(full_disks(map, &full), text)
    }

    /// Fails while too few replicas have built the hidden index. It lists only one page and files nothing, so writes can't delay it.
    pub(super) async fn check_drainable(
        &self,
        map: &Arc<ClusterMap>,
        id: LogId,
        log: &Log,
        deadline: Mono,
    ) -> Result<(), Failure> {
        self.list_unfiled(&Step { map, id, log, shard: None, after: None, deadline }).await.map(drop)
    }

    /// Has the next keys of the index filed. Returns the last entry, if more follow it.
    async fn drain_step(self: &Arc<Self>, step: &Step<'_>) -> Result<Option<Vec<u8>>, Failure> {
        let Step { map, id, log, deadline, .. } = *step;
        let (entries, last) = self.list_unfiled(step).await?;
        let records: Vec<(PartitionId, Key)> =
            entries.iter().filter_map(|entry| unfiled::record_of(entry)).collect();
        for some in records.chunks(READS_AT_ONCE) {
            try_join_all(some.iter().map(|(_, key)| self.release_if_decided(step, key))).await?;
        }
        let mut by_shard: BTreeMap<Shard, Vec<Key>> = BTreeMap::new();
        for (partition, key) in records {
            by_shard.entry(log.shard_of(map.partitions, partition)).or_default().push(key);
        }
        try_join_all(by_shard.into_iter().map(|(shard, keys)| self.file(id, shard, keys, deadline))).await?;
        Ok(last)
    }

    async fn list_unfiled(&self, step: &Step<'_>) -> Result<(BTreeSet<Vec<u8>>, Option<Vec<u8>>), Failure> {
        let Step { map, id, log, shard, after, deadline } = *step;
        let first = log.partitions_of(map.partitions, shard.unwrap_or(Shard(0)));
        let last = log.partitions_of(map.partitions, shard.unwrap_or(Shard(log.shards - 1)));
        let partitions = *first.start()..=*last.end();
        let mut range = unfiled::range(&partitions);
        if let Some(after) = after {
            range.start = successor(after);
        }
        let keyspace = log.keyspace;
        let request = ListEntries {
            keyspace,
            id: IndexId::of_log(id),
            range,
            reverse: false,
            most: SCAN_PAGE_ITEMS as u16,
        };
        let route = Route::of_key(map.clone(), keyspace, &[]).ok_or_else(outdated_map)?;
        match self.coordinator.list_at_majorities(&route, &partitions, &request, deadline).await {
            Ok(listed) => Ok(listed),
            Err(Shortfall { ahead, failure }) => {
                if let Some(node) = ahead.filter(|node| *node != self.coordinator.me) {
                    let pull = Box::pin(self.consensus.maps.pull(&self.consensus.links, node));
                    // If this fails, the next try leads here again.
                    let _ = tokio::time::timeout(self.time_left(deadline) / 2, pull).await;
                }
                Err(failure)
            }
        }
    }

    /// A transaction that is undecided now was not committed before the drain began, so its hold stays.
    async fn release_if_decided(&self, step: &Step<'_>, key: &Key) -> Result<(), Failure> {
        let Step { map, log, deadline, .. } = *step;
        let route = Route::of_key(map.clone(), log.keyspace, key.partition_key()).ok_or_else(outdated_map)?;
        let holder = self.read_decided(&route, key, deadline).await?.holder();
        if let Some(holder) = holder {
            let met = self.consensus.met(&route, key, holder, false);
            self.consensus.finish(holder.token, Goal::Key(met), deadline).await?;
        }
        Ok(())
    }
}
