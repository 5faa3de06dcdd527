//! Simulates six nodes in two centres, with the real code of `server`, `consensus` and `domain`, in
//! one thread: network and time are turmoil's, disks are `consensus::simulated`'s, and all chance
//! is from one seed. One seed gives one trace. Run it by `scripts/sim`.
//!
//! Deliberately absent: TLS, and what the edge does beside its callers' questions
//! (docs/testing.md).

#![allow(
    clippy::print_stdout,
    reason = "what a run found is this program's output"
)]

mod chaos;
mod checks;
mod client;
mod edge;
mod founding;
mod host;
mod operator;
mod people;
mod planted;
mod run;
mod summary;
mod world;

/// A run asks for small pieces of memory all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    run::main()
}
