//! The peer request for a node's history: its clients' requests of the last hour. The answer is one `postcard` encoding.

use super::cas::encode;
use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::telemetry::history::HistorySlots;
use crate::types::ids::KeyspaceId;

/// An hour fits, even with two million requests in each step of each histogram.
const ANSWER_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskHistory {
    /// The number of the first slot that is wanted.
    pub from: u64,
}

impl PeerRequest for AskHistory {
    type Answer = HistorySlots;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::History(self.from))
    }

    fn write_answer((): (), answer: HistorySlots) -> answer::Kind {
        answer::Kind::History(encode(&answer))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<HistorySlots> {
        let answer::Kind::History(body) = answer else { return None };
        postcard::from_bytes(&Some(body).filter(|body| body.len() <= ANSWER_BYTES)?).ok()
    }
}
