//! Verifies an evidence bundle and derives the report from it. The result is `report.json`.
//!
//! Every report format is rendered from an [`Assessment`], so it shows only what the bundle holds.

mod checks;
pub(crate) mod claims;
pub(crate) mod contents;
mod extracts;
pub mod history;
pub(crate) mod impact;
mod overview;
pub(crate) mod protection;
pub(crate) mod recovery;
mod repeats;
pub mod restore;
pub(crate) mod signers;
pub(crate) mod timeline;
pub(crate) mod timestamp;
mod unserved;
pub(crate) mod witness;

use std::io::{Read, Seek};

use crate::bundle::{Bundle, BundleError, BundleSubject, ClusterFacts};
use credential::keys::checkpoint::PublicKey;
use data_encoding::BASE64;
use domain::audit::{Kind, Row};
use domain::drill::statement::Finding;
use domain::schedule::session::{Ending, Plan};
use rustls_pki_types::CertificateDer;
use serde::Serialize;

use self::claims::{Basis, Claim, LossList, found};
use self::contents::{Contents, LocalTime};
use self::extracts::AuditSummary;
use self::impact::Impact;
use self::protection::RestoredProtection;
use self::recovery::Objective;
use self::restore::RestoreReport;
use self::signers::{Signed, Signers};
use self::timeline::Timeline;
use self::timestamp::Timestamp;
use self::witness::WitnessedPromotion;
use crate::export::json;
use crate::proof::{Severity, Verdict};
use crate::rows::ClientLogouts;
use crate::run::{RunCheck, RunRecord};
use crate::{counted, detail, statements};

/// The node-signed proofs without which a drill cannot pass.
const SESSION_PROOFS: &[&str] = &["I1", "I3", "nodes, full", "nodes, account", "I4", "I5"];
/// One statement gives all the readiness proofs.
const SHADOW_PROOFS: &[&str] = &[
    "I1",
    "readiness-secrets",
    "I3",
    "nodes, full",
    "nodes, account",
    "I4",
    "I5",
    "branch-files",
];
const SWITCHOVER_PROOFS: &[&str] = &["nodes, full", "nodes, account"];

/// The CAs that a verifier trusts besides the cluster's key. Each one adds a requirement.
#[derive(Debug, Default)]
pub struct Anchors {
    /// The CAs of the nodes' certificates, which must vouch for the key of every signer.
    pub nodes: Option<Vec<CertificateDer<'static>>>,
    /// The CAs of timestamp authorities, one of which must have timestamped the bundle.
    pub timestamp: Option<Vec<CertificateDer<'static>>>,
}

/// A verified bundle, with everything that follows from it.
#[derive(Debug, Serialize)]
pub struct Assessment {
    /// The schema's name and version.
    pub schema: &'static str,
    /// A failure if any claim fails. Otherwise a pass, unless nobody logged in during a drill.
    pub result: Verdict,
    /// The name of the event, such as `Planned drill S2-2023-06-10`.
    pub title: String,
    /// Five sentences for a manager: the event, the logins, the outage, the data and the actions.
    pub summary: [String; 5],
    /// The cluster's uuid.
    pub cluster: String,
    /// The cluster's title.
    pub cluster_title: String,
    /// The institution's name; empty if the bundle has none.
    pub institution: String,
    /// The BLAKE3 hash of the bundle, in hexadecimal.
    pub bundle_digest: String,
    /// The public key that verified the signature.
    pub key: String,
    /// The operator or script that submitted the run record.
    pub submitted_by: String,
    /// When the bundle was signed, local.
    pub signed_at: String,
    /// The nodes that signed statements with their own keys.
    #[serde(flatten)]
    pub signers: Signers,
    /// Absent if the signing node has no timestamp authority.
    pub timestamp: Option<Timestamp>,
    /// The claims, each with its result and basis.
    pub claims: Vec<Claim>,
    /// The outage against its target.
    pub rto: Objective,
    /// The data loss against its target.
    pub rpo: Objective,
    /// The effect on people. Bundles of release 0.2.0 lack the facts for it.
    pub impact: Option<Impact>,
    /// For a promotion: how complete the list of lost changes is.
    pub loss_list: Option<LossList>,
    /// For a promotion under the witness's grant: its authority, and that grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness: Option<WitnessedPromotion>,
    /// For a promotion: the return of the second centre, if the bundle shows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protection: Option<RestoredProtection>,
    /// For a restore drill: the backup, the stages and whatever was not tested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreReport>,
    /// The institution's own checks, as the runner reports them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<RunCheck>,
    /// The plan and the lists.
    #[serde(flatten)]
    pub contents: Contents,
    #[serde(skip)]
    pub(crate) timeline: Timeline,
    /// The time of a role change.
    #[serde(skip)]
    changed_at: Option<domain::UnixMs>,
    #[serde(skip)]
    pub(crate) facts: ClusterFacts,
    #[serde(skip)]
    pub(crate) run: RunRecord,
}

impl Assessment {
    /// The schema of the `report.json` that is generated from a bundle.
    pub const SCHEMA: &str = "tidemark.evidence-report/1";

    /// Verifies a bundle and checks its claims. A failed claim is a result, not an error.
    ///
    /// # Errors
    /// If the bundle cannot be read, or is not exactly what one of the keys signed.
    pub fn from_bundle(source: impl Read + Seek, keys: &[PublicKey]) -> Result<Self, BundleError> {
        Self::with_anchors(source, keys, &Anchors::default())
    }

    /// Like [`Self::from_bundle`], and also checks the bundle against these CAs.
    ///
    /// # Errors
    /// As [`Self::from_bundle`].
    pub fn with_anchors(
        source: impl Read + Seek,
        keys: &[PublicKey],
        anchors: &Anchors,
    ) -> Result<Self, BundleError> {
        let mut bundle = Bundle::open(source, keys)?;
        let mut audit = AuditSummary::new(&bundle.facts);
        bundle.read_rows(|extract, row| audit.add(extract, row))?;
        let mut run = read_run(&bundle.run, keys)?;
        run.samples.sort_by_key(|sample| sample.at);
        let facts = bundle.facts;

        let mut claims = claims::from_cluster(&facts, &audit);
        let time = LocalTime::new(&facts.zone);
        let impact = Impact::new(&facts, &audit, &run.samples, &time);
        let is_shadow = facts.plan().is_some_and(|plan| plan.shadow.is_some());
        let mut rto = Objective::drill_outage(&run.samples, impact.as_ref(), is_shadow);
        let mut rpo = Objective::drill_loss(&run.writes, is_shadow);
        let (mut loss_list, mut witness) = (None, None);
        let (mut signed, mut began) = (Vec::new(), None);
        match (&facts.subject, &audit.after_fork) {
            (
                BundleSubject::RoleChange {
                    terms, loss_listed, ..
                },
                Some(row),
            ) => {
                let promoted = row.kind == Kind::Promoted;
                loss_list = promoted.then(|| LossList::of_promotion(row, *loss_listed, &audit));
                witness = loss_list.and_then(|list| {
                    WitnessedPromotion::new(facts.cluster, row, terms.as_deref(), list)
                });
                claims.extend(witness.as_ref().map(WitnessedPromotion::claim));
                claims.extend(loss_list.map(|list| list.claim(&audit)));
                rto = Objective::recorded_outage(row, &audit, impact.as_ref());
                rpo = Objective::recorded_loss(loss_list, &audit);
            }
            (BundleSubject::RoleChange { .. }, None) | (BundleSubject::RestoreDrill, _) => {}
            (BundleSubject::Session(plan), _) => {
                let rollover = plan
                    .final_record
                    .as_ref()
                    .map_or(0, |record| record.log.index);
                let required = if is_shadow {
                    SHADOW_PROOFS
                } else {
                    SESSION_PROOFS
                };
                let drill = (plan.session.id.as_str(), required, rollover);
                signed = add_run_claims(&mut claims, &run, (&facts, keys), drill);
                began = Some(plan.opened_at);
            }
            (BundleSubject::Period, _) => {
                let back = audit.on_main(Kind::SwitchDone).next_back();
                let drill = ("", SWITCHOVER_PROOFS, back.map_or(0, |row| row.log.index));
                signed = add_run_claims(&mut claims, &run, (&facts, keys), drill);
                began = audit.on_main(Kind::SwitchDone).next().map(|row| row.at);
            }
        }
        // A drill's runner can tighten the policy's targets, but not loosen them.
        let is_drill = !matches!(facts.subject, BundleSubject::RoleChange { .. });
        let target = |policy: Option<u64>, own: Option<u64>| {
            policy.filter(|_| is_drill).into_iter().chain(own).min()
        };
        let rto = rto.against(target(facts.drill_rto_ms, run.targets.rto_ms));
        let mut rto = rto.allowing_for(impact.as_ref().map_or(0, |impact| impact.unmeasured_ms));
        let mut rpo = rpo.against(target(facts.drill_rpo_ms, run.targets.rpo_ms));
        claims.extend(rto.claim("rto", "The outage was within its target (RTO)"));
        claims.extend(rpo.claim("rpo", "The data loss was within its target (RPO)"));
        // A bundle of release 0.2.0 keeps its results. That release had no "not tested".
        for claim in &mut claims {
            if facts.service.is_none() && claim.holds() {
                claim.result = Verdict::Pass;
            }
        }
        claims.extend(repeats::effect(&facts));
        claims.extend(run.checks.iter().map(checks::claim));
        let is_restore = facts.subject == BundleSubject::RestoreDrill;
        if is_restore {
            // The policy's targets are those of a failover, and nothing here is the cluster's word.
            (rto, rpo) = restore::objectives(&run);
            claims = restore::signed_claims(&facts, &run);
        }
        let restore = is_restore.then(|| RestoreReport::new(&run, &claims, &time));

        // The runner's start time alone could be backdated, to excuse missing signatures.
        let began = run.started.max(began.unwrap_or_default());
        let (node_ca, timestamp_ca) = (anchors.nodes.as_deref(), anchors.timestamp.as_deref());
        let signers = Signers::check(&mut claims, &facts, (signed.as_slice(), began), node_ca);
        let record = bundle.timestamp.as_ref();
        let imprint = &bundle.imprint;
        let timestamp = record.map(|it| Timestamp::check(it, imprint, &facts, timestamp_ca));
        claims.extend(timestamp_ca.map(|_| Timestamp::claim(timestamp.as_ref())));

        let mut contents = Contents::new(&facts, &audit, &run, &time);
        for (label, value) in witness.iter().flat_map(WitnessedPromotion::lines) {
            contents.describe(label, value);
        }
        let protection = loss_list.and_then(|_| RestoredProtection::find(&audit, &time));
        if let Some(protection) = &protection {
            contents.describe("Protection restored", &protection.restored_at);
            contents.describe("Time without protection", protection.duration_text());
        }

        let mut assessment = Self {
            summary: Default::default(),
            changed_at: audit.after_fork.as_ref().map(|row| row.at),
            schema: Self::SCHEMA,
            result: overall(&claims),
            title: title(&facts, &run, audit.after_fork.as_ref()),
            cluster: facts.cluster.to_string(),
            cluster_title: facts.title.clone(),
            institution: facts.institution.clone(),
            bundle_digest: bundle.digest.to_string(),
            key: bundle.key.to_string(),
            submitted_by: facts.caller.clone(),
            signed_at: time.full(facts.at),
            signers,
            timestamp,
            claims,
            rto,
            rpo,
            impact,
            loss_list,
            witness,
            protection,
            restore,
            checks: run.checks.clone(),
            contents,
            timeline: Timeline::new(&facts, &audit, &run),
            facts,
            run,
        };
        assessment.summary = if is_restore {
            restore::sentences(&assessment)
        } else {
            overview::sentences(&assessment, &audit.discarded)
        };
        Ok(assessment)
    }

    /// The signers and the timestamp, as labelled values for people.
    #[must_use]
    pub fn provenance(&self) -> Vec<(&'static str, String)> {
        let none = || {
            (
                "Timestamp",
                "none; times are by the nodes' clocks".to_owned(),
            )
        };
        let mut lines = self.signers.lines.clone();
        lines.push(self.timestamp.as_ref().map_or_else(none, Timestamp::line));
        lines
    }

    /// Whether no claim failed.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.result != Verdict::Fail
    }

    /// The claims that do not hold.
    pub fn failed(&self) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(|claim| !claim.holds())
    }

    /// The claims whose checks could not have failed.
    pub fn not_tested(&self) -> impl Iterator<Item = &Claim> {
        let claims = self.claims.iter();
        claims.filter(|claim| claim.result == Verdict::NotTested)
    }

    /// The severity of the worst failed claim, or `None` if all hold.
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        self.failed().map(|claim| claim.severity).max()
    }

    /// The verdict's CSS class and its headline.
    #[must_use]
    pub fn verdict(&self) -> (&'static str, &'static str) {
        let is_drill = !matches!(self.facts.subject, BundleSubject::RoleChange { .. });
        let severity = self.severity();
        let is_logged_out = self
            .contents
            .logouts
            .iter()
            .all(ClientLogouts::is_confirmed);
        // A wrong CA file fails these two claims, and does not show that the event went wrong.
        let mismatches = self.failed().filter(|it| it.severity == Severity::Mismatch);
        match Vec::from_iter(mismatches.map(|claim| claim.id.as_str())).as_slice() {
            ["node-signatures"] => return ("fail", "Signers not verified"),
            ["timestamp"] => return ("fail", "Timestamp not verified"),
            ["node-signatures", "timestamp"] => {
                return ("fail", "Signers and timestamp not verified");
            }
            _ => {}
        }
        let is_unchecked = self.not_tested().any(|claim| claim.id == repeats::EFFECT);
        let lacks_check = self.checks.iter().any(|it| it.result == Verdict::NotTested);
        let has_failed = |id: &str| self.failed().any(|claim| claim.id == id);
        match (is_drill, self.loss_list) {
            _ if has_failed(repeats::EFFECT) => ("fail", "Failed; a repeat had no effect"),
            (true, _) if self.result == Verdict::NotTested => {
                ("warn", "Completed without any login")
            }
            _ if severity.is_none() && is_unchecked => ("warn", "Completed; repeats not checked"),
            (true, _) if severity.is_none() && !is_logged_out => {
                ("warn", "Passed, with unconfirmed logouts")
            }
            (true, _) if severity.is_none() && lacks_check => {
                ("warn", "Passed, with a check not tested")
            }
            (true, _) if severity.is_none() => ("pass", "Passed"),
            (true, _) if severity == Some(Severity::Incomplete) => {
                match self.facts.plan().and_then(Plan::ending) {
                    Some(Ending::Missed) => ("fail", "Missed"),
                    Some(Ending::Cancelled) => ("fail", "Cancelled"),
                    Some(Ending::Forced(_) | Ending::Lost) => ("fail", "Abandoned"),
                    None => ("fail", "Not completed"),
                }
            }
            (true, _) => ("fail", "Failed"),
            (false, _) if severity.is_none() => ("pass", "Completed without loss"),
            (false, _) if severity != Some(Severity::Loss) => ("fail", "Evidence inconsistent"),
            (false, Some(LossList::NotListed | LossList::Provisional)) => {
                ("warn", "Completed; loss not yet established")
            }
            (false, Some(LossList::Final)) if !self.contents.lost.is_empty() => {
                ("warn", "Completed with loss")
            }
            (false, _) if has_failed(repeats::ANSWERS) => ("warn", "Completed; items on hold"),
            (false, _) => ("warn", "Completed; target missed"),
        }
    }
}

fn overall(claims: &[Claim]) -> Verdict {
    let logins = claims.iter().find(|claim| claim.id == claims::LOGINS);
    match claims.iter().all(Claim::holds) {
        true => logins.map_or(Verdict::Pass, |claim| claim.result),
        false => Verdict::Fail,
    }
}

fn title(facts: &ClusterFacts, run: &RunRecord, change: Option<&Row>) -> String {
    let is_promotion = change.is_some_and(|row| row.kind == Kind::Promoted);
    let is_automatic = change.and_then(detail::standing_order).is_some();
    match &facts.subject {
        BundleSubject::Session(plan) if plan.unplanned.is_some() => {
            format!("Drill with the primary off, session {}", plan.session.id)
        }
        BundleSubject::Session(plan) if plan.shadow.is_some() => {
            format!("Shadow drill, session {}", plan.session.id)
        }
        BundleSubject::Session(plan) => format!("Planned drill, session {}", plan.session.id),
        BundleSubject::Period => {
            let day = LocalTime::new(&facts.zone).format(run.started, "%Y-%m-%d");
            format!("Failover-and-return drill, {day}")
        }
        BundleSubject::RestoreDrill => {
            let day = LocalTime::new(&facts.zone).format(run.started, "%Y-%m-%d");
            format!("Restore drill, {day}")
        }
        BundleSubject::RoleChange { .. } if is_automatic => {
            "Failover by automatic promotion".to_owned()
        }
        BundleSubject::RoleChange { .. } if is_promotion => "Failover by promotion".to_owned(),
        BundleSubject::RoleChange { .. } => "Switchover".to_owned(),
    }
}

/// Decodes the run record, unless it or a node's statement in it is newer than this version.
fn read_run(bytes: &[u8], keys: &[PublicKey]) -> Result<RunRecord, BundleError> {
    let document = serde_json::from_slice(bytes).map_err(|_| BundleError::Unreadable)?;
    let run: RunRecord = json::decode_all_keys(&document).ok_or(BundleError::NewerRecord)?;
    let texts = run.statements.iter();
    let mut signed = texts.filter_map(|text| BASE64.decode(text.as_bytes()).ok());
    if signed.any(|bytes| statements::is_newer(&bytes, keys)) {
        return Err(BundleError::NewerRecord);
    }
    Ok(run)
}

/// Adds the proofs of the nodes' statements, and the runner's own checks and steps. Returns the
/// statements, unless one of them is invalid.
fn add_run_claims(
    claims: &mut Vec<Claim>,
    run: &RunRecord,
    (facts, keys): (&ClusterFacts, &[PublicKey]),
    (session, required, last_entry): (&str, &[&str], u64),
) -> Vec<Signed> {
    let statements = run
        .statements
        .iter()
        .map(|text| BASE64.decode(text.as_bytes()));
    let statements: Result<Vec<Vec<u8>>, _> = statements.collect();
    let mut valid = Vec::new();
    let proofs = statements
        .map_err(|_| "a statement is not Base64".to_owned())
        .and_then(|statements| {
            require_fresh(&statements, last_entry)?;
            let proofs =
                statements::proofs_from_statements(&statements, keys, facts.cluster, session)?;
            valid.extend(statements.iter().flat_map(|bytes| statements::parse(bytes)));
            Ok(proofs)
        });
    let signed = proofs.iter().flatten();
    claims.extend(signed.map(|proof| Claim::from_proof(proof, Basis::Nodes)));
    let observed = run.proofs.iter();
    claims.extend(observed.map(|proof| Claim::from_proof(proof, Basis::Runner)));

    // A failed check has a claim of its own, and does not leave the drill incomplete.
    let of_checks = Vec::from_iter(run.checks.iter().filter_map(RunCheck::failed_step));
    let mut own = run.steps.iter().filter(|step| !of_checks.contains(step));
    let failed = own.find(|step| step.result == Verdict::Fail);
    let detail = failed.map_or_else(
        || counted(run.steps.len(), "step"),
        |step| format!("{}: {}", step.title, step.detail),
    );
    let steps = found(failed.is_none(), detail);
    let what = "The runner completed its steps";
    let steps = Claim::new("steps", what, Basis::Runner, steps).tested_if(!run.steps.is_empty());
    claims.push(steps.with_severity(Severity::Incomplete));

    // If the run stopped early, missing proofs are expected and do not count as a mismatch.
    let stopped = |claim: &Claim| !claim.holds() && claim.severity == Severity::Incomplete;
    let if_missing = match claims.iter().any(stopped) {
        true => Severity::Incomplete,
        false => Severity::Mismatch,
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
            .with_severity(if_missing)
        }
    });
    valid
}

/// Rejects digests from before the drill's last operation, which cannot show its result.
fn require_fresh(statements: &[Vec<u8>], last_entry: u64) -> Result<(), String> {
    for bytes in statements {
        let (_, statement) = statements::parse(bytes)?;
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
