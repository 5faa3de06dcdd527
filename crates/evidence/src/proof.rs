//! Proofs and their verdicts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The consequence of a failed claim, from the least to the most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Data was lost, a target was missed, or the institution's own check failed.
    Loss,
    /// The run did not finish.
    Incomplete,
    /// Records that must be equal differ.
    Mismatch,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    /// Passed.
    Pass,
    /// Failed.
    Fail,
    /// The check could not have failed, so it proves nothing. This does not fail a drill.
    #[serde(rename = "NOT_TESTED")]
    NotTested,
}

impl Verdict {
    /// Returns `Pass` for true and `Fail` for false.
    #[must_use]
    pub fn of(holds: bool) -> Self {
        if holds { Self::Pass } else { Self::Fail }
    }

    /// Returns `PASS`, `FAIL` or `not tested`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::NotTested => "not tested",
        }
    }

    /// Its CSS class in the HTML report.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::NotTested => "warn",
        }
    }
}

/// The result of checking an invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// The invariant (I1, I4, …) or rule.
    pub id: String,
    /// The claim that was checked.
    pub what: String,
    /// Whether it held.
    pub result: Verdict,
    /// The values that must all be equal, keyed by their source.
    pub equal: BTreeMap<String, String>,
}

impl Proof {
    /// Creates a proof that passes if there are at least two values, all equal and not empty.
    #[must_use]
    pub fn from_values(id: &str, what: &str, equal: BTreeMap<String, String>) -> Self {
        Self {
            id: id.to_owned(),
            what: what.to_owned(),
            result: Verdict::of(all_equal(&equal)),
            equal,
        }
    }

    /// Creates a proof from the result of a check.
    #[must_use]
    pub fn from_check(id: &str, what: &str, holds: bool) -> Self {
        Self {
            id: id.to_owned(),
            what: what.to_owned(),
            result: Verdict::of(holds),
            equal: BTreeMap::new(),
        }
    }

    /// Turns a pass into "not tested", and adds the reason to the claim. A failure stays one.
    #[must_use]
    pub fn not_tested(mut self, why: &str) -> Self {
        if self.result == Verdict::Pass {
            self.result = Verdict::NotTested;
            self.what = format!("{} ({why})", self.what);
        }
        self
    }

    /// Whether it did not fail: it passed, or was not tested.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.result != Verdict::Fail
    }
}

pub(crate) fn all_equal(values: &BTreeMap<String, String>) -> bool {
    let mut each = values.values();
    let Some(first) = each.next() else {
        return false;
    };
    values.len() > 1 && !first.is_empty() && each.all(|value| value == first)
}
