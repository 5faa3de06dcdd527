//! The generated gRPC types, with one module per package (`proto::auth::v1`).
//!
//! The sources are in `/proto`. Only the codec, the headers and the health rules are hand-written.

mod codec;
pub mod header;
pub mod health;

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

/// `Debug` for messages that hold a secret. It prints only the message's name (R52).
mod kept {
    use crate::*;

    include!(concat!(env!("OUT_DIR"), "/kept.rs"));
}

/// The compiled descriptors of every package, with our method options, for
/// reflection and for the table of lines.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
