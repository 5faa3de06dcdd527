//! HTTP requests and TLS trust for servers outside the cluster.

pub mod http;
pub mod proxy;
pub mod tls;
