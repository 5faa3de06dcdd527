//! The cluster test harness: complete nodes in this process, with real sockets and disks. By
//! default there are six, with a simulated clock and cheap password hashing. The helpers use the
//! gRPC API, except to read a node's status, such as whether it leads.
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
pub mod proxy;
pub mod raw;
pub mod record;
pub mod recorder;
pub mod relay;
pub mod search;

pub use cast::Person;
pub use cluster::Cluster;
pub use login::By;
pub use operator::{backup, import, keys, migration, participant, policy, session, shadow};
pub use people::{administration, giving, lock, login, mail, review, setup, token};
pub use recorder::Recorder;
pub use token::Token;
