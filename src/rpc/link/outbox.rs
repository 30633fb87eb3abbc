//! The requests of a link that wait for their message, and the stream that sends these messages.
//!
//! A request is written into its message at once. So the requests of a frame leave in the order in which the link has accepted them.
//! The other node takes the protobuf operations of a message before its frame, so these can overtake an earlier offer.
//!
//! Invariant: only the stream of the present connection takes messages. An earlier stream ends when it is polled next.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use parking_lot::Mutex;

use super::vigil::Vigil;
use crate::net::gathering::Gathering;
use crate::proto;
use crate::rpc::checksum;
use crate::rpc::messages::hello::Preamble;
use crate::types::limits::{ENVELOPE_BYTES, ENVELOPE_OPS};

/// How often an empty message is sent to the other node while there are no requests. The message carries the
/// clocks of this node. In a large cluster this time is stretched.
const IDLE: Duration = Duration::from_secs(1);
/// A frame begins with room for this many bytes, so that it seldom has to grow.
const FIRST_FRAME_BYTES: usize = 4 << 10;

/// The requests of one message.
#[derive(Default)]
pub(super) struct Envelope {
    pub operations: Vec<proto::Operation>,
    frame: Vec<u8>,
    requests: usize,
    bytes: usize,
}

impl Envelope {
    /// The frame, with room for about `bytes` more bytes.
    pub fn frame(&mut self, bytes: usize) -> &mut Vec<u8> {
        self.frame.reserve(if self.frame.is_empty() { bytes.max(FIRST_FRAME_BYTES) } else { bytes });
        &mut self.frame
    }
}

/// The messages that are not sent yet, the oldest first.
#[derive(Default)]
pub(super) struct Outbox {
    pub envelopes: VecDeque<Envelope>,
    /// The number of the connection whose stream takes the messages.
    connection: Option<u64>,
    /// Wakes that stream, if it waits.
    pub waker: Option<Waker>,
}

impl Outbox {
    /// The message to which the caller must add one request of about this many bytes.
    pub fn envelope_for(&mut self, bytes: usize) -> &mut Envelope {
        let has_room = |last: &Envelope| last.requests < ENVELOPE_OPS && last.bytes < ENVELOPE_BYTES;
        if !self.envelopes.back().is_some_and(has_room) {
            self.envelopes.push_back(Envelope::default());
        }
        let last = self.envelopes.back_mut().expect("one was added if there was none");
        last.requests += 1;
        last.bytes += bytes;
        last
    }
}

/// The stream of messages to the other node. Each message gets all requests that wait when it is sent.
pub(super) struct OperationStream {
    outbox: Arc<Mutex<Outbox>>,
    preamble: Box<dyn Fn() -> Preamble + Send>,
    connection: u64,
    has_greeted: bool,
    idle: tokio::time::Interval,
    vigil: Arc<Vigil>,
    /// The part of the stretch that the next pause gets. The first differs between processes, so that their clocks don't all arrive at once.
    next_share: f64,
    gathering: Gathering,
}

/// Ends an [`OperationStream`] when it is dropped.
pub(super) struct StreamGuard(Arc<Mutex<Outbox>>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let outbox = std::mem::take(&mut *self.0.lock());
        outbox.waker.into_iter().for_each(Waker::wake);
    }
}

impl OperationStream {
    /// Makes the stream of a new connection. Requests that were meant for an earlier one are dropped.
    pub fn open(
        outbox: &Arc<Mutex<Outbox>>,
        preamble: Box<dyn Fn() -> Preamble + Send>,
        vigil: Arc<Vigil>,
        connection: u64,
    ) -> (OperationStream, StreamGuard) {
        *outbox.lock() = Outbox { connection: Some(connection), ..Outbox::default() };
        let stream = OperationStream {
            outbox: outbox.clone(),
            next_share: f64::from(preamble().nonce.0 as u8) / 256.0,
            preamble,
            vigil,
            connection,
            has_greeted: false,
            idle: tokio::time::interval(IDLE),
            gathering: Gathering::default(),
        };
        (stream, StreamGuard(outbox.clone()))
    }

    fn poll_envelope(&mut self, cx: &mut Context<'_>) -> Poll<Option<Envelope>> {
        let mut outbox = self.outbox.lock();
        if outbox.connection != Some(self.connection) {
            return Poll::Ready(None);
        }
        if outbox.envelopes.is_empty() {
            outbox.waker = Some(cx.waker().clone());
            drop(outbox);
            ready!(self.idle.poll_tick(cx));
            let share = std::mem::replace(&mut self.next_share, 1.0);
            self.idle.reset_after(IDLE + (self.vigil.stretch(IDLE) - IDLE).mul_f64(share));
            return Poll::Ready(Some(Envelope::default()));
        }
        ready!(self.gathering.poll(cx));
        Poll::Ready(outbox.envelopes.pop_front())
    }

    fn message(&self, Envelope { operations, frame, .. }: Envelope) -> proto::Operations {
        let checksum = checksum::of_requests(&operations, &frame);
        proto::Operations { checksum, frame: frame.into(), ..(self.preamble)().to_wire(operations) }
    }
}

impl futures_core::Stream for OperationStream {
    type Item = proto::Operations;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<proto::Operations>> {
        if !std::mem::replace(&mut self.has_greeted, true) {
            // It has no requests, so its checksum is 0. The other node does not begin its answer before it got a message.
            return Poll::Ready(Some((self.preamble)().to_first_message()));
        }
        let envelope = ready!(self.poll_envelope(cx));
        Poll::Ready(envelope.map(|envelope| self.message(envelope)))
    }
}
