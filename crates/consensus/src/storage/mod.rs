//! Storage layer: the data folder, the Raft log store, state images and audit trails.
//! 
//! Nothing here uses the network.

pub mod files;
pub mod frame;
pub mod layout;
pub mod identity;
pub mod image;
pub mod genesis;
pub mod base;
pub mod snapshot;
pub mod export;
pub mod store;
pub mod audit;
pub mod raft;
#[cfg(test)]
pub(crate) mod sample;
