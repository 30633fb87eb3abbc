//! gRPC clients for the nodes. They are generated from the same proto files as the servers.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use quoral::proto::{self, kv_client::KvClient};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

pub type Kv = KvClient<Channel>;

/// How much later than its deadline a request may be answered on a busy machine.
pub const MARGIN: Duration = Duration::from_millis(1_000);
/// The deadline of a request whose time is not what the test is about. It is the longest that a node allows. An unoptimized node on
/// a busy machine misses the deadlines of [`put`] and [`get`].
pub const PATIENT_MS: u64 = 60_000;

pub fn channel(at: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{at}"))
        .expect("an address")
        .connect_timeout(Duration::from_millis(500))
        .connect_lazy()
}

pub fn kv(at: SocketAddr) -> Kv {
    KvClient::new(channel(at)).max_decoding_message_size(64 << 20)
}

pub fn bytes(text: impl Into<Vec<u8>>) -> Bytes {
    Bytes::from(text.into())
}

/// A put to the default keyspace with a short deadline.
pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> proto::PutRequest {
    proto::PutRequest { key: bytes(key), value: bytes(value), timeout_ms: 2_000, ..Default::default() }
}

/// A put with a deadline that a busy machine meets too.
pub fn patient_put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> proto::PutRequest {
    proto::PutRequest { timeout_ms: PATIENT_MS, ..put(key, value) }
}

/// A put that waits for `w` replicas. A test that relies on a certain replica must wait for all of them.
pub fn put_w(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, w: u32) -> proto::PutRequest {
    proto::PutRequest { acks: Some(proto::put_request::Acks::W(w)), ..put(key, value) }
}

pub fn get(key: impl Into<Vec<u8>>) -> proto::GetRequest {
    proto::GetRequest { key: bytes(key), timeout_ms: 2_000, ..Default::default() }
}

/// A get with a deadline that a busy machine meets too.
pub fn patient_get(key: impl Into<Vec<u8>>) -> proto::GetRequest {
    proto::GetRequest { timeout_ms: PATIENT_MS, ..get(key) }
}

pub fn get_r(key: impl Into<Vec<u8>>, r: u32) -> proto::GetRequest {
    proto::GetRequest { answers: Some(proto::get_request::Answers::R(r)), ..get(key) }
}

/// The values in the answer to a get, sorted by their bytes.
pub fn values(answer: &proto::GetResponse) -> Vec<Bytes> {
    let mut values: Vec<Bytes> = answer.siblings.iter().map(|sibling| sibling.value.clone()).collect();
    values.sort();
    values
}

/// The `Failure` that every error of Quoral carries in its details.
pub fn failure(status: &Status) -> Option<proto::Failure> {
    let rich = tonic_types::Status::decode(status.details()).ok()?;
    let detail = rich.details.iter().find(|any| any.type_url.ends_with("quoral.v1.Failure"))?;
    proto::Failure::decode(&detail.value[..]).ok()
}

/// Whether an error says that the request was surely not applied.
pub fn surely_not_applied(status: &Status) -> bool {
    failure(status).is_some_and(|failure| failure.applied() == proto::Applied::No)
}

/// Asserts that an error has the given `code`, says `applied = NO`, and mentions each of `parts`.
#[track_caller]
pub fn assert_refused(status: &Status, code: Code, parts: &[&str]) {
    assert_eq!(status.code(), code, "{status:?}");
    for part in parts {
        assert!(status.message().contains(part), "{part:?} is not in {:?}", status.message());
    }
    assert!(surely_not_applied(status), "applied is not NO: {:?} in {status:?}", failure(status));
}

/// Waits until each of the nodes can reach `n` replicas. Other nodes may still consider a node down when it
/// is ready.
pub async fn wait_for_all(nodes: &[SocketAddr], n: u32) {
    for at in nodes {
        let mut kv = kv(*at);
        let end = Instant::now() + Duration::from_secs(20);
        while let Err(status) = kv.get(get_r("is everybody there", n)).await {
            assert!(Instant::now() < end, "{at}: {status:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Runs `work` for each of `items`, with at most `width` at a time. Returns the results in any order.
pub async fn for_each<T, R, F>(items: Vec<T>, width: usize, work: impl Fn(T) -> F) -> Vec<R>
where
    F: Future<Output = R> + Send + 'static,
    R: Send + 'static,
{
    let mut running = tokio::task::JoinSet::new();
    let mut results = Vec::with_capacity(items.len());
    for item in items {
        if running.len() >= width
            && let Some(result) = running.join_next().await
        {
            results.push(result.expect("no panic"));
        }
        running.spawn(work(item));
    }
    while let Some(result) = running.join_next().await {
        results.push(result.expect("no panic"));
    }
    results
}
