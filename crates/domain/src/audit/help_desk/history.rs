//! Joins an account's audit records into attempts, as a help desk may see them.

use std::cmp::Reverse;

use super::{Attempt, Cause, diagnose, later_causes, obstacles};
use crate::audit::{Kind, Row, Verdict};
use crate::auth::factor::Method;
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;

/// The result of one attempt.
#[derive(Debug, Clone, Copy)]
pub struct AttemptSummary<'a> {
    /// The record of its last step.
    pub row: &'a Row,
    /// That record's facts.
    pub facts: &'a Attempt,
    /// The outcome.
    pub cause: Cause,
    /// The fate of its last mailed code, unless that is the cause.
    pub mail: Option<Cause>,
    /// Whether this reveals that the password was right, which the login response concealed.
    pub confirms_password: bool,
}

/// Summarises an account's records, which come newest first. Each refusal is one attempt, and so is
/// each login that had none, and each request for an activation code.
#[must_use]
pub fn summarise<'a>(
    rows: &'a [Row],
    account: Option<&Account>,
    now: UnixMs,
) -> Vec<AttemptSummary<'a>> {
    let steps = || {
        rows.iter()
            .filter_map(|row| Some((row, row.attempt.as_deref()?)))
    };
    let mut found: Vec<AttemptSummary<'a>> = Vec::new();
    // The reports on activation codes whose requests are further down.
    let mut reports: Vec<AttemptSummary<'a>> = Vec::new();
    for (position, (row, facts)) in steps().enumerate() {
        let is_same_login = |other: &Attempt| facts.login.is_some() && other.login == facts.login;
        let is_continued = found.iter().any(|later| is_same_login(later.facts));
        let is_side_step =
            matches!(row.kind, Kind::CodeMailed | Kind::CodeResent) && facts.login.is_some();
        if facts.reference.is_none() && (is_continued || is_side_step) {
            continue;
        }
        if row.kind == Kind::CodeMailed {
            reports.push(AttemptSummary::new(row, facts, None));
            continue;
        }
        if row.kind == Kind::ActivationRequested && facts.mail.is_some() {
            let request = AttemptSummary::new(row, facts, None);
            let cause = reports.pop().map_or(request.cause, |report| report.cause);
            found.push(AttemptSummary { cause, ..request });
            continue;
        }
        // A shadow drill's branch also refuses every login that the main line has refused.
        let was_accepted = |(other, its): (&Row, &Attempt)| is_success(other) && is_same_login(its);
        if facts.cause == Some(Cause::ShadowCopyOutdated) && !steps().any(was_accepted) {
            continue;
        }
        // A code that was requested after a refusal does not explain it.
        let is_resent = |(at, (other, its)): &(usize, (&Row, &Attempt))| {
            *at < position
                && row.kind == Kind::LoginVerified
                && other.kind == Kind::CodeResent
                && is_same_login(its)
        };
        let later = steps()
            .enumerate()
            .filter(is_resent)
            .last()
            .map_or(0, |(at, _)| at + 1);
        let mut related = steps()
            .skip(later)
            .filter(|(_, other)| is_same_login(other));
        let mail = related.find_map(|(other, _)| later_causes::mail(other));
        found.push(AttemptSummary::new(row, facts, mail).unless_guessed_at(account, now));
    }
    // Before rules version 7, the request for an activation code is not an attempt.
    found.extend(reports);
    found.sort_by_key(|one| Reverse(one.row.at));
    found
}

fn is_success(row: &Row) -> bool {
    row.kind == Kind::LoginVerified && row.verdict == Verdict::Done
}

impl<'a> AttemptSummary<'a> {
    fn new(row: &'a Row, facts: &'a Attempt, mut mail: Option<Cause>) -> Self {
        let mut cause = match (later_causes::cause(row), row.method) {
            (Some(cause), _) => cause,
            _ if is_success(row) => Cause::LoggedIn,
            (None, Some(Method::Smartcard)) => Cause::CardMissing,
            (None, Some(Method::Otp)) => Cause::NoSecondFactor,
            (None, None) => later_causes::mail(row).unwrap_or(Cause::Other),
        };
        // Only a right password has a mail.
        let confirms_password = match cause == Cause::LoggedIn {
            true => {
                mail = None;
                false
            }
            false => cause.follows_right_password() || mail.is_some(),
        };
        if matches!(cause, Cause::NoSecondFactor | Cause::WrongMailedCode) {
            let failure = mail.take_if(|fate| !fate.is_mailed());
            cause = failure.unwrap_or(cause);
        }
        Self {
            row,
            facts,
            cause,
            mail,
            confirms_password,
        }
    }

    /// Hides everything that depends on the password while the account has a wait or a lock.
    fn unless_guessed_at(mut self, account: Option<&Account>, now: UnixMs) -> Self {
        let is_throttled = account
            .zip(self.row.method)
            .is_some_and(|(account, method)| {
                account.locked(method)
                    || diagnose::has_locked_codes(account, method)
                    || obstacles::wait_end(account, method, now).is_some()
            });
        if is_throttled && self.cause != Cause::LoggedIn {
            let is_independent =
                |cause: &Cause| !cause.follows_right_password() && *cause != Cause::WrongPassword;
            self.cause = later_causes::cause(self.row)
                .filter(is_independent)
                .unwrap_or(Cause::Withheld);
            (self.mail, self.confirms_password) = (None, false);
        }
        self
    }
}
