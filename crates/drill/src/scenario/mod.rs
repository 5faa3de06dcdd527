//! Runs drill files against a cluster and writes evidence reports.
//!
//! A drill file lists timed steps and their expected results. The runner acts as a registered front
//! end, back end and operator, and uses only the gRPC API. It reads mail from the nodes' outbox
//! folders.

mod builtin;
mod clock;
mod connections;
mod context;
pub mod file;
mod journal;
mod operators;
mod people;
mod proofs;
mod records;
mod runner;
mod step;
mod words;

pub use builtin::BuiltinDrill;
pub use clock::Clock;
pub use connections::{Connections, at, pool, seen};
pub use context::Setting;
pub use file::Drill;
pub use operators::import_rows;
pub use people::read_challenge;
pub use proofs::Replayed;
pub use records::{find_session, sessions};
pub use runner::{failure, play};
pub use step::{SETTLING_REASONS, StepError};
