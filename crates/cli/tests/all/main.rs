//! Integration tests of the `tidemark` binary. They form one test binary, with a module per topic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

mod access_commands;
mod account_commands;
mod addresses;
mod annex;
mod application_commands;
mod audit;
mod backup;
mod centres;
mod certificates;
mod cluster;
mod compat;
mod custody;
mod demo;
mod drills;
mod dry_runs;
mod emergency;
mod evidence;
mod exit;
mod fence;
mod getting_started;
mod grpc_clients;
mod hung_nodes;
mod import;
mod keys;
mod killed;
mod live_drills;
mod long_lists;
mod loss;
mod migration;
mod nodes;
mod participant;
mod people;
mod portal;
mod power_cuts;
mod processes;
mod promotion;
mod protection;
mod reference;
mod refusals;
mod rollback;
mod rolling_restart;
mod service;
mod sizes;
mod status_and_doctor;
mod streams;
mod time_zone;
mod true_status;
mod unix;
mod unwrapping;
mod witness;
mod witness_process;
