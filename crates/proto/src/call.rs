//! The call path that all generated clients share.

use prost::bytes::Bytes;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::{Stream, StreamExt as _};
use tonic::{IntoStreamingRequest, Request, Response, Status, Streaming};

use crate::codec::{Decoded, Encoded};
pub use crate::method::{Connection, Pending};
use crate::method::{Method, Rpc, Wire};

async fn ready(connection: &mut Connection, method: &Method) -> Result<PathAndQuery, Status> {
    match connection.ready().await {
        Ok(()) => Ok(PathAndQuery::from_static(method.path)),
        Err(error) => Err(Status::unknown(format!("Service was not ready: {error}"))),
    }
}

fn encode<M: Wire>(request: Request<M>) -> Request<Vec<u8>> {
    request.map(|message| message.to_wire())
}

fn decode<T: Wire>(pending: Pending<Bytes>) -> Pending<T> {
    Box::pin(async move {
        let (metadata, bytes, extensions) = pending.await?.into_parts();
        match T::from_wire(bytes) {
            Ok(message) => Ok(Response::from_parts(metadata, message, extensions)),
            Err(status) => Err(status),
        }
    })
}

#[inline(never)]
fn exchange(
    mut connection: Connection,
    method: &'static Method,
    request: Request<Vec<u8>>,
) -> Pending<Bytes> {
    Box::pin(async move {
        let path = ready(&mut connection, method).await?;
        connection.unary(request, path, Encoded).await
    })
}

pub(crate) fn unary<M: Rpc>(connection: Connection, request: Request<M>) -> Pending<M::Item> {
    decode(exchange(connection, M::METHOD, encode(request)))
}

pub(crate) fn download<M: Rpc>(
    mut connection: Connection,
    request: Request<M>,
) -> Pending<Streaming<M::Item>> {
    Box::pin(async move {
        let path = ready(&mut connection, M::METHOD).await?;
        connection
            .server_streaming(encode(request), path, Decoded::default())
            .await
    })
}

pub(crate) fn upload<M: Rpc>(
    mut connection: Connection,
    request: impl IntoStreamingRequest<Message = M>,
) -> Pending<M::Item> {
    let request = request.into_streaming_request();
    let request = request.map(encode_all);
    decode(Box::pin(async move {
        let path = ready(&mut connection, M::METHOD).await?;
        connection.client_streaming(request, path, Encoded).await
    }))
}

fn encode_all<M: Wire>(
    messages: impl Stream<Item = M> + Send + 'static,
) -> impl Stream<Item = Vec<u8>> + Send + 'static {
    messages.map(|message| message.to_wire())
}

/// Defines a client's type. The build script adds one method for each RPC.
macro_rules! client {
    ($name:ident) => {
        #[derive(Debug, Clone)]
        pub struct $name($crate::call::Connection);

        impl $name {
            pub fn new(channel: tonic::transport::Channel) -> Self {
                Self($crate::call::Connection::new(channel))
            }

            #[must_use]
            pub fn max_decoding_message_size(self, limit: usize) -> Self {
                Self(self.0.max_decoding_message_size(limit))
            }

            #[must_use]
            pub fn send_compressed(self, encoding: tonic::codec::CompressionEncoding) -> Self {
                Self(self.0.send_compressed(encoding))
            }
        }
    };
}
pub(crate) use client;
