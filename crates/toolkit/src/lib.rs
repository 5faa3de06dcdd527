//! The parts that operators' commands and drills share: the profile, connections to nodes, output
//! and exit codes.

#![allow(
    missing_docs,
    reason = "clap prints the doc comment of a flattened field as help"
)]

pub mod args;
pub mod exit;
pub mod logging;
pub mod operator;
pub mod poll;
pub mod profile;
pub mod public;
pub mod render;
pub mod stream;
pub mod value;
