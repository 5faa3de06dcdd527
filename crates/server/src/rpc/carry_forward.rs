//! Proposes a change, and reports whether rollover will keep or discard it.

use consensus::Line;
use domain::apply::request::Key;
use domain::{Answer, Carry, Command};

use crate::convert::status::Refusal;
use crate::edge::request::CallHead;
use crate::edge::{self, AppliedCommand, Edge, WriteMode};

/// Returns whether an applied change survives the rollover. Handlers need not notify the account's
/// holder, because applying the change has already queued that mail (S28).
pub(crate) fn carry(applied: &AppliedCommand) -> Result<Carry, Refusal> {
    let Answer::Changed { carry } = applied.answer else {
        return Err(edge::rejected_or_unexpected(&applied.answer));
    };
    Ok(carry)
}

/// Commits a change, or only validates it if `validate_only`. Returns whether the change survives
/// the rollover.
pub(crate) async fn propose(
    edge: &Edge,
    call: &CallHead,
    line: &Line,
    (key, validate_only): (Key, bool),
    command: Command,
) -> Result<Carry, Refusal> {
    let request = (Some(key), WriteMode::from_flag(validate_only));
    carry(
        &edge
            .propose_or_validate(call, line, request, command)
            .await?,
    )
}
