//! Integration tests of the server's gRPC API: one test binary, with one module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod breached;
mod card;
mod card_identity;
mod card_listener;
mod clock_repair;
mod node;
mod password;
mod policy;
mod probes;
mod reload;
mod revocation;
mod revocation_fetch;
mod rollover;
mod session;
mod smtp;
mod supervision;
mod transport;
mod unconfirmed_reads;
mod web;
mod web_client;
mod world;
