//! Tests of whole clusters and of the source tree, in one test binary with a module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod accounts;
mod api;
mod applications;
mod authentication;
mod failover;
mod faults;
mod manual;
mod monitoring;
mod portal;
mod security;
mod server;
mod sessions;
mod tidy;
