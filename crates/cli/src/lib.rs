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

pub use toolkit::{args, exit, logging, operator, poll, profile, render, stream, value};

use std::pin::Pin;

use exit::{Exit, Failure};
use parser::Tidemark;
use render::{Output, document, stdout};

/// Runs the parsed command and reports its result.
///
/// The future is boxed, so that its code is generated in this crate and not in each caller's.
pub fn run(flags: Tidemark) -> Pin<Box<dyn Future<Output = Exit>>> {
    Box::pin(run_and_report(flags))
}

async fn run_and_report(flags: Tidemark) -> Exit {
    let output = Output::new(flags.output);
    let is_watch = flags.command.is_watch();
    let result = match flags.inputs.check() {
        Ok(()) => tokio::select! {
            result = flags.command.run(output) => result,
            () = stdout::closed(), if is_watch => Ok(()),
        },
        Err(wrong_kind) => Err(wrong_kind),
    };
    let failed = report(result, output);
    document::finish(failed.as_ref());
    let exit = failed.map_or(Exit::Done, |failure| failure.exit);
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

/// Prints the result to stderr. Returns the cause of any exit code but 0.
fn report(result: Result<(), Failure>, output: Output) -> Option<Failure> {
    // A command that fails may have made some of its changes.
    if let Some(warning) = operator::protection::take_warning() {
        output.note(&warning);
    }
    let secondary_only = operator::protection::secondary_only();
    if secondary_only.is_some() {
        output.note(operator::protection::SECONDARY_ONLY_WARNING);
    }
    match result {
        Ok(()) if secondary_only == Some(true) => {
            let failure = Failure::new(Exit::Loss, "only the secondary has this removal");
            Some(
                failure
                    .with_reason("DONE_UNPROTECTED")
                    .next("tidemark status"),
            )
        }
        Ok(()) if operator::was_degraded() => {
            let text = operator::protection::degraded_result(output.json());
            output.note(&text);
            let what = text.lines().next().unwrap_or(&text);
            let failure = Failure::new(Exit::Loss, what).with_reason("DONE_UNPROTECTED");
            Some(failure.next("tidemark status"))
        }
        Ok(()) => {
            if operator::was_unconfirmed() {
                output.note(operator::UNCONFIRMED_WARNING);
            }
            None
        }
        Err(failure) => {
            output.failure(&failure);
            Some(failure)
        }
    }
}
