//! Lets a stream free its buffers after a large message. Otherwise a node would keep four of them for each other node, for ever.
//!
//! tonic puts the next message into the room behind the last one, and then uses the same buffer again. It begins a new and small one
//! only if no room is left, and somebody still refers to the old one. So:
//! 1. The sender refers to a large message until the next one is encoded. The receiver does so in `proto/src/peer_codec.rs`.
//! 2. The header of a large message travels in a frame of its own. The receiver makes room for the whole message when it sees the
//!    header, in addition to all that has come with it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;

use crate::proto::peer_codec::KEPT_BUFFER_BYTES;

/// A message of gRPC begins with a flag, and with its length in four bytes.
const HEADER_BYTES: usize = 5;

struct Shrinking {
    body: Body,
    /// The last message, if it was large.
    large: Option<Bytes>,
    is_large_sent: bool,
}

/// `body` must come from tonic's encoder, whose frames have whole messages, and end after a large one.
pub fn shrinking(body: Body) -> Body {
    Body::new(Shrinking { body, large: None, is_large_sent: true })
}

/// Where the content of the last message begins.
fn start_of_last(messages: &[u8]) -> usize {
    let (mut start, mut end) = (0, 0);
    while let Some(&[_, a, b, c, d]) = messages.get(end..end + HEADER_BYTES) {
        start = end + HEADER_BYTES;
        end = start + u32::from_be_bytes([a, b, c, d]) as usize;
    }
    start
}

impl HttpBody for Shrinking {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !std::mem::replace(&mut self.is_large_sent, true) {
            return Poll::Ready(self.large.clone().map(|large| Ok(Frame::data(large))));
        }
        let mut frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let data = frame.as_mut().and_then(|frame| frame.as_mut().ok()?.data_mut());
        self.large = None;
        if let Some(data) = data.filter(|data| data.len() > KEPT_BUFFER_BYTES) {
            self.large = Some(data.split_off(start_of_last(data)));
            self.is_large_sent = false;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.is_large_sent && self.body.is_end_stream()
    }
}
