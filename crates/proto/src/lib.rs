//! The generated gRPC types, with one module per package (`proto::auth::v1`).
//!
//! The sources are in `/proto`. Each request implements [`Rpc`], which gives its options.

pub mod call;
pub mod codec;
pub mod header;
pub mod health;
mod method;
mod reason;
mod table;

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::wildcard_enum_match_arm,
    clippy::large_futures,
    reason = "generated from /proto, where the documentation is"
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/modules.rs"));
}

pub use generated::tidemark::*;
pub use method::{ApprovedRpc, Method, Rpc, Target, Wire};
pub use reason::{ErrorReason, RequestField};
pub use table::METHODS;

/// `Debug` for messages that hold a secret. It prints only the message's name (R52).
mod redacted {

    include!(concat!(env!("OUT_DIR"), "/redacted.rs"));
}

/// The compiled descriptors of every package, with our method options, for
/// reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The import path and the text of every `.proto` file, including those of error details, and of
/// the gRPC service config.
pub const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));
