//! The unsigned summary of a drill file's run: `report.json`, whose field names are released, and
//! `report.md`. It holds no secret.

mod markdown;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::proof::{Proof, Severity, Verdict, all_equal};
use crate::rows::{Answered, Cell, Change, ClientLogouts, SessionRow};

/// The schema that this binary writes and reads.
pub const SCHEMA: &str = "tidemark.drill-report/1";

/// The proofs that a summary must have, unless its anomalies declare them as skipped.
const EXPECTED_PROOFS: [&str; 4] = ["I1", "I4", "I5", "I6"];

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
    /// The back-channel logouts of the branch's logins, by client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logouts: Vec<ClientLogouts>,
    /// Unusual events.
    pub anomalies: Vec<String>,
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
    /// Whether the person logged in with that password and channel after the rollover.
    pub found_after: bool,
}

impl Report {
    /// Returns how seriously the drill failed, or `None` if it passed.
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        if self
            .proofs
            .iter()
            .any(|proof| proof.result == Verdict::Fail)
        {
            return Some(Severity::Mismatch);
        }
        let stopped = self.failed_steps().next().is_some();
        (stopped || self.result == Verdict::Fail).then_some(Severity::Incomplete)
    }

    /// The steps that did not have the expected result.
    pub fn failed_steps(&self) -> impl Iterator<Item = &StepRow> {
        self.steps
            .iter()
            .filter(|step| step.result == Verdict::Fail)
    }

    /// Renders `report.md`.
    #[must_use]
    pub fn markdown(&self) -> String {
        markdown::render(self)
    }

    /// The expected proofs that this report does not have.
    #[must_use]
    pub fn missing_proofs(&self) -> Vec<&'static str> {
        let mut missing = EXPECTED_PROOFS.to_vec();
        missing.retain(|id| self.proofs.iter().all(|proof| proof.id != *id));
        missing
    }

    /// If the drill passed without some expected proofs, adds an anomaly that names them, and
    /// returns its text. Only then does [`Self::contradictions`] accept their absence.
    pub fn declare_skipped_proofs(&mut self) -> Option<String> {
        let missing = self.missing_proofs();
        if missing.is_empty() || self.result == Verdict::Fail {
            return None;
        }
        let note = skipped_note(&missing);
        self.anomalies.push(note.clone());
        Some(note)
    }

    /// Lists failures and inconsistencies. Recomputes each proof instead of trusting its verdict.
    #[must_use]
    pub fn contradictions(&self) -> Vec<String> {
        let mut found = Vec::new();
        for proof in &self.proofs {
            let holds = proof.equal.is_empty() || all_equal(&proof.equal);
            if proof.holds() && !holds {
                found.push(format!(
                    "{}: the values are not equal: {}",
                    proof.id, proof.what
                ));
            }
            if proof.result == Verdict::Fail {
                found.push(format!("{}: failed: {}", proof.id, proof.what));
            }
        }
        let missing = self.missing_proofs();
        let is_declared = self.anomalies.contains(&skipped_note(&missing));
        if !is_declared {
            found.extend(
                missing
                    .iter()
                    .map(|id| format!("{id}: the proof is missing")),
            );
        }
        let skips_i5 = is_declared && missing.contains(&"I5");
        if self.forgotten.is_empty() && !skips_i5 {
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
        for step in self.failed_steps() {
            found.push(format!("step \"{}\" failed: {}", step.title, step.told));
        }
        if self.result == Verdict::Fail {
            found.push("the drill's result is FAIL".to_owned());
        }
        found
    }
}

fn skipped_note(ids: &[&str]) -> String {
    format!("the drill file has no proof step for {}", ids.join(", "))
}

#[cfg(test)]
mod tests;
