//! Deletes the items of DynamoDB tables whose TTL has ended.
//!
//! Items have no `expires_at`, because enabling the TTL must reach old items, and disabling it must save them. Instead the TTL
//! attribute has an index, and each node reads its own entries that are due.
//!
//! Rules:
//! 1. Only the first reachable home replica of an item deletes it. If two nodes both do, that only costs time.
//! 2. The delete has the condition that the attribute is still due. So a stale entry, or a renewal at the same moment, loses nothing.
//! 3. A step asks the other nodes for a newer cluster map before it deletes, and deletes nothing if it may lack one. So after the
//!    TTL is disabled, only the deletes that have begun still finish.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::dynamodb::expiry::Due;
use crate::dynamodb::table::EXPIRY_INDEX;
use crate::node::admission::Admission;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::replica::index::{ListEntries, Unlisted};
use crate::replica::sweep;
use crate::ring::route::Route;
use crate::storage::span::successor;
use crate::telemetry::workers::Work;
use crate::types::error::{Cause, Failure};
use crate::types::ids::KeyspaceId;
use crate::types::index::IndexId;
use crate::types::key::Key;
use crate::types::limits::{SWEEP_RECORDS, SWEEP_REST_MAX, TIMEOUT_DEFAULT};
use crate::version::cas::command::{CasWrite, Command, Mutation};
use crate::version::cas::receipts::Outcome;
use crate::version::entries::{self, Bounds, Filter};

/// The job, with what it uses of the node.
pub struct Expiry {
    pub consensus: Arc<Consensus>,
    pub admission: Arc<Admission>,
}

/// For each index whose pass has not ended, the entry at which it goes on.
type Cursors = BTreeMap<IndexId, Vec<u8>>;

impl Expiry {
    /// Runs for as long as the node does. The tables take turns, so one with a long backlog holds up no other.
    pub async fn run(self) {
        let Consensus { acceptor, maps, .. } = &*self.consensus;
        let workers = &acceptor.metrics.workers;
        let mut maps = maps.watch();
        let mut pace = LogPace::default();
        let mut cursors = Cursors::new();
        loop {
            let map = maps.borrow_and_update().clone();
            let with_ttl = map.modes.all_indexes().filter(|(_, _, index)| index.name == EXPIRY_INDEX);
            let tables: BTreeMap<IndexId, KeyspaceId> = with_ttl.map(|(table, id, _)| (id, table)).collect();
            cursors.retain(|id, _| tables.contains_key(id));
            let began = acceptor.clock.mono();
            let mut failure = None;
            for table in tables.values() {
                failure = self.step(*table, &mut cursors).await.err().or(failure);
            }
            let mut rest = SWEEP_REST_MAX;
            if let Some(failure) = failure {
                workers.failed(Work::Expiry);
                if pace.is_due(acceptor.clock.mono()) {
                    tracing::warn!(problem = failure.problem(), "expired items can't be deleted now");
                }
            } else if cursors.is_empty() {
                workers.idle(Work::Expiry, (!tables.is_empty()).then(|| acceptor.clock.wall()));
            } else {
                workers.running(Work::Expiry, (tables.len() - cursors.len()) as u64, cursors.len() as u64);
                let took = Duration::from_micros(acceptor.clock.mono().micros_since(began));
                rest = sweep::rest(took, self.admission.is_busy());
            }
            if !tables.is_empty() {
                tokio::time::sleep(rest).await;
            } else if maps.changed().await.is_err() {
                return;
            }
        }
    }

    /// Deletes the next items of a table that are due. One that fails is tried again in the next pass.
    async fn step(&self, keyspace: KeyspaceId, cursors: &mut Cursors) -> Result<(), Failure> {
        let Consensus { acceptor, maps, links, .. } = &*self.consensus;
        let map = maps.current();
        let Some((id, index)) = map.modes.index(keyspace, EXPIRY_INDEX) else { return Ok(()) };
        let cursor = cursors.remove(&id);
        if self.admission.check_serving().is_err() || map.modes.restoring.contains_key(&keyspace) {
            return Ok(());
        }
        let due = Due::at(acceptor.clock.wall_range().earliest);
        let Some(delete) = due.delete(keyspace, &map.modes.tables[&keyspace]) else { return Ok(()) };
        let terms = due.terms();
        let filter = Filter { start: Some(terms.start), end: Some(terms.end), ..Filter::default() };
        let mut range = Bounds::of(index, &filter)?.entries(None);
        range.start = range.start.max(cursor.unwrap_or_default());
        let request = ListEntries { keyspace, id, range, reverse: false, most: SWEEP_RECORDS as u16 };
        let partitions = map.partitions;
        let read = acceptor.committer.read_in_background(move |_, storage| request.read(storage, partitions));
        let (listed, more) = match read.await {
            Ok(listing) => listing,
            Err(Unlisted::Building { .. }) => return Ok(()),
            Err(Unlisted::Storage(error)) => return Err(Failure::early(Cause::Storage(error.to_string()))),
        };
        if more && let Some(last) = listed.last() {
            cursors.insert(id, successor(last));
        }
        let delete = Mutation::Item(Arc::new(delete));
        let mut deletes = Vec::new();
        for key in listed.iter().filter_map(|entry| entries::key_of(index, entry)) {
            if let Some(route) = Route::of_key(map.clone(), keyspace, key.partition_key())
                && route.homes.iter().find(|node| self.consensus.is_reachable(**node)) == Some(&maps.me)
            {
                deletes.push(self.delete(route, key, delete.clone()));
            }
        }
        if deletes.is_empty() || maps.newest(links).await.modes.index_by_id(keyspace, id).is_none() {
            return Ok(());
        }
        if maps.is_behind(links) || !maps.reaches_majority(links) {
            return Err(Failure::early(Cause::NotServing("its cluster map may be outdated".into())));
        }
        join_all(deletes).await.into_iter().collect()
    }

    async fn delete(&self, route: Route, key: Key, mutation: Mutation) -> Result<(), Failure> {
        let acceptor = &self.consensus.acceptor;
        let attempt = self.consensus.new_attempt();
        let command = Command::Write(CasWrite { mutation, condition: None, ttl_ms: None, attempt });
        let deadline = acceptor.clock.mono() + TIMEOUT_DEFAULT;
        let decision = self.consensus.run(&route, &key, command, deadline).await?;
        if decision.result.outcome.is_ok_and(Outcome::has_effect) {
            acceptor.metrics.dynamodb.expired_items.inc();
        }
        Ok(())
    }
}
