//! Serves the requests of clients: checks the rights for each one and that there is room for it, runs it, and counts its result.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::standing::OwnStanding;
use super::workers::OwnWorkers;
use crate::api::batch::{BatchRequest, ItemOutcome};
use crate::api::guard::{Entry, Guard, Permitted};
use crate::api::transaction::{
    HeldKeys, HeldValues, Holding, TransactDone, TransactGetRequest, TransactRequest,
};
use crate::api::valid::Valid;
use crate::api::{
    GetDone, GetRequest, Guarded, HeldAnswer, KvHandler, RedisHandler, RedisNode, ScanPage, ScanRequest,
    WriteDone, WriteRequest,
};
use crate::net::transport::BoxFuture;
use crate::node::admission::Admitted;
use crate::node::antientropy::runs::Runs;
use crate::node::cluster::gossip::GossipHandle;
use crate::node::cluster::maps::Maps;
use crate::node::history::History;
use crate::node::host::env::Env;
use crate::node::requests::Coordinator;
use crate::node::requests::tracked::Tracked;
use crate::ring::automatic::autopilot::Autopilot;
use crate::ring::upgrade::Outlook;
use crate::security::login::Caller;
use crate::telemetry::finished::Verb;
use crate::telemetry::metrics::Metrics;
use crate::types::error::Failure;
use crate::types::limits::{BATCH_ANSWER_BYTES, TRANSACTION_WIDTH};
use crate::types::policy::Durability;
use crate::types::time::{ClockReading, Mono};
use crate::version::cas::version::Register;

/// The node as its clients and operators see it.
pub struct NodeService {
    /// Checks logins and rights.
    pub guard: Arc<Guard>,
    /// Runs the requests of clients.
    pub coordinator: Arc<Coordinator>,
    /// Files and reads the changes of keyspaces.
    pub history: Arc<History>,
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
    /// `None` unless `cluster.automatic` is set.
    pub autopilot: Option<Arc<Mutex<Autopilot>>>,
    /// Random numbers.
    pub env: Env,
}

/// The result of a request, and when it began and ended.
pub(super) struct Served<T> {
    pub result: Result<T, Failure>,
    began: Mono,
    ended: Mono,
}

/// The way of each request whose rights were checked. It runs `work` under its trace if it was admitted. Then it counts the result,
/// and writes it to the audit log. `work` is pinned by the caller, so that a large future is not copied.
pub(super) async fn serve<T>(
    tracked: Tracked<'_>,
    audit: impl IntoIterator<Item = Entry>,
    admitted: Result<Admitted<'_>, Failure>,
    work: Pin<&mut impl Future<Output = Result<T, Failure>>>,
) -> Served<T> {
    let result = match admitted {
        Ok(_admitted) => match tracked.trace.follow(work).await {
            Ok(done) => Ok(done),
            Err(failure) => Err(Box::pin(tracked.confirm(failure)).await),
        },
        Err(failure) => Err(failure),
    };
    let began = tracked.began;
    let ended = tracked.finish(&result);
    audit.into_iter().for_each(|entry| entry.finish(&result));
    Served { result, began, ended }
}

impl NodeService {
    /// Tells admission how a put or a get has gone that had the time `timeout`.
    fn note_pace<T>(&self, Served { result, began, ended }: &Served<T>, timeout: Duration) {
        self.coordinator.admission.finished(
            Duration::from_micros(ended.micros_since(*began)),
            timeout,
            result,
        );
    }

    /// Serves a read of several keys, which `read` carries out. `found` gives the values of its result.
    async fn serve_keys<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        caller: &Caller,
        request: Valid<TransactGetRequest>,
        read: impl FnOnce(Permitted<TransactGetRequest>) -> F,
        found: impl FnOnce(&T) -> &[Register],
    ) -> Result<T, Failure> {
        let (request, entries) = self.guard.permit_all(caller, request)?;
        let node = &self.coordinator;
        let tracked = node.track_transaction(Verb::Get, &request.keys[0], request.timeout, request.permit());
        let keys = request.keys.len();
        let bytes = (keys * node.admission.usual_get()).min(BATCH_ANSWER_BYTES);
        let admitted = node.admission.admit_many(keys.min(TRANSACTION_WIDTH), bytes);
        let result = serve(tracked, entries, admitted, pin!(read(request))).await.result?;
        found(&result).iter().for_each(|register| node.admission.found(register.bytes()));
        Ok(result)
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
            let node = &self.coordinator;
            let tracked = node.track_write(&request, request.permit());
            let timeout = request.timeout;
            let is_named = request.idempotency.request_id.is_some();
            let admitted = node.admission.admit_write(&request);
            if admitted.is_ok() {
                node.admission.wait_out_pause(request.timeout_mut()).await;
            }
            let served = serve(tracked, [entry], admitted, pin!(node.write(request, true))).await;
            self.note_pace(&served, timeout);
            let clock = is_named.then(|| ClockReading { process: node.links.process(), at: served.ended });
            Ok(WriteDone { clock, ..served.result? })
        })
    }

    fn get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<GetRequest>,
    ) -> BoxFuture<'a, Result<GetDone, Failure>> {
        Box::pin(async move {
            let (request, entry) = self.guard.permit(caller, request)?;
            let node = &self.coordinator;
            let tracked = node.track_get(&request, request.permit());
            let timeout = request.timeout;
            let admitted = node.admission.admit_get(&request);
            let served = serve(tracked, [entry], admitted, pin!(node.get(request))).await;
            self.note_pace(&served, timeout);
            served.result.inspect(|done| node.admission.found(done.bytes()))
        })
    }

    fn scan_page<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<ScanRequest>,
    ) -> BoxFuture<'a, Result<ScanPage, Failure>> {
        Box::pin(async move {
            let (request, entry) = self.guard.permit(caller, request)?;
            let node = &self.coordinator;
            let tracked = node.track_scan(&request, request.permit());
            serve(tracked, [entry], node.admission.admit(0), pin!(node.scan_page(request))).await.result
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
        self.transact_held(caller, request, None)
    }

    fn transact_get<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactGetRequest>,
    ) -> BoxFuture<'a, Result<Vec<Register>, Failure>> {
        Box::pin(self.serve_keys(
            caller,
            request,
            |request| self.coordinator.transact_get(request),
            |found| found,
        ))
    }

    fn hold(&self, bytes: usize, must: bool) -> Result<HeldAnswer, Failure> {
        self.coordinator.admission.hold(bytes, must)
    }

    fn metrics(&self) -> &Metrics {
        &self.coordinator.metrics
    }
}

impl RedisHandler for NodeService {
    fn hold_keys<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactGetRequest>,
        holding: Holding,
    ) -> BoxFuture<'a, Result<HeldValues, Failure>> {
        Box::pin(self.serve_keys(
            caller,
            request,
            move |request| self.coordinator.hold_keys(request, holding),
            |found| &found.0,
        ))
    }

    fn transact_held<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<TransactRequest>,
        held: Option<HeldKeys>,
    ) -> BoxFuture<'a, Result<TransactDone, Failure>> {
        Box::pin(async move {
            let (mut request, entries) = self.guard.permit_all(caller, request)?;
            let node = &self.coordinator;
            let tracked = node.track_transaction(
                Verb::Put,
                &request.actions[0].target,
                request.timeout,
                request.permit(),
            );
            let admitted =
                node.admission.admit_many(request.actions.len().min(TRANSACTION_WIDTH), request.bytes());
            if admitted.is_ok() {
                node.admission.wait_out_pause(request.timeout_mut()).await;
            }
            serve(tracked, entries, admitted, pin!(node.transact(request, held))).await.result
        })
    }

    fn redis_nodes(&self) -> Vec<RedisNode> {
        let map = self.maps.current();
        let links = &self.coordinator.links;
        let neighbours = links.distances().neighbours(self.coordinator.me, &map.layout.members);
        let other =
            |id| Some(RedisNode { id, address: links.redis_address(id)?, is_far: !neighbours.contains(&id) });
        let me = RedisNode { id: self.coordinator.me, address: self.redis_address.clone(), is_far: false };
        [me].into_iter().chain(map.layout.members.iter().filter_map(|member| other(member.id))).collect()
    }
}
