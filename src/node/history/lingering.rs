//! Finds the outboxes that *linger* on this node, because the report of their key was lost, or because their log is closed. It has
//! them filed or thrown away, and measures the lag of each log.
//!
//! Every replica does that for itself, from its hidden index (`src/replica/unfiled.rs`). While that is empty, the job reads nothing.
//! Holds are left to `src/node/maintenance/holds.rs`.
//!
//! A replica that has missed a trim has an old outbox until it is repaired. That is no lag. So an outbox counts only if the filer
//! does not confirm it in time, or if there are too many for one look.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::History;
use crate::node::store::Committer;
use crate::replica::index::ListEntries;
use crate::replica::{stored, unfiled};
use crate::ring::layout::ClusterMap;
use crate::storage::span::successor;
use crate::storage::{Storage, schema};
use crate::types::ids::{KeyspaceId, LogId, PartitionId};
use crate::types::index::IndexId;
use crate::types::key::Key;
use crate::types::limits::{SCAN_PAGE_ITEMS, SWEEP_BYTES};
use crate::types::log_position::Shard;
use crate::types::time::{Mono, WallMs, millis};

/// A filer that works is much quicker than this.
const LINGERS_AFTER: Duration = Duration::from_secs(2);
/// The pause between two passes through the indexes, and that between two looks of a pass.
const PASS_PAUSE: Duration = Duration::from_millis(500);
const LOOK_PAUSE: Duration = Duration::from_millis(5);
/// How long a look waits for the filers. A log that is stuck must not hold up the others.
const FILED_WITHIN: Duration = Duration::from_secs(1);
/// A look ends when the records that it has read have this many bytes.
const LOOK_BYTES: usize = 16 * SWEEP_BYTES;

struct Lingering {
    log: LogId,
    partition: PartitionId,
    key: Key,
    /// The time of its oldest change.
    since: WallMs,
}

/// The passes through one index.
#[derive(Default)]
struct Walk {
    /// The last entry that the running pass has seen. `None` between two passes.
    after: Option<Vec<u8>>,
    /// The time of the oldest change that counts as lag, in the running pass and in the one before.
    oldest: Option<WallMs>,
    oldest_before: Option<WallMs>,
    /// Since when one of the two has been set without a break.
    lags_since: Option<Mono>,
}

impl Walk {
    /// A wrong clock can give a change any date. So the lag is at most what the monotonic clock has seen of it.
    fn lag(&mut self, now: WallMs, mono: Mono) -> Option<Duration> {
        let since = self.lags_since.take().unwrap_or(mono);
        let oldest = self.oldest.into_iter().chain(self.oldest_before).min()?;
        self.lags_since = Some(since);
        let unseen = LINGERS_AFTER + PASS_PAUSE + 2 * FILED_WITHIN;
        let at_most = unseen + Duration::from_micros(mono.micros_since(since));
        Some(Duration::from_millis(now.0.abs_diff(oldest.0)).min(at_most))
    }
}

/// Reads the records of the first entries of a range. Also returns the last entry that it has seen, if more follow.
///
/// What can't be read is passed over. The scrub reports it, and the other replicas list the key too.
fn look(
    committer: &Committer,
    storage: &dyn Storage,
    request: &ListEntries,
    now: WallMs,
) -> (Vec<Lingering>, Option<Vec<u8>>) {
    let (mut entries, more) = committer.unfiled().list_so_far(storage, request).unwrap_or_default();
    let mut found = Vec::new();
    let mut bytes = 0;
    for entry in &entries {
        let Some((partition, key)) = unfiled::record_of(entry) else { continue };
        let storage_key = schema::record_key(partition, request.keyspace, &key);
        let Ok(Some(stored)) = stored::load(storage, &storage_key) else { continue };
        let Ok(version) = stored.record.cas() else { continue };
        bytes += version.register.bytes();
        // A coordinator whose clock is ahead must not delay its changes for longer.
        if let Some(outbox) = &version.register.outbox
            && let Some(oldest) = outbox.entries.first()
            && now.0.abs_diff(oldest.date.wall().0) >= millis(LINGERS_AFTER)
        {
            found.push(Lingering { log: outbox.log, partition, key, since: oldest.date.wall() });
        }
        if bytes >= LOOK_BYTES {
            return (found, Some(entry.clone()));
        }
    }
    (found, if more { entries.pop() } else { None })
}

impl History {
    /// Runs for as long as the node does.
    pub(super) async fn find_lingering(self: Arc<Self>) {
        let node = &self.coordinator;
        let mut maps = node.map.clone();
        let mut walks: BTreeMap<(KeyspaceId, IndexId), Walk> = BTreeMap::new();
        loop {
            let map = maps.borrow_and_update().clone();
            let indexes = map.hidden_indexes();
            let is_idle =
                node.committer.unfiled().count() == Some(0) || node.admission.check_serving().is_err();
            let mut earlier = std::mem::take(&mut walks);
            if !is_idle {
                walks.extend(indexes.iter().map(|index| (*index, earlier.remove(index).unwrap_or_default())));
                join_all(walks.iter_mut().map(|(index, walk)| self.walk_on(&map, *index, walk))).await;
            }
            node.metrics.history.set_lags(lags(&map, &mut walks, node.clock.wall(), node.clock.mono()));
            if indexes.is_empty() {
                if maps.changed().await.is_err() {
                    return;
                }
            } else if walks.values().any(|walk| walk.after.is_some()) {
                tokio::time::sleep(LOOK_PAUSE).await;
            } else {
                if node.committer.unfiled().count().is_none() {
                    node.committer
                        .read_in_background(|committer, storage| committer.unfiled().load(storage))
                        .await;
                }
                tokio::time::sleep(PASS_PAUSE).await;
            }
        }
    }

    /// Makes one look, and hands on what it finds.
    async fn walk_on(
        self: &Arc<Self>,
        map: &ClusterMap,
        (keyspace, id): (KeyspaceId, IndexId),
        walk: &mut Walk,
    ) {
        let node = &self.coordinator;
        let mut range = unfiled::range(&(PartitionId(0)..=PartitionId(u16::MAX)));
        if let Some(after) = &walk.after {
            range.start = successor(after);
        }
        let request = ListEntries { keyspace, id, range, reverse: false, most: SCAN_PAGE_ITEMS as u16 };
        let now = node.clock.wall();
        let read = node
            .committer
            .read_in_background(move |committer, storage| look(committer, storage, &request, now));
        let (found, last) = read.await;
        let is_backlog = walk.after.is_some() || last.is_some();
        let deadline = node.clock.mono() + FILED_WITHIN;
        let open = map.modes.histories.open_log(keyspace);
        let mut by_shard: BTreeMap<Shard, Vec<Lingering>> = BTreeMap::new();
        let mut others = Vec::new();
        for one in found {
            match open {
                Some((id, log)) if id == one.log => {
                    by_shard.entry(log.shard_of(map.partitions, one.partition)).or_default().push(one);
                }
                _ => others.push((one.log, keyspace, one.key)),
            }
        }
        let filings =
            by_shard.into_iter().map(|(shard, all)| self.file_lingering(shard, all, is_backlog, deadline));
        let (oldest, ()) =
            tokio::join!(join_all(filings), self.consensus.discard_outboxes(&others, deadline));
        walk.oldest = oldest.into_iter().flatten().chain(walk.oldest).min();
        walk.after = last;
        if walk.after.is_none() {
            walk.oldest_before = walk.oldest.take();
        }
    }

    /// Returns the time of the oldest change, if that counts as lag. All must be of one log.
    async fn file_lingering(
        self: &Arc<Self>,
        shard: Shard,
        all: Vec<Lingering>,
        is_backlog: bool,
        deadline: Mono,
    ) -> Option<WallMs> {
        let (since, log) = all.iter().map(|one| (one.since, one.log)).min()?;
        let keys = all.into_iter().map(|one| one.key).collect();
        let filed = self.file(log, shard, keys, deadline).await;
        (filed.is_err() || is_backlog).then_some(since)
    }
}

fn lags(
    map: &ClusterMap,
    walks: &mut BTreeMap<(KeyspaceId, IndexId), Walk>,
    now: WallMs,
    mono: Mono,
) -> BTreeMap<LogId, Duration> {
    let mut lags = BTreeMap::new();
    for ((keyspace, _), walk) in walks {
        if let Some(lag) = walk.lag(now, mono)
            && let Some((log, _)) = map.modes.histories.open_log(*keyspace)
        {
            lags.insert(log, lag);
        }
    }
    lags
}
