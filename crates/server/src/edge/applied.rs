//! Converts the outcome of a command to a handler's result.

use domain::apply::outcome;
use domain::{Answer, LogId, Outcome, UnixMs};

use crate::convert::status::Refusal;

/// The result of a committed command.
#[derive(Debug)]
pub struct AppliedCommand {
    /// The state machine's result. A failed attempt, such as a wrong password, also has a result.
    pub answer: Answer,
    /// The id of the command's log entry.
    pub at: LogId,
    /// The line's clock after that entry.
    pub clock: UnixMs,
}

/// Converts a command's outcome to a handler's result. Rejections become refusals.
pub(super) fn into_applied(outcome: Outcome) -> Result<AppliedCommand, Refusal> {
    let Outcome { at, clock, result } = outcome;
    match result {
        outcome::Result::FailedAttempt(Answer::Refused(rejection)) => {
            Err(Refusal::rejected(*rejection, clock))
        }
        outcome::Result::Done(answer) | outcome::Result::FailedAttempt(answer) => {
            Ok(AppliedCommand { answer, at, clock })
        }
        outcome::Result::Rejected(rejection) => Err(Refusal::Rejected { rejection, clock }),
    }
}

/// Builds the internal error for a result that the proposed command should never return.
#[must_use]
pub fn unexpected(answer: &Answer) -> Refusal {
    Refusal::Internal(format!(
        "the command returned an unexpected result: {answer:?}"
    ))
}

/// Converts an `Answer::CredentialsRejected` to its refusal, and any other result to an internal
/// error.
#[must_use]
pub fn rejected_or_unexpected(answer: &Answer) -> Refusal {
    if *answer == Answer::CredentialsRejected {
        return Refusal::CredentialsRejected;
    }
    unexpected(answer)
}
