//! Waits, ports and the manual's rule links, for the test harnesses. It depends on no other crate
//! of the workspace, so the tests of any crate can use it.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test may fail loudly"
)]

pub mod ports;
pub mod rule_links;
pub mod wait;
