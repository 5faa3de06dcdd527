//! The retry rules: what a client does after a failed attempt.
//!
//! | Error | Action |
//! |---|---|
//! | Connection refused, or `UNAVAILABLE` with a reason | Nothing was applied. Try the next node. |
//! | `CENTRE_NOT_SERVING` | Nothing was applied. Try the centre named in the metadata. |
//! | `OUTCOME_UNKNOWN`, a timeout, a broken connection | Send the same message again, unless it carries a one-time code. |
//! | `LINE_CHANGED` | Stop. A new request id would carry a drill's change into production. |
//! | Anything else, including rate limits | Stop, and report it. |

use proto::ErrorReason;

use crate::error::Error;

/// The action to take after a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision<'a> {
    /// Return the error to the caller.
    Stop,
    /// Send the same message to the next node.
    NextNode,
    /// Send the same message to a node of this centre.
    Redirect(&'a str),
}

/// Applies the rules. With `at_most_once`, a message that may have been applied is not sent again.
pub(crate) fn decide(error: &Error, at_most_once: bool) -> Decision<'_> {
    if error.is(ErrorReason::CentreNotServing) {
        error
            .metadata("centre")
            .map_or(Decision::Stop, Decision::Redirect)
    } else if error.is_transient() && !(at_most_once && error.outcome_unknown()) {
        Decision::NextNode
    } else {
        Decision::Stop
    }
}
