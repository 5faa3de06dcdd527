//! Replication and storage of lines, with branches, rollover, failover and membership.
//!
//! A `Line` is a Raft group with its storage and its state. This crate has no rules about accounts
//! (see `domain::apply`), and handles no credentials.

pub mod cluster;
pub mod replication;
pub mod runtime;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod storage;

/// Makes an `async fn` return a boxed future.
///
/// The compiler generates a future's code in every crate that awaits it, along with everything that
/// the future awaits or spawns. Unboxed, the public functions of this crate would put a copy of
/// openraft into each dependent crate. A boxed future is compiled once, where it is defined.
pub use async_recursion::async_recursion as boxed;
pub use cluster::node::Node;
pub use replication::line::Line;
pub use replication::line::proposal::Proposal;
