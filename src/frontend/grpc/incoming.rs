//! The body of a call, for tonic. Each message counts for its client from its first byte (`src/frontend/admission.rs`).

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Frame, SizeHint};
use smallvec::SmallVec;
use tonic::Status;

use super::convert;
use super::direct::HEAD_BYTES;
use crate::frontend::admission::{AdmittedCall, ClientBytes, overloaded};
use crate::types::error::Invalid;
use crate::types::limits::VALUE_BYTES_MAX;

/// When the bytes of arriving messages are counted, one message counts with at most this many. Longer
/// messages are refused when they are read.
const MESSAGE_COUNTED: usize = 2 * VALUE_BYTES_MAX;

/// The first pieces (HTTP/2 data frames) of the body of a call. They were read to see whether it is a direct call.
pub type ReadAhead = SmallVec<[Bytes; 2]>;

/// The body of a call, as it arrives from the client.
pub struct Incoming {
    stream: RecvStream,
    /// What was already read from `stream`, and was not passed on yet.
    read_ahead: ReadAhead,
    entered: Arc<AdmittedCall>,
    frames: Frames,
    /// Whether the method takes more than one message. If not, tonic would run the first one and silently drop the others.
    takes_many: bool,
    /// Holds the count of the bytes of the message that is arriving.
    arriving: Option<ClientBytes>,
    /// Set to true when the whole body of the call has arrived.
    is_here: Arc<AtomicBool>,
}

/// Finds where the messages of a call begin and end.
#[derive(Debug, Default)]
struct Frames {
    head: [u8; HEAD_BYTES],
    /// How many bytes of the current head have arrived.
    have: usize,
    /// How many bytes of the current message have not arrived yet.
    left: usize,
    /// How many heads have arrived.
    messages: u64,
}

impl Frames {
    /// Reads the next bytes of the call. If a message begins in these bytes and does not end in them, returns
    /// the length of that message.
    fn read(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut begun = None;
        loop {
            let rest = data.len().min(self.left);
            (self.left, data) = (self.left - rest, &data[rest..]);
            if self.left > 0 {
                return begun;
            }
            begun = None;
            if data.is_empty() {
                return None;
            }
            let more = data.len().min(HEAD_BYTES - self.have);
            self.head[self.have..self.have + more].copy_from_slice(&data[..more]);
            (self.have, data) = (self.have + more, &data[more..]);
            if self.have == HEAD_BYTES {
                let [_, length @ ..] = self.head;
                self.left = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
                (self.have, begun) = (0, Some(self.left));
                self.messages += 1;
            }
        }
    }
}

impl Incoming {
    /// `is_here` is set when the whole body has arrived.
    pub fn new(
        stream: RecvStream,
        read_ahead: ReadAhead,
        takes_many: bool,
        entered: Arc<AdmittedCall>,
        is_here: Arc<AtomicBool>,
    ) -> Incoming {
        Incoming {
            stream,
            read_ahead,
            entered,
            frames: Frames::default(),
            takes_many,
            arriving: None,
            is_here,
        }
    }

    /// Counts the bytes of the message that is arriving, if there is one.
    fn count(&mut self, data: &[u8]) -> Result<(), Status> {
        let begun = self.frames.read(data);
        if self.frames.messages > 1 && !self.takes_many {
            let invalid =
                Invalid::new("message", "the call has more than one, but its method takes exactly one");
            return Err(convert::status(&invalid.into()));
        }
        if begun.is_some() || self.frames.left == 0 {
            self.arriving = None;
        }
        // If the message is longer than the limit, its handler refuses it.
        if let Some(length) = begun.map(|length| length.min(MESSAGE_COUNTED)) {
            self.arriving = Some(self.entered.arrive(length).ok_or_else(|| convert::status(&overloaded()))?);
        }
        Ok(())
    }
}

impl http_body::Body for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let broken = |error: h2::Error| Status::from_error(error.into());
        let this = &mut *self;
        let data = match this.read_ahead.is_empty() {
            true => ready!(this.stream.poll_data(cx)),
            false => Some(Ok(this.read_ahead.remove(0))),
        };
        if let Some(data) = data {
            let data = data.map_err(broken)?;
            this.count(&data)?;
            // The data has been read, so the client may send the same number of bytes again.
            this.stream.flow_control().release_capacity(data.len()).map_err(broken)?;
            this.is_here.store(this.stream.is_end_stream(), Ordering::Relaxed);
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let trailers = ready!(this.stream.poll_trailers(cx)).map_err(broken)?;
        this.is_here.store(true, Ordering::Relaxed);
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.read_ahead.is_empty() && self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_told_apart_however_they_are_cut() {
        let message = |length: u32| [&[0][..], &length.to_be_bytes(), &vec![7; length as usize]].concat();
        let all = [message(3), message(0), message(300), message(1)].concat();
        for cut in [1, 2, 5, 7, 100, 1_000] {
            let mut frames = Frames::default();
            let mut begun: Vec<usize> = all.chunks(cut).filter_map(|data| frames.read(data)).collect();
            begun.dedup();
            assert_eq!((frames.left, frames.have), (0, 0), "cut by {cut}");
            assert!(cut > 300 || begun.contains(&300), "cut by {cut}: {begun:?}");
        }
    }
}
