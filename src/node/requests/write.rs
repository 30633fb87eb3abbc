//! Runs puts and deletes.
//!
//! `src/quorum/write.rs` decides whether this node coordinates a write or forwards it, and what follows a failure. The coordinator runs a
//! put (`src/quorum/put.rs`). A strict `lww` put, the usual kind, makes offers: it either stores a new version, or finds that an earlier
//! attempt has, and then ends as a [`repeat`](super::repeat). All other writes go to [`unoffered`](super::unoffered).
//!
//! In a `siblings` keyspace a write replaces only what its context covers. So for a delete without a context, the node that the client
//! has asked reads the key first. Otherwise the delete would be acknowledged, and would delete nothing.
//!
//! The answer to such a delete has a context that covers nothing. Each attempt reads anew, so a repeat may find values that the delete has
//! spared. The context does not cover the tombstone either: a put would replace it, and only the tombstone knows what was deleted.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::Coordinator;
use super::cas::needs_cas;
use super::checked::CheckedWrite;
use super::put_news::PutEnd;
use super::quotas::cost;
use crate::api::guard::{Permit, Permitted};
use crate::api::{GetDone, GetRequest, Operation, WriteDone, WriteRequest};
use crate::machine::Machine;
use crate::quorum::recall;
use crate::quorum::write::{Arrival, Effect, Event, Write};
use crate::replica::requests::WriteOutcome;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure};
use crate::types::ids::RequestId;
use crate::types::policy::{Conflicts, Level};
use crate::types::time::Mono;
use crate::version::codec::NO_VERSIONS;

/// A random request id can look like a timed one, but hardly ever with a time this close to the present. It is a year.
const TIMED_ID_WITHIN_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

impl Coordinator {
    /// Runs a put or delete. `is_from_client` is false if another node has forwarded it.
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
        mut request: WriteRequest,
        permit: Permit,
        is_from_client: bool,
    ) -> Result<WriteDone, Failure> {
        let mut now = self.clock.mono();
        let deadline = now + request.timeout;
        let mut route = self.route(permit, &request.keyspace, request.key.partition_key())?;
        let reads_first = is_from_client && self.must_read_first(&request, &route);
        let mut is_read_sloppy = false;
        if reads_first {
            let found = Box::pin(self.read_before(&request, &route, permit)).await?;
            request.context = found.context;
            is_read_sloppy = found.sloppy;
            now = self.clock.mono();
        }
        // From here on, a context that covers nothing has the empty form.
        if request.context == NO_VERSIONS {
            request.context.clear();
        }
        match route.keyspace.conflicts {
            Conflicts::Cas => return Box::pin(self.write_cas(request, &route, deadline)).await,
            Conflicts::Lww | Conflicts::Siblings if request.operation.is_plain() => {}
            Conflicts::Lww | Conflicts::Siblings => return Err(needs_cas(&route).into()),
        }
        let mut _charge = None;
        if is_from_client && route.map.modes.quotas.contains_key(&route.keyspace.id) {
            self.check_new_rows(&[(&route, &request.key)], deadline).await?;
            let key_bytes = request.key.bytes();
            _charge = match &request.operation {
                Operation::Put(value) => {
                    self.quotas.admit(&route, cost(key_bytes + value.len()), deadline).await?
                }
                _ => self.quotas.count_removal(&route, cost(key_bytes + request.context.len())),
            };
            now = self.clock.mono();
        }
        self.note_age(&mut request, now, deadline);
        let mut machine = Write::new(self.me, is_from_client, deadline);
        let mut effects = Vec::with_capacity(1);
        let mut event = self.arrival(&request, &route, now);
        loop {
            machine.checked_step(now, event, &mut effects);
            let result = match effects.pop().expect("each event has an effect") {
                Effect::Coordinate => self.coordinate(&mut request, &route, deadline, &mut machine).await,
                Effect::Forward { needs_request_id } => {
                    if needs_request_id {
                        self.name_write(&mut request, deadline);
                    }
                    let takes_any_home =
                        makes_offers(&request, &route) || request.idempotency.request_id.is_none();
                    Box::pin(self.forward(&request, &route, takes_any_home, deadline)).await
                }
                Effect::Misdirected => {
                    event = Event::Rejected(Box::new(self.misdirected(&request, &route)));
                    continue;
                }
                Effect::FollowMap { knows } => {
                    let newer = Box::pin(self.newer_route(&route, knows, deadline)).await;
                    now = self.clock.mono();
                    event =
                        newer.as_ref().map_or(Event::NoNewerMap, |newer| self.arrival(&request, newer, now));
                    route = newer.unwrap_or(route);
                    continue;
                }
                Effect::BeginAgain => {
                    event = self.arrival(&request, &route, now);
                    continue;
                }
                Effect::Fail(failure) => return Err(*failure),
            };
            let failure = match result {
                Ok(done) if reads_first => {
                    let context = Bytes::from_static(NO_VERSIONS);
                    return Ok(WriteDone { context, sloppy: done.sloppy || is_read_sloppy, ..done });
                }
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            now = self.clock.mono();
            event = Event::Failed {
                failure: Box::new(failure),
                has_request_id: request.idempotency.request_id.is_some(),
                is_any_home_up: self.first_home(&route).is_some(),
            };
        }
    }

    /// Whether a write is a delete whose client has given no context. gRPC can't tell that from an empty one. But the libraries since
    /// release 0.2.0 send timed request ids, and read the key themselves if their caller gives no context. So theirs is meant to be empty.
    fn must_read_first(&self, request: &WriteRequest, route: &Route) -> bool {
        let is_of_library = || {
            let made_at = request.idempotency.id_time;
            made_at.is_some_and(|at| at.0.abs_diff(self.clock.wall().0) < TIMED_ID_WITHIN_MS)
        };
        request.operation == Operation::Delete
            && request.context.is_empty()
            && route.keyspace.conflicts == Conflicts::Siblings
            && !is_of_library()
    }

    /// Finds the values that a delete without a context means. The read must not fail for lack of replicas that the delete does not need.
    async fn read_before(
        self: &Arc<Self>,
        delete: &WriteRequest,
        route: &Route,
        permit: Permit,
    ) -> Result<GetDone, Failure> {
        let get = |r| GetRequest {
            keyspace: delete.keyspace.clone(),
            key: delete.key.clone(),
            r,
            sloppy: delete.sloppy,
            session: delete.session.clone(),
            timeout: delete.timeout,
        };
        let w = route.w(delete.w)?;
        match self.run_get(get(None), permit).await {
            Err(failure) if failure.cause == Cause::Unavailable && w < route.r(None)? => {
                let found = self.run_get(get(Some(Level::Count(w.into()))), permit).await?;
                Ok(GetDone { sloppy: true, ..found })
            }
            found => found,
        }
    }

    /// Runs a write of which this node is the coordinator.
    async fn coordinate(
        self: &Arc<Self>,
        request: &mut WriteRequest,
        route: &Route,
        deadline: Mono,
        machine: &mut Write,
    ) -> Result<WriteDone, Failure> {
        let makes_offers = makes_offers(request, route);
        if makes_offers {
            self.name_write(request, deadline);
        }
        let write = self.check_write(request, route, deadline)?;
        if let Some(id) = write.id
            && makes_offers
            && write.is_strict()
        {
            // A repeat of which this node knows is answered even if no new write may begin.
            if let Err(failure) = self.check_new(id, &write.seen)
                && self.committer.locate_request(id).is_nowhere()
            {
                return Err(failure);
            }
            return self.offer(write, id).await;
        }
        let alone_until =
            if machine.is_in_doubt() { None } else { self.alone_until(request, self.clock.mono()) };
        Box::pin(self.coordinate_unoffered(write, alone_until, machine.lease())).await
    }

    /// Runs a strict `lww` write with offers.
    async fn offer(self: &Arc<Self>, write: CheckedWrite<'_>, id: RequestId) -> Result<WriteDone, Failure> {
        let mut put = write.put();
        put.plan.makes_offers = true;
        match self.put(&write, put).await? {
            PutEnd::Stored(stored) => Ok(self.acknowledge(write, stored)),
            PutEnd::Repeated { stamp, is_final } => {
                let outcome = WriteOutcome { fingerprint: None, stamp, dot: None };
                let done = Box::pin(self.repeat(&write, id, outcome, None)).await?;
                Ok(WriteDone { sloppy: done.sloppy || !is_final, ..done })
            }
        }
    }

    fn arrival(&self, request: &WriteRequest, route: &Route, now: Mono) -> Event {
        let makes_offers = makes_offers(request, route);
        let may_have_other_attempts =
            request.idempotency.request_id.is_some() && self.alone_until(request, now).is_none();
        Event::Arrived(Arrival {
            is_home: route.homes.contains(&self.me),
            belongs_elsewhere: !makes_offers
                && may_have_other_attempts
                && self.first_home(route) != Some(self.me),
            is_sloppy: request.sloppy.unwrap_or(route.keyspace.sloppy),
            makes_offers,
        })
    }

    /// Until when this is the only attempt of the write, as far as the client has told (`src/quorum/recall.rs`).
    fn alone_until(&self, request: &WriteRequest, now: Mono) -> Option<Mono> {
        recall::alone_until(request.idempotency.first_sent?, self.links.process(), now)
    }

    /// If the client has said by this node's clock when it began the write, the age of the request id includes the time on the way.
    fn note_age(&self, request: &mut WriteRequest, now: Mono, deadline: Mono) {
        let idempotency = &mut request.idempotency;
        if let Some(sent) = idempotency.first_sent
            && sent.process == self.links.process()
            && sent.at <= now
        {
            idempotency.id_span =
                idempotency.id_span.max(Some(Duration::from_micros(deadline.micros_since(sent.at))));
        }
    }

    /// Gives a write a request id, if it has none. Ids of clients are more important, so this uses at most half of the room. All nodes
    /// remember about the same number of ids, so the count here shows how much room there is.
    fn name_write(&self, request: &mut WriteRequest, deadline: Mono) {
        let idempotency = &mut request.idempotency;
        if idempotency.request_id.is_none()
            && self.metrics.requests_remembered.get() < self.request_ids_max.load(Ordering::Relaxed) / 2
        {
            idempotency.request_id = Some(self.turns.new_id());
            idempotency.id_span = Some(self.left(deadline));
        }
    }
}

/// Whether a write makes offers, provided that it has a request id and that a majority of its replicas can be reached.
fn makes_offers(request: &WriteRequest, route: &Route) -> bool {
    let needs_majority = route.w(request.w).is_ok_and(|w| 2 * w > route.n());
    let is_replicated = route.homes.len() > 1;
    route.keyspace.conflicts == Conflicts::Lww && needs_majority && is_replicated
}
