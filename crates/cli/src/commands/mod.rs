//! The commands, one module each, and the output helpers that they share.

pub mod access;
pub mod approval;
pub mod both_lines;
pub mod cluster;
pub mod directory;
pub(crate) mod interrupt;
pub mod sessions;
pub mod setup;
pub mod signing;
pub(crate) mod trail_files;

use self::signing::approved;
use crate::args::{Change, Confirm, accept_if_done};
use crate::exit::Failure;
use crate::render::Output;

/// Reports a dry run that a node has validated.
pub(crate) fn would(output: Output, act: &str) -> Result<(), Failure> {
    output.note("dry run: nothing was changed");
    let document = serde_json::json!({ "dry_run": true, "act": act });
    output.data(&document, || format!("would {act}"))
}

/// Turns "nothing to change" into success with `--ok-if-done`.
pub(crate) fn already(
    change: &Change,
    done: Result<(), Failure>,
    output: Output,
) -> Result<(), Failure> {
    accept_if_done(change.ok_if_done, done, output)
}

/// Requires the target's id as confirmation, from `--confirm` or from a prompt at a terminal.
pub(crate) fn confirmed(
    confirm: &Confirm,
    id: &str,
    question: &str,
    output: Output,
) -> Result<(), Failure> {
    let given = confirm
        .confirm
        .clone()
        .or_else(|| output.ask(&format!("{question} Type {id} to continue:")));
    match given {
        // The target may be printed as a resource name, such as `participants/ID`.
        Some(given) if given == id || given.ends_with(&format!("/{id}")) => Ok(()),
        Some(given) => Err(Failure::usage(format!(
            "\"{given}\" is not {id}; nothing was changed"
        ))),
        None => Err(
            Failure::usage("this command needs confirmation; nothing was changed")
                .next(format!("add --confirm {id}")),
        ),
    }
}
