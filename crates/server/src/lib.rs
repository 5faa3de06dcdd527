//! The gRPC edge: who calls, what a person typed, and what the line answered.
//!
//! Everything slow, secret or random is settled here, before a command is proposed: passwords are
//! verdicts, codes are sealed, tokens are hashed. What is deliberately absent: any rule about
//! accounts and sessions. Those are `domain`'s, and this crate only asks.

mod allowance;
pub mod approvals;
pub mod authenticator;
mod card;
pub mod checkpoints;
mod client_address;
pub mod config;
pub mod deployment;
pub mod edge;
pub mod factor;
mod facts;
pub mod gate;
pub mod hashing;
pub mod health;
pub mod identity;
pub mod import;
pub mod input_file;
mod keys;
pub mod listener;
mod look;
pub mod mail;
pub mod node;
mod promotion;
pub mod reads;
pub mod reloadable;
pub mod request;
pub mod rpc;
mod shown;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod status;
pub mod table;
mod unheard;
pub mod web;
pub mod wire;

pub use config::Config;
pub use node::{Error, Node, peer_name};
