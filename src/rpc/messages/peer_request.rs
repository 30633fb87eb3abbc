//! What all requests between nodes have in common: the type of the answer, an object that sends it back, and
//! refusals.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::mpsc;

pub use crate::proto::refusal::Reason;
use crate::proto::{self, answer, operation};
use crate::quorum::consent;
use crate::types::error::{Cause, Failure};
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;

/// A request to another node.
pub trait PeerRequest: Sized + Send + 'static {
    /// The type of the answer.
    type Answer: Send + 'static;
    /// What is needed to encode and decode the answer. Some answers leave out everything that the request
    /// already says.
    type Context: Send + 'static;

    /// Returns the parts of the request that are needed to encode and decode the answer.
    fn context(&self) -> Self::Context;
    /// Encodes the request. The link fills in the id and the deadline.
    fn into_wire(self) -> proto::Operation;
    /// Encodes the answer.
    fn write_answer(context: Self::Context, answer: Self::Answer) -> answer::Kind;
    /// Decodes the answer; `None` if it does not fit this request.
    fn read_answer(context: Self::Context, answer: answer::Kind) -> Option<Self::Answer>;
}

/// The answer of a node that refuses the request of another one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PeerRefusal {
    /// The kind of reason. The asking node decides by it what to do next.
    pub reason: Reason,
    /// The reason in words, for people.
    pub message: String,
}

impl PeerRefusal {
    /// Makes a refusal for this reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> PeerRefusal {
        PeerRefusal { reason, message: message.into() }
    }

    /// Makes the refusal of a request that breaks a rule. The message names the field.
    pub fn bad_request(message: impl Into<String>) -> PeerRefusal {
        PeerRefusal::new(Reason::BadRequest, message)
    }

    /// Makes the refusal of a request that is based on another cluster map than the one of this node.
    pub fn stale_layout(message: impl Into<String>) -> PeerRefusal {
        PeerRefusal::new(Reason::StaleLayout, message)
    }

    /// Makes the refusal of a request that this node could not answer because its storage failed.
    pub fn storage(message: impl Into<String>) -> PeerRefusal {
        PeerRefusal::new(Reason::Storage, message)
    }

    /// Makes the refusal of a record for which this node has no room.
    pub fn disk_full() -> PeerRefusal {
        PeerRefusal::new(Reason::DiskFull, "the disk is full")
    }

    /// Makes the refusal of a request whose job was not done.
    pub fn of_job(cause: Cause) -> PeerRefusal {
        match cause {
            Cause::Overloaded(_) => PeerRefusal::new(Reason::Overloaded, "the commit queue is full"),
            Cause::OwnersChanged(why) => PeerRefusal::new(Reason::OwnersChanged, why),
            Cause::NotServing(why) => PeerRefusal::new(Reason::NotServing, why),
            Cause::DiskFull(_) => PeerRefusal::disk_full(),
            Cause::UnknownKeyspace(which) => {
                PeerRefusal::stale_layout(format!("there is no keyspace {which}"))
            }
            cause => PeerRefusal::storage(Failure::early(cause).problem()),
        }
    }
}

/// An answer that waits for the next message to the asking node.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub enum Sent {
    Answer(proto::Answer),
    /// The vote on the offer with this id. It travels in the frame.
    Vote(u64, consent::Answer),
}

/// Sends the answer to one request, which may not be decoded yet. If this object is dropped without an
/// answer, the asking node waits until its time is over or the connection ends.
pub struct AnswerSlot {
    id: u64,
    answers: mpsc::UnboundedSender<Sent>,
    under_way: Arc<AtomicUsize>,
}

impl AnswerSlot {
    /// Makes the object that sends the answer to the operation `id`. The operation is counted in `under_way`
    /// until the object is dropped.
    pub fn new(id: u64, answers: mpsc::UnboundedSender<Sent>, under_way: Arc<AtomicUsize>) -> AnswerSlot {
        AnswerSlot { id, answers, under_way }
    }

    /// Makes an object whose answers go nowhere, for tests that only decode requests.
    pub fn to_nobody() -> AnswerSlot {
        AnswerSlot::new(0, mpsc::unbounded_channel().0, Arc::new(AtomicUsize::new(1)))
    }

    /// Sends an encoded answer.
    pub fn send(self, kind: answer::Kind) {
        let _ = self.answers.send(Sent::Answer(proto::Answer { id: self.id, kind: Some(kind) }));
    }

    /// Refuses the request.
    pub fn refuse(self, refusal: PeerRefusal) {
        let PeerRefusal { reason, message } = refusal;
        self.send(answer::Kind::Refused(proto::Refusal { reason: reason.into(), message }));
    }
}

impl Drop for AnswerSlot {
    fn drop(&mut self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sends the answer to one decoded request. It can be used only once.
pub struct Reply<Q: PeerRequest> {
    slot: AnswerSlot,
    context: Q::Context,
}

impl<Q: PeerRequest> Reply<Q> {
    /// Makes the object that sends the answer to `request`.
    pub fn new(request: &Q, slot: AnswerSlot) -> Reply<Q> {
        Reply { slot, context: request.context() }
    }

    /// Sends the answer.
    pub fn send(self, answer: Q::Answer) {
        self.slot.send(Q::write_answer(self.context, answer));
    }

    /// Refuses the request.
    pub fn refuse(self, refusal: PeerRefusal) {
        self.slot.refuse(refusal);
    }

    /// Sends the answer, or refuses the request.
    pub fn finish(self, result: Result<Q::Answer, PeerRefusal>) {
        match result {
            Ok(answer) => self.send(answer),
            Err(refusal) => self.refuse(refusal),
        }
    }
}

impl<Q: PeerRequest<Context = ()>> From<AnswerSlot> for Reply<Q> {
    fn from(slot: AnswerSlot) -> Reply<Q> {
        Reply { slot, context: () }
    }
}

/// Sends the vote on one offer.
pub struct VoteReply(pub(super) AnswerSlot);

impl VoteReply {
    /// Sends the vote, or refuses the offer.
    pub fn finish(self, result: Result<consent::Answer, PeerRefusal>) {
        match result {
            Ok(vote) => drop(self.0.answers.send(Sent::Vote(self.0.id, vote))),
            Err(refusal) => self.0.refuse(refusal),
        }
    }
}

/// Makes the message for an operation on a key.
pub fn on_key(keyspace: KeyspaceId, key: &Key, kind: operation::Kind) -> proto::Operation {
    proto::Operation {
        key: key.partition_key().clone(),
        sort: key.sort_key().clone(),
        ..on_keyspace(keyspace, kind)
    }
}

/// Makes the message for an operation on a keyspace.
pub fn on_keyspace(keyspace: KeyspaceId, kind: operation::Kind) -> proto::Operation {
    proto::Operation { keyspace_id: keyspace.0, kind: Some(kind), ..proto::Operation::default() }
}

/// Encodes a set of positions as bits, for example those of the records that a node has.
pub fn mask(count: usize, is_set: impl Fn(usize) -> bool) -> Bytes {
    let mut mask = vec![0; count.div_ceil(8)];
    for at in (0..count).filter(|at| is_set(*at)) {
        mask[at / 8] |= 1 << (at % 8);
    }
    mask.into()
}

/// Whether the bit at a position is set. For a position after the end, returns false.
pub fn is_in_mask(mask: &[u8], at: usize) -> bool {
    mask.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1)
}
