//! Stores the causes that release 0.4.0 does not know, under rules version 7.
//!
//! That release's verifier calls a record with an unknown name broken, and one mistyped activation code must
//! not do that to a trail. So `attempt` gets the cause that 0.4.0 would record, and the free text of
//! `detail` ends with the exact one, as in `cause: WrongActivationCode`. From version 8 on,
//! `attempt` has the exact cause.

use super::{Attempt, Cause};
use crate::audit::{Row, Verdict, sentence};

const CAUSE: &str = "cause: ";
const MAIL: &str = "mail: ";
const SEPARATOR: &str = "; ";
/// The values of `attempt` that may stand for a later cause.
const STAND_INS: [Cause; 3] = [Cause::Other, Cause::ProofRejected, Cause::MailAccepted];

fn later() -> impl Iterator<Item = Cause> {
    let from_other = Cause::ALL.iter().skip_while(|one| **one != Cause::Other);
    from_other.skip(1).copied()
}

/// Replaces the attempt's later causes by those that release 0.4.0 would record. Returns the exact
/// ones, with their labels.
pub(super) fn generalise(attempt: &mut Attempt, verdict: &Verdict) -> Vec<(&'static str, Cause)> {
    let mut replaced = Vec::new();
    for (label, field) in [(CAUSE, &mut attempt.cause), (MAIL, &mut attempt.mail)] {
        let Some(exact) = field.filter(|cause| later().any(|one| one == *cause)) else {
            continue;
        };
        *field = Some(if exact == Cause::MailInFolder {
            Cause::MailAccepted
        } else if label == CAUSE && *verdict == Verdict::Failed {
            Cause::ProofRejected
        } else {
            Cause::Other
        });
        replaced.push((label, exact));
    }
    replaced
}

/// Moves the attempt's later causes to the end of `detail`.
pub(crate) fn store(attempt: &mut Attempt, verdict: &Verdict, detail: &mut Option<String>) {
    for (label, exact) in generalise(attempt, verdict) {
        let before = detail.take().map(|text| text + SEPARATOR);
        let before = before.unwrap_or_default();
        *detail = Some(format!("{before}{label}{}", exact.name()));
    }
}

/// A record's detail and causes, as they were before [`store`].
pub(super) struct ExactCauses<'a> {
    pub(super) detail: Option<&'a str>,
    pub(super) cause: Option<Cause>,
    pub(super) mail: Option<Cause>,
}

impl<'a> ExactCauses<'a> {
    pub(super) fn from_row(row: &'a Row) -> Self {
        let mut detail = row.detail.as_deref();
        let mut restore = |label, stored: Option<Cause>| {
            if !stored.is_some_and(|cause| STAND_INS.contains(&cause)) {
                return stored;
            }
            let found =
                detail.and_then(|it| sentence::split_cause(row.older()?, it, label, later()));
            let Some((before, exact)) = found else {
                return stored;
            };
            detail = before;
            Some(exact)
        };
        let attempt = row.attempt.as_deref();
        let mail = restore(MAIL, attempt.and_then(|facts| facts.mail));
        let cause = restore(CAUSE, attempt.and_then(|facts| facts.cause));
        Self {
            detail,
            cause,
            mail,
        }
    }
}

/// Returns the exact cause that the record holds.
#[must_use]
pub fn cause(row: &Row) -> Option<Cause> {
    ExactCauses::from_row(row).cause
}

/// Returns the exact fate of the mail that the record holds.
#[must_use]
pub fn mail(row: &Row) -> Option<Cause> {
    ExactCauses::from_row(row).mail
}
