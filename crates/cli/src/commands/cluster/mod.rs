//! Commands that monitor and operate a cluster.

pub mod backup;
pub mod bench;
pub mod centre;
pub mod clock;
pub mod config;
pub mod doctor;
pub(crate) mod format;
pub mod key;
pub mod node;
mod round_trip;
pub mod status;
pub mod witness;
