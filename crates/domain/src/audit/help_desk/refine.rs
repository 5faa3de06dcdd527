//! Narrows a recorded cause during a look-up, with facts that the state had already forgotten.
//!
//! The state drops a code once it is used or old, and drops every login when the service moves. The
//! audit trails and the records of the sessions still show which of these happened.

use std::ops::RangeInclusive;

use super::Cause;
use super::history::AttemptSummary;
use crate::audit::{Kind, Row, Verdict};
use crate::auth::factor::Method;
use crate::primitives::time::UnixMs;
use crate::schedule::session::Plan;
use crate::state::State;

/// The changes that cancel an account's activation code and spoken code.
const CANCELLING: [Kind; 5] = [
    Kind::EmailSet,
    Kind::PasswordReset,
    Kind::ChannelReset,
    Kind::OtpRevoked,
    Kind::CardRegistered,
];

/// Whether `cause` needs the account's records for which `affects_codes` holds.
#[must_use]
pub fn needs_records(attempt: &AttemptSummary<'_>) -> bool {
    matches!(
        attempt.cause,
        Cause::NoActivationCode
            | Cause::NoSpokenCode
            | Cause::NotSetUp
            | Cause::AuthenticatorsReset
    )
}

/// Whether the record issued, used or cancelled an activation code or a spoken code.
#[must_use]
pub fn affects_codes(row: &Row) -> bool {
    let is_issue = matches!(row.kind, Kind::ActivationRequested | Kind::ActivationIssued);
    row.verdict == Verdict::Done && (is_issue || is_use(row) || CANCELLING.contains(&row.kind))
}

fn is_use(row: &Row) -> bool {
    // A reset with a passkey leaves the mailed code alone, but then nobody enters it.
    matches!(row.kind, Kind::InitiationBegun | Kind::PasswordResetBegun)
}

/// Returns the attempt's most exact cause. `records` come newest first.
#[must_use]
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other causes are exact as recorded"
)]
pub fn cause(state: &State, attempt: &AttemptSummary<'_>, records: &[Row]) -> Cause {
    let (row, policy) = (attempt.row, state.policy());
    let is_login = matches!(row.kind, Kind::LoginVerified | Kind::CodeResent);
    let life_ms = if is_login {
        policy.login_life_ms
    } else {
        policy.code_life_ms
    };
    let exact = match attempt.cause {
        Cause::Expired if row.account.is_none() => {
            has_moved(state, &(row.at.minus(life_ms)..=row.at)).then_some(Cause::Interrupted)
        }
        Cause::NoSecondFactor | Cause::CardMissing if row.kind == Kind::LoginBegun => {
            let open = row.at.plus(1)..=row.at.plus(policy.login_life_ms);
            has_moved(state, &open).then_some(Cause::Interrupted)
        }
        Cause::NoActivationCode => {
            fate(state, row.at, records, Kind::ActivationRequested).map(|fate| match fate {
                CodeFate::Used => Cause::ActivationCodeUsed,
                CodeFate::Ended => Cause::ActivationCodeEnded,
                CodeFate::Expired => Cause::ActivationCodeExpired,
                CodeFate::OtherPortal => Cause::WrongPortal,
            })
        }
        Cause::NoSpokenCode => {
            fate(state, row.at, records, Kind::ActivationIssued).map(|fate| match fate {
                CodeFate::Used => Cause::SpokenCodeUsed,
                CodeFate::Ended => Cause::SpokenCodeEnded,
                CodeFate::Expired | CodeFate::OtherPortal => Cause::SpokenCodeExpired,
            })
        }
        Cause::NotSetUp | Cause::AuthenticatorsReset if row.kind != Kind::ActivationRequested => {
            // Only a later reset or revocation undoes a set-up that was completed.
            let mut earlier = records.iter().filter(|one| one.at <= row.at);
            let last = earlier.find(|one| is_use(one) || CANCELLING.contains(&one.kind));
            last.filter(|one| one.kind == Kind::InitiationBegun)
                .map(|_| Cause::SetUpAbandoned)
        }
        Cause::ResetRefused if matches!(row.verdict, Verdict::Rejected(_)) => {
            (row.kind != Kind::PasswordChanged).then_some(Cause::ResetNotOffered)
        }
        Cause::ProofRejected => while_logged_in(row),
        Cause::Other => shown_reason(row),
        _ => None,
    };
    exact.unwrap_or(attempt.cause)
}

/// The reason why the state has no code.
enum CodeFate {
    Used,
    /// By a change to the account, or a move of the service.
    Ended,
    Expired,
    /// It was requested on the wrong page, and so never mailed.
    OtherPortal,
}

/// The fate of the last code that a record of kind `issue` gave before the time `at`, if any.
fn fate(state: &State, at: UnixMs, records: &[Row], issue: Kind) -> Option<CodeFate> {
    let mut found = None;
    for row in records.iter().filter(|row| row.at <= at) {
        let unmailed = super::later_causes::cause(row);
        if row.kind != issue {
            // The earliest of these came first after the issue.
            if is_use(row) {
                found = Some((row.at, CodeFate::Used));
            } else if CANCELLING.contains(&row.kind) {
                found = Some((row.at, CodeFate::Ended));
            }
        } else if unmailed == Some(Cause::WrongPortal) {
            return Some(CodeFate::OtherPortal);
        } else if unmailed.is_none() {
            let valid = row.at..=at.min(row.at.plus(state.policy().activation_life_ms));
            let found = found.filter(|(at, _)| valid.contains(at));
            let later = row.at.plus(1)..=*valid.end();
            let moved = has_moved(state, &later).then_some(CodeFate::Ended);
            let fate = found.map(|(_, fate)| fate).or(moved);
            return Some(fate.unwrap_or(CodeFate::Expired));
        }
    }
    None
}

/// Whether logins moved to a branch or back in this period, or the main line was replaced.
fn has_moved(state: &State, period: &RangeInclusive<UnixMs>) -> bool {
    let mut plans: Vec<&Plan> = state.plans().filter(|plan| plan.shadow.is_none()).collect();
    plans.sort_by_key(|plan| plan.opened_at);
    let following = plans.iter().skip(1).map(Some).chain([None]);
    let branches = plans.iter().zip(following);
    let times = branches
        .filter(|(plan, _)| plan.boundary.is_some())
        .flat_map(|(plan, next)| {
            let discarded_at = plan.final_record.as_ref().map(|record| record.at);
            let resumed_at = next.and_then(|next| next.started_at);
            [
                Some(plan.opened_at),
                plan.started_at,
                plan.closed_at,
                discarded_at,
                resumed_at,
            ]
        });
    let mut times = times.flatten().chain([state.header.line_since]);
    times.any(|at| period.contains(&at))
}

/// Names the wrong proof in a change that a logged-in person made.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "no other step checks a proof"
)]
fn while_logged_in(row: &Row) -> Option<Cause> {
    row.method?;
    match row.kind {
        Kind::PasswordChanged if row.method == Some(Method::Smartcard) => {
            Some(Cause::WrongSetUpCardPassword)
        }
        Kind::PasswordChanged
        | Kind::AdditionBegun
        | Kind::ReplacementBegun
        | Kind::AuthenticatorRemoved
        | Kind::RecoveryCodesCreated => Some(Cause::WrongCurrentPassword),
        Kind::AuthenticatorAdded | Kind::ChannelReplaced => Some(Cause::WrongNewAppCode),
        // The record of a rejected card has the reason as its detail.
        Kind::StepUpVerified if row.detail.is_none() => Some(Cause::WrongProofCode),
        _ => None,
    }
}

/// Gives a cause to a refusal whose response named its reason.
fn shown_reason(row: &Row) -> Option<Cause> {
    let Verdict::Rejected(code) = &row.verdict else {
        // Only a passkey's spoken code fails like this.
        let needs_code = matches!(row.kind, Kind::AdditionBegun | Kind::RecoveryCodeUsed);
        return needs_code.then_some(Cause::PasskeyNeedsSpokenCode);
    };
    Some(match code.as_str() {
        "InitiationDenied" => Cause::SetUpClosed,
        "PasskeyOnBranch" => Cause::PasskeyNotInSession,
        "PasskeyNeedsSecondHalf" => Cause::PasskeyNeedsSpokenCode,
        "RecoveryOnBranch" | "RecoveryCodesOff" => Cause::RecoveryNotOffered,
        "EmailJustChanged" => Cause::EmailJustChanged,
        "NoEmail" => Cause::NoEmail,
        "ApplicationDenied" if row.kind == Kind::ClientAuthorized => Cause::ApplicationNotInSession,
        _ => return None,
    })
}
