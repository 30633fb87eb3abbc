//! Runs queries: carries out what the machine of `src/quorum/query.rs` asks for, and lists this node's entries for any coordinator.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};

use super::Coordinator;
use super::cas::majority;
use super::needs::{KnownNeeds, of_partition};
use crate::api::GetRequest;
use crate::api::guard::{Permit, Permitted};
use crate::api::index::{QueryPage, QueryRequest};
use crate::machine::Machine;
use crate::quorum::query::{Effect, Event, Found, Listing, Listings, Need, Plan, Query, Shortfall};
use crate::replica::index::ListEntries;
use crate::replica::live_entries::LiveEntries;
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::ring::transition::owners_version::OwnersVersion;
use crate::rpc::messages::owners::BasedOn;
use crate::storage::span::successor;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::hash;
use crate::types::ids::{MapVersion, NodeId, PartitionId, TreeId};
use crate::types::index::{Index, IndexId};
use crate::types::key::Key;
use crate::types::limits::{QUERY_CHECKING, QUERY_GETS, SCAN_PAGE_ITEMS};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::{Mono, WallMs};
use crate::version::entries::{self, Bounds};
use crate::version::terms::Term;

/// A marker and a version. A hash of the query and an entry follow.
const CURSOR_FORMAT: [u8; 2] = [b'I', 1];

/// How each cursor of a query begins.
fn cursor_head(id: IndexId, range: &Range<Vec<u8>>, reverse: bool) -> Vec<u8> {
    let query = postcard::to_extend(&(id, range, reverse), Vec::new()).expect("a Vec takes any range");
    [&CURSOR_FORMAT[..], &hash::of::<4>(&query)].concat()
}

/// The part of `range` that is left after the cursor of the request.
fn rest(
    request: &QueryRequest,
    index: &Index,
    head: &[u8],
    range: Range<Vec<u8>>,
) -> Result<Range<Vec<u8>>, Invalid> {
    let bad = |problem: &str| Invalid::new("cursor", format!("{problem} ({} bytes)", request.cursor.len()));
    let last = match request.of_table.as_ref().and_then(|query| query.after.as_ref()) {
        Some((term, key)) if request.cursor.is_empty() => {
            Term::new(index, term.clone()).map(|term| entries::entry(index, &term, key))
        }
        _ => request.cursor.strip_prefix(head).map(<[u8]>::to_vec),
    };
    match last {
        None if request.cursor.is_empty() => Ok(range),
        None if request.cursor.starts_with(&CURSOR_FORMAT) => Err(bad("belongs to another query")),
        None => Err(bad("is not the cursor of a query")),
        // Anyone can make a cursor. One that began outside the range would read the keys of other users.
        Some(last) if !range.contains(&last) || entries::key_of(index, &last).is_none() => {
            Err(bad("points outside the query"))
        }
        Some(last) if request.reverse => Ok(range.start..last),
        Some(last) => Ok(successor(&last)..range.end),
    }
}

/// What the query needs of each partition in which it looks.
fn needs(
    known: &KnownNeeds,
    request: &QueryRequest,
    route: &Route,
    index: &Index,
) -> Result<Vec<Need>, Invalid> {
    let r = match route.keyspace.conflicts {
        Conflicts::Lww | Conflicts::Siblings => route.r(request.r).map(|_| request.r)?,
        Conflicts::Cas => majority(route, "r", request.r, None).map(|_| Some(Level::Quorum))?,
    };
    if index.attributes.is_some() != request.of_table.is_some() {
        let problem = format!("{:?} belongs to a DynamoDB table: query it with DynamoDB's API", index.name);
        return Err(Invalid::new("index", problem));
    }
    let bad_key = |problem| Err(Invalid::new("key", problem));
    match (index.is_per_key, &request.partition_key) {
        (true, Some(_)) => of_partition(route, route.partition, r),
        (false, None) => known.of_keyspace(route, r),
        // DynamoDB can scan a local index.
        (true, None) if request.of_table.is_some() => known.of_keyspace(route, r),
        (true, None) => bad_key(format!("is missing, but {:?} is an index per key", index.name)),
        (false, Some(_)) => {
            bad_key(format!("is given, but {:?} is no index per key; `eq` looks up a term", index.name))
        }
    }
}

/// A node that gets a peer request with this version first fetches that map, if its own is older.
pub fn based_on<Q>(map: MapVersion, request: Q) -> BasedOn<Q> {
    BasedOn { owners: OwnersVersion { epoch: map, last_added: map }, request }
}

/// Adds to a failure what only the cluster map knows.
fn with_names(mut failure: Failure, map: &ClusterMap) -> Failure {
    for refusal in &mut failure.refusals {
        refusal.name = map.name_of(refusal.node);
    }
    Failure { layout_version: map.layout.version, ..failure }
}

impl Coordinator {
    /// Returns the next page of a query. If other nodes have a newer map, it begins again with that.
    pub async fn query_page(
        self: &Arc<Self>,
        request: Permitted<QueryRequest>,
    ) -> Result<QueryPage, Failure> {
        let (request, permit) = request.into_parts();
        let deadline = self.clock.mono() + request.timeout;
        loop {
            let route =
                self.route(permit, &request.keyspace, request.partition_key.as_deref().unwrap_or_default())?;
            let keyspace = route.keyspace.id;
            let (id, index) = route.map.modes.index(keyspace, &request.index).ok_or_else(|| {
                let keyspace = Some(request.keyspace.clone());
                Failure::early(Cause::UnknownIndex { keyspace, name: request.index.clone() })
            })?;
            let needs = needs(&self.known_needs, &request, &route, index)?;
            let bounds = Bounds::of(index, &request.filter)?;
            let range = bounds.entries(request.partition_key.as_deref());
            let head = cursor_head(id, &range, request.reverse);
            let range = rest(&request, index, &head, range)?;
            let limit = request.limit.unwrap_or(u64::MAX).clamp(1, SCAN_PAGE_ITEMS as u64) as usize;
            let reverse = request.reverse;
            // Some candidates may be stale.
            let entries = ListEntries {
                keyspace,
                id,
                range: range.clone(),
                reverse,
                most: (limit + QUERY_GETS) as u16,
            };
            let reply_at = self.clock.mono() + self.left(deadline) / 4;
            let map = route.map.version;
            let row_bytes = self.admission.usual_get();
            let plan =
                Plan { index: index.clone(), bounds, range, reverse, limit, row_bytes, map, needs, reply_at };
            let list = |node| {
                self.list_on(node, map, entries.clone(), deadline)
                    .map(move |answer| Event::Listed(node, answer))
            };
            let get = |key| self.get_candidate(&request, permit, key, deadline);
            let (ahead, failure) = match self.drive(Query::new(plan), list, get).await {
                Ok(QueryPage { rows, cursor }) => {
                    self.metrics.indexes.rows.inc_by(rows.len() as u64);
                    return Ok(QueryPage {
                        rows,
                        cursor: cursor.map(|last| [&head[..], &last].concat().into()),
                    });
                }
                Err(failed) => failed,
            };
            if let Some(node) = ahead {
                let mut maps = self.map.clone();
                let newer = async {
                    // If the node is this one, its commit thread has the map a moment earlier.
                    (node == self.me || self.maps.pull(&self.links, node).await.is_ok())
                        && maps.wait_for(|newer| newer.version > map).await.is_ok()
                };
                if tokio::time::timeout(self.left(deadline) / 2, newer).await == Ok(true) {
                    continue;
                }
            }
            return Err(with_names(failure, &route.map));
        }
    }

    /// The cursor of the page is only its last entry. An error may name a node with a newer map.
    async fn drive<L: Future<Output = Event>, G: Future<Output = Result<Found, Failure>>>(
        &self,
        mut query: Query,
        list: impl Fn(NodeId) -> L,
        get: impl Fn(Key) -> G,
    ) -> Result<QueryPage, (Option<NodeId>, Failure)> {
        let mut listings = FuturesUnordered::new();
        let mut event = Event::Start;
        loop {
            let mut effects = Vec::new();
            query.checked_step(self.clock.mono(), event, &mut effects);
            let mut got = None;
            for effect in effects {
                match effect {
                    Effect::List(node) => listings.push(list(node)),
                    Effect::Get(keys) => {
                        listings.clear();
                        got = Some(Event::Got(join_all(keys.into_iter().map(&get)).await));
                    }
                    Effect::Reply(rows, last) => {
                        return Ok(QueryPage { rows, cursor: last.map(Bytes::from) });
                    }
                    Effect::Outdated(node, failure) => return Err((Some(node), failure)),
                    Effect::Fail(failure) => return Err((None, failure)),
                }
            }
            event = match got {
                Some(got) => got,
                None => listings.next().await.expect("the last answer decides each need"),
            };
        }
    }

    /// Lists a range of the route's keyspace at a majority of each of these partitions, as [`Listings::unite`] does.
    pub async fn list_at_majorities(
        &self,
        route: &Route,
        partitions: &RangeInclusive<PartitionId>,
        request: &ListEntries,
        deadline: Mono,
    ) -> Result<(BTreeSet<Vec<u8>>, Option<Vec<u8>>), Shortfall> {
        let map = route.map.version;
        let needs = self.known_needs.of_keyspace(route, Some(Level::Quorum));
        let needs = needs.map_err(|invalid| Shortfall { ahead: None, failure: invalid.into() })?;
        let needs = needs.iter().filter_map(|need| need.within(partitions)).collect();
        let subject = format!("the index of keyspace {:?} for its history", route.keyspace.name);
        let mut listings = Listings::new(subject, map, needs);
        let mut asked = FuturesUnordered::new();
        for node in listings.awaited() {
            asked.push(async move { (node, self.list_on(node, map, request.clone(), deadline).await) });
        }
        loop {
            let (node, answer) = asked.next().await.expect("the last answer decides each need");
            match listings.add(node, answer) {
                None => {}
                Some(Ok(())) => return Ok(listings.unite(request.reverse)),
                Some(Err(Shortfall { ahead, failure })) => {
                    return Err(Shortfall { ahead, failure: with_names(failure, &route.map) });
                }
            }
        }
    }

    async fn list_on(
        &self,
        node: NodeId,
        map: MapVersion,
        request: ListEntries,
        deadline: Mono,
    ) -> Result<Listing, String> {
        let within = self.left(deadline);
        match node == self.me {
            true => self.list_entries(request, within).await,
            false => {
                self.links.ask(node, based_on(map, request), within).await.map_err(|error| error.to_string())
            }
        }
    }

    async fn get_candidate(
        self: &Arc<Self>,
        request: &QueryRequest,
        permit: Permit,
        key: Key,
        deadline: Mono,
    ) -> Result<Found, Failure> {
        self.metrics.indexes.candidates.inc();
        let keyspace = request.keyspace.clone();
        let timeout = self.left(deadline);
        let get = GetRequest { keyspace, key, r: request.r, sloppy: Some(false), session: None, timeout };
        let done = Box::pin(self.run_get(get, permit)).await?;
        self.admission.found(done.bytes());
        Ok(Found { siblings: done.siblings, context: done.context })
    }

    /// Lists this node's entries, or says why not. It waits for no sync: an entry that a crash can still change belongs to an
    /// unfinished write.
    pub async fn list_entries(&self, request: ListEntries, within: Duration) -> Result<Listing, String> {
        self.admission.note_served();
        let refill = self.refill.clone();
        let keyspace = request.keyspace;
        // The coordinator's clock may be behind ours by up to the skew. Subtract it, so that no entry is left out
        // whose value the coordinator still considers live.
        let skew_ms = self.committer.with_minter(|minter| minter.clock().max_skew_ms());
        let now = WallMs(self.clock.wall().0.saturating_sub(skew_ms));
        // Behind many expired values the listing ends early, so that the query makes progress with each request.
        let clock = self.clock.clone();
        let send_at = clock.mono() + QUERY_CHECKING.min(within / 4);
        let read = self.committer.read(within, move |committer, storage| {
            let mut incomplete = BTreeSet::new();
            let mut look = || {
                let map = committer.with_copies(|copies| {
                    incomplete.extend(copies.gaps_in(keyspace));
                    copies.map().clone()
                });
                if refill.is_filling() {
                    incomplete.extend(
                        map.partitions.all().filter(|at| refill.lacks(TreeId { partition: *at, keyspace })),
                    );
                }
                map
            };
            loop {
                let map = look();
                let partitions = map.partitions;
                let listed = match (map.keyspace_by_id(keyspace), map.modes.index_by_id(keyspace, request.id))
                {
                    (Some(known), Some(index)) => {
                        let spans = committer.dead_spans();
                        let live = LiveEntries { partitions, keyspace: &known.name, index, now, spans };
                        live.list(storage, &request, &|| clock.mono() >= send_at)
                    }
                    (Some(_), None) if map.modes.hidden_index(keyspace) == Some(request.id) => {
                        committer.unfiled().list(storage, partitions, &request)
                    }
                    _ => return Err("its cluster map does not have the index".to_owned()),
                };
                // Under a newer map the node may have deleted entries while it read.
                if look().version == map.version {
                    let (entries, more) = listed.map_err(|why| why.to_string())?;
                    return Ok(Listing { entries, more, map: map.version, incomplete });
                }
            }
        });
        read.await.map_err(|cause| Failure::early(cause).problem())?
    }
}
