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

pub use boxed::boxed;
pub use cluster::node::Node;
pub use replication::line::Line;
pub use replication::line::proposal::Proposal;
