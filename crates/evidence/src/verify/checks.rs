//! The claims of the institution's own checks, which only the runner observed.

use printed_text::duration;

use super::claims::{Basis, Claim};
use super::contents::one_line;
use crate::proof::{Severity, Verdict};
use crate::run::RunCheck;

/// The start of these claims' ids. The stage follows.
pub(super) const ID_PREFIX: &str = "check-";

pub(super) fn claim(check: &RunCheck) -> Claim {
    let mut detail = format!("{}: {}", one_line(&check.name), one_line(&check.detail));
    if check.result != Verdict::NotTested {
        detail += &format!(", after {}", duration(check.took_ms));
    }
    let stage = check.stage.name();
    Claim {
        id: format!("{ID_PREFIX}{stage}"),
        what: format!("The institution's own check passed {stage} the drill"),
        result: check.result,
        basis: Basis::Runner,
        detail,
        // Like a missed target: the drill was completed, and the cluster's records agree.
        severity: Severity::Loss,
    }
}

/// Names the checks with this result, as in `login.py during and after the drill`.
pub(super) fn named(checks: &[RunCheck], result: Verdict) -> Option<String> {
    let matching = || checks.iter().filter(move |check| check.result == result);
    let name = one_line(&matching().next()?.name);
    let stages = Vec::from_iter(matching().map(|check| check.stage.name()));
    Some(format!("{name} {} the drill", stages.join(" and ")))
}
