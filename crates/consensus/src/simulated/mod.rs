//! A node's simulated environment: one thread, seeded randomness, and in-memory disks that lose
//! unsynced data. Built only with the feature `simulation` (docs/develop/testing.md).
//!
//! turmoil simulates the network and time. The `simulation` crate schedules the faults.

pub mod dice;
pub mod files;

mod runtime;

pub use runtime::Runtime;
