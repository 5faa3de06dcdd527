//! Messages as bytes, so that a test can send what no client of ours would.

use bytes::{Buf, BufMut, Bytes};
use client::Endpoint;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Sends and takes bytes as they are.
#[derive(Debug, Clone, Copy, Default)]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// Sends bytes as they are to an rpc; a refusal comes before anything else of the answer.
///
/// # Errors
/// The refusal.
///
/// # Panics
/// If the connection is gone.
pub async fn send(door: &Endpoint, path: &str, bytes: Vec<u8>) -> Result<(), Status> {
    send_request(door, path, Request::new(bytes)).await
}

/// As `send`, to the end of the answer: refusals that come after its beginning are told too.
///
/// # Errors
/// The refusal.
///
/// # Panics
/// If the connection is gone.
pub async fn send_whole(channel: &Channel, path: &str, bytes: Vec<u8>) -> Result<(), Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path: PathAndQuery = path.parse().unwrap();
    let request = Request::new(bytes);
    let answer = grpc.server_streaming(request, path, RawCodec).await?;
    let mut parts = answer.into_inner();
    while parts.message().await?.is_some() {}
    Ok(())
}

/// The same with what goes beside the message, such as a token.
///
/// # Errors
/// The refusal.
///
/// # Panics
/// If the connection is gone.
pub async fn send_request(
    door: &Endpoint,
    path: &str,
    request: Request<Vec<u8>>,
) -> Result<(), Status> {
    let mut grpc = Grpc::new(door.channel.clone());
    grpc.ready().await.unwrap();
    let path: PathAndQuery = path.parse().unwrap();
    grpc.server_streaming(request, path, RawCodec)
        .await
        .map(drop)
}
