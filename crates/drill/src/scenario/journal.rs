//! The runner's own record of a drill. The proofs compare it with the cluster's records.

use std::collections::BTreeMap;
use std::time::Instant;

use domain::CentreName;
use proto::line::v1::Boundary;

use super::file::{Carry, Person};
use super::step::StepOutput;
use crate::millis;
use evidence::summary::Carried;

/// One cell of the completion matrix.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoginKey {
    pub(super) session: String,
    pub(super) account: String,
    pub(super) method: &'static str,
}

/// The drill's progress and observations so far.
pub(super) struct Journal {
    /// The centre that people currently connect to.
    pub(super) centre: CentreName,
    pub(super) boundary: Option<Boundary>,
    pub(super) rolled_over: bool,
    /// The kind and account of each change that was acknowledged on the branch.
    pub(super) branch_changes: Vec<(&'static str, String)>,
    /// The number of successful logins in the test sessions.
    pub(super) logins: BTreeMap<LoginKey, u32>,
    /// The initiations that must survive the rollover.
    pub(super) carried: Vec<Carried>,
    pub(super) measured_ms: BTreeMap<String, u64>,
    /// Unusual events that do not fail the drill.
    pub(super) anomalies: Vec<String>,
}

impl Journal {
    pub(super) fn new(centre: CentreName) -> Self {
        Self {
            centre,
            boundary: None,
            rolled_over: false,
            branch_changes: Vec::new(),
            logins: BTreeMap::new(),
            carried: Vec::new(),
            measured_ms: BTreeMap::new(),
            anomalies: Vec::new(),
        }
    }

    /// Records a change if it was made on the branch, and returns it as a step's output.
    pub(super) fn record_change(
        &mut self,
        kind: &'static str,
        person: &Person,
        notice: String,
        carry_forward: i32,
    ) -> StepOutput {
        let output = StepOutput::change(notice, carry_forward);
        if output.carry == Some(Carry::Discarded) {
            self.branch_changes.push((kind, person.account.to_string()));
        }
        output
    }

    /// Records the time since `began`. The name is a key in `report.json`.
    pub(super) fn record_time(&mut self, name: &str, began: Instant) {
        self.measured_ms
            .insert(name.to_owned(), millis(began.elapsed()));
    }
}
