//! Sends a request to another node, and returns the answer or the reason why there is none.
//!
//! Each part of a node that needs another node uses this file. There are four forms:
//! - [`Links::ask`] sends one request and waits for the answer. The request is sent at once, before the
//!   answer is awaited, so many nodes can be asked at the same time.
//! - [`Links::ask_unless_silent`] is for requests that can be sent to another node instead.
//! - [`Links::ask_patiently`] is for background jobs. If the link is full of clients' requests, it waits for
//!   room.
//! - [`Links::ask_then`] is for the requests of clients. It passes each answer to a function when it arrives.

use std::future::Future;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use super::links::Links;
use crate::rpc::link::{Heard, NoAnswer, NotSent};
use crate::rpc::messages::{PeerRefusal, PeerRequest};
use crate::types::ids::NodeId;
use crate::types::limits::DOUBT_AFTER;
use crate::types::time::Mono;

/// If a link is full, [`Links::ask_patiently`] tries again after this time.
const FULL_PAUSE: Duration = Duration::from_millis(20);

/// How often [`Links::ask_unless_silent`] looks whether the node is silent.
const SILENCE_CHECK: Duration = Duration::from_millis(5);

/// Why another node gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The request was not sent, so the node has surely not seen it.
    #[error("{0}")]
    NotSent(#[from] NotSent),
    /// No answer came in time. The node may have carried out the request.
    #[error("it did not answer in time")]
    Late,
    /// The caller has stopped waiting for a silent node. The node may have carried out the request.
    #[error("it did not answer in time")]
    Silent,
    /// The connection broke. The node may have carried out the request.
    #[error("it did not answer")]
    Lost,
    /// The answer does not fit the request. The node may have carried out the request.
    #[error("its answer makes no sense")]
    Nonsense,
    /// The node refused.
    #[error("{0}")]
    Refused(PeerRefusal),
}

impl From<NoAnswer> for AskError {
    fn from(why: NoAnswer) -> AskError {
        match why {
            NoAnswer::Lost => AskError::Lost,
            NoAnswer::Nonsense => AskError::Nonsense,
            NoAnswer::Refused(refusal) => AskError::Refused(refusal),
        }
    }
}

/// An answer that is on its way.
pub struct Awaited<A> {
    heard: oneshot::Receiver<Heard<A>>,
    until: Instant,
}

impl<A> Awaited<A> {
    /// Waits for the answer. Also returns the bytes of the request and the answer.
    pub async fn with_bytes(self) -> (Result<A, AskError>, usize) {
        match timeout_at(self.until, self.heard).await {
            Ok(Ok(Heard { answer, bytes })) => (answer.map_err(AskError::from), bytes),
            Ok(Err(_)) => (Err(AskError::Lost), 0),
            Err(_) => (Err(AskError::Late), 0),
        }
    }
}

impl Links {
    /// Sends a request. After the time `until` the other node no longer carries it out. This node waits for
    /// the answer for the time `within`.
    fn send<Q: PeerRequest>(
        &self,
        node: NodeId,
        request: Q,
        until: Mono,
        within: Duration,
    ) -> Result<Awaited<Q::Answer>, NotSent> {
        let (send, heard) = oneshot::channel();
        self.ask_then(node, request, Some(until), move |answer| drop(send.send(answer)))?;
        Ok(Awaited { heard, until: Instant::now() + within })
    }

    /// Sends a request now, and returns a future that waits for the answer, at most `within`.
    pub fn ask<Q: PeerRequest>(
        &self,
        node: NodeId,
        request: Q,
        within: Duration,
    ) -> impl Future<Output = Result<Q::Answer, AskError>> + Send + use<Q> {
        // When this node has stopped waiting, the other one need not begin.
        let sent = self.send(node, request, self.now() + within, within);
        async move { sent?.with_bytes().await.0 }
    }

    /// Does the same as [`Links::ask`], but also stops waiting when the node is silent (`src/quorum/silence.rs`), and the caller
    /// may do without its answer.
    pub async fn ask_unless_silent<Q: PeerRequest>(
        &self,
        node: NodeId,
        request: Q,
        within: Duration,
        may_do_without: impl Fn() -> bool,
    ) -> Result<Q::Answer, AskError> {
        let silence = async {
            sleep(DOUBT_AFTER).await;
            while !(self.is_silent(node) && may_do_without()) {
                sleep(SILENCE_CHECK).await;
            }
        };
        tokio::select! {
            biased;
            answer = self.ask(node, request, within) => answer,
            () = silence => Err(AskError::Silent),
        }
    }

    /// Sends a request as soon as the link has room for it. Returns when it is sent; the answer comes later.
    ///
    /// After the time `until`, by this node's monotonic clock, the request is no longer sent, and the other
    /// node no longer carries it out. This time does not move while the request waits for room. That matters
    /// for records: one that was read too long ago could bring back a deleted key.
    pub async fn ask_patiently<Q: PeerRequest + Clone>(
        &self,
        node: NodeId,
        request: Q,
        until: Mono,
        within: Duration,
    ) -> Result<Awaited<Q::Answer>, AskError> {
        loop {
            if self.now() >= until {
                return Err(AskError::Late);
            }
            match self.send(node, request.clone(), until, within) {
                Err(NotSent::Full) => sleep(FULL_PAUSE).await,
                sent => return Ok(sent?),
            }
        }
    }

    /// Sends a request now, and calls `heard` with the answer, or with the reason why there is none. After
    /// the time `until`, by this node's monotonic clock, the other node no longer carries out the request.
    /// If the request can't be sent, `heard` is never called.
    pub fn ask_then<Q: PeerRequest>(
        &self,
        node: NodeId,
        request: Q,
        until: Option<Mono>,
        heard: impl FnOnce(Heard<Q::Answer>) + Send + 'static,
    ) -> Result<(), NotSent> {
        self.up(node).ok_or(NotSent::Down)?.ask(request, until, heard)
    }
}
