//! Listeners, TLS identity, and the layers that every call passes before its handler.

pub(crate) mod caller_certificates;
mod caller_contacts;
pub mod dev_hooks;
pub mod gate;
pub mod grpc_web;
pub mod listener;
pub mod method_table;
pub mod plain_http;
#[cfg(debug_assertions)]
mod reason_record;
pub(crate) mod refused_watch;
pub mod rpc_metrics;
mod script_rights;
