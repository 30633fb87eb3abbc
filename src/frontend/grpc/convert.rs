//! Turns the messages of clients into validated requests, and results back into messages. After this module,
//! no code uses the generated types for the requests of clients.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::antientropy::progress::{NodeRepair, RepairProblem};
use crate::api::{
    GetDone, GetRequest, NewKeyspaceRequest, RepairProgress, RepairRequest, ScanEntry, ScanPage, ScanRequest,
    WriteDone, WriteRequest, expires_for_wire,
};
use crate::proto;
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use crate::ring::layout::{ClusterMap, Member};
use crate::telemetry::workers::WorkReport;
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::ids::{LayoutVersion, NodeId, Nonce, RequestId};
use crate::types::key::{Key, check_partition_key};
use crate::types::limits;
use crate::types::policy::{Conflicts, Keyspace, Level, check_name};
use crate::types::time::{ClockReading, Mono};
use crate::version::record::{Live, Payload};

/// The keyspace that a request uses if it names none.
pub const DEFAULT_KEYSPACE: &str = "default";
/// A request ends before its gRPC deadline, so that the answer still arrives. The difference is at most this
/// time.
const ANSWER_MARGIN: Duration = Duration::from_millis(50);
/// Many gRPC clients accept only 8 KiB of trailers, and report a status with more as another error. The text of a status is in the
/// trailers twice: percent-encoded, which can triple it, and as base64 in the details.
const STATUS_TEXT_BYTES: usize = 1_200;
const FAILURE_TYPE: &str = "type.googleapis.com/quoral.v1.Failure";
const RETRY_TYPE: &str = "type.googleapis.com/google.rpc.RetryInfo";

/// Validates the name of a request's keyspace. An empty name means the default.
pub(super) fn keyspace(name: String) -> Result<String, Invalid> {
    if name.is_empty() {
        return Ok(DEFAULT_KEYSPACE.into());
    }
    check_name("keyspace", &name)?;
    Ok(name)
}

fn level(field: &str, name: i32) -> Result<Level, Invalid> {
    match proto::Level::try_from(name) {
        Ok(proto::Level::One) => Ok(Level::One),
        Ok(proto::Level::Quorum) => Ok(Level::Quorum),
        Ok(proto::Level::All) => Ok(Level::All),
        _ => Err(Invalid::new(field, format!("must be ONE, QUORUM or ALL, not {name}"))),
    }
}

fn context(bytes: Bytes) -> Result<Bytes, Invalid> {
    Invalid::check_max("context", bytes.len(), limits::CONTEXT_BYTES, "bytes")?;
    Ok(bytes)
}

/// Reads a request id, which has 16 bytes. An empty field means that there is none.
pub fn request_id(bytes: &[u8]) -> Result<Option<RequestId>, Invalid> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let bytes = bytes
        .try_into()
        .map_err(|_| Invalid::new("request_id", format!("has {} bytes, must have 16", bytes.len())))?;
    Ok(Some(RequestId(u128::from_be_bytes(bytes))))
}

/// Validates a request for a repair, except for the checks that need the cluster map.
pub fn repair_request(message: proto::RepairRequest) -> Result<RepairRequest, Invalid> {
    let proto::RepairRequest { keyspace, partition } = message;
    if !keyspace.is_empty() {
        check_name("keyspace", &keyspace)?;
    }
    Ok(RepairRequest { keyspace: (!keyspace.is_empty()).then_some(keyspace), partition })
}

/// Encodes a request id for a message.
pub fn request_id_bytes(id: Option<RequestId>) -> Bytes {
    id.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes())).unwrap_or_default()
}

/// The time for a request: the timeout in the message or the one of gRPC, whichever is shorter. If there is
/// neither, the default.
pub(super) fn timeout(timeout_ms: u64, metadata: &MetadataMap) -> Duration {
    let asked = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms));
    let of_grpc = metadata.get("grpc-timeout").and_then(|text| parse_grpc_timeout(text.to_str().ok()?));
    // gRPC's own timer ends the call without saying whether anything was applied. So the answer must be sent
    // earlier.
    let of_grpc = of_grpc.map(|t| t - (t / 10).min(ANSWER_MARGIN));
    let shortest = asked.into_iter().chain(of_grpc).min();
    shortest.unwrap_or(limits::TIMEOUT_DEFAULT).min(limits::TIMEOUT_MAX)
}

/// How long a message may take to arrive. The message must be complete before the time of its call is over.
pub(super) fn time_to_arrive(headers: &HeaderMap) -> Duration {
    let of_grpc = headers.get("grpc-timeout").and_then(|text| parse_grpc_timeout(text.to_str().ok()?));
    let of_grpc = of_grpc.map(|t| t - (t / 10).min(ANSWER_MARGIN));
    of_grpc.unwrap_or(limits::TIMEOUT_MAX).min(limits::TIMEOUT_MAX)
}

/// Parses the timeout that gRPC sends in a header: up to 8 digits and a unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = (digits.len() <= 8).then(|| digits.parse().ok())??;
    match unit {
        "H" => Some(Duration::from_secs(count * 3_600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Validates a client's put, and turns the message into a request.
pub fn put_request(
    message: proto::PutRequest,
    metadata: &MetadataMap,
    value_limit: usize,
) -> Result<WriteRequest, Failure> {
    Invalid::check_max("value", message.value.len(), value_limit, "bytes")?;
    let w = match message.acks {
        Some(proto::put_request::Acks::W(count)) => Some(Level::Count(count)),
        Some(proto::put_request::Acks::WLevel(name)) => Some(level("w", name)?),
        None => None,
    };
    let timeout = timeout(message.timeout_ms, metadata);
    Ok(WriteRequest {
        keyspace: keyspace(message.keyspace)?,
        key: Key::new(message.key, message.sort)?,
        payload: Payload::Value(message.value),
        context: context(message.context)?,
        w,
        ttl_ms: (message.ttl_ms > 0).then_some(message.ttl_ms),
        request_id: request_id(&message.request_id)?,
        sloppy: message.sloppy,
        session: message.session,
        timeout,
        first_sent: message.first_sent.map(clock_reading),
        id_span: message.age_ms.map(|age| timeout + Duration::from_millis(age)),
    })
}

/// Validates a client's delete, and turns the message into a request.
pub fn delete_request(
    message: proto::DeleteRequest,
    metadata: &MetadataMap,
) -> Result<WriteRequest, Failure> {
    let w = match message.acks {
        Some(proto::delete_request::Acks::W(count)) => Some(Level::Count(count)),
        Some(proto::delete_request::Acks::WLevel(name)) => Some(level("w", name)?),
        None => None,
    };
    let timeout = timeout(message.timeout_ms, metadata);
    Ok(WriteRequest {
        keyspace: keyspace(message.keyspace)?,
        key: Key::new(message.key, message.sort)?,
        payload: Payload::Tombstone,
        context: context(message.context)?,
        w,
        ttl_ms: None,
        request_id: request_id(&message.request_id)?,
        sloppy: message.sloppy,
        session: message.session,
        timeout,
        first_sent: message.first_sent.map(clock_reading),
        id_span: message.age_ms.map(|age| timeout + Duration::from_millis(age)),
    })
}

fn clock_reading(message: proto::ClockReading) -> ClockReading {
    ClockReading { process: Nonce(message.process), at: Mono(message.at_us) }
}

fn clock_to_wire(clock: ClockReading) -> proto::ClockReading {
    proto::ClockReading { process: clock.process.0, at_us: clock.at.0 }
}

/// Validates a client's get, and turns the message into a request.
pub fn get_request(message: proto::GetRequest, metadata: &MetadataMap) -> Result<GetRequest, Failure> {
    let r = match message.answers {
        Some(proto::get_request::Answers::R(count)) => Some(Level::Count(count)),
        Some(proto::get_request::Answers::RLevel(name)) => Some(level("r", name)?),
        None => None,
    };
    Ok(GetRequest {
        keyspace: keyspace(message.keyspace)?,
        key: Key::new(message.key, message.sort)?,
        r,
        sloppy: message.sloppy,
        session: message.session,
        timeout: timeout(message.timeout_ms, metadata),
    })
}

/// Validates a client's scan, and turns the message into a request.
pub fn scan_request(message: proto::ScanRequest, metadata: &MetadataMap) -> Result<ScanRequest, Failure> {
    let r = match message.answers {
        Some(proto::scan_request::Answers::R(count)) => Some(Level::Count(count)),
        Some(proto::scan_request::Answers::RLevel(name)) => Some(level("r", name)?),
        None => None,
    };
    let some = |bytes: Bytes| (!bytes.is_empty()).then_some(bytes);
    for (field, bytes) in [("prefix", &message.prefix), ("start", &message.start), ("end", &message.end)] {
        Invalid::check_max(field, bytes.len(), limits::SORT_KEY_BYTES, "bytes")?;
        if message.key.is_empty() && !bytes.is_empty() {
            let problem = "ranges over sort keys need a key; a scan of the whole keyspace has none";
            return Err(Invalid::new(field, problem).into());
        }
    }
    if message.key.is_empty() && message.reverse {
        return Err(Invalid::new("reverse", "a scan of the whole keyspace has no reverse order").into());
    }
    let partition_key = some(message.key);
    if let Some(key) = &partition_key {
        check_partition_key(key)?;
    }
    Ok(ScanRequest {
        keyspace: keyspace(message.keyspace)?,
        partition_key,
        prefix: message.prefix,
        start: some(message.start),
        end: some(message.end),
        limit: (message.limit > 0).then_some(message.limit),
        reverse: message.reverse,
        cursor: message.cursor,
        r,
        timeout: timeout(message.timeout_ms, metadata),
    })
}

/// Validates the request for a new keyspace.
pub fn new_keyspace(message: proto::CreateKeyspaceRequest) -> Result<NewKeyspaceRequest, Invalid> {
    let small = |field: &str, count: u32| match u8::try_from(count) {
        Ok(0) => Ok(None),
        Ok(count) => Ok(Some(count)),
        Err(_) => Err(Invalid::new(field, format!("is {count}, over the limit of {}", limits::N_MAX))),
    };
    check_name("name", &message.name)?;
    Ok(NewKeyspaceRequest {
        conflicts: match message.conflicts.as_str() {
            "" => Conflicts::Lww,
            text => text.parse()?,
        },
        n: small("n", message.n)?,
        r: small("r", message.r)?,
        w: small("w", message.w)?,
        sloppy: message.sloppy,
        ttl_ms: (message.ttl_ms > 0).then_some(message.ttl_ms),
        name: message.name,
    })
}

/// Validates the request for a change of a keyspace's policy.
pub fn keyspace_update(message: proto::UpdateKeyspaceRequest) -> Result<KeyspaceChange, Invalid> {
    let small = |field: &str, count: u32| {
        let over = |_| Invalid::new(field, format!("is {count}, over the limit of {}", limits::N_MAX));
        u8::try_from(count).map_err(over)
    };
    check_name("name", &message.name)?;
    let update = KeyspaceUpdate {
        r: message.r.map(|r| small("r", r)).transpose()?,
        w: message.w.map(|w| small("w", w)).transpose()?,
        sloppy: message.sloppy,
        ttl_ms: message.ttl_ms.map(|ttl| (ttl > 0).then_some(ttl)),
    };
    if update == KeyspaceUpdate::default() {
        return Err(Invalid::new("update", "is empty: one of r, w, sloppy and ttl_ms must be given"));
    }
    Ok(KeyspaceChange::Update(message.name, update))
}

/// Encodes the layout of a cluster map as a message.
pub fn layout_response(map: &ClusterMap) -> proto::LayoutResponse {
    let members = &map.layout.members;
    let member = |m: &Member| proto::LayoutMember {
        node_id: m.id.to_string(),
        name: m.name.clone(),
        address: m.address.clone(),
        zone: m.zone.clone(),
        weight: m.weight,
    };
    let owners = |owners: &Vec<u16>| proto::PartitionOwners {
        owners: owners.iter().map(|at| members[usize::from(*at)].id.to_string()).collect(),
    };
    proto::LayoutResponse {
        cluster_id: map.cluster.to_string(),
        map_version: map.version.0,
        layout_version: map.layout.version.0,
        members: members.iter().map(member).collect(),
        partitions: map.layout.owners.lists().iter().map(owners).collect(),
    }
}

/// Encodes a keyspace as a message.
pub fn keyspace_info(keyspace: &Keyspace) -> proto::KeyspaceInfo {
    proto::KeyspaceInfo {
        id: keyspace.id.0,
        name: keyspace.name.clone(),
        conflicts: keyspace.conflicts.to_string(),
        n: keyspace.n.into(),
        r: keyspace.r.into(),
        w: keyspace.w.into(),
        sloppy: keyspace.sloppy,
        ttl_ms: keyspace.ttl_ms.unwrap_or(0),
        audit: String::new(),
    }
}

/// Encodes as a message what a background job does.
pub fn worker(report: WorkReport) -> proto::Worker {
    let WorkReport { work, state, done, left, unit, finished_ago_ms, reason, waits_for } = report;
    let waits_for = waits_for.iter().map(ToString::to_string).collect();
    proto::Worker { work, state, done, left, unit, finished_ago_ms, reason, waits_for }
}

/// Encodes the part of one node in a repair as a message.
pub fn node_repair(part: NodeRepair) -> proto::NodeRepair {
    let problem = |problem: RepairProblem| proto::RepairProblem {
        peer: problem.peer.map(|peer| peer.to_string()).unwrap_or_default(),
        problem: problem.problem,
    };
    proto::NodeRepair {
        node_id: part.node.to_string(),
        name: part.name,
        trees: part.trees,
        done: part.done,
        equal: part.equal,
        records: part.records,
        sent: part.sent,
        healed: part.healed,
        too_new: part.too_new,
        bytes: part.bytes,
        over: part.over,
        problems: part.problems.into_iter().map(problem).collect(),
    }
}

/// Encodes the progress of a repair as a message.
pub fn repair_response(progress: RepairProgress) -> proto::RepairResponse {
    proto::RepairResponse {
        nodes: progress.nodes.into_iter().map(node_repair).collect(),
        over: progress.over,
    }
}

/// Encodes the result of a put as a message.
pub fn put_response(done: WriteDone) -> proto::PutResponse {
    let WriteDone { context, w, acks, sloppy, stamp, session, clock } = done;
    proto::PutResponse { context, w, acks, sloppy, stamp, session, clock: clock.map(clock_to_wire) }
}

/// Encodes the result of a delete as a message.
pub fn delete_response(done: WriteDone) -> proto::DeleteResponse {
    let WriteDone { context, w, acks, sloppy, stamp, session, clock } = done;
    proto::DeleteResponse { context, w, acks, sloppy, stamp, session, clock: clock.map(clock_to_wire) }
}

fn sibling(live: Live) -> proto::Sibling {
    let expires_at_ms = expires_for_wire(live.expires_at);
    proto::Sibling { value: live.value, stamp: live.stamp.0, expires_at_ms }
}

/// Encodes the result of a get as a message.
pub fn get_response(done: GetDone) -> proto::GetResponse {
    proto::GetResponse {
        found: !done.siblings.is_empty(),
        siblings: done.siblings.into_iter().map(sibling).collect(),
        context: done.context,
        r: done.r,
        replies: done.replies,
        sloppy: done.sloppy,
        session: done.session,
        tombstone_stamp: done.tombstone_stamp.map_or(0, |stamp| stamp.0),
    }
}

/// Encodes a page of a scan as a message.
pub fn scan_response(page: ScanPage) -> proto::ScanResponse {
    let entry = |entry: ScanEntry| proto::ScanEntry {
        key: entry.key.partition_key().clone(),
        sort: entry.key.sort_key().clone(),
        siblings: entry.siblings.into_iter().map(sibling).collect(),
        context: entry.context,
    };
    let entries = page.entries.into_iter().map(entry).collect();
    proto::ScanResponse { entries, cursor: page.cursor.unwrap_or_default() }
}

/// The gRPC status code for a failure.
pub fn code(failure: &Failure) -> Code {
    match failure.cause.kind() {
        Cause::Invalid(_) => Code::InvalidArgument,
        Cause::UnknownKeyspace(_) => Code::NotFound,
        Cause::TooFewAcks | Cause::DiskFull(_) if failure.applied == Applied::Maybe => Code::DeadlineExceeded,
        Cause::Unavailable
        | Cause::BehindSession
        | Cause::TooFewAcks
        | Cause::DiskFull(_)
        | Cause::OwnersChanged(_)
        | Cause::NotServing(_) => Code::Unavailable,
        Cause::NotBegun | Cause::NotArrived => Code::DeadlineExceeded,
        Cause::Overloaded(_) | Cause::AnswerFull(_) => Code::ResourceExhausted,
        Cause::TooManySiblings(_) => Code::FailedPrecondition,
        Cause::Storage(_) | Cause::InDoubt(_) => Code::Internal,
        Cause::Unbuilt(_) => Code::Unimplemented,
        Cause::Forwarded { .. } => Code::Internal,
    }
}

/// Encodes the failure as the detail that every gRPC error carries.
pub fn failure_detail(failure: &Failure) -> proto::Failure {
    proto::Failure {
        applied: match failure.applied {
            Applied::No => proto::Applied::No,
            Applied::Maybe => proto::Applied::Maybe,
        }
        .into(),
        required: failure.required,
        received: failure.received,
        alive: failure.alive,
        layout_version: failure.layout_version.0,
        silent: failure.silent.iter().map(NodeId::to_string).collect(),
    }
}

/// Makes the gRPC status for a failure. The details of the status contain the failure and, if the node is
/// overloaded, the retry delay.
pub fn status(failure: &Failure) -> Status {
    let delay = match failure.cause.kind() {
        Cause::Overloaded(delay) => Some(*delay),
        _ => None,
    };
    status_with(code(failure), failure.to_string(), failure_detail(failure), delay)
}

/// Leaves out the middle of a long text. Its beginning names the field, and its end says whether anything was applied.
fn shortened(text: String) -> String {
    if text.len() <= STATUS_TEXT_BYTES {
        return text;
    }
    let head = text.floor_char_boundary(STATUS_TEXT_BYTES / 2);
    let tail = text.ceil_char_boundary(text.len() - STATUS_TEXT_BYTES / 2);
    format!("{} [...] {}", &text[..head], &text[tail..])
}

fn status_with(code: Code, message: String, detail: proto::Failure, delay: Option<Duration>) -> Status {
    let message = shortened(message);
    let any = |type_url: &str, value: Vec<u8>| prost_types::Any { type_url: type_url.into(), value };
    let mut details = vec![any(FAILURE_TYPE, detail.encode_to_vec())];
    if let Some(delay) = delay {
        let retry_delay = prost_types::Duration::try_from(delay).ok();
        // The message `google.rpc.RetryInfo` has one field, with the number 1 and the type `Duration`.
        let body = retry_delay
            .map(|d| [&[0x0a, u8::try_from(d.encoded_len()).unwrap_or(0)], &d.encode_to_vec()[..]].concat());
        details.push(any(RETRY_TYPE, body.unwrap_or_default()));
    }
    let rich = tonic_types::Status { code: code as i32, message: message.clone(), details };
    Status::with_details(code, message, rich.encode_to_vec().into())
}

/// Makes the gRPC status for a new keyspace whose name already exists.
pub fn taken(message: String) -> Status {
    let detail = failure_detail(&Failure::early(Cause::Unavailable));
    status_with(Code::AlreadyExists, message, detail, None)
}

/// Makes the gRPC status for a change that is not possible in the present state of the cluster.
pub fn untimely(message: String) -> Status {
    let detail = failure_detail(&Failure::early(Cause::Unavailable));
    status_with(Code::FailedPrecondition, message, detail, None)
}

/// Makes the gRPC status for a call that this node refuses, and that another node may serve.
pub fn unavailable(message: String) -> Status {
    let detail = failure_detail(&Failure::early(Cause::Unavailable));
    status_with(Code::Unavailable, message, detail, None)
}

/// Makes the gRPC status for a change that failed because another user changed the same thing first.
pub fn overtaken(message: String) -> Status {
    let detail = failure_detail(&Failure::early(Cause::Unavailable));
    status_with(Code::Aborted, message, detail, None)
}

/// Encodes the failure of a forwarded request, as the node that ran the request reports it to the node that
/// forwarded it.
pub fn forward_failed(failure: &Failure) -> proto::ForwardFailed {
    proto::ForwardFailed {
        code: code(failure) as u32,
        // The message says only what went wrong. Whether the request was applied is added by the node that
        // the client asked, because that node knows about the other attempts.
        message: failure.problem(),
        failure: Some(failure_detail(failure)),
    }
}

/// Turns the report about a forwarded request back into a failure with the same code and text.
pub fn failure_of_forward(failed: proto::ForwardFailed) -> Failure {
    let detail = failed.failure.unwrap_or_default();
    let like = match Code::from_i32(i32::try_from(failed.code).unwrap_or(0)) {
        Code::InvalidArgument => Cause::Invalid(Invalid::new("request", failed.message.as_str())),
        Code::NotFound => Cause::UnknownKeyspace(String::new()),
        Code::DeadlineExceeded => Cause::TooFewAcks,
        Code::Unavailable => Cause::Unavailable,
        Code::ResourceExhausted => Cause::Overloaded(limits::RETRY_DELAY),
        Code::FailedPrecondition => Cause::TooManySiblings(limits::SIBLINGS_MAX),
        Code::Unimplemented => Cause::Unbuilt(String::new()),
        _ => Cause::Storage(String::new()),
    };
    Failure {
        cause: Cause::Forwarded { like: Box::new(like), text: failed.message },
        applied: if detail.applied == proto::Applied::No as i32 { Applied::No } else { Applied::Maybe },
        required: detail.required,
        received: detail.received,
        alive: detail.alive,
        layout_version: LayoutVersion(detail.layout_version),
        silent: detail.silent.iter().filter_map(|id| id.parse().ok()).collect(),
        // The refusals of single replicas are already part of the text.
        refusals: Box::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_parse() {
        assert_eq!(parse_grpc_timeout("100m"), Some(Duration::from_millis(100)));
        assert_eq!(parse_grpc_timeout("5S"), Some(Duration::from_secs(5)));
        for bad in ["", "m", "1", "123456789m", "1é", "-1S"] {
            assert_eq!(parse_grpc_timeout(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn the_shorter_timeout_counts() {
        let mut metadata = MetadataMap::new();
        assert_eq!(timeout(0, &metadata), limits::TIMEOUT_DEFAULT);
        metadata.insert("grpc-timeout", "100m".parse().expect("ascii"));
        assert_eq!(
            timeout(0, &metadata),
            Duration::from_millis(90),
            "the answer comes before gRPC's own end"
        );
        assert_eq!(timeout(50, &metadata), Duration::from_millis(50));
        metadata.insert("grpc-timeout", "10H".parse().expect("ascii"));
        assert_eq!(timeout(0, &metadata), limits::TIMEOUT_MAX);
    }

    #[test]
    fn a_forwarded_failure_keeps_its_code_and_its_words() {
        let causes = [
            Cause::Invalid(Invalid::new("w", "is 4, over n = 3")),
            Cause::UnknownKeyspace("carts".into()),
            Cause::Unavailable,
            Cause::TooFewAcks,
            Cause::Overloaded(limits::RETRY_DELAY),
            Cause::TooManySiblings(7),
            Cause::Storage("is full".into()),
            Cause::InDoubt("is full".into()),
            Cause::NotServing("stopping".into()),
            Cause::Unbuilt("that".into()),
        ];
        let all = causes.into_iter().flat_map(|c| [(c.clone(), Applied::No), (c, Applied::Maybe)]);
        // Only a read can end with `TooFewAcks` and `applied = NO`, and reads are not forwarded.
        for (cause, applied) in all.filter(|case| *case != (Cause::TooFewAcks, Applied::No)) {
            let failure = Failure { applied, required: 2, ..Failure::early(cause) };
            let back = failure_of_forward(forward_failed(&failure));
            assert_eq!((code(&back), back.to_string()), (code(&failure), failure.to_string()));
            assert_eq!((back.applied, back.required), (applied, 2));
        }
    }

    #[test]
    fn what_is_over_a_limit_names_field_limit_and_value() {
        let put = proto::PutRequest { key: "k".into(), value: vec![0; 11].into(), ..Default::default() };
        let failure = put_request(put, &MetadataMap::new(), 10).expect_err("too large");
        let status = status(&failure);
        assert_eq!(status.code(), Code::InvalidArgument);
        for part in ["value", "10", "11"] {
            assert!(status.message().contains(part), "{status:?}");
        }
        assert!(!status.details().is_empty());
    }

    #[test]
    fn a_request_id_has_16_bytes() {
        let put = proto::PutRequest { key: "k".into(), request_id: vec![1; 3].into(), ..Default::default() };
        let failure = put_request(put, &MetadataMap::new(), 10).expect_err("a short id");
        assert_eq!(code(&failure), Code::InvalidArgument);
    }
}
