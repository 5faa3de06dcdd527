//! Stores the causes that release 0.4.0 does not know, in a form that its verifier accepts.
//!
//! That verifier calls a record with an unknown name broken, and one mistyped activation code must
//! not do that to a trail. So `attempt` gets the cause that 0.4.0 would record, and the free text of
//! `detail` ends with the exact one, as in `cause: WrongActivationCode`.

use super::{Attempt, Cause};
use crate::audit::{Row, Verdict};

const CAUSE: &str = "cause: ";
const MAIL: &str = "mail: ";
const SEPARATOR: &str = "; ";
/// The values of `attempt` that may stand for a later cause.
const STAND_INS: [Cause; 3] = [Cause::Other, Cause::ProofRejected, Cause::MailAccepted];

fn later() -> impl Iterator<Item = Cause> {
    let from_other = Cause::ALL.iter().skip_while(|one| **one != Cause::Other);
    from_other.skip(1).copied()
}

/// Moves the attempt's later causes to the end of `detail`.
pub(crate) fn store(attempt: &mut Attempt, verdict: &Verdict, detail: &mut Option<String>) {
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
        let before = detail.take().map(|text| text + SEPARATOR);
        let before = before.unwrap_or_default();
        *detail = Some(format!("{before}{label}{}", exact.name()));
    }
}

/// Splits the cause with this label off the end of a detail.
fn split<'a>(detail: Option<&'a str>, label: &str) -> (Option<&'a str>, Option<Cause>) {
    let found = detail.and_then(|text| {
        let (before, name) = text.rsplit_once(label)?;
        let exact = later().find(|one| one.name() == name)?;
        Some((before.strip_suffix(SEPARATOR), Some(exact)))
    });
    found.unwrap_or((detail, None))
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
            let exact;
            (detail, exact) = split(detail, label);
            exact.or(stored)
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
