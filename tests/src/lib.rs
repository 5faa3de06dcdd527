//! Clusters for tests: six whole nodes in this process, on real sockets and real disks, with a
//! simulated clock and cheap passwords, and the people who call them. Everything goes through the
//! gRPC API; nothing here reaches into a node but to ask who leads.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

pub mod audit;
pub mod calls;
pub mod cast;
pub mod cluster;
pub mod front_end;
mod operator;
mod people;
pub mod raw;
pub mod record;
pub mod recorder;
pub mod relay;
pub mod search;

pub use cast::Person;
pub use cluster::Cluster;
pub use login::By;
pub use operator::{backup, import, keys, migration, participant, policy, session};
pub use people::{administration, giving, lock, login, mail, review, setup, token};
pub use recorder::Recorder;
pub use token::Token;
