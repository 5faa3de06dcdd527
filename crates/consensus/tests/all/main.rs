//! Integration tests of lines under faults: one test binary, with one module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod backfill;
mod boundary;
mod branch;
mod cluster;
mod contest;
mod crash;
mod disaster;
mod harness;
mod joint;
mod left_behind;
mod mailed;
mod nodes;
mod promotion;
mod protection;
mod release;
mod restore;
mod resume;
mod rollback;
mod session;
mod shadow;
mod sizes;
mod switchover;
mod tls;
mod undecided;
mod unheard;
mod unplanned;
mod upgrade;
mod witness;
