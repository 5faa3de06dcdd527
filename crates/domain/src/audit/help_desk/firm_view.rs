//! Keeps the verdict on a guessed password out of the audit records that a firm reads.
//!
//! An administrator could otherwise try a colleague's password, and read whether it was right. The
//! help desk gives that verdict instead, because its look-up notifies the owner.

use super::later_causes::{self, ExactCauses};
use super::set_up::is_set_up_step;
use super::{Attempt, Cause};
use crate::audit::{Facts, Kind, Row, Verdict};
use crate::primitives::digest::Digest;

/// Returns a record as a firm's administrators may read it, or `None` if only a right password
/// leads to such a record. Filter the result, not the original.
#[must_use]
pub fn firm_view(row: &Row) -> Option<Row> {
    if needs_right_password(row) {
        return None;
    }
    let mut view = row.clone();
    // A reader could hash the previous record with each verdict, and compare.
    view.previous = Digest::ZERO;
    view.detail = ExactCauses::from_row(row).detail.map(str::to_owned);
    if let Some(attempt) = &mut view.attempt {
        later_causes::generalise(attempt, &row.verdict);
    }
    if row.kind == Kind::LoginLookedUp && row.account.is_some() {
        view.detail = None;
    }
    if let Some(attempt) = &mut view.attempt
        && attempt.login.is_some()
    {
        withhold(attempt);
    }
    if let Some(attempt) = &mut view.attempt
        && is_set_up_step(row.kind)
    {
        withhold_set_up(attempt, &row.verdict);
    }
    // A lock fails the first step whatever the password.
    let cause = row.attempt.as_ref().and_then(|attempt| attempt.cause);
    let is_locked = cause.is_some_and(Cause::is_lock);
    if row.kind == Kind::LoginBegun && row.verdict == Verdict::Failed && !is_locked {
        view.verdict = Verdict::Done;
    }
    Some(view)
}

fn needs_right_password(row: &Row) -> bool {
    let is_in_login = row.attempt.as_ref().is_some_and(|it| it.login.is_some());
    row.kind == Kind::PasswordRehashed
        || (row.kind == Kind::CodeMailed && is_in_login)
        || matches!(row.read_facts(), Some(Facts::Notice { subject })
            if subject == "password-confirmed" || subject == "login-next-step")
}

/// Only the help desk, whose look-ups are counted, learns which proof of a set-up was wrong.
fn withhold_set_up(attempt: &mut Attempt, verdict: &Verdict) {
    attempt.mail = None;
    match verdict {
        Verdict::Done => attempt.cause = None,
        Verdict::Failed => attempt.cause = attempt.cause.and(Some(Cause::ProofRejected)),
        Verdict::Rejected(_) => {}
    }
}

fn withhold(attempt: &mut Attempt) {
    attempt.mail = None;
    attempt.cause.take_if(|cause| {
        cause.follows_right_password()
            || matches!(cause, Cause::WrongPassword | Cause::WrongCardPassword)
    });
}
