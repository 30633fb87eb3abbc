//! Runs gets: reads of one key.

use std::sync::Arc;

use bytes::Bytes;

use super::Coordinator;
use super::context::context_of;
use super::readings::KeyReading;
use super::session::RequestSession;
use crate::api::guard::{Permit, Permitted};
use crate::api::{GetDone, GetRequest};
use crate::canary::{self, Canary};
use crate::node::requests::read_driver::Repairs;
use crate::quorum::read;
use crate::replica::duplicates;
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::storage::schema::StoredKey;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::{NodeId, Nodes};
use crate::types::policy::{Conflicts, Level};
use crate::types::time::Mono;
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

impl Coordinator {
    /// Runs a get. If the owners of the key change meanwhile, it begins again with the new ones.
    pub fn get(
        self: &Arc<Self>,
        request: Permitted<GetRequest>,
    ) -> impl Future<Output = Result<GetDone, Failure>> {
        let (request, permit) = request.into_parts();
        self.run_get(request, permit)
    }

    pub(super) async fn run_get(
        self: &Arc<Self>,
        request: GetRequest,
        permit: Permit,
    ) -> Result<GetDone, Failure> {
        let deadline = self.clock.mono() + request.timeout;
        let mut route = self.route(permit, &request.keyspace, request.key.partition_key())?;
        loop {
            let failure = match self.get_from(&request, &route, deadline).await {
                Err(failure) if Self::may_read_again(&failure) => failure,
                done => return done,
            };
            let knows = failure.silent.first().copied();
            route = self.newer_route(&route, knows, deadline).await.ok_or(failure)?;
        }
    }

    pub(super) async fn get_from(
        self: &Arc<Self>,
        request: &GetRequest,
        route: &Route,
        deadline: Mono,
    ) -> Result<GetDone, Failure> {
        let has_siblings = match route.keyspace.conflicts {
            Conflicts::Lww => false,
            Conflicts::Siblings => true,
            Conflicts::Cas => return self.get_cas(request, route, deadline).await,
        };
        let r = route.r(request.r)?;
        let fallbacks = self.fallbacks(route, request.sloppy);
        let tag = codec::key_tag(route.position, request.key.sort_key());
        let key = StoredKey::new(route.partition, route.keyspace.id, request.key.clone());
        let storage_key = has_siblings.then(|| key.storage_key.clone());
        let token = RequestSession::of(request.session.as_ref(), route, &key.storage_key)?;
        let need = token.as_ref().map(RequestSession::need).unwrap_or_default();
        let asked = need.answers.min(route.n());
        let mut plan = self.read_plan(route, request.r, asked, &fallbacks, deadline)?;
        plan.floor = need.floor.filter(|_| !canary::is_on(Canary::SessionForgotten));
        let reading = self.key_reading(route, key, 2 * usize::from(plan.r) > plan.homes.len());
        let mut done = self.read(plan, reading, Repairs::AsConfigured).await?;
        if let (Some(storage_key), Some(record), true) = (storage_key, &mut done.answer, done.repaired) {
            Box::pin(self.remove_late_copies(storage_key, record, deadline)).await?;
        }
        let now = self.clock.wall();
        let record = done.answer.as_deref();
        // What fallbacks hold is not on any home replica yet. While there are two lists of owners, it is not known how
        // many of one list hold the result.
        let is_unknown = done.sloppy || route.replicas.second.is_some();
        let holders = if is_unknown { 0 } else { done.holders };
        let siblings = record.map(|record| record.live(now)).unwrap_or_default();
        let context = match record {
            Some(record) => context_of(record, tag),
            None if route.keyspace.conflicts == Conflicts::Siblings => Bytes::from_static(codec::NO_VERSIONS),
            None => Bytes::new(),
        };
        Ok(GetDone {
            tombstone_stamp: record.filter(|_| siblings.is_empty()).map(Record::stamp),
            siblings,
            context,
            r: r.into(),
            replies: done.replies,
            sloppy: done.sloppy,
            session: token.map(|token| token.read(now, record, holders)).unwrap_or_default(),
        })
    }

    /// Reads the newest stamp that a majority of the replicas has for a key.
    pub(super) async fn newest_stamp(
        self: &Arc<Self>,
        route: &Route,
        key: &StoredKey,
        deadline: Mono,
    ) -> Result<Stamp, Failure> {
        let plan = self.read_plan(route, Some(Level::Quorum), 0, &[], deadline)?;
        let done = self.read(plan, self.key_reading(route, key.clone(), false), Repairs::Never).await?;
        Ok(done.answer.map(|record| record.stamp()).unwrap_or_default())
    }

    /// Removes late copies of replaced writes from the merged answers of several replicas. A replica that was
    /// unreachable may still have one.
    pub(super) async fn remove_late_copies(
        &self,
        storage_key: Bytes,
        record: &mut Arc<Record>,
        deadline: Mono,
    ) -> Result<(), Failure> {
        let candidates = duplicates::candidates(&Record::Siblings(Vec::new()), record);
        if record.versions() == 1 || candidates.is_empty() {
            return Ok(());
        }
        let found = record.clone();
        let read = self.committer.read(self.left(deadline), move |committer, storage| {
            let mut record = Record::clone(&found);
            let locate = |id| committer.locate_request(id);
            let removed = duplicates::remove(storage, &locate, &storage_key, &mut record, &candidates);
            removed.map(|_| record).map_err(|error| Cause::Storage(error.to_string()))
        });
        *record = Arc::new(read.await.flatten().map_err(Failure::early)?);
        Ok(())
    }

    /// The read of one key.
    pub(super) fn key_reading(&self, route: &Route, key: StoredKey, is_atomic: bool) -> KeyReading {
        let is_home = route.homes.contains(&self.me);
        let own_hints = (!is_home).then(|| self.hints.clone());
        KeyReading {
            key,
            tree: route.tree(),
            homes: route.homes.clone(),
            owners: route.owners(),
            own_hints,
            is_atomic,
            is_repeat: false,
            gate: None,
        }
    }

    /// The plan of a read. This node is asked first, then the other home replicas that can be reached, the
    /// fast ones before the slow ones. At least `answers` of each list of owners must answer, even if the client asks
    /// for fewer.
    pub(super) fn read_plan<F>(
        &self,
        route: &Route,
        level: Option<Level>,
        answers: u8,
        fallbacks: &[NodeId],
        deadline: Mono,
    ) -> Result<read::Plan<F>, Failure> {
        let homes = &route.homes;
        let needed = |list: &OwnerList| Ok::<_, Invalid>(list.r(level)?.max(answers.min(list.quorum.n)));
        let r = needed(&route.replicas.owners)?;
        let second = match &route.replicas.second {
            Some(list) => {
                let r = needed(list)?;
                Some(read::Second { homes: list.nodes.clone(), r, holders: list.holders(r) })
            }
            None => None,
        };
        let is_other = |node: &NodeId| *node != self.me && self.is_reachable(*node);
        let mut candidates: Nodes = homes.iter().copied().filter(is_other).collect();
        let now = self.clock.mono();
        let reads_own = homes.contains(&self.me) && !self.refill.lacks(route.tree());
        let hedge_after = {
            let mut choice = self.choice();
            choice.order(now, &mut candidates);
            candidates.sort_by_key(|node| self.refill.is_asked_last(*node, now));
            let asked = usize::from(r).saturating_sub(usize::from(reads_own)).min(candidates.len());
            choice.patience(&candidates[..asked])
        };
        if reads_own {
            candidates.insert(0, self.me);
        }
        candidates.extend_from_slice(fallbacks);
        Ok(read::Plan {
            candidates,
            homes: route.replicas.owners.nodes.clone(),
            r,
            holders: route.replicas.owners.holders(r),
            second,
            floor: None,
            deadline,
            hedge_after,
            layout_version: route.map.layout.version,
        })
    }
}
