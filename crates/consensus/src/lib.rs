//! Lines: agree on envelopes, keep them on disk, fork, close, roll over.
//!
//! A `Line` is a Raft group, its storage and its state. What is deliberately absent: any rule about
//! accounts (that is `domain::apply`), and any credential.

pub mod audit;
pub mod base;
mod blocking;
mod boundary;
mod branch;
mod canary;
pub mod clock;
pub mod clockwatch;
mod digests;
pub mod dropped;
mod duties;
pub mod export;
pub mod facts;
mod fetch;
pub mod files;
pub mod follow;
mod forward;
pub mod frame;
pub mod genesis;
pub mod identity;
pub mod image;
mod join;
pub mod line;
pub mod machine;
pub mod mailed;
pub mod members;
mod network;
pub mod node;
mod pace;
pub mod peers;
pub mod place;
pub mod promotion;
pub mod propose;
mod protection;
pub mod raft;
mod read;
pub mod rollback;
mod seen;
pub mod service;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod snapshot;
pub mod standing;
mod status;
pub mod store;
mod switchover;
pub mod tasks;
mod trails;
mod transfer;
pub mod unplanned;
pub mod versions;
pub mod wire;

/// Makes an `async fn` return a boxed future.
///
/// The compiler generates a future's code in every crate that awaits it, along with everything that
/// the future awaits or spawns. Unboxed, the public functions of this crate would put a copy of
/// openraft into each dependent crate. A boxed future is compiled once, where it is defined.
pub use async_recursion::async_recursion as boxed;
pub use line::Line;
pub use node::Node;
pub use propose::Proposal;
#[cfg(test)]
mod sample;
