//! Integration tests of the `tidemark` binary. They form one test binary, with a module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod administration;
mod audit;
mod cluster;
mod command_line;
mod compat;
mod dev;
mod drill_runs;
mod exit;
mod failover;
mod findings;
mod grpc_clients;
mod key_management;
mod operations;
mod portal;
