//! Storage layer: the data folder, the Raft log store, state files such as snapshots, and audit
//! trails.
//!
//! Nothing here uses the network.

pub mod audit;
pub mod base;
pub mod export;
pub mod files;
pub mod frame;
pub mod full;
pub mod genesis;
pub mod identity;
pub mod image;
pub mod layout;
pub mod raft;
#[cfg(test)]
pub(crate) mod sample;
pub mod snapshot;
pub mod store;

/// The epoch of a newly bootstrapped cluster.
pub const FIRST_EPOCH: u64 = 1;
