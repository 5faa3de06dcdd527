//! Runs a drill on a production cluster.

pub mod canary;
pub mod prober;
