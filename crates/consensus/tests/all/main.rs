//! Integration tests of lines under faults: one test binary, with one module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod crash;
mod failover;
mod harness;
mod membership;
mod replication;
mod sessions;
