//! The codec of the generated clients: prost's, with small first buffers.
//!
//! tonic allocates two buffers of 8 KiB for each call. That is beyond the allocator's per-thread
//! cache, and a small value that the caller keeps would keep its whole buffer alive.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// A longer message makes its buffer grow.
const BUFFER_BYTES: usize = 512;
/// A stream's messages are sent once they add up to this. Source: tonic's default.
const BATCH_BYTES: usize = 32 << 10;

#[derive(Default)]
pub(crate) struct ClientCodec<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> Codec for ClientCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, BATCH_BYTES))
    }
}
