//! The peer requests of `cas` keyspaces (`src/quorum/cas/mod.rs`).
//!
//! Each body is one field of bytes: a record, or a `postcard` encoding of the types that the machines use. So the checksum of a
//! message covers all of it, and no field can be left out.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::forward;
use super::peer_request::{PeerRefusal, PeerRequest, on_key, on_keyspace};
use crate::proto::{self, answer, forwarded, operation};
use crate::quorum::cas::messages::{Arrival, Decision, Response, Terms};
use crate::quorum::transaction::bans::Ban;
use crate::types::error::{Failure, Invalid};
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;
use crate::types::limits::{TIMEOUT_MAX, VALUE_BYTES_MAX};
use crate::version::cas::annex::{Annex, Topic};
use crate::version::cas::command::{Command, CommandResult};
use crate::version::cas::program_reply::ProgramReply;
use crate::version::cas::receipts::{Obstacle, Outcome, Receipts};
use crate::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};
use crate::version::record::Payload;
use crate::version::{codec, large};
use crate::wire::failure::failure_of_forward;

pub(super) fn encode(body: &impl Serialize) -> Bytes {
    encode_with_values(body, 0)
}

fn encode_with_values(body: &impl Serialize, value_bytes: usize) -> Bytes {
    let room = Vec::with_capacity(large::room_for(body, value_bytes, 256));
    postcard::to_io(body, room).expect("a Vec takes any body").into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PeerRefusal> {
    match postcard::take_from_bytes(bytes) {
        Ok((body, [])) => Ok(body),
        _ => Err(PeerRefusal::bad_request("the body of a question about a `cas` key can't be decoded")),
    }
}

fn read_answer<T: DeserializeOwned>(answer: answer::Kind) -> Option<T> {
    let answer::Kind::Cas(bytes) = answer else { return None };
    large::sharing(&bytes, || decode(&bytes)).ok()
}

/// The two phases of Paxos.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Motion {
    /// Asks for a promise. It may name the coordinator's version, and a replica with the same one then omits the
    /// content. Only the ballot travels, so the replica sees that version as an empty one.
    Prepare(CasBallot, Option<Arc<CasVersion>>),
    /// Asks for a vote. The bytes are the version as a record, which is encoded once for all replicas. With terms, it is a quick vote.
    Accept(Arc<CasVersion>, Bytes, Option<Arc<Annex>>, Option<Terms>),
}

impl Motion {
    pub(super) fn read_prepare(body: &[u8]) -> Result<Motion, PeerRefusal> {
        if let Ok(ballot) = decode(body) {
            return Ok(Motion::Prepare(ballot, None));
        }
        let (ballot, named) = decode(body)?;
        let (register, receipts) = (Register::ABSENT, Receipts::default());
        let empty = CasVersion { ballot: named, is_vote: false, register, receipts };
        Ok(Motion::Prepare(ballot, Some(Arc::new(empty))))
    }

    pub(super) fn read_accept(
        body: Bytes,
        annex: Option<Arc<Annex>>,
        terms: Option<Terms>,
    ) -> Result<Motion, PeerRefusal> {
        let record = large::sharing(&body, || codec::decode_record(&body));
        let record = record.map_err(|bad| PeerRefusal::bad_request(bad.to_string()))?;
        let version = record.cas().map_err(|bad| PeerRefusal::bad_request(bad.to_string()))?;
        Ok(Motion::Accept(version.clone(), body, annex, terms))
    }

    /// The body has the annex and the terms, and then the record.
    pub(super) fn read_accept_annexed(body: &Bytes) -> Result<Motion, PeerRefusal> {
        let ((annex, terms), record) = postcard::take_from_bytes(body)
            .map_err(|_| PeerRefusal::bad_request("the annex of a version can't be decoded"))?;
        Motion::read_accept(body.slice_ref(record), annex, terms)
    }
}

/// The request of a coordinator to a home replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AskAcceptor {
    pub keyspace: KeyspaceId,
    pub key: Key,
    pub motion: Motion,
}

/// If a promise shows the version that the prepare has named, it gets the content of `named`. That empties it at the replica, and
/// fills it again at the coordinator.
fn with_content_of(named: Option<Arc<CasVersion>>, response: Response) -> Response {
    match (named, &response) {
        (Some(named), Response::Promised(Some(found))) if found.ballot == named.ballot => {
            let version = CasVersion { is_vote: found.is_vote, ..Arc::unwrap_or_clone(named) };
            Response::Promised(Some(Arc::new(version)))
        }
        _ => response,
    }
}

impl PeerRequest for AskAcceptor {
    type Answer = Response;
    /// The version that a prepare names.
    type Context = Option<Arc<CasVersion>>;

    fn context(&self) -> Self::Context {
        match &self.motion {
            Motion::Prepare(_, named) => named.clone(),
            Motion::Accept(..) => None,
        }
    }

    fn into_wire(self) -> proto::Operation {
        let kind = match self.motion {
            Motion::Prepare(ballot, None) => operation::Kind::Prepare(encode(&ballot)),
            Motion::Prepare(ballot, Some(named)) => operation::Kind::Prepare(encode(&(ballot, named.ballot))),
            Motion::Accept(_, record, None, None) => operation::Kind::Accept(record),
            Motion::Accept(_, record, annex, terms) => {
                let room =
                    Vec::with_capacity(64 + annex.as_ref().map_or(0, |annex| annex.bytes()) + record.len());
                let mut body = postcard::to_io(&(annex, terms), room).expect("a Vec takes any annex");
                body.extend_from_slice(&record);
                operation::Kind::AcceptAnnexed(body.into())
            }
        };
        on_key(self.keyspace, &self.key, kind)
    }

    fn write_answer(named: Self::Context, response: Response) -> answer::Kind {
        let response = with_content_of(named, response);
        let value_bytes =
            if let Response::Promised(Some(version)) = &response { version.register.bytes() } else { 0 };
        answer::Kind::Cas(encode_with_values(&response, value_bytes))
    }

    fn read_answer(named: Self::Context, answer: answer::Kind) -> Option<Response> {
        read_answer(answer).map(|response| with_content_of(named, response))
    }
}

/// Asks a replica for an entry of the annexes that it keeps for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AskAnnexes {
    pub keyspace: KeyspaceId,
    pub key: Key,
    pub topic: Topic,
}

impl AskAnnexes {
    pub(super) fn read(keyspace: KeyspaceId, key: Key, body: &[u8]) -> Result<AskAnnexes, PeerRefusal> {
        Ok(AskAnnexes { keyspace, key, topic: decode(body)? })
    }
}

impl PeerRequest for AskAnnexes {
    type Answer = Option<CommandResult>;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_key(self.keyspace, &self.key, operation::Kind::AskAnnexes(encode(&self.topic)))
    }

    fn write_answer((): (), found: Self::Answer) -> answer::Kind {
        answer::Kind::Cas(encode(&found))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Self::Answer> {
        read_answer(answer)
    }
}

/// Asks the node that has run a banned transaction whether its commit can no longer arrive, so that the ban may be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskRunner(pub Ban);

impl AskRunner {
    pub(super) fn read(body: &[u8]) -> Result<AskRunner, PeerRefusal> {
        decode(body).map(AskRunner)
    }
}

impl PeerRequest for AskRunner {
    type Answer = bool;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::AskRunner(encode(&self.0)))
    }

    fn write_answer((): (), is_retired: bool) -> answer::Kind {
        answer::Kind::Cas(encode(&is_retired))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<bool> {
        read_answer(answer)
    }
}

/// Sends a command to the coordinator of its key. That node sends only a guest on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Propose {
    pub keyspace: KeyspaceId,
    pub key: Key,
    pub command: Command,
    pub arrival: Arrival,
    pub timeout: Duration,
}

impl Propose {
    /// The body has the arrival, and then what any other has.
    pub(super) fn read_with_arrival(
        keyspace: KeyspaceId,
        key: Key,
        body: &Bytes,
    ) -> Result<Propose, PeerRefusal> {
        let (arrival, rest) = postcard::take_from_bytes(body)
            .map_err(|_| PeerRefusal::bad_request("the arrival of a command can't be decoded"))?;
        Propose::read(keyspace, key, arrival, &body.slice_ref(rest))
    }

    pub(super) fn read(
        keyspace: KeyspaceId,
        key: Key,
        arrival: Arrival,
        body: &Bytes,
    ) -> Result<Propose, PeerRefusal> {
        let (command, timeout): (Command, Duration) = large::sharing(body, || decode(body))?;
        // A command has up to two values: the new one, and that of its condition. A page of a history may have two values and an outbox.
        let checked = Invalid::check_max("command", command.bytes(), 4 * VALUE_BYTES_MAX, "bytes");
        checked.map_err(|invalid| PeerRefusal::bad_request(invalid.to_string()))?;
        Ok(Propose { keyspace, key, command, arrival, timeout: timeout.min(TIMEOUT_MAX) })
    }
}

/// A [`Decision`] as nodes send it.
#[derive(Serialize, Deserialize)]
struct SentDecision {
    outcome: Result<Outcome, Obstacle>,
    /// If the result has a reply, that is the value here. It is empty if the program
    /// must be split.
    found: Register,
    ballot: Option<CasBallot>,
}

impl SentDecision {
    fn of(Decision { result, ballot }: Decision) -> SentDecision {
        let stamp = result.found.stamp;
        let with_value = |value| Register { payload: Payload::Value(value), stamp, ..Register::ABSENT };
        let found = match result.reply {
            None => result.found,
            Some(ProgramReply::Encoded(reply)) => with_value(reply),
            Some(ProgramReply::MustSplit) => with_value(Bytes::new()),
        };
        SentDecision { outcome: result.outcome, found, ballot }
    }

    fn into_decision(self, has_reply: bool) -> Decision {
        let SentDecision { outcome, found, ballot } = self;
        if !has_reply {
            return Decision { result: CommandResult { outcome, found, reply: None }, ballot };
        }
        let reply = found.value().map(|reply| {
            if reply.is_empty() { ProgramReply::MustSplit } else { ProgramReply::Encoded(reply.clone()) }
        });
        let found = Register { stamp: found.stamp, ..Register::ABSENT };
        Decision { result: CommandResult { outcome, found, reply }, ballot }
    }
}

impl PeerRequest for Propose {
    type Answer = Result<Decision, Failure>;
    /// Whether the command has a reply. The bytes of the answer don't show that.
    type Context = bool;

    fn context(&self) -> bool {
        self.command.has_reply()
    }

    fn into_wire(self) -> proto::Operation {
        let body = (&self.command, self.timeout);
        let bytes = self.command.bytes();
        let kind = match self.arrival {
            Arrival::Usual => operation::Kind::Propose(encode_with_values(&body, bytes)),
            Arrival::Guest | Arrival::Yielded(_) => {
                operation::Kind::ProposeAs(encode_with_values(&(self.arrival, body), bytes))
            }
        };
        on_key(self.keyspace, &self.key, kind)
    }

    fn write_answer(_: bool, answer: Self::Answer) -> answer::Kind {
        match answer {
            Ok(decision) => {
                let sent = SentDecision::of(decision);
                answer::Kind::Cas(encode_with_values(&sent, sent.found.bytes()))
            }
            Err(failure) => forward::failed(&failure),
        }
    }

    fn read_answer(has_reply: bool, answer: answer::Kind) -> Option<Self::Answer> {
        match answer {
            answer::Kind::Forwarded(proto::Forwarded { kind: Some(forwarded::Kind::Failed(failed)) }) => {
                Some(Err(failure_of_forward(failed)))
            }
            answer => read_answer(answer).map(|sent: SentDecision| Ok(sent.into_decision(has_reply))),
        }
    }
}

/// Asks a node to raise its low-water mark to this number, for all keys. The answer is the greatest number that it has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence(pub BallotNumber);

impl PeerRequest for Fence {
    type Answer = BallotNumber;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::Fence(self.0.0))
    }

    fn write_answer((): (), greatest: BallotNumber) -> answer::Kind {
        answer::Kind::Cas(encode(&greatest))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<BallotNumber> {
        read_answer(answer)
    }
}

#[cfg(test)]
#[path = "cas_tests.rs"]
mod tests;
