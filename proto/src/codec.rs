//! Encodes and decodes the messages of clients.
//!
//! tonic's own codec allocates two buffers of 8 KiB for each call, on both sides. Most puts and gets have a few hundred bytes,
//! so the buffers here begin small. They grow when a message needs more.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The size with which a buffer begins, in bytes.
const BUFFER_BYTES: usize = 512;
/// The messages of a stream are collected up to this many bytes before they are sent, as in tonic's own codec.
const COLLECTED_BYTES: usize = 32 << 10;

/// The codec for a call that sends `T` and receives `U`.
pub struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> SmallBuffers<T, U> {
        SmallBuffers(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, COLLECTED_BYTES))
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, COLLECTED_BYTES))
    }
}
