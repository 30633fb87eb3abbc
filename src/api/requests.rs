//! The requests of clients, and their results.

use std::time::Duration;

use bytes::Bytes;

use super::operation::Operation;
use crate::types::ids::{PartitionId, RequestId};
use crate::types::key::Key;
use crate::types::policy::Level;
use crate::types::time::{ClockReading, WallMs};
use crate::version::cas::program_reply::ProgramReply;
use crate::version::cas::receipts::time_of;
use crate::version::hlc::Stamp;
use crate::version::record::{Live, Values};

/// The request of a client to write a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteRequest {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The key to write.
    pub key: Key,
    /// What the write does to the key.
    pub operation: Operation,
    /// The context that the client sent: it names the versions that the write replaces. Empty if there is
    /// none.
    pub context: Bytes,
    /// How many replicas must acknowledge the write. If it is not given, the keyspace decides.
    pub w: Option<Level>,
    /// After how many milliseconds the value expires. If it is not given, the keyspace decides.
    pub ttl_ms: Option<u64>,
    /// Whether fallbacks may take the write in place of home replicas. If it is not given, the keyspace
    /// decides.
    pub sloppy: Option<bool>,
    /// The session token that the client sent. An empty token begins a session; `None` means that there is no
    /// session.
    pub session: Option<Bytes>,
    /// The time within which the client must have its answer.
    pub timeout: Duration,
    /// The request id, and what is known about the attempts that have used it.
    pub idempotency: Idempotency,
}

/// What lets a node apply a write only once, although the client sends it several times. The default is that of a write
/// without a request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Idempotency {
    /// The id that the client gave to the write. If the client sends the write again with this id, it is
    /// applied only once.
    pub request_id: Option<RequestId>,
    /// When the client began to send this write, if this is its first attempt, and if no other attempt follows soon.
    pub first_sent: Option<ClockReading>,
    /// The time from the first use of the request id to the end of the write's timeout, if the client has told it. Unlike the age of the
    /// id, it stays the same while the write waits.
    pub id_span: Option<Duration>,
    /// When a timed request id was made. It is read before the guard replaces the id by a hash.
    pub id_time: Option<WallMs>,
    /// Whether the client says that no earlier attempt can take effect.
    pub is_first_attempt: bool,
    /// An AWS SDK has this in place of a request id.
    pub invocation: Option<Invocation>,
}

/// One attempt of a call of an AWS SDK (`src/version/cas/retry.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Invocation {
    /// A hash of the call's name and its request.
    pub id: RequestId,
    pub sending: Sending,
}

/// What the headers of an attempt say about earlier attempts of its call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sending {
    First,
    Retry,
    /// Only the id can show that the call was sent before. So an earlier attempt with that id answers this one.
    Unknown,
}

impl Idempotency {
    /// For a client that has sent at most a request id, and says nothing about its attempts.
    pub fn of(request_id: Option<RequestId>) -> Idempotency {
        Idempotency { request_id, id_time: request_id.and_then(time_of), ..Idempotency::default() }
    }
}

impl WriteRequest {
    /// The size of the operation, in bytes, as the limits on memory count it.
    pub fn bytes(&self) -> usize {
        self.operation.bytes()
    }
}

/// The result of a write that succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteDone {
    /// The context that covers this write and the versions that it replaced.
    pub context: Bytes,
    /// How many acknowledgements the write needed.
    pub w: u32,
    /// How many acknowledgements the write had at the time of the answer.
    pub acks: u32,
    /// Whether acknowledgements of fallbacks were needed.
    pub sloppy: bool,
    /// The client's new session token. Empty if there is no session.
    pub session: Bytes,
    /// The stamp of the new version.
    pub stamp: u64,
    /// The clock of the node that answers the client, if the write had a request id.
    pub clock: Option<ClockReading>,
    /// Set exactly if the operation was not a plain put or delete.
    pub conditional: Option<Box<ConditionalDone>>,
}

impl WriteDone {
    /// The length of the value that a failed condition has found, or that of the reply of a Redis program.
    pub fn bytes(&self) -> usize {
        let Some(done) = &self.conditional else { return 0 };
        let value_bytes = done.current.as_ref().map_or(0, |live| live.value.len());
        value_bytes + done.reply.as_ref().map_or(0, ProgramReply::bytes)
    }
}

/// The part of a result that a plain put or delete does not have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConditionalDone {
    /// If false, the write has changed nothing, and never will.
    pub applied: bool,
    /// What is there, if the write was not applied or was a get and touch.
    pub current: Option<Live>,
    /// The sum of an `add`, or the number that is there.
    pub number: i64,
    /// Set exactly if the operation was a Redis program or the write of an item.
    pub reply: Option<ProgramReply>,
}

/// The request of a client to read a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetRequest {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The key to read.
    pub key: Key,
    /// How many replicas must answer. If it is not given, the keyspace decides.
    pub r: Option<Level>,
    /// Whether fallbacks may answer in place of home replicas. If it is not given, the keyspace decides.
    pub sloppy: Option<bool>,
    /// The session token that the client sent. An empty token begins a session; `None` means that there is no
    /// session.
    pub session: Option<Bytes>,
    /// The time within which the client must have its answer.
    pub timeout: Duration,
}

/// The request to show where a key is stored, and which versions its replicas have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainRequest {
    pub keyspace: String,
    pub key: Key,
}

/// The result of a get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetDone {
    /// The values of the key. There are several if concurrent writes made siblings, and none if the key was
    /// not found.
    pub siblings: Vec<Live>,
    /// The greatest stamp of the key's versions, if all of them are tombstones or have expired.
    pub tombstone_stamp: Option<Stamp>,
    /// The context that covers all versions of the key, including tombstones. Empty if the key has no
    /// version.
    pub context: Bytes,
    /// How many answers of replicas the get needed.
    pub r: u32,
    /// How many replicas had answered.
    pub replies: u32,
    /// Whether a fallback was among the replicas that answered.
    pub sloppy: bool,
    /// The client's new session token. Empty if there is no session.
    pub session: Bytes,
}

impl GetDone {
    /// The length of all values together, in bytes.
    pub fn bytes(&self) -> usize {
        self.siblings.iter().map(|live| live.value.len()).sum()
    }
}

/// The request of a client to read many keys in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRequest {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The partition key whose entries are read. `None` means the whole keyspace.
    pub partition_key: Option<Bytes>,
    /// Only sort keys that begin with these bytes are read.
    pub prefix: Bytes,
    /// The sort key at which the scan begins.
    pub start: Option<Bytes>,
    /// The scan ends before this sort key.
    pub end: Option<Bytes>,
    /// The most entries that the scan may return.
    pub limit: Option<u64>,
    /// Whether to read from the last key to the first.
    pub reverse: bool,
    /// Whether to go on behind damaged data of which the coordinator has the only replica.
    pub skip_damaged: bool,
    /// The cursor that the client sent, to continue an earlier scan. Empty to begin a new one.
    pub cursor: Bytes,
    /// Narrows a scan of the whole keyspace.
    pub segment: Option<ScanSegment>,
    /// How many replicas must answer for each page. If it is not given, the keyspace decides.
    pub r: Option<Level>,
    /// Whether fallbacks may answer for one partition key. If it is not given, the keyspace decides.
    pub sloppy: Option<bool>,
    /// The time within which each page must be read.
    pub timeout: Duration,
}

/// A part of a keyspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanSegment {
    pub first: PartitionId,
    pub last: PartitionId,
    /// The part begins after this key of the first partition. The key need not exist.
    pub after: Option<Key>,
}

/// The first byte of a cursor that names a partition and a slot in it, each in two bytes. The scan of a whole keyspace begins there.
pub const POSITION_CURSOR: u8 = b'P';

/// One entry in the result of a scan: a key with its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanEntry {
    /// The key of the entry.
    pub key: Key,
    /// The values of the key. There are several if concurrent writes made siblings.
    pub siblings: Values,
    /// The context that covers all versions of the key.
    pub context: Bytes,
}

impl ScanEntry {
    /// The length of the key and its values together, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.bytes() + self.siblings.iter().map(|live| live.value.len()).sum::<usize>()
    }
}

/// One page in the result of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanPage {
    /// The entries of the page, in the order of the scan.
    pub entries: Vec<ScanEntry>,
    /// The damaged data that was skipped.
    pub left_out: Vec<LeftOut>,
    /// The cursor with which the scan continues after the last entry. `None` on the last page.
    pub cursor: Option<Bytes>,
    /// Whether a fallback was among the replicas that answered.
    pub sloppy: bool,
}

/// Damaged data that a scan has skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub partition: PartitionId,
    /// `None` for a lost range, whose keys are not known.
    pub key: Option<Key>,
}
