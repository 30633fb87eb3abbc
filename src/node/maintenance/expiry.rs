//! Deletes what has expired in `cas` keyspaces: the items of DynamoDB tables, and values with a TTL. Both need a decided tombstone.
//!
//! Items have no `expires_at`, because enabling the TTL must reach old items, and disabling it must save them. Instead the TTL
//! attribute has an index. Values are found through the index of dead records. Each node follows its own entries as they come due
//! (`src/tombstone/walk.rs`).
//!
//! Rules:
//! 1. Only the first reachable home replica of a key deletes it. If two nodes both do, that only costs time.
//! 2. The delete of an item has the condition that the attribute is still due. A value is only read, and its coordinator decides
//!    whether it has expired. So a stale entry, or a renewal at the same moment, loses nothing.
//! 3. A step asks the other nodes for a newer cluster map before it deletes items, and deletes none if it may lack one. So after the
//!    TTL is disabled, only the deletes that have begun still finish.
//!
//! Caveat: each value is tried only once. If that fails, or the cluster was down at its time, the purge makes the tombstone after the
//! grace. No reader sees the value meanwhile, because a read that finds an expired value writes the tombstone itself.
//! Under a quota the value gets a further entry instead (`src/tombstone/shrink.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::dynamodb::expiry::Due;
use crate::dynamodb::table::EXPIRY_INDEX;
use crate::dynamodb::write::Change;
use crate::node::admission::Admission;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::replica::index::{ListEntries, Unlisted};
use crate::replica::stored;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::storage::StorageError;
use crate::storage::schema::StoredKey;
use crate::storage::span::successor;
use crate::telemetry::workers::Work;
use crate::tombstone::dead_index::{self, DeadPage};
use crate::tombstone::walk::{Stride, Walk};
use crate::types::backlog::Backlog;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{KeyspaceId, TreeId};
use crate::types::index::IndexId;
use crate::types::key::Key;
use crate::types::limits::{EXPIRED_AT_ONCE, EXPIRY_ENTRIES, SWEEP_RECORDS, SWEEP_REST_MAX, TIMEOUT_DEFAULT};
use crate::types::policy::{Conflicts, Keyspace};
use crate::types::time::{Mono, WallMs};
use crate::version::cas::command::{CasWrite, Command, Mutation};
use crate::version::cas::receipts::Outcome;
use crate::version::entries::{self, Bounds, Filter};

/// An item that is written with a time in the past, or whose delete has failed, waits for the next pass.
const BETWEEN_PASSES: Duration = Duration::from_secs(5);
/// A step looks at this many of the tables that had nothing to delete. So any number of idle tables costs the same.
/// The price: among a hundred tables with a TTL, the first item of an idle one can wait for a quarter of a minute.
const IDLE_TABLES_OF_STEP: usize = 8;

/// The job, with what it uses of the node.
pub struct Expiry {
    pub consensus: Arc<Consensus>,
    pub admission: Arc<Admission>,
}

/// Where the job is in its indexes.
struct Places {
    values: Walk,
    /// The job's place in the TTL index of each table that has had expired items lately.
    tables: BTreeMap<IndexId, Walk>,
    /// The tables without expired items are checked in rotation. This counts the checks, and so says which table is next.
    idle_looks: usize,
}

/// A key that seems to have expired.
struct Expired {
    route: Route,
    key: Key,
    /// The delete of an item, with the index that has found it. `None` for a value.
    delete: Option<(IndexId, Mutation)>,
}

/// What one step has found.
#[derive(Default)]
struct Found {
    expired: Vec<Expired>,
    /// Whether any index has more entries that are due.
    has_more: bool,
    failure: Option<Failure>,
}

fn has_expiring_values(keyspace: &Keyspace) -> bool {
    keyspace.conflicts == Conflicts::Cas && !keyspace.is_internal()
}

impl Expiry {
    /// Runs for as long as the node does. The tables take turns, so one with a long backlog holds up no other.
    pub async fn run(self) {
        let Consensus { acceptor, maps, .. } = &*self.consensus;
        let workers = &acceptor.metrics.workers;
        let mut maps = maps.watch();
        let mut pace = LogPace::default();
        let mut places = self.places();
        loop {
            let map = maps.borrow_and_update().clone();
            if !map.keyspaces.iter().any(has_expiring_values) {
                workers.idle(Work::Expiry, None);
                if maps.changed().await.is_err() {
                    return;
                }
                places = self.places();
                continue;
            }
            let began = self.now();
            let mut found = Found::default();
            if self.admission.check_serving().is_ok() {
                self.find(&map, &mut places, &mut found).await;
            } else {
                places = self.places();
            }
            let walks = places.tables.values().chain([&places.values]);
            let behind = walks.map(|walk| walk.behind(self.now())).max().unwrap_or_default();
            let has_worked = self.expire_all(&mut found).await;
            // The walks have moved on before the deletes, and the next entries have aged meanwhile.
            let took = Duration::from_micros(self.now().micros_since(began));
            let backlog = Backlog::of(behind + took);
            if let Some(failure) = &found.failure
                && pace.is_due(self.now())
            {
                tracing::warn!(problem = failure.problem(), "expired items can't be deleted now");
            }
            let mut rest = SWEEP_REST_MAX;
            if found.failure.is_some() && !has_worked {
                workers.failed(Work::Expiry);
                workers.backlog(Work::Expiry, Backlog { workable: Duration::ZERO, ..backlog });
            } else if found.has_more {
                workers.running(Work::Expiry, 0, places.tables.len() as u64);
                workers.backlog(Work::Expiry, backlog);
                rest = backlog.rest(took, self.admission.load());
            } else {
                workers.idle(Work::Expiry, Some(acceptor.clock.wall()));
            }
            tokio::time::sleep(rest).await;
        }
    }

    fn now(&self) -> Mono {
        self.consensus.acceptor.clock.mono()
    }

    /// Nothing expires by a later time.
    fn wall(&self) -> WallMs {
        self.consensus.acceptor.clock.wall_range().earliest
    }

    /// While this node did not serve, others have seen to its values. Older entries are mostly those of tombstones.
    fn places(&self) -> Places {
        let values = Walk::once_from(self.now(), dead_index::after(self.wall()));
        Places { values, tables: BTreeMap::new(), idle_looks: 0 }
    }

    async fn find(&self, map: &Arc<ClusterMap>, places: &mut Places, found: &mut Found) {
        found.failure = self.find_values(map, &mut places.values, found).await.err();
        let with_ttl = map.modes.all_indexes().filter(|(_, _, index)| index.name == EXPIRY_INDEX);
        let (mut tables, idle): (Vec<_>, Vec<_>) =
            with_ttl.map(|(table, id, _)| (table, id)).partition(|(_, id)| places.tables.contains_key(id));
        for _ in 0..IDLE_TABLES_OF_STEP.min(idle.len()) {
            tables.push(idle[places.idle_looks % idle.len()]);
            places.idle_looks = places.idle_looks.wrapping_add(1);
        }
        let most = (EXPIRY_ENTRIES / places.tables.len().max(1)).max(SWEEP_RECORDS);
        let mut walks = std::mem::take(&mut places.tables);
        for (table, id) in tables {
            let mut walk = walks.remove(&id).unwrap_or_else(|| Walk::new(self.now(), BETWEEN_PASSES));
            walk.begins_pass(self.now());
            match self.find_items(map, table, most, &mut walk, found).await {
                Ok(true) => _ = places.tables.insert(id, walk),
                Ok(false) => {}
                Err(failure) => found.failure = Some(failure),
            }
        }
    }

    async fn find_values(
        &self,
        map: &Arc<ClusterMap>,
        walk: &mut Walk,
        found: &mut Found,
    ) -> Result<(), Failure> {
        let now = self.wall();
        let from = walk.position().to_vec();
        let consensus = self.consensus.clone();
        let known = map.clone();
        let read = self.consensus.acceptor.committer.read_in_background(move |committer, storage| {
            let is_own = |tree: &TreeId| {
                // The tombstone would beat a later value that the restore has yet to bring.
                if known.modes.restoring.contains_key(&tree.keyspace) {
                    return false;
                }
                // The value would only move into its outbox, and take the reserve that reads need.
                if committer.disks().is_full() && known.modes.histories.open_log(tree.keyspace).is_some() {
                    return false;
                }
                let keyspace =
                    known.keyspace_by_id(tree.keyspace).filter(|keyspace| has_expiring_values(keyspace));
                let replicas = keyspace.and_then(|keyspace| known.replicas(keyspace, tree.partition));
                replicas.is_some_and(|replicas| consensus.is_first_reachable(&replicas.nodes()))
            };
            let mut own = BTreeMap::new();
            let mut wanted = |tree| own.entry(tree).or_insert_with_key(is_own).then_some(now);
            let page = DeadPage::read(storage, &from, now, &mut wanted)?;
            let mut keys = Vec::new();
            for entry in page.entries.values().flatten() {
                // A damaged record is left to the purge, which reports it.
                if let Ok(Some(stored)) = stored::load(storage, &entry.storage_key)
                    && stored.record.cas().is_ok_and(|version| version.register.has_expired(now))
                {
                    keys.extend(StoredKey::of(&entry.storage_key));
                }
            }
            Ok((page.next, page.next_at, keys))
        });
        let (next, next_at, keys) = read.await.map_err(unreadable)?;
        let next_age = next_at.map(|at| Duration::from_millis(now.0.saturating_sub(at.0)));
        found.has_more |= next_age.is_some();
        walk.advance(self.now(), Stride { next, next_age, has_worked: true, ..Stride::default() });
        for StoredKey { keyspace, key, .. } in keys {
            let route = Route::of_key(map.clone(), keyspace, key.partition_key());
            found.expired.extend(route.map(|route| Expired { route, key, delete: None }));
        }
        Ok(())
    }

    /// Returns false if the table has nothing to delete, from the start of its index on.
    async fn find_items(
        &self,
        map: &Arc<ClusterMap>,
        keyspace: KeyspaceId,
        most: usize,
        walk: &mut Walk,
        found: &mut Found,
    ) -> Result<bool, Failure> {
        let Some((id, index)) = map.modes.index(keyspace, EXPIRY_INDEX) else { return Ok(false) };
        let due = Due::at(self.wall());
        let Some(mut delete) = due.delete(keyspace, &map.modes.tables[&keyspace]) else { return Ok(false) };
        // Only a history needs the difference.
        if map.modes.histories.open_log(keyspace).is_some() {
            delete.change = Change::Expire;
        }
        if map.modes.restoring.contains_key(&keyspace) {
            return Ok(false);
        }
        let terms = due.terms();
        let filter = Filter { start: Some(terms.start), end: Some(terms.end), ..Filter::default() };
        let mut range = Bounds::of(index, &filter)?.entries(None);
        range.start = range.start.max(walk.position().to_vec());
        let mut stride = Stride { next: range.end.clone(), ..Stride::default() };
        let request = ListEntries { keyspace, id, range, reverse: false, most: most as u16 };
        let partitions = map.partitions;
        let committer = &self.consensus.acceptor.committer;
        let (listed, more) =
            match committer.read_in_background(move |_, storage| request.read(storage, partitions)).await {
                Ok(listing) => listing,
                Err(Unlisted::Building { .. }) => return Ok(false),
                Err(Unlisted::Storage(error)) => return Err(unreadable(error)),
            };
        if listed.is_empty() && walk.position().is_empty() {
            return Ok(false);
        }
        if more && let Some(last) = listed.last() {
            stride.next = successor(last);
            stride.next_age = Some(due.age_of(&entries::term_of(last)));
            found.has_more = true;
        }
        let delete = Mutation::Item(Arc::new(delete));
        for key in listed.iter().filter_map(|entry| entries::key_of(index, entry)) {
            if let Some(route) = Route::of_key(map.clone(), keyspace, key.partition_key())
                && self.consensus.is_first_reachable(&route.homes)
            {
                found.expired.push(Expired { route, key, delete: Some((id, delete.clone())) });
                stride.has_worked = true;
            }
        }
        walk.advance(self.now(), stride);
        Ok(true)
    }

    /// Tries all keys, unless the cluster map is in doubt. Returns whether any has succeeded.
    async fn expire_all(&self, found: &mut Found) -> bool {
        let Consensus { maps, links, .. } = &*self.consensus;
        let mut has_worked = false;
        for some in found.expired.chunks(EXPIRED_AT_ONCE) {
            let has_items = some.iter().any(|one| one.delete.is_some());
            let newest = if has_items { maps.newest(links).await } else { maps.current() };
            if has_items && (maps.is_behind(links) || !maps.reaches_majority(links)) {
                found.failure =
                    Some(Failure::early(Cause::NotServing("its cluster map may be outdated".into())));
                break;
            }
            let mut running = Vec::new();
            for one in some {
                let has_index =
                    |(id, _): &(IndexId, _)| newest.modes.index_by_id(one.route.keyspace.id, *id).is_some();
                if one.delete.as_ref().is_none_or(has_index) {
                    running.push(self.expire(one));
                }
            }
            for result in join_all(running).await {
                match result {
                    Ok(()) => has_worked = true,
                    Err(failure) => found.failure = Some(failure),
                }
            }
        }
        has_worked
    }

    async fn expire(&self, Expired { route, key, delete }: &Expired) -> Result<(), Failure> {
        let command = delete.clone().map_or(Command::Read, |(_, mutation)| {
            Command::Write(CasWrite {
                mutation,
                condition: None,
                ttl_ms: None,
                attempt: self.consensus.new_attempt(self.now() + TIMEOUT_DEFAULT),
            })
        });
        let decision = self.consensus.run(route, key, command, self.now() + TIMEOUT_DEFAULT).await?;
        if decision.result.outcome.is_ok_and(Outcome::has_effect) {
            self.consensus.acceptor.metrics.dynamodb.expired_items.inc();
        }
        Ok(())
    }
}

fn unreadable(error: StorageError) -> Failure {
    Failure::early(Cause::Storage(error.to_string()))
}
