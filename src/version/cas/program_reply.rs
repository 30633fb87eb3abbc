//! What a Redis program or the write of an item tells its client.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Annexes have this encoding. `receipts.rs` has the stored one, and `src/rpc/messages/cas.rs` that of a coordinator's answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProgramReply {
    /// The reply in RESP, as the client gets it, or an encoded `ItemReply`.
    Encoded(Bytes),
    /// One of several pipelined commands has exceeded a limit. Nothing was changed, and the commands must be sent one by one.
    MustSplit,
}

impl ProgramReply {
    /// The length of the encoded reply, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            ProgramReply::Encoded(reply) => reply.len(),
            ProgramReply::MustSplit => 0,
        }
    }
}
