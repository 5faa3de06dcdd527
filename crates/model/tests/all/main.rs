//! Model-checks the protocol: every invariant holds, and every planted fault is detected.
#![allow(clippy::panic, reason = "a test may fail loudly")]

mod drills;
mod leased;
mod node_changes;
mod promotion;
mod session;
mod switchover;
mod unplanned;
mod witness;
mod world;
