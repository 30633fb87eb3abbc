//! Sends the write of a client to the node that must coordinate it.

use super::peer_request::{PeerRequest, on_keyspace};
use crate::api::valid::Valid;
use crate::api::{Idempotency, WriteDone, WriteRequest};
use crate::proto::{self, answer, forward, forwarded, operation};
use crate::types::error::{Failure, Invalid};
use crate::types::ids::KeyspaceId;
use crate::types::policy::Level;
use crate::types::time::millis;
use crate::version::record::Payload;
use crate::wire::failure::{failure_of_forward, forward_failed};
use crate::wire::kv;

/// The request that sends a client's write to another node, which must coordinate it. That node never
/// forwards the write again. It does not learn when the client has sent the write, so it asks the other replicas about
/// the request id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    /// The id of the keyspace that the request names, by the asking node's cluster map. A node that does not
    /// know this id refuses the write, because its own map may have another keyspace with this name.
    pub keyspace: KeyspaceId,
    /// The write, which is a plain put or delete. Its `w` is already a number, not a name like "majority".
    pub request: Valid<WriteRequest>,
}

impl Forward {
    /// Decodes a write, with the same rules as a client's own request.
    pub(super) fn read(
        keyspace: KeyspaceId,
        message: proto::Forward,
        value_limit: usize,
    ) -> Result<Forward, Failure> {
        let timeout_ms = message.timeout_ms;
        let request = match message.request {
            Some(forward::Request::Put(put)) => {
                kv::put_request(proto::PutRequest { timeout_ms, ..put }, None, value_limit)?
            }
            Some(forward::Request::Delete(delete)) => {
                kv::delete_request(proto::DeleteRequest { timeout_ms, ..delete }, None)?
            }
            None => return Err(Invalid::new("request", "is missing").into()),
        };
        Ok(Forward { keyspace, request })
    }
}

/// A level as a number, or else by its name.
fn level_to_wire(level: Level) -> Result<u32, proto::Level> {
    match level {
        Level::Count(count) => Ok(count),
        Level::One => Err(proto::Level::One),
        Level::Quorum => Err(proto::Level::Quorum),
        Level::All => Err(proto::Level::All),
    }
}

/// Encodes the answer for a forwarded write that failed.
pub(super) fn failed(failure: &Failure) -> answer::Kind {
    let kind = forwarded::Kind::Failed(forward_failed(failure));
    answer::Kind::Forwarded(proto::Forwarded { kind: Some(kind) })
}

impl PeerRequest for Forward {
    type Answer = Result<WriteDone, Failure>;
    /// Whether the write is a put or a delete. It is needed to decode the answer, because the two have
    /// different answers.
    type Context = Payload;

    fn context(&self) -> Payload {
        // To decode the answer, only the kind of write matters. So the value is left out.
        if self.request.operation.is_delete() {
            Payload::Tombstone
        } else {
            Payload::Value(bytes::Bytes::new())
        }
    }

    fn into_wire(self) -> proto::Operation {
        let request = self.request.into_inner();
        let w = request.w;
        assert!(w != Some(Level::Count(0)), "the other node would refuse the write");
        let key = request.key.partition_key().clone();
        let sort = request.key.sort_key().clone();
        let Idempotency { request_id, id_span, .. } = request.idempotency;
        let request_id = kv::request_id_bytes(request_id);
        let age_ms = id_span.map(|span| millis(span.saturating_sub(request.timeout)));
        let payload = request.operation.into_plain().expect("only plain puts and deletes are forwarded");
        let body = match payload {
            Payload::Value(value) => forward::Request::Put(proto::PutRequest {
                keyspace: request.keyspace,
                key,
                sort,
                value,
                context: request.context,
                acks: w.map(|w| match level_to_wire(w) {
                    Ok(count) => proto::put_request::Acks::W(count),
                    Err(name) => proto::put_request::Acks::WLevel(name.into()),
                }),
                ttl_ms: request.ttl_ms.unwrap_or(0),
                request_id,
                sloppy: request.sloppy,
                session: request.session,
                age_ms,
                ..Default::default()
            }),
            Payload::Tombstone => forward::Request::Delete(proto::DeleteRequest {
                keyspace: request.keyspace,
                key,
                sort,
                context: request.context,
                acks: w.map(|w| match level_to_wire(w) {
                    Ok(count) => proto::delete_request::Acks::W(count),
                    Err(name) => proto::delete_request::Acks::WLevel(name.into()),
                }),
                request_id,
                sloppy: request.sloppy,
                session: request.session,
                age_ms,
                ..Default::default()
            }),
        };
        // A timeout of 0 would mean the default, so the smallest timeout is 1.
        let timeout_ms = millis(request.timeout).max(1);
        let message = proto::Forward { timeout_ms, request: Some(body) };
        on_keyspace(self.keyspace, operation::Kind::Forward(message))
    }

    fn write_answer(payload: Payload, answer: Result<WriteDone, Failure>) -> answer::Kind {
        let is_whole = answer.as_ref().map_or(true, |done| done.acks >= done.w);
        assert!(is_whole, "a forwarded write is reported as done with too few copies");
        let kind = match (answer, payload) {
            (Ok(done), Payload::Value(_)) => forwarded::Kind::Put(kv::put_response(done)),
            (Ok(done), Payload::Tombstone) => forwarded::Kind::Delete(kv::delete_response(done)),
            (Err(failure), _) => return failed(&failure),
        };
        answer::Kind::Forwarded(proto::Forwarded { kind: Some(kind) })
    }

    fn read_answer(_: Payload, answer: answer::Kind) -> Option<Result<WriteDone, Failure>> {
        let answer::Kind::Forwarded(proto::Forwarded { kind }) = answer else { return None };
        Some(match kind? {
            forwarded::Kind::Put(done) => {
                let proto::PutResponse { context, w, acks, sloppy, stamp, session, clock: _ } = done;
                Ok(WriteDone { context, w, acks, sloppy, stamp, session, clock: None, conditional: None })
            }
            forwarded::Kind::Delete(done) => {
                let proto::DeleteResponse { context, w, acks, sloppy, stamp, session, clock: _ } = done;
                Ok(WriteDone { context, w, acks, sloppy, stamp, session, clock: None, conditional: None })
            }
            forwarded::Kind::Failed(failed) => Err(failure_of_forward(failed)),
        })
    }
}
