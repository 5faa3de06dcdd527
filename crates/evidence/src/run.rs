//! The runner's own record of a live drill, which is the unchecked part of an evidence bundle.
//!
//! Its JSON field names are part of the bundle format. It must never hold a secret.

use domain::UnixMs;
use serde::{Deserialize, Serialize};

use crate::proof::{Proof, Verdict};

/// A runner's steps and measurements. The nodes cannot check it, except for `statements`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunRecord {
    /// The kind of drill, such as `planned`; empty in the report of a real role change.
    pub kind: String,
    /// When the run began, by the cluster's clock.
    pub started: UnixMs,
    /// When its last proof ended, by the cluster's clock.
    pub finished: UnixMs,
    /// The recovery objectives.
    pub targets: Targets,
    /// The steps, in order.
    pub steps: Vec<RunStep>,
    /// The checks that only the runner observed, such as the canary's logins.
    pub proofs: Vec<Proof>,
    /// The nodes' signed statements, in Base64. The verifier derives proofs from them.
    pub statements: Vec<String>,
    /// The prober's calls, in time order.
    pub samples: Vec<Sample>,
    /// The prober's acknowledged writes that had to survive the failover.
    pub writes: Vec<ProbeWrite>,
    /// Unusual events, such as a restart of the runner.
    pub notes: Vec<String>,
    /// The institution's own check at each stage; empty if the drill had none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<RunCheck>,
    /// The facts of a restore drill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreRecord>,
}

/// The part of a run record that only a restore drill has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRecord {
    /// The cluster whose backup the runner looked for.
    pub cluster: String,
    /// Whether the operator named one file, which may not be the store's newest.
    pub is_backup_chosen: bool,
    /// The backup, once it was decrypted and verified.
    pub backup: Option<RestoredBackup>,
    /// The people on the copy, once it runs.
    pub people: Option<RestoredPeople>,
    /// The time from the start of the fetch until the canary had logged in.
    pub login_after_ms: Option<u64>,
    /// The time up to which signed audit records show every removal, if that is after the backup.
    pub signed_until: Option<UnixMs>,
    /// The parts of a real restore that this kind of drill leaves out.
    pub left_out: Vec<String>,
}

/// A count of the copy's people. A canary can log in even if none of them can.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPeople {
    /// All but the deleted ones.
    pub total: u64,
    /// Those whom the login rules and the holds would admit during a session.
    pub admitted: u64,
}

/// The backup that a restore drill used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredBackup {
    /// Its name in the store.
    pub name: String,
    /// Its id, as in the audit trail.
    pub id: String,
    /// The time of its last log entry.
    pub at: UnixMs,
    /// The number of its accounts, including deleted ones and canaries.
    pub accounts: u64,
}

/// The point of a drill at which the institution's own check runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckStage {
    /// Before the opening, or the first switchover.
    Before,
    /// While the secondary serves.
    During,
    /// After the rollover, or the switchover back.
    After,
}

impl CheckStage {
    /// All stages, in order.
    pub const ALL: [Self; 3] = [Self::Before, Self::During, Self::After];

    /// Its name for the program, and in the claim's id.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::During => "during",
            Self::After => "after",
        }
    }

    /// Its check's title for people.
    #[must_use]
    pub fn title(self) -> String {
        format!("The institution's check {} the drill", self.name())
    }
}

/// One stage's run of the program that `drill start --check` names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCheck {
    /// The stage.
    pub stage: CheckStage,
    /// The program's file name.
    pub name: String,
    /// The SHA-256 hash of that file, in hexadecimal; empty if no run was recorded.
    pub sha256: String,
    /// When it began; absent if it was never started.
    pub at: Option<UnixMs>,
    /// How long it ran.
    pub took_ms: u64,
    /// Not tested if the runner missed it, or if it skipped itself.
    pub result: Verdict,
    /// How it ended, for people.
    pub detail: String,
    /// The end of its stdout and stderr. This is untrusted text.
    pub output: String,
}

impl RunCheck {
    /// The record of a stage that the runner has not reached, or has missed.
    #[must_use]
    pub fn not_started(stage: CheckStage, name: String) -> Self {
        Self {
            stage,
            name,
            sha256: String::new(),
            at: None,
            took_ms: 0,
            result: Verdict::NotTested,
            detail: "the runner did not start it at this stage".to_owned(),
            output: String::new(),
        }
    }

    /// A failed check is also recorded as a step. Verifiers up to release 0.4.0 skip `checks`, and
    /// would otherwise pass the drill.
    #[must_use]
    pub fn failed_step(&self) -> Option<RunStep> {
        (self.result == Verdict::Fail).then(|| RunStep {
            title: self.stage.title(),
            at: self.at.unwrap_or_default(),
            took_ms: self.took_ms,
            result: self.result,
            detail: self.detail.clone(),
        })
    }
}

/// Recovery objectives. An absent one is reported as not set, and cannot be missed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Targets {
    /// The longest acceptable outage.
    pub rto_ms: Option<u64>,
    /// The longest acceptable span of lost writes. Zero allows no loss.
    pub rpo_ms: Option<u64>,
}

/// One step of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStep {
    /// The step's title.
    pub title: String,
    /// When it began.
    pub at: UnixMs,
    /// How long it took.
    pub took_ms: u64,
    /// Whether it succeeded.
    pub result: Verdict,
    /// The result or the error, for people.
    pub detail: String,
}

/// The call that a sample measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Probe {
    /// A whole login.
    Login,
    /// A token check.
    TokenCheck,
}

/// One call of the prober.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// When it began.
    pub at: UnixMs,
    /// Which call.
    pub probe: Probe,
    /// How long it took.
    pub latency_us: u64,
    /// The centre that served it; empty if none did.
    pub centre: String,
    /// The error's reason; absent on success.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A running prober never pauses for longer.
pub(crate) const PAUSE_MS_MAX: u64 = 3_000;

/// The start and length in milliseconds of each time in which no prober ran.
#[must_use]
pub fn gaps(samples: &[Sample]) -> Vec<(UnixMs, u64)> {
    let mut gaps = Vec::new();
    let mut covered_until: Option<UnixMs> = None;
    for sample in samples {
        let pause = covered_until.map(|from| (from, sample.at.since(from)));
        gaps.extend(pause.filter(|(_, ms)| *ms > PAUSE_MS_MAX));
        covered_until = covered_until.max(Some(sample.at.plus(sample.latency_us / 1_000)));
    }
    gaps
}

/// A write that the prober made before a failover, and checked afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeWrite {
    /// When it was acknowledged.
    pub at: UnixMs,
    /// Whether the centre that took over had it.
    pub survived: bool,
}
