//! Listeners, TLS identity, and the layers that every call passes before its handler.

pub(crate) mod caller_certificates;
pub(crate) mod client_address;
pub mod gate;
pub mod grpc_web;
pub mod identity;
pub mod listener;
pub mod method_table;
pub mod plain_http;
