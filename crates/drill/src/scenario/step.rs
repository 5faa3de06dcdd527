//! The result of a step, and its comparison with the drill file's expectation.

use std::time::Duration;

use super::file::{Carry, Step};
use super::words;
use proto::ErrorReason;
use toolkit::exit::Failure;
use toolkit::render::refusal::{self, RequestKind};

/// The pause between two checks while a step waits for a node.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Error reasons that clear once every node has caught up with the clock and the timetable.
pub const SETTLING_REASONS: [ErrorReason; 11] = [
    ErrorReason::SessionClosed,
    ErrorReason::CentreNotServing,
    ErrorReason::CentreChanging,
    ErrorReason::NoLeader,
    ErrorReason::LineChanged,
    ErrorReason::ClockOff,
    ErrorReason::ClockJump,
    ErrorReason::EarlierSessionOpen,
    ErrorReason::OutsideSession,
    // The branch's audit records are still being copied between the centres.
    ErrorReason::NoEvidence,
    // A response that held a secret was lost, so the person starts again.
    ErrorReason::AlreadyDone,
];

/// Why a step did not complete.
pub enum StepError {
    /// A call failed. The drill file may expect this.
    Rejected(client::Error),
    /// A check failed, or the step could not be run.
    Failed(Failure),
}

impl StepError {
    /// Whether the step may succeed once the cluster has caught up.
    #[must_use]
    pub fn is_settling(&self) -> bool {
        matches!(self, Self::Rejected(error)
            if SETTLING_REASONS.iter().any(|reason| error.is(*reason)))
    }
}

impl From<client::Error> for StepError {
    fn from(error: client::Error) -> Self {
        Self::Rejected(error)
    }
}

impl From<tonic::Status> for StepError {
    fn from(status: tonic::Status) -> Self {
        Self::Rejected(status.into())
    }
}

impl From<Failure> for StepError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<StepError> for Failure {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Rejected(error) => refusal::failure(error.status(), RequestKind::Read),
            StepError::Failed(failure) => failure,
        }
    }
}

/// The output of a completed step.
pub(super) struct StepOutput {
    text: String,
    /// Whether the step's change survives the rollover, if the response reported that.
    pub(super) carry: Option<Carry>,
}

impl StepOutput {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            carry: None,
        }
    }

    /// The output of a change, from its response's `notice` and `carry_forward` fields.
    pub(super) fn change(text: String, carry_forward: i32) -> Self {
        Self {
            text,
            carry: words::carry(carry_forward),
        }
    }
}

pub(super) type StepResult = Result<StepOutput, StepError>;

/// Compares a result with the step's expectation. Returns the text for the report either way.
pub(super) fn verify(step: &Step, result: &StepResult) -> Result<String, String> {
    let wanted = step.says.as_deref().unwrap_or_default();
    match (result, &step.refused) {
        (Ok(output), None) if step.carry.is_some() && output.carry != step.carry => Err(format!(
            "expected the change to be {}, but it is {}",
            describe(step.carry),
            describe(output.carry)
        )),
        (Ok(output), None) if output.text.contains(wanted) => Ok(output.text.clone()),
        (Ok(output), None) => Err(format!(
            "expected \"{wanted}\" in the response: {}",
            output.text
        )),
        (Ok(output), Some(reason)) => Err(format!(
            "expected {reason}, but the step succeeded: {}",
            output.text
        )),
        (Err(StepError::Rejected(error)), expected) => {
            let text = refusal::failure(error.status(), RequestKind::Read).what;
            let code = format!("{:?}", error.code());
            let reason = error.reason().unwrap_or(&code);
            if expected.as_deref() == Some(reason) && text.contains(wanted) {
                Ok(format!("rejected as expected: {text}"))
            } else {
                let expected = expected.as_deref().unwrap_or("success");
                Err(format!(
                    "rejected with {reason}: {text} (expected {expected})"
                ))
            }
        }
        (Err(StepError::Failed(failure)), _) => Err(failure.what.clone()),
    }
}

fn describe(carry: Option<Carry>) -> &'static str {
    match carry {
        Some(Carry::Carried) => "carried forward",
        Some(Carry::Discarded) => "discarded at rollover",
        None => "not marked as carried or discarded",
    }
}
