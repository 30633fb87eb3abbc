//! A fake cluster in one process that keeps its keys in a map. It has the parts of `Kv` and `Cluster` that
//! the command line needs, and fails when a test asks for it. Several nodes share one map. Each node can be
//! killed and started again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quoral_core::types::key::Position;
use quoral_proto::cluster_server::{Cluster, ClusterServer};
use quoral_proto::kv_server::{Kv, KvServer};
use quoral_proto::*;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Code, Request, Response, Status, Streaming};

/// The failure of one request.
pub enum Fault {
    /// The request is not carried out.
    Before(Status),
    /// The request is carried out, but the answer is an error.
    After(Status),
}

type Faults = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

#[derive(Default)]
pub struct State {
    pub keyspaces: Vec<KeyspaceInfo>,
    /// The versions of each key, in the order of a scan: by keyspace, position, key and sort key.
    pub rows: BTreeMap<(String, u64, Bytes, Bytes), Vec<Sibling>>,
    clock: u64,
    faults: Option<Faults>,
    /// The operation and the key of each request, in the order of arrival.
    pub log: Vec<(String, Bytes)>,
    pub last_put: Option<PutRequest>,
    /// The request ids of all puts and transactions, in the order of arrival.
    pub put_ids: Vec<Bytes>,
    pub last_delete: Option<DeleteRequest>,
    pub last_get: Option<GetRequest>,
    /// The client addresses that `status` reports.
    pub told: Vec<String>,
    /// The id that `identify` and `layout` report.
    pub cluster_id: String,
    pub page: usize,
    /// The number of scans that have begun.
    pub scans: usize,
    /// How long a scan waits before it answers.
    pub scan_pause: Duration,
    /// The number of requests that came on streams.
    pub streamed: usize,
    /// Whether streams are refused, as a proxy may do.
    pub forbids_streams: bool,
    /// As if a proxy refused `ListKeyspaces`.
    pub forbids_list: bool,
    /// Whether requests on streams get no answer.
    pub stalls_streams: bool,
    /// How many adds have come that were no first attempts.
    pub repeated_adds: tokio::sync::watch::Sender<u32>,
}

pub type Shared = Arc<Mutex<State>>;

/// A node of the fake cluster. It has its own runtime, so that killing the node also ends all its
/// connections.
pub struct Node {
    pub address: SocketAddr,
    runtime: Option<Runtime>,
    shared: Shared,
}

pub fn lock(shared: &Shared) -> MutexGuard<'_, State> {
    shared.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// A status with the `Failure` detail that the contract requires.
pub fn failure(code: Code, message: &str, applied: Applied, required: u32, received: u32) -> Status {
    let detail = Failure { applied: applied.into(), required, received, ..Default::default() };
    let any = prost_types::Any {
        type_url: "type.googleapis.com/quoral.v1.Failure".into(),
        value: detail.encode_to_vec(),
    };
    let rich = tonic_types::Status { code: code.into(), message: message.into(), details: vec![any] };
    Status::with_details(code, message, rich.encode_to_vec().into())
}

pub fn unavailable() -> Status {
    failure(Code::Unavailable, "too few replicas reachable: 2 needed, 1 alive", Applied::No, 2, 0)
}

pub fn unsure() -> Status {
    failure(Code::DeadlineExceeded, "1 of 2 needed replicas answered in time", Applied::Maybe, 2, 1)
}

impl Node {
    pub async fn start(shared: &Shared) -> Node {
        Node::start_at(shared, "127.0.0.1:0".parse().expect("an address")).await
    }

    pub async fn start_at(shared: &Shared, at: SocketAddr) -> Node {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let fake = Fake(shared.clone());
        let started = runtime.spawn(async move {
            let listener = TcpListener::bind(at).await.expect("the port is free");
            let address = listener.local_addr().expect("bound");
            let big = 64 << 20;
            let kv = KvServer::new(Fake(fake.0.clone()));
            let kv = kv.max_decoding_message_size(big).max_encoding_message_size(big);
            let server =
                tonic::transport::Server::builder().add_service(kv).add_service(ClusterServer::new(fake));
            tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
            address
        });
        let address = started.await.expect("started");
        Node { address, runtime: Some(runtime), shared: shared.clone() }
    }

    /// Kills the node at once. Its port and all its connections are closed.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    pub async fn restart(&mut self) {
        self.kill();
        *self = Node::start_at(&self.shared.clone(), self.address).await;
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

pub fn shared() -> Shared {
    let keyspaces = vec![keyspace(1, "default", "lww"), keyspace(2, "carts", "siblings")];
    Arc::new(Mutex::new(State { keyspaces, page: 7, ..Default::default() }))
}

pub fn set_faults(shared: &Shared, faults: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
    lock(shared).faults = Some(Box::new(faults));
}

pub fn no_faults(shared: &Shared) {
    lock(shared).faults = None;
}

struct Fake(Shared);

fn keyspace(id: u32, name: &str, conflicts: &str) -> KeyspaceInfo {
    let name = name.into();
    let conflicts = conflicts.into();
    KeyspaceInfo { id, name, conflicts, n: 3, r: 2, w: 2, ..Default::default() }
}

/// The context of a key: the stamps of the siblings that it covers.
fn context(siblings: &[Sibling]) -> Bytes {
    siblings.iter().flat_map(|s| s.stamp.to_be_bytes()).collect()
}

impl State {
    fn fault(&mut self, op: &str, key: &Bytes) -> Option<Fault> {
        self.log.push((op.to_string(), key.clone()));
        self.faults.as_mut().and_then(|faults| faults(op))
    }

    fn place(
        &self,
        keyspace: &str,
        key: &Bytes,
        sort: &Bytes,
    ) -> Result<(String, u64, Bytes, Bytes), Status> {
        if !self.keyspaces.iter().any(|info| info.name == keyspace) {
            let message = format!("keyspace: there is no keyspace {keyspace:?}");
            return Err(failure(Code::NotFound, &message, Applied::No, 0, 0));
        }
        let position = Position::of(keyspace, key).0;
        Ok((keyspace.into(), position, key.clone(), sort.clone()))
    }

    fn write(&mut self, place: (String, u64, Bytes, Bytes), seen: &Bytes, value: Option<Bytes>) -> Bytes {
        self.clock += 1;
        let stamp = (1_700_000_000_000 << 16) + self.clock;
        let siblings = place.0 == "carts";
        let versions = self.rows.entry(place).or_default();
        versions.retain(|s| siblings && !seen.chunks(8).any(|c| c == s.stamp.to_be_bytes()));
        versions.extend(value.map(|value| Sibling { value, stamp, ..Default::default() }));
        context(versions)
    }
}

fn finish<T>(
    fault: Option<Fault>,
    answer: impl FnOnce() -> Result<T, Status>,
) -> Result<Response<T>, Status> {
    match fault {
        Some(Fault::Before(status)) => Err(status),
        Some(Fault::After(status)) => answer().and(Err(status)),
        None => answer().map(Response::new),
    }
}

#[tonic::async_trait]
impl Kv for Fake {
    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let request = request.into_inner();
        let mut state = lock(&self.0);
        let fault = state.fault("put", &request.key);
        state.last_put = Some(request.clone());
        state.put_ids.push(request.request_id.clone());
        if request.value.len() > 8 << 20 {
            let message = "value: is over the limit of 8388608 bytes";
            return Err(failure(Code::InvalidArgument, message, Applied::No, 0, 0));
        }
        finish(fault, || {
            let place = state.place(&request.keyspace, &request.key, &request.sort)?;
            let context = state.write(place, &request.context, Some(request.value));
            Ok(PutResponse {
                context,
                w: 2,
                acks: 3,
                sloppy: false,
                stamp: state.clock,
                session: Bytes::new(),
                clock: None,
            })
        })
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let request = request.into_inner();
        let mut state = lock(&self.0);
        let fault = state.fault("get", &request.key);
        state.last_get = Some(request.clone());
        finish(fault, || {
            let place = state.place(&request.keyspace, &request.key, &request.sort)?;
            let siblings = state.rows.get(&place).cloned().unwrap_or_default();
            let found = !siblings.is_empty();
            let context = context(&siblings);
            Ok(GetResponse {
                found,
                siblings,
                context,
                r: 2,
                replies: 2,
                sloppy: false,
                session: Bytes::new(),
                tombstone_stamp: 0,
            })
        })
    }

    async fn put_if(&self, _: Request<PutIfRequest>) -> Result<Response<ConditionalResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn delete_if(&self, _: Request<DeleteIfRequest>) -> Result<Response<ConditionalResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    /// A first attempt is out of bounds, and says so when its hedge has come. The hedge is applied, but only later repeats hear that.
    async fn add(&self, request: Request<AddRequest>) -> Result<Response<ConditionalResponse>, Status> {
        let repeats = lock(&self.0).repeated_adds.clone();
        let applied = !request.get_ref().first_attempt;
        repeats.send_modify(|count| *count += u32::from(applied));
        repeats.subscribe().wait_for(|count| *count > u32::from(applied)).await.expect("the sender lives");
        Ok(Response::new(ConditionalResponse { applied, ..Default::default() }))
    }

    async fn put_typed(&self, _: Request<PutTypedRequest>) -> Result<Response<ConditionalResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn transact(
        &self,
        request: Request<TransactRequest>,
    ) -> Result<Response<TransactResponse>, Status> {
        let mut state = lock(&self.0);
        state.put_ids.push(request.into_inner().request_id);
        finish(state.fault("transact", &Bytes::new()), || Ok(TransactResponse::default()))
    }

    async fn transact_get(
        &self,
        _: Request<TransactGetRequest>,
    ) -> Result<Response<TransactGetResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn get_and_touch(&self, _: Request<TouchRequest>) -> Result<Response<ConditionalResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn touch(&self, _: Request<TouchRequest>) -> Result<Response<ConditionalResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        let request = request.into_inner();
        let mut state = lock(&self.0);
        let fault = state.fault("del", &request.key);
        state.last_delete = Some(request.clone());
        finish(fault, || {
            let place = state.place(&request.keyspace, &request.key, &request.sort)?;
            let context = state.write(place, &request.context, None);
            Ok(DeleteResponse {
                context,
                w: 2,
                acks: 2,
                sloppy: false,
                stamp: state.clock,
                session: Bytes::new(),
                clock: None,
            })
        })
    }

    async fn batch(&self, _: Request<BatchRequest>) -> Result<Response<BatchResponse>, Status> {
        Err(Status::unimplemented("batch"))
    }

    type SessionStream = ReceiverStream<Result<SessionResponse, Status>>;

    /// Carries out each request like a call of its own, one after the other.
    async fn session(
        &self,
        requests: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if lock(&self.0).forbids_streams {
            return Err(Status::permission_denied("no streams"));
        }
        let fake = Fake(self.0.clone());
        let mut requests = requests.into_inner();
        let (give, take) = tokio::sync::mpsc::channel(64);
        tokio::spawn(async move {
            while let Ok(Some(SessionRequest { id, request })) = requests.message().await {
                use {session_request::Request as Asked, session_response::Outcome};
                lock(&fake.0).streamed += 1;
                if lock(&fake.0).stalls_streams {
                    continue;
                }
                let done = match request.expect("a request") {
                    Asked::PutIf(_) | Asked::DeleteIf(_) | Asked::Add(_) | Asked::Touch(_) => {
                        Err(Status::invalid_argument("request: is missing"))
                    }
                    Asked::Put(put) => {
                        fake.put(Request::new(put)).await.map(|a| Outcome::Put(a.into_inner()))
                    }
                    Asked::Get(get) => {
                        fake.get(Request::new(get)).await.map(|a| Outcome::Get(a.into_inner()))
                    }
                    Asked::Delete(delete) => {
                        fake.delete(Request::new(delete)).await.map(|a| Outcome::Delete(a.into_inner()))
                    }
                };
                let outcome = Some(done.unwrap_or_else(|status| Outcome::Error(request_error(&status))));
                if give.send(Ok(SessionResponse { id, outcome })).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(take)))
    }

    type ScanStream = ReceiverStream<Result<ScanResponse, Status>>;

    async fn scan(&self, request: Request<ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let request = request.into_inner();
        let pause = {
            let mut state = lock(&self.0);
            state.scans += 1;
            state.scan_pause
        };
        tokio::time::sleep(pause).await;
        let mut state = lock(&self.0);
        if let Some(Fault::Before(status)) = state.fault("scan", &request.key) {
            return Err(status);
        }
        state.place(&request.keyspace, &request.key, &Bytes::new())?;
        drop(state);
        let (give, take) = tokio::sync::mpsc::channel(2);
        tokio::spawn(send_pages(self.0.clone(), request, give));
        Ok(Response::new(ReceiverStream::new(take)))
    }
}

/// The error of a session's request. It has the same contents as the status of a call.
fn request_error(status: &Status) -> RequestError {
    let rich = tonic_types::Status::decode(status.details()).expect("details or nothing");
    let failure = rich.details.first().map(|any| Failure::decode(any.value.as_slice()).expect("a failure"));
    RequestError {
        code: status.code() as u32,
        message: status.message().to_owned(),
        failure,
        retry_delay_ms: 0,
    }
}

/// A cursor has the position, the length of the key, the key and the sort key.
fn cursor_of(place: &(String, u64, Bytes, Bytes)) -> Bytes {
    let (_, position, key, sort) = place;
    let length = u32::try_from(key.len()).expect("short");
    [&position.to_be_bytes(), &length.to_be_bytes()[..], key, sort].concat().into()
}

fn place_of(keyspace: &str, cursor: &Bytes) -> (String, u64, Bytes, Bytes) {
    let position = u64::from_be_bytes(cursor[..8].try_into().expect("8 bytes"));
    let length = u32::from_be_bytes(cursor[8..12].try_into().expect("4 bytes")) as usize;
    (keyspace.into(), position, cursor.slice(12..12 + length), cursor.slice(12 + length..))
}

fn one_page(state: &State, request: &ScanRequest, most: usize) -> ScanResponse {
    let first = (request.keyspace.clone(), 0, Bytes::new(), Bytes::new());
    let behind = |reverse: bool| request.reverse == reverse && !request.cursor.is_empty();
    let cursor = || place_of(&request.keyspace, &request.cursor);
    let low = if behind(false) { Bound::Excluded(cursor()) } else { Bound::Included(first) };
    let high = if behind(true) { Bound::Excluded(cursor()) } else { Bound::Unbounded };
    let wanted = |(keyspace, _, key, sort): &(String, u64, Bytes, Bytes)| {
        *keyspace == request.keyspace
            && (request.key.is_empty()
                || *key == request.key
                    && sort.starts_with(&request.prefix)
                    && *sort >= request.start
                    && (request.end.is_empty() || *sort < request.end))
    };
    let all = state.rows.range((low, high)).filter(|(place, siblings)| wanted(place) && !siblings.is_empty());
    let mut found: Vec<_> = if request.reverse { all.rev().collect() } else { all.collect() };
    let more = found.len() > most;
    found.truncate(most);
    let entry = |(place, siblings): &(&(String, u64, Bytes, Bytes), &Vec<Sibling>)| ScanEntry {
        key: place.2.clone(),
        sort: place.3.clone(),
        siblings: (*siblings).clone(),
        context: context(siblings),
    };
    let cursor = found.last().filter(|_| more).map_or_else(Bytes::new, |(place, _)| cursor_of(place));
    ScanResponse { entries: found.iter().map(entry).collect(), cursor, ..Default::default() }
}

async fn send_pages(
    shared: Shared,
    mut request: ScanRequest,
    give: tokio::sync::mpsc::Sender<Result<ScanResponse, Status>>,
) {
    let mut left = if request.limit == 0 { usize::MAX } else { request.limit as usize };
    loop {
        let page = {
            let mut state = lock(&shared);
            let most = state.page.min(left);
            match state.fault("page", &request.cursor) {
                Some(Fault::Before(status) | Fault::After(status)) => Err(status),
                None => Ok(one_page(&state, &request, most)),
            }
        };
        if let Ok(page) = &page {
            left -= page.entries.len();
            request.cursor = page.cursor.clone();
        }
        let end = page.is_err() || request.cursor.is_empty() || left == 0;
        if give.send(page).await.is_err() || end {
            return;
        }
        tokio::time::sleep(Duration::from_micros(1)).await;
    }
}

#[tonic::async_trait]
impl Cluster for Fake {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let nodes = lock(&self.0).told.clone().into_iter().map(|client_address| NodeStatus {
            client_address,
            state: "alive".into(),
            ..Default::default()
        });
        let nodes = nodes.collect();
        Ok(Response::new(StatusResponse { cluster_id: "fake".into(), nodes, ..Default::default() }))
    }

    async fn layout(&self, _: Request<LayoutRequest>) -> Result<Response<LayoutResponse>, Status> {
        let member = |name: &str| LayoutMember { name: name.into(), ..Default::default() };
        let members = vec![member("n1"), member("n2")];
        let cluster_id = lock(&self.0).cluster_id.clone();
        Ok(Response::new(LayoutResponse { cluster_id, members, ..Default::default() }))
    }

    /// A fake node tells its cluster, but ignores the cluster that a call names.
    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, Status> {
        let cluster_id = lock(&self.0).cluster_id.clone();
        Ok(Response::new(IdentifyResponse { cluster_id, founding_id: "1".into() }))
    }

    async fn change_nodes(&self, _: Request<ChangeNodesRequest>) -> Result<Response<PlanResponse>, Status> {
        Err(Status::unimplemented("change_nodes"))
    }

    async fn plan(&self, _: Request<PlanRequest>) -> Result<Response<PlanResponse>, Status> {
        Err(Status::unimplemented("plan"))
    }

    async fn create_keyspace(
        &self,
        request: Request<CreateKeyspaceRequest>,
    ) -> Result<Response<CreateKeyspaceResponse>, Status> {
        let mut state = lock(&self.0);
        let made = keyspace(3, &request.get_ref().name, &request.get_ref().conflicts);
        state.log.push(("create".into(), made.name.clone().into()));
        state.keyspaces.push(made.clone());
        Ok(Response::new(CreateKeyspaceResponse { keyspace: Some(made), ..Default::default() }))
    }

    async fn update_keyspace(
        &self,
        _: Request<UpdateKeyspaceRequest>,
    ) -> Result<Response<UpdateKeyspaceResponse>, Status> {
        Err(Status::unimplemented("update"))
    }

    async fn drop_keyspace(
        &self,
        request: Request<DropKeyspaceRequest>,
    ) -> Result<Response<DropKeyspaceResponse>, Status> {
        let mut state = lock(&self.0);
        let name = request.into_inner().name;
        let fault = state.fault("drop", &name.clone().into());
        finish(fault, || {
            let at = state.keyspaces.iter().position(|info| info.name == name);
            let at = at.ok_or_else(|| failure(Code::NotFound, "no such keyspace", Applied::No, 0, 0))?;
            state.rows.retain(|(keyspace, ..), _| *keyspace != name);
            let keyspace = Some(state.keyspaces.remove(at));
            Ok(DropKeyspaceResponse { keyspace, ..Default::default() })
        })
    }

    async fn list_keyspaces(
        &self,
        _: Request<ListKeyspacesRequest>,
    ) -> Result<Response<ListKeyspacesResponse>, Status> {
        if lock(&self.0).forbids_list {
            return Err(Status::permission_denied("keyspaces"));
        }
        let keyspaces = lock(&self.0).keyspaces.clone();
        Ok(Response::new(ListKeyspacesResponse { keyspaces, map_version: 1 }))
    }

    async fn hints(&self, _: Request<HintsRequest>) -> Result<Response<HintsResponse>, Status> {
        Err(Status::unimplemented("hints"))
    }

    async fn top(&self, _: Request<TopRequest>) -> Result<Response<TopResponse>, Status> {
        Err(Status::unimplemented("top"))
    }

    async fn workers(&self, _: Request<WorkersRequest>) -> Result<Response<WorkersResponse>, Status> {
        Err(Status::unimplemented("workers"))
    }

    type RepairStream = ReceiverStream<Result<RepairResponse, Status>>;

    async fn repair(&self, _: Request<RepairRequest>) -> Result<Response<Self::RepairStream>, Status> {
        Err(Status::unimplemented("repair"))
    }

    async fn explain(&self, _: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        Err(Status::unimplemented("explain"))
    }
}

/// Random faults from a seed: a quarter of the requests fail, and some of these are carried out nevertheless.
pub fn random_faults(seed: u64) -> impl FnMut(&str) -> Option<Fault> + Send + 'static {
    let mut state = seed;
    move |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        match state >> 60 {
            0 | 1 => Some(Fault::Before(unavailable())),
            2 => Some(Fault::After(unsure())),
            3 => Some(Fault::After(failure(Code::ResourceExhausted, "overloaded", Applied::No, 0, 0))),
            _ => None,
        }
    }
}
