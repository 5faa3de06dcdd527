//! Verifies an evidence bundle and derives the report from it. The result is `report.json`.
//!
//! Every report format is rendered from an [`Assessment`], so it shows only what the bundle holds.

use std::io::{Read, Seek};

use credential::evidence::bundle::{Bundle, BundleError, BundleSubject, ClusterFacts};
use credential::keys::checkpoint::PublicKey;
use data_encoding::BASE64;
use domain::audit::Kind;
use domain::drill::statement::Finding;
use serde::Serialize;

use super::Verdict;
use super::claims::{self, Basis, Claim, LossList, found};
use super::contents::{Contents, LocalTime};
use super::extracts::AuditSummary;
use super::recovery::Objective;
use super::run::RunRecord;
use super::view::timeline::Timeline;
use crate::drill::live;
use crate::exit::{Exit, Failure};
use crate::render::{Output, Table};

/// The schema of `report.json`.
pub const SCHEMA: &str = "tidemark.evidence-report/1";

/// The node-signed proofs without which a drill cannot pass.
const SESSION_PROOFS: &[&str] = &["I1", "I3", "nodes, full", "nodes, account", "I4", "I5"];
const SWITCHOVER_PROOFS: &[&str] = &["nodes, full", "nodes, account"];

/// A verified bundle, with everything that follows from it.
#[derive(Debug, Serialize)]
pub struct Assessment {
    /// The schema's name and version.
    pub schema: &'static str,
    /// Whether every claim holds.
    pub result: Verdict,
    /// What took place, such as `Planned drill S2-2023-06-10`.
    pub title: String,
    /// The cluster's uuid.
    pub cluster: String,
    /// The BLAKE3 hash of the bundle, in hexadecimal.
    pub bundle_digest: String,
    /// The public key that verified the signature.
    pub key: String,
    /// The operator or script that submitted the run record.
    pub submitted_by: String,
    /// When the bundle was signed, local.
    pub signed_at: String,
    /// The claims, each with its result and basis.
    pub claims: Vec<Claim>,
    /// The outage against its target.
    pub rto: Objective,
    /// The data loss against its target.
    pub rpo: Objective,
    /// For a promotion: how complete the list of lost changes is.
    pub loss_list: Option<LossList>,
    /// The plan and the lists.
    #[serde(flatten)]
    pub contents: Contents,
    #[serde(skip)]
    pub(super) timeline: Timeline,
    #[serde(skip)]
    pub(super) facts: ClusterFacts,
    #[serde(skip)]
    pub(super) run: RunRecord,
}

impl Assessment {
    /// Verifies a bundle and checks its claims. A failed claim is a result, not an error.
    ///
    /// # Errors
    /// If the bundle cannot be read, or is not exactly what one of the keys signed.
    pub fn from_bundle(source: impl Read + Seek, keys: &[PublicKey]) -> Result<Self, BundleError> {
        let mut bundle = Bundle::open(source, keys)?;
        let mut audit = AuditSummary::new(&bundle.facts.subject);
        bundle.read_rows(|extract, row| audit.add(extract, row))?;
        let mut run: RunRecord =
            serde_json::from_slice(&bundle.run).map_err(|_| BundleError::Unreadable)?;
        run.samples.sort_by_key(|sample| sample.at);
        let facts = bundle.facts;

        let mut claims = claims::from_cluster(&facts, &audit);
        let mut rto = Objective::probed_outage(&run.samples);
        let mut rpo = Objective::probed_loss(&run.writes);
        let mut loss_list = None;
        match (&facts.subject, &audit.after_fork) {
            (BundleSubject::RoleChange { loss_listed, .. }, Some(row)) => {
                let promoted = row.kind == Kind::Promoted;
                loss_list = promoted.then(|| LossList::of_promotion(row, *loss_listed, &audit));
                claims.extend(loss_list.map(|list| list.claim(&audit)));
                rto = Objective::recorded_outage(row, &audit);
                rpo = Objective::recorded_loss(loss_list, &audit);
            }
            (BundleSubject::RoleChange { .. }, None) => {}
            (BundleSubject::Session(plan), _) => {
                let rollover = plan.sealed.as_ref().map_or(0, |sealed| sealed.log.index);
                let drill = (plan.session.id.as_str(), SESSION_PROOFS, rollover);
                add_run_claims(&mut claims, &run, (&facts, keys), drill);
            }
            (BundleSubject::Period, _) => {
                let back = audit.on_main(Kind::SwitchDone).next_back();
                let drill = ("", SWITCHOVER_PROOFS, back.map_or(0, |row| row.log.index));
                add_run_claims(&mut claims, &run, (&facts, keys), drill);
            }
        }
        // A drill's runner can tighten the policy's targets, but not loosen them.
        let is_drill = !matches!(facts.subject, BundleSubject::RoleChange { .. });
        let target = |policy: Option<u64>, own: Option<u64>| {
            policy.filter(|_| is_drill).into_iter().chain(own).min()
        };
        let rto = rto.against(target(facts.drill_rto_ms, run.targets.rto_ms));
        let rpo = rpo.against(target(facts.drill_rpo_ms, run.targets.rpo_ms));
        claims.extend(rto.claim("rto", "The outage was within its target (RTO)"));
        claims.extend(rpo.claim("rpo", "The data loss was within its target (RPO)"));

        let time = LocalTime::new(&facts.zone);
        Ok(Self {
            schema: SCHEMA,
            result: Verdict::of(claims.iter().all(Claim::holds)),
            title: title(&facts, &run, loss_list.is_some()),
            cluster: facts.cluster.to_string(),
            bundle_digest: bundle.digest.to_string(),
            key: bundle.key.to_string(),
            submitted_by: facts.caller.clone(),
            signed_at: time.full(facts.at),
            claims,
            rto,
            rpo,
            loss_list,
            contents: Contents::new(&facts, &audit, &run, &time),
            timeline: Timeline::new(&facts, &audit, &run),
            facts,
            run,
        })
    }

    /// Whether every claim holds.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.result == Verdict::Pass
    }

    pub(super) fn failed(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(|claim| !claim.holds())
    }

    /// The exit code: 7 for a failed proof, else 1 for an unfinished run, else 6 for a loss.
    #[must_use]
    pub fn exit(&self) -> Exit {
        let by_severity = [Exit::Mismatch, Exit::Internal, Exit::Loss];
        let occurs = |exit: &Exit| self.failed().any(|claim| claim.exit == *exit);
        by_severity.into_iter().find(occurs).unwrap_or(Exit::Done)
    }

    /// The verdict's CSS class and its headline.
    pub(super) fn verdict(&self) -> (&'static str, &'static str) {
        let is_drill = !matches!(self.facts.subject, BundleSubject::RoleChange { .. });
        let exit = self.exit();
        match (is_drill, self.loss_list) {
            (true, _) if exit == Exit::Done => ("pass", "Passed"),
            (true, _) if exit == Exit::Internal => ("fail", "Not completed"),
            (true, _) => ("fail", "Failed"),
            (false, _) if exit == Exit::Done => ("pass", "Completed without loss"),
            (false, _) if exit != Exit::Loss => ("fail", "Evidence inconsistent"),
            (false, Some(LossList::NotListed | LossList::Provisional)) => {
                ("warn", "Completed; loss not yet established")
            }
            (false, Some(LossList::Final)) if !self.contents.lost.is_empty() => {
                ("warn", "Completed with loss")
            }
            (false, _) => ("warn", "Completed; target missed"),
        }
    }

    fn text(&self) -> String {
        let mut table = Table::new(&["RESULT", "BASIS", "CLAIM"]);
        let mut failures = String::new();
        for claim in &self.claims {
            table.row([claim.result.word(), claim.basis.word(), &claim.what]);
            if !claim.holds() {
                failures.push_str(&format!("{}: {}\n", claim.id, claim.detail));
            }
        }
        let objective = |of: &Objective| {
            let (measured, target) = (of.measured_text(), of.target_text());
            format!("{measured}, target {target} ({})", of.method)
        };
        format!(
            "{}  {}: {}\n{failures}\n{}\n\nRTO: {}\nRPO: {}\nsignature: valid, key {}\nsubmitted by {}, signed {}",
            self.result.word(),
            self.title,
            self.verdict().1.to_lowercase(),
            table.text(),
            objective(&self.rto),
            objective(&self.rpo),
            self.key,
            self.submitted_by,
            self.signed_at,
        )
    }

    /// Prints the result.
    ///
    /// # Errors
    /// If a claim failed, with the code of [`Self::exit`].
    pub fn finish(&self, output: Output) -> Result<(), Failure> {
        output.data(self, || self.text())?;
        if self.passed() {
            return Ok(());
        }
        let failed: Vec<&str> = self.failed().map(|claim| claim.id.as_str()).collect();
        let what = format!("these claims do not hold: {}", failed.join("; "));
        Err(Failure::new(self.exit(), what))
    }
}

fn title(facts: &ClusterFacts, run: &RunRecord, is_promotion: bool) -> String {
    match &facts.subject {
        BundleSubject::Session(plan) if plan.unplanned.is_some() => {
            format!("Drill with the primary off, session {}", plan.session.id)
        }
        BundleSubject::Session(plan) => format!("Planned drill, session {}", plan.session.id),
        BundleSubject::Period => {
            let day = LocalTime::new(&facts.zone).format(run.started, "%Y-%m-%d");
            format!("Failover-and-return drill, {day}")
        }
        BundleSubject::RoleChange { .. } if is_promotion => "Failover by promotion".to_owned(),
        BundleSubject::RoleChange { .. } => "Switchover".to_owned(),
    }
}

/// Adds the proofs of the nodes' statements, and the runner's own checks and steps.
fn add_run_claims(
    claims: &mut Vec<Claim>,
    run: &RunRecord,
    (facts, keys): (&ClusterFacts, &[PublicKey]),
    (session, required, last_entry): (&str, &[&str], u64),
) {
    let statements = run
        .statements
        .iter()
        .map(|text| BASE64.decode(text.as_bytes()));
    let statements: Result<Vec<Vec<u8>>, _> = statements.collect();
    let proofs = statements
        .map_err(|_| "a statement is not Base64".to_owned())
        .and_then(|statements| {
            require_fresh(&statements, last_entry)?;
            live::proofs_from_statements(&statements, keys, facts.cluster, session)
        });
    let signed = proofs.iter().flatten();
    claims.extend(signed.map(|proof| Claim::from_proof(proof, Basis::Nodes)));
    let observed = run.proofs.iter();
    claims.extend(observed.map(|proof| Claim::from_proof(proof, Basis::Runner)));

    let failed = run.steps.iter().find(|step| step.result == Verdict::Fail);
    let detail = failed.map_or_else(
        || format!("{} steps", run.steps.len()),
        |step| format!("{}: {}", step.title, step.detail),
    );
    let steps = found(failed.is_none(), detail);
    let what = "The runner completed its steps";
    claims.push(Claim::new("steps", what, Basis::Runner, steps).exits_with(Exit::Internal));

    // Missing proofs are no finding of their own in a run that stopped early.
    let stopped = |claim: &Claim| !claim.holds() && claim.exit == Exit::Internal;
    let if_missing = match claims.iter().any(stopped) {
        true => Exit::Internal,
        false => Exit::Mismatch,
    };
    let what = "The nodes signed every required proof";
    let claim = |found| Claim::new("statements", what, Basis::Recomputed, found);
    claims.push(match proofs {
        Err(problem) => claim(Err(problem)),
        Ok(proofs) => {
            let mut missing = required.to_vec();
            missing.retain(|id| proofs.iter().all(|proof| proof.id != *id));
            match missing.is_empty() {
                true => claim(Ok(format!("{} valid signatures", run.statements.len()))),
                false => claim(Err(format!("missing: {}", missing.join("; ")))),
            }
            .exits_with(if_missing)
        }
    });
}

/// Rejects digests from before the drill's last operation, which say nothing about its result.
fn require_fresh(statements: &[Vec<u8>], last_entry: u64) -> Result<(), String> {
    for bytes in statements {
        let (_, statement) = live::parse(bytes)?;
        if let Finding::Digests { entry, .. } = statement.finding
            && entry.index < last_entry
        {
            let node = statement.node;
            return Err(format!(
                "the digests of node {node} predate entry {last_entry}"
            ));
        }
    }
    Ok(())
}
