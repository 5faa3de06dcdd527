//! The `tidemark` command: creates clusters, runs nodes, and operates them over gRPC.
//!
//! All rules about accounts and sessions are enforced by the nodes. Data goes to stdout, progress
//! and errors go to stderr, and the exit codes are a stable interface.

#![allow(
    missing_docs,
    reason = "clap prints the doc comment of a flattened field as help"
)]

pub mod bench;
pub mod bootstrap;
pub mod commands;
pub mod parser;

pub use toolkit::{args, exit, import, logging, operator, poll, profile, render, stream, value};

use exit::{Exit, Failure};
use parser::Tidemark;
use render::{Output, stdout};

/// Runs the parsed command and reports its result.
#[consensus::boxed(?Send)]
pub async fn run(flags: Tidemark) -> Exit {
    let output = Output::new(flags.output);
    let is_watch = flags.command.is_watch();
    let result = tokio::select! {
        result = flags.command.run(output) => result,
        () = stdout::closed(), if is_watch => Ok(()),
    };
    let exit = report(result, output);
    let Some(failure) = stdout::failure() else {
        return exit;
    };
    output.failure(&failure);
    // The command's own failure is the more important one.
    if exit == Exit::Done {
        failure.exit
    } else {
        exit
    }
}

fn report(result: Result<(), Failure>, output: Output) -> Exit {
    // A command that fails may have made some of its changes.
    if let Some(warning) = operator::protection::take_warning() {
        output.note(&warning);
    }
    match result {
        Ok(()) if operator::was_degraded() => {
            output.note(operator::protection::degraded_result());
            Exit::Loss
        }
        Ok(()) => {
            if operator::was_unconfirmed() {
                output.note(operator::UNCONFIRMED_WARNING);
            }
            Exit::Done
        }
        Err(failure) => {
            output.failure(&failure);
            failure.exit
        }
    }
}
