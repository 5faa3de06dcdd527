//! The claims of an evidence report. Each is derived from the bundle, and names what it rests on.

use std::collections::BTreeMap;

use crate::bundle::{BundleSubject, ClusterFacts, Extract};
use credential::approval;
use credential::pki::certificate::{self, Holder};
use domain::access::approval::{Act, Approval};
use domain::access::script;
use domain::audit::{Facts, Kind, Row};
use domain::schedule::session::{self, Ending, Evidence, Fencing, Phase, Plan};
use domain::topology::promotion::{Loss, Terms};
use domain::{ClusterId, Digest};
use serde::Serialize;

use super::extracts::{AuditSummary, ChainCheck, LoginCount};
use super::repeats;
use crate::detail;
use crate::detail::{is_step_of, new_primary};
use crate::proof::{Proof, Severity, Verdict, all_equal};

/// What a reader must trust in order to believe a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Basis {
    /// The verifier computed it from the signed records in the bundle.
    Recomputed,
    /// Nodes signed it. The bundle lacks the data to compute it again.
    Nodes,
    /// Only the runner observed it.
    Runner,
}

impl Basis {
    /// Its name in reports.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Recomputed => "recomputed",
            Self::Nodes => "signed by nodes",
            Self::Runner => "runner only",
        }
    }
}

/// One checked statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Claim {
    /// Its stable name.
    pub id: String,
    /// The statement that is checked.
    pub what: String,
    /// Whether it holds.
    pub result: Verdict,
    /// The source that a reader must trust.
    pub basis: Basis,
    /// What was found.
    pub detail: String,
    /// The consequence of its failure.
    #[serde(skip)]
    pub severity: Severity,
}

impl Claim {
    /// A claim with what was found: `Ok` if it holds.
    pub(crate) fn new(id: &str, what: &str, basis: Basis, found: Result<String, String>) -> Self {
        Self {
            id: id.to_owned(),
            what: what.to_owned(),
            result: Verdict::of(found.is_ok()),
            basis,
            detail: found.unwrap_or_else(|problem| problem),
            severity: Severity::Mismatch,
        }
    }

    /// Compares a proof's values again, instead of trusting its verdict.
    pub(crate) fn from_proof(proof: &Proof, basis: Basis) -> Self {
        let agree = all_equal(&proof.equal);
        let holds = proof.holds() && (agree || proof.equal.is_empty());
        let detail = match proof.equal.values().next().filter(|_| agree) {
            Some(value) => {
                let sources: Vec<&str> = proof.equal.keys().map(String::as_str).collect();
                format!("{}: {value}", sources.join(" = "))
            }
            None => {
                let values = proof.equal.iter();
                let values: Vec<String> = values.map(|(of, is)| format!("{of}: {is}")).collect();
                values.join("; ")
            }
        };
        let mut what = proof.what.clone();
        if let Some(first) = what.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        let result = if holds { proof.result } else { Verdict::Fail };
        Self {
            result,
            ..Self::new(&proof.id, &what, basis, Ok(detail))
        }
    }

    pub(crate) fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// Turns a pass into "not tested" if the check had nothing to fail on.
    pub(crate) fn tested_if(mut self, could_fail: bool) -> Self {
        if self.result == Verdict::Pass && !could_fail {
            self.result = Verdict::NotTested;
        }
        self
    }

    /// Whether it did not fail: it passed, or was not tested.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.result != Verdict::Fail
    }
}

/// The same finding, whether the claim holds or not.
pub(crate) fn found(holds: bool, detail: String) -> Result<String, String> {
    if holds { Ok(detail) } else { Err(detail) }
}

fn listed<T: std::borrow::Borrow<str>>(names: &[T]) -> String {
    match names {
        [] => "none".to_owned(),
        [..] => names.join(", "),
    }
}

/// The claims that follow from the node's part of the bundle.
pub(crate) fn from_cluster(facts: &ClusterFacts, audit: &AuditSummary) -> Vec<Claim> {
    let mut claims = vec![chains(facts, audit)];
    match &facts.subject {
        // It has no audit extracts.
        BundleSubject::RestoreDrill => claims.clear(),
        BundleSubject::Session(plan) => session(facts, plan, audit, &mut claims),
        BundleSubject::Period => {
            if !facts.grants.is_empty() {
                let each = facts.grants.iter().map(|grant| {
                    signed_by_two(facts.cluster, grant.approvals.values(), grant.terms.id())
                });
                let each: Result<Vec<String>, String> = each.collect();
                let what = "Two operators signed the script's grant";
                let signed = each.map(|each| each.join("; "));
                claims.push(Claim::new("approvals", what, Basis::Recomputed, signed));
            }
            claims.push(there_and_back(audit));
            claims.extend(logins(facts, audit));
        }
        BundleSubject::RoleChange { terms, .. } => {
            claims.extend(role_change(facts.cluster, terms.as_deref(), audit));
            let answers = Some(repeats::answers(facts));
            claims.extend(answers.filter(|claim| claim.result != Verdict::NotTested));
        }
    }
    claims
}

fn chains(facts: &ClusterFacts, audit: &AuditSummary) -> Claim {
    let each: [(&str, &ChainCheck); 3] = [
        ("main-line", &audit.main),
        ("branch", &audit.branch),
        ("dropped", &audit.dropped),
    ];
    let mut problems = facts.gaps.clone();
    let mut counts = Vec::new();
    for (name, chain) in each.into_iter().filter(|(_, chain)| chain.count > 0) {
        counts.push(format!("{} {name} records", chain.count));
        let broken = |at| format!("{name} record {at} does not follow the one before it");
        problems.extend(chain.broken_at.map(broken));
    }
    let found = match problems.is_empty() {
        true => Ok(counts.join(", ")),
        false => Err(problems.join("; ")),
    };
    let what = "The audit extracts are unbroken hash chains";
    Claim::new("audit-chains", what, Basis::Recomputed, found)
}

/// The operator whose certificate made a valid signature.
pub(crate) fn signer(cluster: ClusterId, signed: &Approval) -> Result<String, String> {
    approval::verify_signature(signed)
        .map_err(|error| format!("an approval is invalid: {error}"))?;
    let peer = certificate::peer(&signed.certificate).ok();
    let identity = peer.map(|peer| peer.identity);
    let identity =
        identity.filter(|of| of.cluster == cluster && signed.statement.cluster == cluster);
    if let Some(Holder::Operator(id)) = identity.map(|identity| identity.holder) {
        return Ok(id.to_string());
    }
    Err("an approval is not by an operator of this cluster".to_owned())
}

fn signed_by_two<'a>(
    cluster: ClusterId,
    approvals: impl Iterator<Item = &'a Approval>,
    arguments: Digest,
) -> Result<String, String> {
    let mut names = Vec::new();
    for signed in approvals {
        let name = signer(cluster, signed)?;
        if signed.statement.arguments != arguments {
            return Err(format!("{name} signed something else"));
        }
        names.push(name);
    }
    names.sort();
    names.dedup();
    found(names.len() >= 2, format!("signatures: {}", listed(&names)))
}

fn plan_approvals(facts: &ClusterFacts, plan: &Plan) -> Claim {
    let digest = Plan::digest_of(&plan.session);
    let first = plan.approved_by.values().next();
    let by_grant = first.filter(|first| first.statement.act == "script.grant");
    let covers = |terms: &script::Terms| match &plan.shadow {
        Some(shadow) => {
            terms.is_shadow()
                && shadow.participants.is_subset(&terms.participants)
                && (terms.from..terms.until).contains(&plan.opened_at)
        }
        None => terms.plan == digest,
    };
    let (arguments, basis) = match (facts.grants.first(), by_grant) {
        (Some(grant), _) if covers(&grant.terms) => (grant.terms.id(), Basis::Recomputed),
        // The grant has expired from the state. Only the nodes link its digest to this plan.
        (None, Some(first)) => (first.statement.arguments, Basis::Nodes),
        (Some(_), _) | (None, None) => {
            let open = session::Act::Open(plan.session.id.clone());
            (Act::Session(open, digest).digest(), Basis::Recomputed)
        }
    };
    let signed = signed_by_two(facts.cluster, plan.approved_by.values(), arguments);
    let what = match plan.shadow {
        Some(_) => "Two operators signed a grant that allows this shadow drill",
        None => "Two operators signed this plan",
    };
    Claim::new("approvals", what, basis, signed)
}

/// Describes the end of a session that was not rolled over.
fn abandonment(plan: &Plan) -> &'static str {
    match plan.ending() {
        None => "the session was abandoned",
        Some(Ending::Missed) if plan.opened_at < plan.session.opens => {
            "the primary skipped the session"
        }
        Some(Ending::Missed) => "nobody opened the session, so the primary resumed",
        Some(Ending::Lost) => "the secondary was lost, so the primary resumed without it",
        Some(Ending::Cancelled) => "the shadow drill was cancelled",
        Some(Ending::Forced(Fencing::Hook)) => {
            "operators fenced the secondary and resumed the primary"
        }
        Some(Ending::Forced(Fencing::SplitBrainAccepted)) => {
            "operators resumed the primary, and accepted that the secondary might still serve"
        }
    }
}

fn session(facts: &ClusterFacts, plan: &Plan, audit: &AuditSummary, claims: &mut Vec<Claim>) {
    if !plan.was_never_opened() {
        claims.push(plan_approvals(facts, plan));
    }
    let stage = match plan.phase {
        Phase::Opening | Phase::Open => "the session is still open",
        Phase::Closed => "the session is closed, but not rolled over",
        Phase::Abandoned => abandonment(plan),
        Phase::RolledOver => "",
    };
    let rolled_over = match plan.final_record.as_ref().filter(|_| stage.is_empty()) {
        Some(final_record) => Ok(format!("main-line entry {}", final_record.log)),
        None => Err(stage.to_owned()),
    };
    let what = "The branch was discarded at rollover";
    claims.push(
        Claim::new("rollover", what, Basis::Nodes, rolled_over).with_severity(Severity::Incomplete),
    );
    if plan.shadow.is_some() {
        claims.push(primary_undisturbed(plan, audit));
    }
    let Some(final_record) = &plan.final_record else {
        return;
    };
    let Some(evidence) = &final_record.evidence else {
        return;
    };
    claims.push(branch_origin(plan, evidence, audit));
    claims.push(discard_list(evidence, audit));
    claims.push(repeats::answers(facts));
    // Without the primary, the main line is not paused until it returns.
    if plan.unplanned.is_none() && plan.shadow.is_none() && plan.phase == Phase::RolledOver {
        let (logins, changes) = (
            audit.logins_during_branch,
            audit.changed_during_branch.len(),
        );
        let detail = format!("until the rollover, logins: {logins}; changes: {changes}");
        let what = "The paused main line served no login";
        let paused = found(logins == 0, detail);
        let claim = Claim::new("main-line-paused", what, Basis::Recomputed, paused);
        claims.push(claim.tested_if(audit.secondary_logins.tried > 0));
    }
    claims.extend(logins(facts, audit));
}

/// Checks that no entry of a shadow drill paused the main line or its codes, or ended its tokens.
fn primary_undisturbed(plan: &Plan, audit: &AuditSummary) -> Claim {
    let id = &plan.session.id;
    let has_boundary = audit
        .on_main(Kind::SessionOpened)
        .any(|row| is_step_of(row, id));
    let mut rows = audit.disruptions.iter();
    let own = rows.find(|(extract, row)| *extract == Extract::Main && is_step_of(row, id));
    let found = match own {
        Some((_, row)) => Err(format!(
            "main-line entry {} ({}) disrupted the service",
            row.log, row.kind
        )),
        None if !has_boundary => Err("the boundary's audit record is missing".to_owned()),
        None if audit.fork.is_none() => Ok("none of its entries did".to_owned()),
        None => Ok(format!(
            "meanwhile at the primary, logins: {}; changes: {}",
            audit.logins_during_branch,
            audit.changed_during_branch.len()
        )),
    };
    let what = "The drill never paused the primary or its codes, and ended no token there";
    Claim::new("primary-undisturbed", what, Basis::Recomputed, found)
}

/// The id of the claim without which a drill as a whole is not tested.
pub(crate) const LOGINS: &str = "logins";

fn logins(facts: &ClusterFacts, audit: &AuditSummary) -> Option<Claim> {
    let LoginCount { tried, passed, .. } = audit.secondary_logins;
    let detail = format!("logins tried: {tried}; passed: {passed}");
    let what = "A person or a canary logged in at the secondary";
    let claim = Claim::new(
        LOGINS,
        what,
        Basis::Recomputed,
        found(passed > 0 || tried == 0, detail),
    );
    let claim = claim
        .with_severity(Severity::Incomplete)
        .tested_if(tried > 0);
    facts.service.is_some().then_some(claim)
}

fn branch_origin(plan: &Plan, evidence: &Evidence, audit: &AuditSummary) -> Claim {
    let boundary = evidence.boundary.index;
    let is_last_shared = audit
        .fork
        .as_ref()
        .is_some_and(|row| row.log.index <= boundary && audit.branch.start == Some(row.head()));
    // A promotion restarts the log's numbering.
    let next = audit.after_fork.as_ref();
    let next_is_later =
        next.is_none_or(|row| row.log.index > boundary || row.kind == Kind::Promoted);
    let claim = |found| {
        let what = "The branch's audit trail continues the main line's at the boundary";
        Claim::new("branch-origin", what, Basis::Recomputed, found)
    };
    let unplanned = plan.unplanned.as_ref();
    if unplanned.is_some_and(|unplanned| unplanned.is_off_main_line()) {
        let why = "the branch started from entries that the main line did not commit";
        claim(Err(why.to_owned())).with_severity(Severity::Loss)
    } else if is_last_shared && next_is_later {
        claim(Ok(format!("entry {}", evidence.boundary)))
    } else {
        claim(Err(format!(
            "it does not link to entry {}",
            evidence.boundary
        )))
    }
}

fn discard_list(evidence: &Evidence, audit: &AuditSummary) -> Claim {
    let mut recounted = Evidence {
        forgotten: BTreeMap::new(),
        ..evidence.clone()
    };
    recounted.count(audit.discarded.iter());
    let counts = format!(
        "changes: {}; accounts: {}",
        audit.discarded.len(),
        recounted.accounts
    );
    let found = if audit.branch.head != Some(evidence.audit) {
        Err("the branch's records do not end at the hash that the rollover recorded".to_owned())
    } else if recounted != *evidence {
        let recorded: u64 = evidence.forgotten.values().sum();
        Err(format!(
            "in the records, {counts}; items: {}. At rollover, changes: {recorded}; accounts: {}; \
             items: {}",
            recounted.must_repeat.len(),
            evidence.accounts,
            evidence.must_repeat.len()
        ))
    } else {
        Ok(counts)
    };
    let what = "The discard and must-repeat lists match the branch's audit trail";
    Claim::new("discard-list", what, Basis::Recomputed, found)
        .tested_if(!audit.discarded.is_empty())
}

fn there_and_back(audit: &AuditSummary) -> Claim {
    let primaries: Vec<String> = audit.on_main(Kind::SwitchDone).map(new_primary).collect();
    // Each switchover swaps the roles.
    let returned = !primaries.is_empty() && primaries.len().is_multiple_of(2);
    let detail = format!("new primaries: {}", listed(&primaries));
    let what = "The primary role moved to the other centre and back";
    Claim::new(
        "switchovers",
        what,
        Basis::Recomputed,
        found(returned, detail),
    )
    .with_severity(Severity::Incomplete)
}

fn role_change(cluster: ClusterId, terms: Option<&Terms>, audit: &AuditSummary) -> Vec<Claim> {
    let what = "The other centre took over the primary role";
    let Some(row) = &audit.after_fork else {
        let missing = Err("its audit record is missing".to_owned());
        return vec![Claim::new("role-change", what, Basis::Nodes, missing)];
    };
    let detail = format!("{} at main-line entry {}", new_primary(row), row.log);
    let mut claims = vec![Claim::new("role-change", what, Basis::Nodes, Ok(detail))];
    if let Some(approved) = row.approved.as_ref().filter(|_| row.kind == Kind::Promoted) {
        let order = detail::standing_order(row);
        let (arguments, basis) = match (order, terms) {
            (Some(order), _) => (order.act().digest(), Basis::Recomputed),
            (None, Some(terms)) => {
                let act = Act::Promotion(Box::new(terms.clone()));
                (act.digest(), Basis::Recomputed)
            }
            (None, None) => (approved.act, Basis::Nodes),
        };
        let mut acts = approved.by.iter().map(|signed| &signed.statement.act);
        let signed = match acts.all(|act| detail::authorises(row, act)) {
            true => signed_by_two(cluster, approved.by.iter(), arguments),
            false => Err("an approval is for a different operation".to_owned()),
        };
        let what = match order {
            Some(_) => "Two operators signed the standing order for automatic promotion",
            None => "Two operators signed the promotion order",
        };
        claims.push(Claim::new("approvals", what, basis, signed));
    }
    claims
}

/// What a promotion lost, as far as the bundle shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LossList {
    /// The nodes established that no acknowledged write was lost.
    NothingLost,
    /// The old primary's records have not been read.
    NotListed,
    /// They were read, but no reinstatement confirms that the list is whole.
    Provisional,
    /// Two operators signed this list when they reinstated the old primary.
    Final,
}

impl LossList {
    /// Assesses a promotion's audit record.
    pub(crate) fn of_promotion(promoted: &Row, is_listed: bool, audit: &AuditSummary) -> Self {
        let epoch = detail::ended_epoch(promoted);
        let confirms = |row: &Row| match detail::node_change_facts(row, promoted) {
            Some(Facts::Reinstatement {
                epoch: signed,
                records,
                head,
                complete,
                ..
            }) => {
                let listed = audit.dropped.head;
                let is_same = listed.map_or(records == 0, |listed| listed.hash == head);
                complete && is_same && Some(signed) == epoch
            }
            Some(_) | None => false,
        };
        let disproves = |row: &Row| row.read_facts() == epoch.map(|epoch| Facts::Loss { epoch });
        let is_disproved = audit.dropped_degrade || audit.on_main(Kind::LossFound).any(disproves);
        let is_lossless = match promoted.read_facts() {
            // A grant proves this, even if the operators would have accepted a loss. The proof fails
            // if the old primary degraded anyway, as after an override, or the secondary had lost data.
            Some(Facts::Promotion { claim: Some(_), .. }) => !is_disproved,
            Some(Facts::Promotion { loss, .. }) => loss == Loss::None,
            Some(_) | None => false,
        };
        if is_lossless {
            Self::NothingLost
        } else if audit.on_main(Kind::NodesChanged).any(confirms) {
            Self::Final
        } else if is_listed {
            Self::Provisional
        } else {
            Self::NotListed
        }
    }

    pub(crate) fn claim(self, audit: &AuditSummary) -> Claim {
        let (lost, rows) = (audit.lost.len(), audit.dropped.count);
        let counts = format!("lost changes: {lost}; dropped audit records: {rows}");
        let (basis, found) = match self {
            Self::NothingLost => (
                Basis::Nodes,
                Ok("established before the promotion".to_owned()),
            ),
            Self::NotListed => (
                Basis::Nodes,
                Err("not known yet: `tidemark centre reinstate` reads the old primary".to_owned()),
            ),
            Self::Provisional => (
                Basis::Recomputed,
                Err(format!("{counts}; the list may be incomplete")),
            ),
            Self::Final => (Basis::Recomputed, found(lost == 0, counts)),
        };
        Claim::new("loss", "No acknowledged change was lost", basis, found)
            .with_severity(Severity::Loss)
    }
}
