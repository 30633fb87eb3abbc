//! Passes the end of a request to whoever has sent it.

use crate::mailbox::Mailbox;
use crate::proto::answer;
use crate::quorum::consent;
use crate::rpc::messages::records::{Fetch, FetchAnswer};
use crate::rpc::messages::{PeerRefusal, PeerRequest};

/// Why a request that the link has accepted has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// The connection broke. The other node may have carried out the request.
    #[error("the connection broke")]
    Lost,
    /// The other node refused the request.
    #[error("{0}")]
    Refused(PeerRefusal),
    /// The answer of the other node does not fit the request.
    #[error("its answer makes no sense")]
    Nonsense,
}

/// How a request to another node ended.
#[derive(Debug)]
pub struct Heard<A> {
    /// The answer, or why there is none.
    pub answer: Result<A, NoAnswer>,
    /// The size of the request and the answer as messages, in bytes.
    pub bytes: usize,
}

/// How a request has ended, before its answer is decoded.
#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(super) enum End {
    Answer(answer::Kind),
    Vote(consent::Answer),
    Lost,
}

/// Who waits for the end of a request. The requests in a frame use mailboxes, which need no allocation.
pub(super) enum Waiter {
    Vote(Mailbox<Result<consent::Answer, NoAnswer>>),
    Record(Mailbox<Result<FetchAnswer, NoAnswer>>),
    Function(Box<dyn FnOnce(End) + Send>),
}

impl End {
    /// The protobuf answer, unless it is a refusal.
    fn into_answer(self) -> Result<answer::Kind, NoAnswer> {
        match self {
            End::Answer(answer::Kind::Refused(refusal)) => {
                Err(NoAnswer::Refused(PeerRefusal { reason: refusal.reason(), message: refusal.message }))
            }
            End::Answer(kind) => Ok(kind),
            End::Vote(_) => Err(NoAnswer::Nonsense),
            End::Lost => Err(NoAnswer::Lost),
        }
    }

    fn decode<Q: PeerRequest>(self, context: Q::Context) -> Result<Q::Answer, NoAnswer> {
        Q::read_answer(context, self.into_answer()?).ok_or(NoAnswer::Nonsense)
    }
}

impl Waiter {
    /// Lets `heard` wait for the answer to a request whose message has `sent` bytes.
    pub fn function<Q: PeerRequest>(
        context: Q::Context,
        sent: usize,
        heard: impl FnOnce(Heard<Q::Answer>) + Send + 'static,
    ) -> Waiter {
        Waiter::Function(Box::new(move |end| {
            let received = if let End::Answer(kind) = &end { kind.encoded_len() } else { 0 };
            heard(Heard { answer: end.decode::<Q>(context), bytes: sent + received });
        }))
    }

    pub fn tell(self, end: End) {
        match (self, end) {
            (Waiter::Vote(mailbox), End::Vote(vote)) => mailbox.send(Ok(vote)),
            (Waiter::Vote(mailbox), end) => mailbox.send(end.into_answer().and(Err(NoAnswer::Nonsense))),
            (Waiter::Record(mailbox), end) => mailbox.send(end.decode::<Fetch>(())),
            (Waiter::Function(function), end) => function(end),
        }
    }
}
