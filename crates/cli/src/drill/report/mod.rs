//! Drill reports. None of them contains a secret.
//!
//! This file has the unsigned report of `drill run`, whose `report.json` field names are released.
//! A live drill or a real role change gets a signed bundle instead: [`publish`] fetches it, and
//! [`assess`] verifies it.

pub mod assess;
pub mod claims;
pub mod contents;
mod extracts;
mod markdown;
pub mod publish;
pub mod recovery;
pub mod run;
pub mod verify;
mod view;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use server::config::input_file::InputFile;

use crate::exit::{Exit, Failure, file_failure};
pub use crate::render::evidence::{Answered, Change, SessionRow};

/// The schema that this binary writes and reads.
pub const SCHEMA: &str = "tidemark.drill-report/1";

/// A drill's report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Report {
    /// The schema's name and version.
    pub schema: String,
    /// The drill's id.
    pub drill: String,
    /// The drill's title.
    pub title: String,
    /// The circular that requires the drill (R57).
    pub source: String,
    /// The cluster's uuid.
    pub cluster: String,
    /// Whether every step and every proof passed.
    pub result: Verdict,
    /// The sessions that were held.
    pub timetable: Vec<SessionRow>,
    /// The people who approved the session at the secondary.
    pub approved_by: Vec<String>,
    /// Where the branch left the main line.
    pub boundary: Option<Boundary>,
    /// Each step, in order.
    pub steps: Vec<StepRow>,
    /// Measured durations, in milliseconds of real time.
    pub measured_ms: BTreeMap<String, u64>,
    /// The initiations of session 1, and whether each survived the rollover.
    pub carried: Vec<Carried>,
    /// The changes that the rollover discarded.
    pub forgotten: Vec<Change>,
    /// The must-repeat items and the operators' decisions.
    pub must_repeat: Vec<Answered>,
    /// The proofs.
    pub proofs: Vec<Proof>,
    /// The completion matrix, built from audit records only (R51, R56).
    pub matrix: Vec<Cell>,
    /// Unusual events.
    pub anomalies: Vec<String>,
}

/// Pass or fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    /// Passed.
    Pass,
    /// Failed.
    Fail,
}

impl Verdict {
    /// Returns `Pass` for true and `Fail` for false.
    #[must_use]
    pub fn of(holds: bool) -> Self {
        if holds { Self::Pass } else { Self::Fail }
    }

    /// Returns `PASS` or `FAIL`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
        }
    }
}

/// Where the branch left the main line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Boundary {
    /// The last shared entry.
    pub log_id: String,
    /// The main line's epoch.
    pub epoch: u64,
    /// The full digest of the state there.
    pub digest: String,
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StepRow {
    /// Its part, from 1.
    pub part: usize,
    /// The step's title.
    pub title: String,
    /// The local time of the cluster at its start.
    pub at: String,
    /// Whether the step had the expected result.
    pub result: Verdict,
    /// How long it took, in milliseconds of real time.
    pub took_ms: u64,
    /// The response or the error, as text.
    pub told: String,
    /// The ids of the requirements that the step demonstrates.
    pub shows: Vec<String>,
}

/// An initiation of the session at the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Carried {
    /// The account.
    pub account: String,
    /// When it was acknowledged, local.
    pub acknowledged: String,
    /// Whether its password and channel logged in after the rollover.
    pub found_after: bool,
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
}

/// A row of the completion matrix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cell {
    /// The session.
    pub session: String,
    /// The participant.
    pub participant: String,
    /// `user` or `DA`.
    pub class: String,
    /// The account.
    pub account: String,
    /// `smartcard` or `OTP`.
    pub method: String,
    /// Logins tried.
    pub tried: u32,
    /// Logins passed.
    pub passed: u32,
    /// Whether the connectivity test is complete for it (R27, R28).
    pub completed: bool,
}

fn all_equal(values: &BTreeMap<String, String>) -> bool {
    let mut each = values.values();
    let Some(first) = each.next() else {
        return false;
    };
    values.len() > 1 && !first.is_empty() && each.all(|value| value == first)
}

impl Report {
    /// Returns the exit code: 7 if a proof failed, 1 if a step failed.
    #[must_use]
    pub fn exit(&self) -> Exit {
        let proved = self
            .proofs
            .iter()
            .all(|proof| proof.result == Verdict::Pass);
        let done = self.steps.iter().all(|step| step.result == Verdict::Pass);
        match (proved, done && self.result == Verdict::Pass) {
            (false, _) => Exit::Mismatch,
            (true, false) => Exit::Internal,
            (true, true) => Exit::Done,
        }
    }

    /// Writes `report.json` and `report.md` into a folder, creating it if necessary.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, folder: &Path) -> Result<(), Failure> {
        fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
        let json = serde_json::to_string_pretty(self)
            .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
        for (name, text) in [("report.json", json), ("report.md", markdown::render(self))] {
            let path = folder.join(name);
            fs::write(&path, text).map_err(|error| file_failure("write", &path, &error))?;
        }
        Ok(())
    }

    /// Reads a `report.json`.
    ///
    /// # Errors
    /// If the file cannot be read or has an unknown schema.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = InputFile::DrillReport
            .read_text(path)
            .map_err(|error| file_failure("read", path, &error))?;
        let report: Self = serde_json::from_str(&text).map_err(|error| {
            Failure::pre_check(format!("{} is not a drill report: {error}", path.display()))
        })?;
        if report.schema == SCHEMA {
            Ok(report)
        } else {
            Err(Failure::pre_check(format!(
                "{} has schema {}, this binary reads {SCHEMA}",
                path.display(),
                report.schema
            )))
        }
    }

    /// Lists failures and inconsistencies. Recomputes each proof instead of trusting its verdict.
    #[must_use]
    pub fn contradictions(&self) -> Vec<String> {
        let mut found = Vec::new();
        for proof in &self.proofs {
            let holds = proof.equal.is_empty() || all_equal(&proof.equal);
            if proof.result == Verdict::Pass && !holds {
                found.push(format!(
                    "{}: the values are not equal: {}",
                    proof.id, proof.what
                ));
            }
            if proof.result == Verdict::Fail {
                found.push(format!("{}: failed: {}", proof.id, proof.what));
            }
        }
        for id in ["I1", "I4", "I5", "I6"] {
            if !self.proofs.iter().any(|proof| proof.id == id) {
                found.push(format!("{id}: the proof is missing"));
            }
        }
        if self.forgotten.is_empty() {
            found.push(
                "I5: the rollover discarded no changes, so the drill proves nothing".to_owned(),
            );
        }
        for carried in self.carried.iter().filter(|carried| !carried.found_after) {
            found.push(format!(
                "I3: {} did not log in after the rollover",
                carried.account
            ));
        }
        for item in &self.must_repeat {
            if item.answer == "unanswered" {
                found.push(format!(
                    "must-repeat item {} of {} was neither repeated nor waived",
                    item.item, item.change.account
                ));
            }
        }
        for step in self
            .steps
            .iter()
            .filter(|step| step.result == Verdict::Fail)
        {
            found.push(format!("step \"{}\" failed: {}", step.title, step.told));
        }
        if self.result == Verdict::Fail {
            found.push("the drill's result is FAIL".to_owned());
        }
        found
    }
}

#[cfg(test)]
mod bundle_tests;
#[cfg(test)]
mod tests;
