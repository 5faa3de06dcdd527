//! The claims and the summary of a restore drill.
//!
//! The cluster takes no part in such a drill, so every claim is the runner's word. The signature
//! shows who submitted the record, and that nobody has changed it since.

use printed_text::duration;
use serde::Serialize;

use super::claims::{Basis, Claim, LOGINS, found};
use super::contents::{LocalTime, one_line};
use super::recovery::Objective;
use super::{Assessment, checks};
use crate::bundle::ClusterFacts;
use crate::counted;
use crate::proof::{Proof, Severity, Verdict};
use crate::run::{RestoreRecord, RestoredPeople, RunRecord, RunStep};

/// The stage that compares the backup's age with its target. The drill goes on if it fails, and the
/// claim `rpo` has its result.
pub const AGE_STAGE: &str = "Check the backup's age";
/// The stage that runs the institution's check, whose failure has a claim of its own too.
pub const CHECK_STAGE: &str = "Run the institution's check";

/// A claim that every restore drill must make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreClaim {
    /// The backup is authentic, and the audit records continue its hash chain.
    Inputs,
    /// The copy's accounts have the backup's digest.
    Digest,
    /// Access that was removed after the backup does not work in the copy.
    Holds,
    /// The canary logged in at the copy.
    Login,
    /// The copy is gone.
    Erased,
}

impl RestoreClaim {
    const ALL: [Self; 5] = [
        Self::Inputs,
        Self::Digest,
        Self::Holds,
        Self::Login,
        Self::Erased,
    ];

    /// Its id in reports.
    #[must_use]
    pub fn id(self) -> &'static str {
        match self {
            Self::Inputs => "restore-inputs",
            Self::Digest => "restore-digest",
            Self::Holds => "restore-holds",
            Self::Login => LOGINS,
            Self::Erased => "restore-erased",
        }
    }

    fn what(self) -> &'static str {
        match self {
            Self::Inputs => {
                "The backup is authentic, and the audit records continue its hash chain"
            }
            Self::Digest => "The restored accounts have the backup's digest",
            Self::Holds => "Access that was removed after the backup is on hold",
            Self::Login => "A canary logged in with the credentials that it had in the backup",
            Self::Erased => "The temporary copy was erased",
        }
    }

    /// The entry for the run record. `values` must all be equal, if there are any.
    #[must_use]
    pub fn proof(self, result: Verdict, detail: &str, values: &[(String, String)]) -> Proof {
        Proof {
            id: self.id().to_owned(),
            what: detail.to_owned(),
            result,
            equal: values.iter().cloned().collect(),
        }
    }

    fn claim(self, run: &RunRecord) -> Claim {
        let mut claim = match run.proofs.iter().rfind(|proof| proof.id == self.id()) {
            Some(proof) if proof.equal.is_empty() => Claim {
                detail: one_line(&proof.what),
                ..Claim::from_proof(proof, Basis::Runner)
            },
            Some(proof) => Claim::from_proof(proof, Basis::Runner),
            // Only a failed stage excuses a missing proof.
            None => {
                let detail = "the drill did not get this far".to_owned();
                let is_excused = failed_stage(run).is_some();
                Claim::new(self.id(), "", Basis::Runner, found(is_excused, detail)).tested_if(false)
            }
        };
        self.what().clone_into(&mut claim.what);
        match self {
            Self::Inputs | Self::Digest | Self::Holds => claim,
            Self::Login | Self::Erased => claim.with_severity(Severity::Incomplete),
        }
    }
}

/// A restore drill's own part of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RestoreReport {
    /// The backup and the audit records, as labelled values for people.
    pub inputs: Vec<(&'static str, String)>,
    /// The stages, each with its time.
    pub stages: Vec<RunStep>,
    /// The claims that were not tested, and the parts of a real restore that were left out.
    pub not_tested: Vec<String>,
}

impl RestoreReport {
    pub(super) fn new(run: &RunRecord, claims: &[Claim], time: &LocalTime) -> Self {
        let mut inputs = Vec::new();
        if let Some(record) = &run.restore
            && let Some(backup) = &record.backup
        {
            let until = time.full(record.signed_until.unwrap_or(backup.at));
            inputs.extend([
                ("Backup", one_line(&backup.name)),
                ("Backup id", one_line(&backup.id)),
                ("Data as of", time.full(backup.at)),
                ("Accounts", backup.accounts.to_string()),
                (
                    "Signed records end",
                    format!("{until}; a real restore may miss later removals of access"),
                ),
            ]);
            inputs.extend(record.people.map(|RestoredPeople { total, admitted }| {
                let text = format!("{admitted} of {total} could log in, by the rules");
                ("People", text)
            }));
        }
        let untested = claims.iter().filter(|it| it.result == Verdict::NotTested);
        let untested = untested.map(|it| format!("{}: {}", it.what, it.detail));
        let left_out = run.restore.iter().flat_map(|record| &record.left_out);
        let clean = |step: &RunStep| RunStep {
            title: one_line(&step.title),
            detail: one_line(&step.detail),
            ..step.clone()
        };
        Self {
            inputs,
            stages: run.steps.iter().map(clean).collect(),
            not_tested: untested.chain(left_out.map(|it| one_line(it))).collect(),
        }
    }

    /// Each stage's result, time and title, for a table.
    pub fn stage_rows(&self) -> impl Iterator<Item = [String; 3]> {
        self.stages.iter().map(|stage| {
            let result = stage.result.word().to_owned();
            [result, duration(stage.took_ms), stage.title.clone()]
        })
    }
}

/// The first failed stage that has no claim of its own.
fn failed_stage(run: &RunRecord) -> Option<&RunStep> {
    let has_failed_check = run.checks.iter().any(|it| it.result == Verdict::Fail);
    let mut failed = run.steps.iter().filter(|step| step.result == Verdict::Fail);
    failed.find(|step| step.title != AGE_STAGE && !(step.title == CHECK_STAGE && has_failed_check))
}

/// The time until the canary's login (RTO), and the backup's age (RPO).
pub(super) fn objectives(run: &RunRecord) -> (Objective, Objective) {
    let objective = |measured_ms: Option<u64>, method: &str, target_ms| {
        let objective = Objective::new(measured_ms, Basis::Runner, method).against(target_ms);
        // Another claim has the reason for a missing figure.
        match measured_ms {
            Some(_) => objective,
            None => objective.not_tested(),
        }
    };
    let record = run.restore.as_ref();
    let age = record.and_then(|it| Some(run.started.since(it.backup.as_ref()?.at)));
    (
        objective(
            record.and_then(|it| it.login_after_ms),
            "from the fetch of the backup to the canary's login, on one machine",
            run.targets.rto_ms,
        ),
        objective(
            age,
            "the backup's age at the start of the drill",
            run.targets.rpo_ms,
        ),
    )
}

/// The claims of a run record, whether or not it is signed yet.
#[must_use]
pub fn claims(run: &RunRecord) -> Vec<Claim> {
    let failed = failed_stage(run);
    let detail = failed.map_or_else(
        || counted(run.steps.len(), "stage"),
        |stage| one_line(&format!("{}: {}", stage.title, stage.detail)),
    );
    let what = "The runner completed every stage";
    let stages = Claim::new(
        "steps",
        what,
        Basis::Runner,
        found(failed.is_none(), detail),
    );
    let mut claims = vec![stages.with_severity(Severity::Incomplete)];
    claims.extend(RestoreClaim::ALL.map(|claim| claim.claim(run)));
    let (rto, rpo) = objectives(run);
    claims.extend(rto.claim("rto", "The restore was within its target (RTO)"));
    claims.extend(rpo.claim("rpo", "The backup was recent enough (RPO)"));
    claims.extend(run.checks.iter().map(checks::claim));
    claims
}

/// Adds the one claim that the signing cluster can contradict.
pub(super) fn signed_claims(facts: &ClusterFacts, run: &RunRecord) -> Vec<Claim> {
    let named = run.restore.as_ref().map_or("none", |it| &it.cluster);
    let is_own = named == facts.cluster.to_string();
    let what = "The drill was of the cluster that signed it";
    let found = found(is_own, format!("cluster {}", one_line(named)));
    let mut all = claims(run);
    all.push(Claim::new(
        "restore-cluster",
        what,
        Basis::Recomputed,
        found,
    ));
    all
}

/// Summarises the event, the login, the time, the data and the open actions.
pub(super) fn sentences(a: &Assessment) -> [String; 5] {
    let time = LocalTime::new(&a.facts.zone);
    let day = time.format(a.run.started, "%-d %B %Y");
    let record: Option<&RestoreRecord> = a.run.restore.as_ref();
    let which = match record.is_some_and(|it| it.is_backup_chosen) {
        true => "a backup that the operator chose",
        false => "the store's newest backup",
    };
    let event = match (
        failed_stage(&a.run),
        record.and_then(|it| it.backup.as_ref()),
    ) {
        (Some(stage), _) => one_line(&format!(
            "The drill of {day} was to restore {which}, but failed at the stage \"{}\".",
            stage.title
        )),
        (None, Some(backup)) => format!(
            "The drill of {day} restored {which}, of {}, into a temporary cluster.",
            time.format(backup.at, "%-d %B %Y, %H:%M")
        ),
        (None, None) => format!("The drill of {day} names no backup."),
    };
    let result = |claim: RestoreClaim| {
        let found = a.claims.iter().find(|it| it.id == claim.id());
        found.map_or(Verdict::NotTested, |it| it.result)
    };
    let login = match result(RestoreClaim::Login) {
        Verdict::Pass => "A test account logged in there, with its credentials from the backup.",
        Verdict::Fail => "The test account could not log in there.",
        Verdict::NotTested => "Nobody logged in, so the drill does not show that people could.",
    };
    let took = match a.rto.measured_ms {
        Some(ms) => format!(
            "That took {}; a real restore also needs machines, certificates and people.",
            duration(ms)
        ),
        None => "The time until the first login was not measured.".to_owned(),
    };
    let holds = match result(RestoreClaim::Holds) {
        Verdict::Pass => "access that was removed since stayed blocked",
        Verdict::Fail => "access that was removed since worked again",
        Verdict::NotTested => "no later removal of access was tested",
    };
    let data = match a.rpo.measured_ms {
        Some(ms) => format!(
            "A real restore would have lost the last {} of changes; {holds}.",
            duration(ms.div_ceil(1_000).saturating_mul(1_000))
        ),
        None => "No usable backup was read.".to_owned(),
    };
    [event, login.to_owned(), took, data, actions(a)]
}

fn actions(a: &Assessment) -> String {
    let mut actions: Vec<&str> = Vec::new();
    for claim in a.failed() {
        let action = match claim.id.as_str() {
            "rpo" => "find out why the store has no recent backup",
            "rto" => "find out why the restore exceeded its target",
            "restore-erased" => "delete the temporary copy, which has the cluster's keys",
            "steps" | "restore-inputs" => {
                "correct the cause of the failed stage, and repeat the drill"
            }
            id if id.starts_with(checks::ID_PREFIX) => {
                "find out why the institution's check failed"
            }
            _ => "have the operators investigate the failed checks",
        };
        if !actions.contains(&action) {
            actions.push(action);
        }
    }
    if a.result == Verdict::NotTested {
        actions.push("repeat the drill once a backup contains the test account");
    }
    if a.passed() && a.not_tested().any(|it| it.id == RestoreClaim::Inputs.id()) {
        actions.push(
            "give the drill the audit records, without which a restore gives removed access back",
        );
    }
    let people = a.run.restore.as_ref().and_then(|it| it.people);
    if people.is_some_and(|it| it.total > 0 && it.admitted == 0) {
        actions.push("find out why none of the backup's people could log in");
    }
    if a.passed() && a.checks.iter().any(|it| it.result == Verdict::NotTested) {
        actions.push("make up for the institution's untested check");
    }
    if actions.is_empty() {
        return "Nothing needs action.".to_owned();
    }
    format!("Action is needed: {}.", actions.join("; "))
}
