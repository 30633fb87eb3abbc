//! Runs puts and deletes.
//!
//! A write ends in one of three ways: another node coordinates it, it was carried out before, or this node
//! makes a new version and stores it on the replicas. `src/quorum/forward.rs` has the rules for the first,
//! `src/quorum/recall.rs` those for the second, and `src/quorum/put.rs` those for the third.

use std::sync::Arc;
use std::time::Duration;

use super::Coordinator;
use super::cas::needs_cas;
use super::context::{client_context, context_of_write};
use super::lease_driver::{self, LeaseDriver};
use super::put_driver::{Held, PutDone, PutTerms};
use super::repeat::IdentifiedWrite;
use super::session::{RequestSession, Wrote};
use crate::api::guard::{Permit, Permitted};
use crate::api::{WriteDone, WriteRequest};
use crate::quorum::forward::Arrival;
use crate::quorum::lease::Lease;
use crate::quorum::{put, recall};
use crate::replica::mint::Mint;
use crate::replica::refill::{self, Fresh};
use crate::replica::requests::{Fingerprint, WriteOutcome};
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::ring::transition::replicas::OwnerList;
use crate::storage::StorageError;
use crate::storage::schema::StoredKey;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{NodeId, RequestId};
use crate::types::limits::{DOUBT_AFTER, RECALL_VALID, REQUESTS_REMEMBERED, RETRY_DELAY, STAND_IN_AFTER};
use crate::types::policy::Conflicts;
use crate::types::time::Mono;
use crate::version::codec::ClientContext;
use crate::version::hlc::Stamp;
use crate::version::record::Payload;
use crate::version::session::Session;

/// A write that was checked against the cluster map.
struct CheckedWrite {
    request: WriteRequest,
    /// Acknowledgements needed.
    w: u8,
    /// What the client has seen of the key.
    seen: ClientContext,
    began: Mono,
    /// Until when this is the only attempt of the write, as far as the client has told (`src/quorum/recall.rs`).
    alone_until: Option<Mono>,
}

/// What came of a write when this node tried it before.
#[derive(Default)]
struct Tried {
    lease: Lease,
    held: Held,
}

impl Tried {
    /// Lets another node go on with the write.
    fn hand_over(&mut self) {
        self.held.own.abandon();
        self.held.turn = None;
    }
}

impl Coordinator {
    /// Runs a put or delete. `is_from_client` is false if another node has forwarded it. If the owners of the key have
    /// changed before the write was applied, it begins again with the new ones. It also begins again if it was not
    /// stored soon enough after the other replicas were asked about its request id, or if its drawn stamp was refused.
    pub fn write(
        self: &Arc<Self>,
        request: Permitted<WriteRequest>,
        is_from_client: bool,
    ) -> impl Future<Output = Result<WriteDone, Failure>> {
        let (request, permit) = request.into_parts();
        self.run_write(request, permit, is_from_client)
    }

    pub(super) async fn run_write(
        self: &Arc<Self>,
        request: WriteRequest,
        permit: Permit,
        is_from_client: bool,
    ) -> Result<WriteDone, Failure> {
        let deadline = self.clock.mono() + request.timeout;
        let mut route = self.route(permit, &request.keyspace, request.key.partition_key())?;
        match route.keyspace.conflicts {
            Conflicts::Cas => return Box::pin(self.write_cas(request, &route, deadline)).await,
            Conflicts::Lww | Conflicts::Siblings if request.operation.is_plain() => {}
            Conflicts::Lww | Conflicts::Siblings => return Err(needs_cas(&route).into()),
        }
        let is_named = request.idempotency.request_id.is_some();
        let mut is_in_doubt = false;
        let mut tried = Tried::default();
        let failure = loop {
            let attempt = WriteRequest { timeout: self.left(deadline), ..request.clone() };
            let failure = match self.write_to(attempt, &route, is_from_client, &mut tried).await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            let is_outdated = is_named && failure.cause == Cause::NotBegun;
            let was_refused = tried.held.own.was_refused();
            if !(is_outdated
                && lease_driver::retries(&mut tried.lease, self.clock.mono(), deadline, was_refused))
            {
                if !Self::may_run_again(&failure, is_named) {
                    break failure;
                }
                let knows = failure.silent.first().copied().filter(|node| *node != self.me);
                let Some(newer) = self.newer_route(&route, knows, deadline).await else { break failure };
                route = newer;
            }
            is_in_doubt |= failure.applied == Applied::Maybe;
        };
        Err(if is_in_doubt { failure.in_doubt() } else { failure })
    }

    async fn write_to(
        self: &Arc<Self>,
        mut request: WriteRequest,
        route: &Route,
        is_from_client: bool,
        tried: &mut Tried,
    ) -> Result<WriteDone, Failure> {
        let began = self.clock.mono();
        let w = route.w(request.w)?;
        let seen = client_context(&request.context, route, &request.key)?;
        // The token is decoded again when it is needed. Here a malformed one is refused before the write goes
        // anywhere.
        request.session.as_deref().map(Session::decode).transpose()?;
        let alone_until = request.idempotency.first_sent.filter(|_| is_from_client);
        let alone_until = alone_until.and_then(|sent| recall::alone_until(sent, self.links.process(), began));
        let arrival = Arrival {
            is_home: route.homes.contains(&self.me),
            is_first_home: self.first_home(route) == Some(self.me),
            is_from_client,
            has_request_id: request.idempotency.request_id.is_some() && alone_until.is_none(),
            is_sloppy: request.sloppy.unwrap_or(route.keyspace.sloppy),
        };
        let mut is_in_doubt = false;
        // A home replica that has made a version, or was about to, finishes the write itself.
        let has_begun = arrival.is_home && (!tried.held.own.is_empty() || tried.held.own.was_refused());
        if !has_begun && !arrival.is_coordinated_here() {
            tried.hand_over();
            if arrival.is_sloppy {
                self.name_write(&mut request);
            }
            let arrival = Arrival { has_request_id: request.idempotency.request_id.is_some(), ..arrival };
            match Box::pin(self.forward(request.clone(), route, w, is_from_client)).await {
                Err(failure) if arrival.is_taken_over(&failure, self.first_home(route).is_some()) => {
                    is_in_doubt = failure.applied == Applied::Maybe;
                }
                done => return done,
            }
        }
        let write = CheckedWrite { request, w, seen, began, alone_until };
        let done = self.coordinate_or_forward(write, route, is_from_client, tried).await;
        done.map_err(|failure| if is_in_doubt { failure.in_doubt() } else { failure })
    }

    /// Gives a sloppy write a request id, so that it can be sent to a second node if the first one is silent.
    /// Ids of clients are more important. All nodes remember about the same number of ids, so the count here
    /// shows how much room there is.
    fn name_write(&self, request: &mut WriteRequest) {
        let has_room = self.metrics.requests_remembered.get() < REQUESTS_REMEMBERED / 2;
        request.idempotency.request_id =
            request.idempotency.request_id.or_else(|| has_room.then(|| self.turns.new_id()));
    }

    /// Coordinates a write here. If it was surely not applied, another home replica may do it.
    async fn coordinate_or_forward(
        self: &Arc<Self>,
        write: CheckedWrite,
        route: &Route,
        is_from_client: bool,
        tried: &mut Tried,
    ) -> Result<WriteDone, Failure> {
        let w = write.w;
        let began = write.began;
        let request = is_from_client.then(|| write.request.clone());
        let done = {
            let is_named = write.request.idempotency.request_id.is_some();
            let lease =
                is_named.then(|| LeaseDriver::begin(&mut tried.lease, &*self.clock, write.alone_until));
            tokio::select! {
                biased;
                done = self.coordinate(write, route, &mut tried.held, lease.as_ref()) => done,
                never = lease_driver::keep_renewing(lease.as_ref()) => match never {},
            }
        };
        match (done, request) {
            (Err(failure), Some(request)) if failure.another_home_may() => {
                tried.hand_over();
                let timeout = request.timeout.saturating_sub(self.since(began));
                let forwarded =
                    Box::pin(self.forward(WriteRequest { timeout, ..request }, route, w, true)).await;
                // If no other node could be asked, the first failure says more.
                forwarded.map_err(|other| {
                    if other.own_cause() == Some(&Cause::Unavailable) { failure } else { other }
                })
            }
            (done, _) => done,
        }
    }

    /// Runs a write of which this node is the coordinator.
    async fn coordinate(
        self: &Arc<Self>,
        write: CheckedWrite,
        route: &Route,
        held: &mut Held,
        lease: Option<&LeaseDriver<'_>>,
    ) -> Result<WriteDone, Failure> {
        let CheckedWrite { request, w, mut seen, began, alone_until } = write;
        let payload = request.operation.into_plain().expect("`run_write` has refused other operations");
        let key = StoredKey::new(route.partition, route.keyspace.id, request.key);
        let token = RequestSession::of(request.session.as_ref(), route, &key.storage_key)?;
        if let Some(token) = &token {
            seen.stamp = seen.stamp.max(token.need().stamp);
        }
        self.check_stamp(seen.stamp)?;
        if route.keyspace.conflicts == Conflicts::Lww {
            seen.stamp = seen.stamp.max(self.least_stamp(route)?);
        }
        let terms = PutTerms { level: request.w, sloppy: request.sloppy, deadline: began + request.timeout };
        let mut plan = self.put_plan(route, &terms)?;
        if route.keyspace.conflicts == Conflicts::Lww && plan.should_learn_stamp() {
            // Replicas that can't answer reads may still take writes. So if this read fails, the put goes on with a trial.
            let newest = Box::pin(self.newest_stamp(route, &key, began + request.timeout / 2)).await;
            plan.has_learned_stamp = newest.is_some();
            seen.stamp = seen.stamp.max(newest.unwrap_or_default());
        }
        let mut named = None;
        let mut lease_end = None;
        let mut drawn = None;
        if let Some(id) = request.idempotency.request_id {
            let fingerprint = Fingerprint::of(&key.storage_key, &payload);
            let fallbacks = &plan.fallbacks;
            let level = request.w;
            let deadline = plan.deadline;
            let is_sloppy = request.sloppy.unwrap_or(route.keyspace.sloppy);
            let this = IdentifiedWrite {
                route,
                key: &key,
                id,
                fingerprint,
                is_sloppy,
                fallbacks,
                level,
                w,
                deadline,
                id_span: request.idempotency.id_span,
            };
            if held.turn.is_none() {
                held.turn = Some(Arc::new(self.take_turn(&this).await?));
            }
            if let Some((end, draws)) =
                lease.map(|lease| lease.ask(self.recall_valid(route), !fallbacks.is_empty()))
            {
                lease_end = Some(end);
                drawn = (draws && route.keyspace.conflicts == Conflicts::Lww).then(|| {
                    self.committer
                        .with_minter(|minter| minter.clock_mut().draw(self.clock.wall(), seen.stamp))
                });
            }
            let earlier = self.earlier_attempt(&this, alone_until.is_some(), &held.own).await?;
            if let Some(known) = earlier {
                held.own.abandon();
                drawn = None;
                if let Some(done) = Box::pin(self.repeat(&this, seen.clone(), token.clone(), known)).await? {
                    return Ok(done);
                }
            }
            self.check_new(id, &seen)?;
            named = Some((id, fingerprint));
        }
        let ttl_ms = match payload {
            Payload::Value(_) => request.ttl_ms.or(route.keyspace.ttl_ms),
            Payload::Tombstone => None,
        };
        let mint = Mint {
            storage_key: key.storage_key.clone(),
            conflicts: route.keyspace.conflicts,
            payload,
            seen: seen.dots.clone(),
            above: seen.stamp,
            ttl_ms,
            stands_in: !route.homes.contains(&self.me),
            until: Some(plan.deadline),
            lease: lease_end,
            request: named,
            drawn,
        };
        self.check_disks(route, &plan, &mint.payload)?;
        let put = self.put(plan, key, mint, route, terms, held.clone()).await;
        let PutDone { done, minted, n, w } = put.map_err(|failure| self.name_full_disks(route, failure))?;
        assert!(
            done.acks >= u32::from(w),
            "a write succeeds with fewer copies than its client has asked for"
        );
        let id = request.idempotency.request_id;
        let outcome = WriteOutcome { fingerprint: None, stamp: minted.stamp, dot: minted.dot };
        let session = token.map(|token| {
            // If fallbacks took a part of the write, it is unknown how many home replicas have it.
            // The same is true while there are two lists of owners.
            let is_unknown = done.sloppy || done.is_joint;
            let holders = if is_unknown { 0 } else { done.acks };
            let wrote = Wrote { by: self.me, id, outcome, past: &seen.dots, holders };
            token.among(n).wrote(self.clock.wall(), route.keyspace.conflicts, &wrote)
        });
        Ok(WriteDone {
            context: context_of_write(seen, outcome, id),
            w: w.into(),
            acks: done.acks,
            sloppy: done.sloppy,
            stamp: minted.stamp.0,
            session: session.unwrap_or_default(),
            clock: None,
            conditional: None,
        })
    }

    /// How long the answers about a request id are valid, from the time when it was asked for. Distant nodes need more
    /// time for them.
    fn recall_valid(&self, route: &Route) -> Duration {
        let others = route.homes.iter().filter(|node| **node != self.me);
        let slowest = others.filter_map(|node| self.links.usual_answer_time(*node)).max();
        RECALL_VALID + slowest.unwrap_or_default() * 2
    }

    /// The plan of a put. Refuses the put if the links to too many replicas are full; then nothing is stored.
    pub(super) fn put_plan(&self, route: &Route, terms: &PutTerms) -> Result<put::plan::Plan, Failure> {
        let fallbacks = self.fallbacks(route, terms.sloppy);
        let owners = &route.replicas.owners;
        let w = owners.w(terms.level)?;
        let homes = |list: &OwnerList| -> Vec<(NodeId, bool)> {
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
        Ok(put::plan::Plan {
            me: self.me,
            homes,
            stand_in_after: if fallbacks.is_empty() { DOUBT_AFTER } else { STAND_IN_AFTER },
            fallbacks,
            w,
            second,
            has_learned_stamp: false,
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

    /// Refuses a new write if this node already remembers too many request ids, or if the client's context
    /// says that the write was carried out.
    fn check_new(&self, id: RequestId, seen: &ClientContext) -> Result<(), Failure> {
        if self.metrics.requests_remembered.get() >= REQUESTS_REMEMBERED {
            return Err(Failure::early(Cause::Overloaded(RETRY_DELAY)));
        }
        if seen.dots.has_request(id) {
            let problem = "is covered by the context: the write was carried out, and is not remembered";
            return Err(Failure::from(Invalid::new("request_id", problem)).in_doubt());
        }
        Ok(())
    }

    /// Refuses a value if too few home replicas have room for it on their disks. Then nothing is stored.
    fn check_disks(&self, route: &Route, plan: &put::plan::Plan, payload: &Payload) -> Result<(), Failure> {
        let Payload::Value(value) = payload else { return Ok(()) };
        let full = |nodes: &[NodeId]| Err(Failure::early(Cause::DiskFull(names(&route.map, nodes))));
        if self.committer.storage().check_room(value.len() as u64) == Err(StorageError::Full) {
            return full(&[self.me]);
        }
        let now = self.clock.mono();
        let reachable = plan.homes.iter().filter(|(_, is_reachable)| *is_reachable).map(|(node, _)| *node);
        let (refusing, taking): (Vec<_>, Vec<_>) =
            reachable.partition(|node| self.disks.has_refused(*node, now));
        let w = usize::from(plan.w);
        match plan.fallbacks.is_empty() && taking.len() < w && taking.len() + refusing.len() >= w {
            true => full(&refusing),
            false => Ok(()),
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
        Failure { cause: Cause::DiskFull(names(&route.map, &full)), ..failure }
    }
}

/// The names of nodes, for an error message.
fn names(map: &ClusterMap, nodes: &[NodeId]) -> String {
    let name =
        |node: &NodeId| map.member(*node).map_or_else(|| node.to_string(), |member| member.name.clone());
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}
