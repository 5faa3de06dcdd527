//! The protobuf codec of the generated clients and services.
//!
//! tonic's default codec allocates 8 KiB for each direction of every call. Most messages here are
//! a few hundred bytes, so this one starts smaller. The buffers still grow as needed.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

const INITIAL_BYTES: usize = 512;
/// A stream sends its buffered messages once they reach this size. It is tonic's default.
const FLUSH_BYTES: usize = 32 * 1024;

/// Encodes `Out` and decodes `In`.
#[derive(Debug)]
pub(crate) struct SmallBuffers<Out, In>(PhantomData<(Out, In)>);

impl<Out, In> Default for SmallBuffers<Out, In> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Out: Message + 'static, In: Message + Default + 'static> Codec for SmallBuffers<Out, In> {
    type Encode = Out;
    type Decode = In;
    type Encoder = ProstEncoder<Out>;
    type Decoder = ProstDecoder<In>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(INITIAL_BYTES, FLUSH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(INITIAL_BYTES, FLUSH_BYTES))
    }
}
