//! The gRPC server of a node: listeners, request handlers and background tasks.
//!
//! Work that is slow, secret or random happens here, before a command enters the Raft log:
//! passwords are verified, codes are encrypted and tokens are hashed. The rules for accounts and
//! sessions are in `domain`. `docs/develop/contributing.md` gives the order in which the modules may import
//! each other.

pub mod admission;
mod card_listener;
pub mod config;
pub mod convert;
pub mod edge;
pub mod failover;
pub mod health;
pub mod identity;
pub mod mail;
pub mod node;
pub mod rpc;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod tasks;
pub mod transport;

pub use config::{Config, peer_name};
pub use node::{Error, Node};
