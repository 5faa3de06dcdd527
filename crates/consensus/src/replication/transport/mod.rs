//! Peer transport: the node directory, gRPC channels and message conversion.

pub(crate) mod heartbeat;
mod key_filter;
pub(crate) mod messages;
pub(crate) mod network;
pub mod peers;
pub(crate) mod piggyback;
pub(crate) mod transfer;
pub mod versions;
pub mod wire;
