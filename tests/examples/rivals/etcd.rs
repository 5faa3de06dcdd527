//! A workload of etcd puts, with the few messages of its version 3 API that it needs.

use std::sync::atomic::{AtomicU64, Ordering};

use domain::Digest;
use tidemark::bench::Workload;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// The number of keys that are overwritten in turn. Each represents one account.
const KEYS: u64 = 10_000;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// The response's fields are ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

pub(crate) struct Put {
    channels: Vec<Channel>,
    bytes: usize,
    puts: AtomicU64,
}

impl Put {
    pub(crate) fn new(channels: Vec<Channel>, bytes: usize) -> Self {
        Self {
            channels,
            bytes,
            puts: AtomicU64::new(0),
        }
    }

    async fn put(&self, client: usize) -> Result<(), Status> {
        let number = self.puts.fetch_add(1, Ordering::Relaxed);
        let hash = Digest::of("put", &[&number.to_le_bytes()]);
        let message = PutRequest {
            key: format!("account/{:06}", number % KEYS).into_bytes(),
            // A 32-byte hash, repeated to the requested size.
            value: hash.0.iter().copied().cycle().take(self.bytes).collect(),
        };
        let channel = self.channels[client % self.channels.len()].clone();
        let mut grpc = Grpc::new(channel);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = http::uri::PathAndQuery::from_static("/etcdserverpb.KV/Put");
        let codec = ProstCodec::<PutRequest, PutResponse>::default();
        grpc.unary(Request::new(message), path, codec).await?;
        Ok(())
    }
}

impl Workload for Put {
    async fn once(&self, client: usize) -> Result<(), String> {
        let put = self.put(client).await;
        put.map_err(|status| format!("{:?}", status.code()))
    }
}
