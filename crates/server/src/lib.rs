//! The gRPC edge: who calls, what a person typed, and what the line answered.
//!
//! Everything slow, secret or random is settled here, before a command is proposed: passwords are
//! verdicts, codes are sealed, tokens are hashed. What is deliberately absent: any rule about
//! accounts and sessions. Those are `domain`'s, and this crate only asks.

pub mod admission;
mod card_listener;
pub mod config;
pub mod convert;
pub mod edge;
pub mod failover;
pub mod health;
pub mod mail;
pub mod node;
pub mod rpc;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod tasks;
pub mod transport;

pub use config::Config;
pub use node::{Error, Node, peer_name};
