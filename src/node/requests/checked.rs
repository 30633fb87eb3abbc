//! Checks a put or delete at its coordinator, makes the plan of its put, and makes the answer of one that is stored.

use std::time::Duration;

use super::Coordinator;
use super::context::{client_context, context_of_write};
use super::put_news::{PreparedPut, PutDone, PutEnd, PutTerms};
use super::session::{RequestSession, Wrote};
use crate::api::{WriteDone, WriteRequest};
use crate::node::store::disks::full_disks;
use crate::quorum::put;
use crate::replica::mint::Mint;
use crate::replica::refill::{self, Fresh};
use crate::replica::requests::{Fingerprint, WriteOutcome};
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::FindRequest;
use crate::storage::StorageError;
use crate::storage::schema::StoredKey;
use crate::types::error::{Cause, Failure};
use crate::types::ids::{NodeId, Nodes, RequestId};
use crate::types::limits::{RETRY_DELAY, STAND_IN_AFTER};
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::codec::ClientContext;
use crate::version::hlc::Stamp;
use crate::version::record::Payload;

/// A write that was checked against the cluster map.
pub struct CheckedWrite<'a> {
    pub route: &'a Route,
    pub key: StoredKey,
    pub payload: Payload,
    pub ttl_ms: Option<u64>,
    pub id: Option<RequestId>,
    /// What the client has seen of the key. The new stamp must be above the one in here.
    pub seen: ClientContext,
    pub token: Option<RequestSession>,
    /// Acknowledgements needed. While there are two lists of owners, this is the number of the first one.
    pub w: u8,
    pub is_sloppy: bool,
    pub terms: PutTerms,
    pub plan: put::plan::Plan,
}

impl CheckedWrite<'_> {
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.key.storage_key, &self.payload)
    }

    /// Whether a majority must know the stamp of this write to be high enough.
    pub fn is_strict(&self) -> bool {
        self.route.keyspace.conflicts == Conflicts::Lww && self.plan.is_strict()
    }

    /// The put of this write, without offers.
    pub fn put(&self) -> PreparedPut {
        let write = Mint {
            storage_key: self.key.storage_key.clone(),
            conflicts: self.route.keyspace.conflicts,
            payload: self.payload.clone(),
            seen: self.seen.dots.clone(),
            above: self.seen.stamp,
            ttl_ms: self.ttl_ms,
            stands_in: !self.route.homes.contains(&self.plan.me),
            until: Some(self.terms.deadline),
            lease: None,
            request: self.id.map(|id| (id, self.fingerprint())),
        };
        PreparedPut {
            plan: self.plan.clone(),
            key: self.key.clone(),
            write,
            route: self.route.clone(),
            terms: self.terms,
            drawn: None,
            turn: None,
            rescued: None,
        }
    }

    /// Asks whether a replica remembers this write.
    pub fn find_request(&self, id: RequestId, age: Option<Duration>) -> BasedOn<FindRequest> {
        let request = FindRequest { keyspace: self.key.keyspace, key: self.key.key.clone(), id, age };
        BasedOn { owners: self.route.owners(), request }
    }
}

impl Coordinator {
    /// Checks a plain put or delete that this node is about to coordinate.
    pub(super) fn check_write<'a>(
        &self,
        request: &WriteRequest,
        route: &'a Route,
        deadline: Mono,
    ) -> Result<CheckedWrite<'a>, Failure> {
        let w = route.w(request.w)?;
        let mut seen = client_context(&request.context, route, &request.key)?;
        let key = StoredKey::new(route.partition, route.keyspace.id, request.key.clone());
        let token = RequestSession::of(request.session.as_ref(), route, &key.storage_key)?;
        if let Some(token) = &token {
            seen.stamp = seen.stamp.max(token.need().stamp);
        }
        self.check_stamp(seen.stamp)?;
        if route.keyspace.conflicts == Conflicts::Lww {
            seen.stamp = seen.stamp.max(self.least_stamp(route)?);
        }
        let payload =
            request.operation.clone().into_plain().expect("`run_write` has refused other operations");
        let ttl_ms = match payload {
            Payload::Value(_) => {
                request.ttl_ms.or(route.keyspace.ttl_ms).map(|ttl_ms| self.with_doubt(ttl_ms))
            }
            Payload::Tombstone => None,
        };
        let terms = PutTerms {
            level: request.w,
            sloppy: request.sloppy,
            deadline,
            id_span: request.idempotency.id_span,
        };
        let plan = self.put_plan(route, &terms)?;
        if !plan.can_coordinate() {
            let state = "joining or leaving the cluster, so it can't stand in for the replicas";
            return Err(Failure::early(Cause::NotServing(state.into())));
        }
        Ok(CheckedWrite {
            route,
            key,
            payload,
            ttl_ms,
            id: request.idempotency.request_id,
            seen,
            token,
            w,
            is_sloppy: request.sloppy.unwrap_or(route.keyspace.sloppy),
            terms,
            plan,
        })
    }

    /// Lengthens a TTL by as much as this node's time may be behind. Otherwise a slow clock would let the value expire too soon.
    fn with_doubt(&self, ttl_ms: u64) -> u64 {
        let now = self.clock.wall_range();
        ttl_ms.saturating_add(now.latest.0 - now.believed.0)
    }

    /// Runs the put of a write, unless too many disks are full.
    pub(super) async fn put(&self, write: &CheckedWrite<'_>, put: PreparedPut) -> Result<PutEnd, Failure> {
        self.check_disks(write.route, &write.plan, &write.payload)?;
        self.run_put(put).await.map_err(|failure| self.name_full_disks(write.route, failure))
    }

    /// The answer to a write whose put has stored its version.
    pub(super) fn acknowledge(&self, write: CheckedWrite<'_>, stored: PutDone) -> WriteDone {
        let PutDone { done, stamp, dot, n, w } = stored;
        assert!(
            done.acks >= u32::from(w),
            "a write succeeds with fewer copies than its client has asked for"
        );
        let CheckedWrite { route, id, seen, token, .. } = write;
        let outcome = WriteOutcome { fingerprint: None, stamp, dot };
        let session = token.map(|token| {
            // If fallbacks took a part of the write, it is unknown how many home replicas have it.
            // The same is true while there are two lists of owners.
            let is_unknown = done.sloppy || done.is_joint;
            let holders = if is_unknown { 0 } else { done.acks };
            let wrote = Wrote { by: self.me, id, outcome, past: &seen.dots, holders };
            token.among(n).wrote(self.clock.wall(), route.keyspace.conflicts, &wrote)
        });
        WriteDone {
            context: context_of_write(seen, outcome, id),
            w: w.into(),
            acks: done.acks,
            sloppy: done.sloppy,
            stamp: stamp.0,
            session: session.unwrap_or_default(),
            clock: None,
            conditional: None,
        }
    }

    /// The plan of a put. Refuses the put if the links to too many replicas are full; then nothing is stored.
    pub(super) fn put_plan(&self, route: &Route, terms: &PutTerms) -> Result<put::plan::Plan, Failure> {
        let mut fallbacks = self.fallbacks(route, terms.sloppy);
        // A node that leaves, or whose join is aborted, would take the hint along.
        if let Some(change) = &route.map.plans.change {
            fallbacks.retain(|node| !change.added.contains(node) && !change.leaving.contains_key(node));
        }
        let owners = &route.replicas.owners;
        let w = owners.w(terms.level)?;
        let homes = |list: &OwnerList| -> put::plan::Homes {
            list.nodes.iter().map(|node| (*node, self.is_reachable(*node))).collect()
        };
        let second = match &route.replicas.second {
            Some(list) => Some(put::plan::Second { homes: homes(list), w: list.w(terms.level)? }),
            None => None,
        };
        let homes = homes(owners);
        if fallbacks.is_empty() {
            let is_full =
                |node: NodeId| node != self.me && self.links.up(node).is_some_and(|link| link.is_full());
            let reachable = homes.iter().filter(|(_, is_reachable)| *is_reachable);
            let with_room = reachable.clone().filter(|(node, _)| !is_full(*node)).count();
            if reachable.count() >= usize::from(w) && with_room < usize::from(w) {
                return Err(Failure::early(Cause::Overloaded(RETRY_DELAY)));
            }
        }
        let distance = self.links.distances().farthest(&route.homes);
        Ok(put::plan::Plan {
            me: self.me,
            homes,
            stand_in_after: STAND_IN_AFTER + 2 * distance,
            distance,
            fallbacks,
            w,
            second,
            makes_offers: false,
            silent: Nodes::new(),
            deadline: terms.deadline,
            layout_version: route.map.layout.version,
        })
    }

    /// The stamp of a new `lww` version must be above this one, if this node has lost its disk.
    fn least_stamp(&self, route: &Route) -> Result<Stamp, Failure> {
        if !route.homes.contains(&self.me) {
            return Ok(Stamp::default());
        }
        match self.refill.judge(route.tree(), &route.homes, self.me) {
            Fresh::Take => Ok(Stamp::default()),
            Fresh::Above(stamp) => Ok(stamp),
            Fresh::NotYet => Err(Failure::early(Cause::NotServing(refill::NOT_HEARD.into()))),
        }
    }

    /// Refuses a value if too few home replicas have room for it on their disks. Then nothing is stored.
    fn check_disks(&self, route: &Route, plan: &put::plan::Plan, payload: &Payload) -> Result<(), Failure> {
        let Payload::Value(value) = payload else { return Ok(()) };
        let full = |nodes: &[NodeId]| Err(Failure::early(full_disks(&route.map, nodes)));
        if self.committer.storage().check_room(value.len() as u64) == Err(StorageError::Full) {
            return full(&[self.me]);
        }
        let reachable = plan.homes.iter().filter(|(_, is_reachable)| *is_reachable).map(|(node, _)| *node);
        match self.disks.in_the_way(reachable, None, plan.w, || self.clock.mono()) {
            Some(refusing) if plan.fallbacks.is_empty() => full(&refusing),
            Some(_) | None => Ok(()),
        }
    }

    /// If a put failed because disks are full, says which ones.
    fn name_full_disks(&self, route: &Route, failure: Failure) -> Failure {
        let now = self.clock.mono();
        let has_refused = |node: &&NodeId| self.disks.has_refused(**node, now);
        let full: Vec<NodeId> = failure.silent.iter().filter(has_refused).copied().collect();
        if failure.own_cause() != Some(&Cause::TooFewAcks) || full.is_empty() {
            return failure;
        }
        Failure { cause: full_disks(&route.map, &full), ..failure }
    }
}
