//! The messages of puts, deletes, gets and scans. `of_call` is the time that the call around a message has, if it has a deadline.

use std::time::Duration;

use bytes::Bytes;

use crate::api::valid::{self, Valid};
use crate::api::{
    GetDone, GetRequest, Idempotency, LeftOut, Operation, ScanEntry, ScanPage, ScanRequest, WriteDone,
    WriteRequest, expires_for_wire,
};
use crate::proto;
use crate::types::error::Invalid;
use crate::types::ids::{Nonce, RequestId};
use crate::types::key::Key;
use crate::types::policy::Level;
use crate::types::time::{ClockReading, Mono};
use crate::version::record::Live;

/// Reads the name of a consistency level.
pub fn level(field: &str, name: i32) -> Result<Level, Invalid> {
    match proto::Level::try_from(name) {
        Ok(proto::Level::One) => Ok(Level::One),
        Ok(proto::Level::Quorum) => Ok(Level::Quorum),
        Ok(proto::Level::All) => Ok(Level::All),
        _ => Err(Invalid::new(field, format!("must be ONE, QUORUM or ALL, not {name}"))),
    }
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

/// Encodes a request id for a message.
pub fn request_id_bytes(id: Option<RequestId>) -> Bytes {
    id.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes())).unwrap_or_default()
}

/// Decodes and validates a client's put.
pub fn put_request(
    message: proto::PutRequest,
    of_call: Option<Duration>,
    value_limit: usize,
) -> Result<Valid<WriteRequest>, Invalid> {
    let w = match message.acks {
        Some(proto::put_request::Acks::W(count)) => Some(Level::Count(count)),
        Some(proto::put_request::Acks::WLevel(name)) => Some(level("w", name)?),
        None => None,
    };
    let timeout = valid::timeout(message.timeout_ms, of_call);
    let idempotency = Idempotency {
        first_sent: message.first_sent.map(clock_reading),
        id_span: message.age_ms.map(|age| timeout + Duration::from_millis(age)),
        is_first_attempt: message.first_attempt,
        ..Idempotency::of(request_id(&message.request_id)?)
    };
    WriteRequest {
        keyspace: message.keyspace,
        key: Key::new(message.key, message.sort)?,
        operation: Operation::Put(message.value),
        context: message.context,
        w,
        ttl_ms: (message.ttl_ms > 0).then_some(message.ttl_ms),
        sloppy: message.sloppy,
        session: message.session,
        timeout,
        idempotency,
    }
    .validate(value_limit)
}

/// Decodes and validates a client's delete.
pub fn delete_request(
    message: proto::DeleteRequest,
    of_call: Option<Duration>,
) -> Result<Valid<WriteRequest>, Invalid> {
    let w = match message.acks {
        Some(proto::delete_request::Acks::W(count)) => Some(Level::Count(count)),
        Some(proto::delete_request::Acks::WLevel(name)) => Some(level("w", name)?),
        None => None,
    };
    let timeout = valid::timeout(message.timeout_ms, of_call);
    let idempotency = Idempotency {
        first_sent: message.first_sent.map(clock_reading),
        id_span: message.age_ms.map(|age| timeout + Duration::from_millis(age)),
        is_first_attempt: message.first_attempt,
        ..Idempotency::of(request_id(&message.request_id)?)
    };
    WriteRequest {
        keyspace: message.keyspace,
        key: Key::new(message.key, message.sort)?,
        operation: Operation::Delete,
        context: message.context,
        w,
        ttl_ms: None,
        sloppy: message.sloppy,
        session: message.session,
        timeout,
        idempotency,
    }
    .validate(0)
}

fn clock_reading(message: proto::ClockReading) -> ClockReading {
    ClockReading { process: Nonce(message.process), at: Mono(message.at_us) }
}

fn clock_to_wire(clock: ClockReading) -> proto::ClockReading {
    proto::ClockReading { process: clock.process.0, at_us: clock.at.0 }
}

/// Decodes and validates a client's get.
pub fn get_request(
    message: proto::GetRequest,
    of_call: Option<Duration>,
) -> Result<Valid<GetRequest>, Invalid> {
    let r = match message.answers {
        Some(proto::get_request::Answers::R(count)) => Some(Level::Count(count)),
        Some(proto::get_request::Answers::RLevel(name)) => Some(level("r", name)?),
        None => None,
    };
    GetRequest {
        keyspace: message.keyspace,
        key: Key::new(message.key, message.sort)?,
        r,
        sloppy: message.sloppy,
        session: message.session,
        timeout: valid::timeout(message.timeout_ms, of_call),
    }
    .validate()
}

/// Decodes and validates a client's scan.
pub fn scan_request(
    message: proto::ScanRequest,
    of_call: Option<Duration>,
) -> Result<Valid<ScanRequest>, Invalid> {
    let r = match message.answers {
        Some(proto::scan_request::Answers::R(count)) => Some(Level::Count(count)),
        Some(proto::scan_request::Answers::RLevel(name)) => Some(level("r", name)?),
        None => None,
    };
    let some = |bytes: Bytes| (!bytes.is_empty()).then_some(bytes);
    ScanRequest {
        keyspace: message.keyspace,
        partition_key: some(message.key),
        prefix: message.prefix,
        start: some(message.start),
        end: some(message.end),
        limit: (message.limit > 0).then_some(message.limit),
        reverse: message.reverse,
        skip_damaged: message.skip_damaged,
        cursor: message.cursor,
        segment: None,
        r,
        sloppy: message.sloppy,
        timeout: valid::timeout(message.timeout_ms, of_call),
    }
    .validate()
}

/// Encodes the result of a put as a message.
pub fn put_response(done: WriteDone) -> proto::PutResponse {
    let WriteDone { context, w, acks, sloppy, stamp, session, clock, conditional: _ } = done;
    proto::PutResponse { context, w, acks, sloppy, stamp, session, clock: clock.map(clock_to_wire) }
}

/// Encodes the result of a delete as a message.
pub fn delete_response(done: WriteDone) -> proto::DeleteResponse {
    let WriteDone { context, w, acks, sloppy, stamp, session, clock, conditional: _ } = done;
    proto::DeleteResponse { context, w, acks, sloppy, stamp, session, clock: clock.map(clock_to_wire) }
}

/// One value with its stamp and its time of expiry.
pub fn sibling(live: Live) -> proto::Sibling {
    let expires_at_ms = expires_for_wire(live.expires_at);
    let r#type = live.kind.collection().unwrap_or_default().into();
    proto::Sibling { value: live.value, stamp: live.stamp.0, expires_at_ms, r#type }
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

/// One key of a scan or a query.
pub fn scan_entry(entry: ScanEntry) -> proto::ScanEntry {
    proto::ScanEntry {
        key: entry.key.partition_key().clone(),
        sort: entry.key.sort_key().clone(),
        siblings: entry.siblings.into_iter().map(sibling).collect(),
        context: entry.context,
    }
}

/// Encodes a page of a scan as a message.
pub fn scan_response(page: ScanPage) -> proto::ScanResponse {
    let entries = page.entries.into_iter().map(scan_entry).collect();
    let left_out = |LeftOut { partition, key }| proto::LeftOut {
        partition: partition.0.into(),
        key: key.as_ref().map(Key::partition_key).cloned().unwrap_or_default(),
        sort: key.as_ref().map(Key::sort_key).cloned().unwrap_or_default(),
    };
    let left_out = page.left_out.into_iter().map(left_out).collect();
    proto::ScanResponse { entries, left_out, cursor: page.cursor.unwrap_or_default(), sloppy: page.sloppy }
}
