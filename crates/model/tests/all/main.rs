//! The protocol in all its states within bounds: what must hold does, and each planted fault is seen.
#![allow(clippy::panic, reason = "a test may fail loudly")]

mod promotion;
mod session;
mod switchover;
mod unplanned;
mod world;
