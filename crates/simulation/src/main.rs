//! Deterministic simulation of six nodes in two centres, and a witness. Run it with `scripts/sim`.
//!
//! The real `server`, `consensus` and `domain` code runs on one thread. turmoil provides network
//! and time, and `consensus::simulated` the disks. One seed determines the whole trace.
//!
//! Not simulated: TLS, and the server's tasks other than serving requests and automatic promotion
//! (README.md).

#![allow(
    clippy::print_stdout,
    reason = "the run's result is this binary's output"
)]

mod chaos;
mod checks;
mod client;
mod edge;
mod founding;
mod host;
mod matrix;
mod operator;
mod people;
mod planted;
mod run;
mod summary;
mod world;

/// A run makes many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    run::main()
}
