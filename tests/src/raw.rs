//! Sends raw bytes to an RPC, so that a test can send malformed messages.

use bytes::{Buf, BufMut, Bytes};
use client::Endpoint;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Request, Status};

/// A codec that passes bytes through unchanged.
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

/// Sends raw bytes to an RPC, without reading the response body.
///
/// # Errors
/// If the request is rejected before the response begins.
///
/// # Panics
/// If the connection is closed.
pub async fn send(endpoint: &Endpoint, path: &str, bytes: Vec<u8>) -> Result<(), Status> {
    send_request(endpoint, path, Request::new(bytes)).await
}

/// Like `send`, but reads the whole response.
///
/// # Errors
/// If the request is rejected, or the response stream ends with an error.
///
/// # Panics
/// If the connection is closed.
pub async fn send_whole(channel: &Channel, path: &str, bytes: Vec<u8>) -> Result<(), Status> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path: PathAndQuery = path.parse().unwrap();
    let request = Request::new(bytes);
    let response = grpc.server_streaming(request, path, RawCodec).await?;
    let mut parts = response.into_inner();
    while parts.message().await?.is_some() {}
    Ok(())
}

/// Like `send`, for a request with metadata such as a token.
///
/// # Errors
/// If the request is rejected.
///
/// # Panics
/// If the connection is closed.
pub async fn send_request(
    endpoint: &Endpoint,
    path: &str,
    request: Request<Vec<u8>>,
) -> Result<(), Status> {
    let mut grpc = Grpc::new(endpoint.channel.clone());
    grpc.ready().await.unwrap();
    let path: PathAndQuery = path.parse().unwrap();
    grpc.server_streaming(request, path, RawCodec)
        .await
        .map(drop)
}
