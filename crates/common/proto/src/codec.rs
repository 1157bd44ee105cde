//! An unbuffered codec that saves memory on long-lived, mostly idle streams, and a copy of large messages.

use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder};

/// A codec that allocates only as much as the current message needs. The default codec keeps 8 KiB in each direction
/// while its stream is open, and a handshake stream stays open for the client's lifetime.
pub(crate) struct UnbufferedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for UnbufferedCodec<T, U> {
    fn default() -> Self {
        UnbufferedCodec(PhantomData)
    }
}

impl<T, U> Codec for UnbufferedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ExactEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> ExactEncoder<T> {
        ExactEncoder(PhantomData)
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(0, 0))
    }
}

/// Reserves the whole message at once. A buffer that grows field by field moves a large field when the next one follows.
pub(crate) struct ExactEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for ExactEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.reserve(message.encoded_len());
        message.encode(out).expect("the buffer has space for the message");
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(0, 0)
    }
}
