//! What a Redis program or the write of an item tells its client. It has no encoding of its own: `receipts.rs` has the stored one, and
//! `src/rpc/messages/cas.rs` the one that nodes send.

use bytes::Bytes;

/// A reply, or the reason why there is none.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ProgramReply {
    /// The reply in RESP, as the client gets it, or an encoded `ItemReply`.
    Encoded(Bytes),
    /// One of several pipelined commands has exceeded a limit. Nothing was changed, and the commands must be sent one by one.
    MustSplit,
    /// The program did not run now, and no receipt has its reply. If an earlier attempt was carried out, the reply was too long
    /// for the receipt.
    Lost,
}

impl ProgramReply {
    /// The length of the encoded reply, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            ProgramReply::Encoded(reply) => reply.len(),
            ProgramReply::MustSplit | ProgramReply::Lost => 0,
        }
    }
}
