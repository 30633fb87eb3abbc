//! Serves the requests of clients: checks the rights for each one and that there is room for it, runs it, and counts its result.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::standing::OwnStanding;
use super::workers::OwnWorkers;
use crate::api::batch::{BatchRequest, ItemOutcome};
use crate::api::guard::{Entry, Guard};
use crate::api::transaction::{TransactDone, TransactGetRequest, TransactRequest};
use crate::api::valid::Valid;
use crate::api::{
    GetDone, GetRequest, Guarded, HeldAnswer, KvHandler, RedisHandler, ScanPage, ScanRequest, WriteDone,
    WriteRequest,
};
use crate::net::transport::BoxFuture;
use crate::node::antientropy::runs::Runs;
use crate::node::cluster::gossip::GossipHandle;
use crate::node::cluster::maps::Maps;
use crate::node::host::env::Env;
use crate::node::requests::Coordinator;
use crate::node::requests::tracked::Tracked;
use crate::ring::upgrade::Outlook;
use crate::security::login::Caller;
use crate::telemetry::finished::Verb;
use crate::telemetry::metrics::Metrics;
use crate::types::error::Failure;
use crate::types::ids::NodeId;
use crate::types::limits::BATCH_ANSWER_BYTES;
use crate::types::policy::Durability;
use crate::types::time::{ClockReading, Mono};
use crate::version::cas::version::Register;

/// The node as its clients and operators see it.
pub struct NodeService {
    /// Checks logins and rights.
    pub guard: Arc<Guard>,
    /// Runs the requests of clients.
    pub coordinator: Arc<Coordinator>,
    /// The largest value in bytes, by the configuration.
    pub value_limit: usize,
    /// This node's part in repairs.
    pub runs: Arc<Runs>,
    /// Reports how well this node's data agrees with that of its peers.
    pub standing: Arc<OwnStanding>,
    /// The background jobs of this node.
    pub workers: Arc<OwnWorkers>,
    /// The cluster map.
    pub maps: Arc<Maps>,
    /// Which nodes are alive.
    pub gossip: GossipHandle,
    /// Whether this node syncs writes before it acknowledges them.
    pub durability: Durability,
    /// The address at which clients reach this node.
    pub client_address: String,
    /// The same for Redis clients; empty if they are not served.
    pub redis_address: String,
    /// Why this node is not ready although it takes requests.
    pub unreached: watch::Receiver<Option<String>>,
    /// What the cluster waits for before it uses the formats of a newer release.
    pub upgrade: watch::Receiver<Outlook>,
    /// Random numbers.
    pub env: Env,
}

impl NodeService {
    /// Counts a put or get that has had the time `timeout`. Returns the time of its end.
    fn finish<T>(&self, tracked: Tracked<'_>, timeout: Duration, result: &Result<T, Failure>) -> Mono {
        let began = tracked.began;
        let ended = tracked.finish(result);
        self.coordinator.admission.finished(
            Duration::from_micros(ended.micros_since(began)),
            timeout,
            result,
        );
        ended
    }
}

impl Guarded for NodeService {
    fn guard(&self) -> &Guard {
        &self.guard
    }
}

impl KvHandler for NodeService {
    fn value_limit(&self) -> usize {
        self.value_limit
    }

    fn write<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<WriteRequest>,
    ) -> BoxFuture<'a, Result<WriteDone, Failure>> {
        Box::pin(async move {
            let (mut request, entry) = self.guard.permit(caller, request)?;
            let coordinator = &self.coordinator;
            let tracked = coordinator.track_write(&request, request.permit());
            let timeout = request.timeout;
            let is_named = request.idempotency.request_id.is_some();
            let mut result = match coordinator.admission.admit_write(&request) {
                Ok(_admitted) => {
                    coordinator.admission.wait_out_pause(request.timeout_mut()).await;
                    tracked.trace.follow(pin!(coordinator.write(request, true))).await
                }
                Err(failure) => Err(failure),
            };
            let ended = self.finish(tracked, timeout, &result);
            if let Ok(done) = &mut result {
                done.clock =
                    is_named.then(|| ClockReading { process: coordinator.links.process(), at: ended });
            }
            entry.finish(&result);
            result
        })
    }

    fn get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<GetRequest>,
    ) -> BoxFuture<'a, Result<GetDone, Failure>> {
        Box::pin(async move {
            let (request, entry) = self.guard.permit(caller, request)?;
            let coordinator = &self.coordinator;
            let tracked = coordinator.track_get(&request, request.permit());
            let timeout = request.timeout;
            let result = match coordinator.admission.admit_get(&request) {
                Ok(_admitted) => tracked.trace.follow(pin!(coordinator.get(request))).await,
                Err(failure) => Err(failure),
            };
            if let Ok(done) = &result {
                coordinator.admission.found(done.bytes());
            }
            self.finish(tracked, timeout, &result);
            entry.finish(&result);
            result
        })
    }

    fn scan_page<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<ScanRequest>,
    ) -> BoxFuture<'a, Result<ScanPage, Failure>> {
        Box::pin(async move {
            let (request, entry) = self.guard.permit(caller, request)?;
            let tracked = self.coordinator.track_scan(&request, request.permit());
            let result = match self.coordinator.admission.admit(0) {
                Ok(_admitted) => tracked.trace.follow(pin!(self.coordinator.scan_page(request))).await,
                Err(failure) => Err(failure),
            };
            tracked.finish(&result);
            entry.finish(&result);
            result
        })
    }

    fn batch<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<BatchRequest>,
    ) -> BoxFuture<'a, Result<Vec<ItemOutcome>, Failure>> {
        Box::pin(async move {
            let (request, entries) = self.guard.permit_batch(caller, request)?;
            let result = self.coordinator.batch(request).await;
            match &result {
                Ok(outcomes) => {
                    entries.into_iter().zip(outcomes).for_each(|(entry, outcome)| entry.finish(outcome))
                }
                Err(_) => entries.into_iter().for_each(|entry| entry.finish(&result)),
            }
            result
        })
    }

    fn transact<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactRequest>,
    ) -> BoxFuture<'a, Result<TransactDone, Failure>> {
        Box::pin(async move {
            let (mut request, entries) = self.guard.permit_all(caller, request)?;
            let coordinator = &self.coordinator;
            let tracked = coordinator.track_transaction(
                Verb::Put,
                &request.actions[0].target,
                request.timeout,
                request.permit(),
            );
            let result = match coordinator.admission.admit_many(request.actions.len(), request.bytes()) {
                Ok(_admitted) => {
                    coordinator.admission.wait_out_pause(request.timeout_mut()).await;
                    coordinator.transact(request).await
                }
                Err(failure) => Err(failure),
            };
            tracked.finish(&result);
            Entry::finish_all(entries, result)
        })
    }

    fn transact_get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactGetRequest>,
    ) -> BoxFuture<'a, Result<Vec<Register>, Failure>> {
        Box::pin(async move {
            let (request, entries) = self.guard.permit_all(caller, request)?;
            let Coordinator { admission, .. } = &*self.coordinator;
            let tracked = self.coordinator.track_transaction(
                Verb::Get,
                &request.keys[0],
                request.timeout,
                request.permit(),
            );
            let keys = request.keys.len();
            let result =
                match admission.admit_many(keys, (keys * admission.usual_get()).min(BATCH_ANSWER_BYTES)) {
                    Ok(_admitted) => self.coordinator.transact_get(request).await,
                    Err(failure) => Err(failure),
                };
            for register in result.iter().flatten() {
                admission.found(register.bytes());
            }
            tracked.finish(&result);
            Entry::finish_all(entries, result)
        })
    }

    fn hold(&self, bytes: usize, must: bool) -> Result<HeldAnswer, Failure> {
        self.coordinator.admission.hold(bytes, must)
    }

    fn metrics(&self) -> &Metrics {
        &self.coordinator.metrics
    }
}

impl RedisHandler for NodeService {
    fn redis_nodes(&self) -> Vec<(NodeId, String)> {
        let map = self.maps.current();
        let others = map
            .layout
            .members
            .iter()
            .filter_map(|member| Some((member.id, self.coordinator.links.redis_address(member.id)?)));
        [(self.coordinator.me, self.redis_address.clone())].into_iter().chain(others).collect()
    }
}
