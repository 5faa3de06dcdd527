//! Runs drill files against a cluster and writes evidence reports.
//!
//! A drill file lists timed steps and their expected results. The runner acts as a registered front
//! end, back end and operator, and uses only the gRPC API. It reads mail from the nodes' outbox
//! folders.

mod builtin;
pub(crate) mod clock;
mod connections;
mod context;
pub(crate) mod evidence;
pub mod file;
mod journal;
mod operators;
mod people;
mod proofs;
pub mod report;
mod runner;
mod step;
pub(crate) mod words;

pub(crate) use builtin::BuiltinDrill;
pub use clock::Clock;
pub use connections::{Connections, at, pool, seen};
pub use context::Setting;
pub use file::Drill;
pub(crate) use operators::import_rows;
pub use people::read_challenge;
pub use proofs::{Replayed, live};
pub use report::Report;
pub use runner::{failure, play};
pub use step::SETTLING_REASONS;
