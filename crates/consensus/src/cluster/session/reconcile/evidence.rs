//! Collects a closed branch's evidence, and copies its audit records to both centres.

use std::sync::Arc;
use std::time::Duration;

use domain::apply::planted::{self, Fault};
use domain::removal::{self, ItemCollector, MustRepeat};
use domain::schedule::session::{Evidence, Phase, Plan, withdrawn};
use domain::{LineRef, NodeId, SessionId};
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use proto::peer::v1 as peer;
use tokio::sync::watch;
use tokio::time::Instant;

use super::early::SentItems;
use super::{main_line, plans};
use crate::cluster::{AuditTrails, Branches, Error, LocalNode, Node, PeerMonitor};
use crate::replication::Proposal;

/// The timeout for a node to promise that it will never start a branch.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A closed branch's evidence, and where its audit rows are stored.
#[derive(Debug, Clone)]
pub struct GatheredEvidence {
    /// The evidence that the rollover records.
    pub evidence: Evidence,
    /// The primary's nodes that durably store the branch's audit rows.
    pub durable_at: Vec<NodeId>,
    /// Whether `durable_at` is a majority of the primary's nodes.
    pub in_both_centres: bool,
}

/// The condition that `gather_by` waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvidenceGoal {
    /// Some node has the evidence.
    Evidence,
    /// The branch's audit rows are also durable in both centres.
    InBothCentres,
}

/// Collects a closed branch's evidence for rollover. To abandon a session, it collects the nodes'
/// promises never to start the branch.
pub struct EvidenceCollector {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    branches: Branches,
    audit: Arc<AuditTrails>,
    copied: CopiedEvidence,
    sent_items: SentItems,
}

impl EvidenceCollector {
    pub(crate) fn new(
        local: &Arc<LocalNode>,
        monitor: &Arc<PeerMonitor>,
        branches: &Branches,
        audit: &Arc<AuditTrails>,
    ) -> Self {
        Self {
            local: Arc::clone(local),
            monitor: Arc::clone(monitor),
            branches: branches.clone(),
            audit: Arc::clone(audit),
            copied: CopiedEvidence::default(),
            sent_items: SentItems::default(),
        }
    }

    /// Returns the evidence of the session's closed branch, and where its audit rows are durable.
    ///
    /// # Errors
    /// `Branch` when the session is not at the secondary, its branch is not closed, or none of its
    /// nodes is reachable.
    #[crate::boxed]
    pub async fn gather(&self, session: &SessionId) -> Result<GatheredEvidence, Error> {
        let state = self.local.main().state();
        let plan = state.plan(session).ok_or_else(|| {
            Error::EvidenceUnavailable(format!("session {session} was not opened"))
        })?;
        let evidence = fetch(self, plan).await?;
        Ok(gathered(self, evidence))
    }

    /// Like `gather`, but waits until the goal is met. At the deadline, returns the latest result.
    ///
    /// # Errors
    /// As `gather`, once the deadline has passed.
    #[crate::boxed]
    pub async fn gather_by(
        &self,
        session: &SessionId,
        goal: EvidenceGoal,
        deadline: Instant,
    ) -> Result<GatheredEvidence, Error> {
        let (mut status_changes, mut copied) =
            (self.monitor.statuses().watch(), self.copied().watch());
        let mut found: Option<GatheredEvidence> = None;
        loop {
            // Mark before reading, so that a change during this round ends the wait below.
            status_changes.mark_unchanged();
            copied.mark_unchanged();
            let latest = match found.take() {
                // A closed branch's evidence never changes, so only refresh where its rows are
                // stored.
                Some(before) => Ok(gathered(self, before.evidence)),
                None => self.gather(session).await,
            };
            let is_enough = latest.as_ref().is_ok_and(|latest| match goal {
                EvidenceGoal::Evidence => true,
                EvidenceGoal::InBothCentres => latest.in_both_centres,
            });
            if is_enough || Instant::now() >= deadline {
                return latest;
            }
            found = latest.ok();
            tokio::select! {
                _ = status_changes.changed() => {}
                _ = copied.changed() => {}
                () = tokio::time::sleep_until(deadline) => {}
            }
        }
    }

    /// Asks each of the branch's voters to promise never to start it (replication.md, Abandon).
    /// Returns the voters that promised. A voter that is unreachable, or has already started the
    /// branch, is left out.
    #[crate::boxed]
    pub async fn collect_refusals(&self, session: &SessionId) -> Vec<NodeId> {
        let state = self.local.main().state();
        // If nobody has opened the session, the state has no record of its centre, so ask the
        // secondary.
        let centre = state.plan(session).map(|plan| &plan.session.centre);
        let voters: Vec<NodeId> = match centre {
            Some(centre) => state.nodes_of(centre).collect(),
            None => state.secondary_nodes().collect(),
        };
        let revision = withdrawn::revision(&state, session);
        let mut refused: Vec<NodeId> = self.refusals(session, revision, voters).collect().await;
        refused.sort_unstable();
        refused
    }

    /// Yields each of these voters as soon as it has promised never to open this revision of the session.
    pub(super) fn refusals<'a>(
        &'a self,
        session: &'a SessionId,
        revision: u64,
        voters: Vec<NodeId>,
    ) -> BoxStream<'a, NodeId> {
        let requests = voters.into_iter().map(move |voter| async move {
            match self.request_refusal(session, revision, voter).await {
                Ok(()) => Some(voter),
                Err(error) => {
                    tracing::info!(%session, %voter, %error, "a node did not confirm that it will never start the branch");
                    None
                }
            }
        });
        let requests: FuturesUnordered<_> = requests.collect();
        requests.filter_map(std::future::ready).boxed()
    }

    /// Puts on hold the must-repeat items that the evidence has no room for. The rollover is
    /// rejected without them. The evidence names no firm either, so this also records the items whose
    /// user id is free on the main line, or belongs to another firm there.
    ///
    /// # Errors
    /// If the branch's audit records cannot be read, or the main line has no leader.
    #[crate::boxed]
    pub async fn hold_unlisted(&self, evidence: &Evidence) -> Result<(), Error> {
        let main = self.local.main().state();
        let plan = main.plan(&evidence.session);
        let names_firms = plan.is_some_and(|plan| plan.shadow.is_none());
        // Only a main line that was not paused throughout can have given the id to somebody else.
        let has_served =
            plan.is_some_and(|plan| plan.unplanned.is_some() || plan.phase == Phase::Abandoned);
        let may_differ = |item: &MustRepeat| has_served || item.needs_firm(&main);
        if evidence.unlisted == 0 && !(names_firms && evidence.must_repeat.iter().any(may_differ)) {
            return Ok(());
        }
        let branch = self
            .branches
            .branch_reference(&evidence.session, evidence.genesis);
        let (mut collector, mut next) = (ItemCollector::for_branch(), evidence.audit_from);
        while next < evidence.audit.sequence {
            let rows = self.audit.closed_branch_rows(&branch, next).await?;
            next += rows.len() as u64;
            rows.iter().for_each(|row| collector.add(row));
        }
        let (mut items, listed) = (collector.finish(), &evidence.must_repeat);
        items.retain(|item| {
            listed
                .binary_search_by_key(&item.sequence, |one| one.sequence)
                .is_err()
                || (names_firms && item.needs_firm(&main))
        });
        // These entries claim no coverage. Any gap stays open until the rollover's own entry.
        for command in removal::record_commands(&evidence.session, items, None) {
            self.local
                .main()
                .propose(Proposal::by_node(self.local.id(), command))
                .await?;
        }
        Ok(())
    }

    async fn request_refusal(
        &self,
        session: &SessionId,
        revision: u64,
        voter: NodeId,
    ) -> Result<(), Error> {
        if voter == self.local.id() {
            return self.branches.refuse_window(session, revision).await;
        }
        let failed = |why: &str| Error::PeerRequest(format!("node {voter}: {why}"));
        let client = self.local.peers().client(voter);
        let mut client = client.ok_or_else(|| failed("the node's address is unknown"))?;
        let request = peer::RefuseBranchRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            session: session.as_str().to_owned(),
            revision,
        };
        tokio::time::timeout(REFUSAL_TIMEOUT, client.refuse_branch(request))
            .await
            .map_err(|_| failed("the request took too long"))?
            .map_err(|status| failed(status.message()))?;
        Ok(())
    }

    pub(super) fn sent_items(&self) -> &SentItems {
        &self.sent_items
    }

    /// The evidence of the closed branch whose audit trail this node has copied.
    pub(crate) fn copied(&self) -> &CopiedEvidence {
        &self.copied
    }
}

fn gathered(collector: &EvidenceCollector, evidence: Evidence) -> GatheredEvidence {
    let state = collector.local.main().state();
    let primary: Vec<NodeId> = state
        .primary()
        .into_iter()
        .flat_map(|primary| primary.nodes.iter().map(|member| member.id))
        .collect();
    let durable_at: Vec<NodeId> = primary
        .iter()
        .copied()
        .filter(|primary| has_copied(collector, *primary, &evidence))
        .collect();
    GatheredEvidence {
        in_both_centres: durable_at.len() > primary.len() / 2 || planted::is(Fault::EarlyEvidence),
        durable_at,
        evidence,
    }
}

/// On a node of the primary, copies the closed branch's audit rows. A promotion or switchover may
/// have ended the branch and made its own centre the primary. That centre then records the evidence
/// on the main line, without waiting for an operator.
pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let state = node.main().state();
    let plan = plans::current_plan(node, &state).filter(|plan| match plan.phase {
        Phase::Closed | Phase::Abandoned => true,
        Phase::Opening | Phase::Open | Phase::RolledOver => false,
    });
    let Some(plan) = plan else { return Ok(()) };
    let plan = &plan;
    let is_voter = plans::voters(node, plan).contains(&node.id());
    if plan.awaits_evidence_of_dropped(&state) && is_voter {
        record_local_evidence(node, plan).await?;
        return finalise_dropped(node, plan).await;
    }
    if is_voter || node.evidence().copied().get(&plan.session.id).is_some() {
        return Ok(());
    }
    let branch = confirmed(node.branches(), plan)?;
    let mut last = no_node_reachable(plan);
    for voter in plans::voters(node, plan) {
        match copy(node, &branch, voter).await {
            Ok(evidence) => {
                // Peers count this node once it reports the evidence, so the rows are copied first.
                node.evidence().copied().record(evidence);
                return Ok(());
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Records the evidence of this node's closed branch. The node's status report then tells its peers
/// that it has the branch's audit rows on disk.
async fn record_local_evidence(node: &Node, plan: &Plan) -> Result<(), Error> {
    let own = node.branch_of(&plan.session.id);
    let closed = own.filter(|branch| branch.state().header().ended);
    if let Some(branch) = closed
        && node.evidence().copied().get(&plan.session.id).is_none()
    {
        let evidence = node.audit().branch_evidence(&branch).await?;
        node.evidence().copied().record(evidence);
    }
    Ok(())
}

/// Records on the main line the evidence of a branch that a promotion or switchover ended. Runs on
/// the leader.
async fn finalise_dropped(node: &Node, plan: &Plan) -> Result<(), Error> {
    let main = node.main();
    if !main.is_leader() || !main.clock_is_ok() {
        return Ok(());
    }
    confirmed(node.branches(), plan)?;
    // The branch may be lost for good, so do nothing until a majority reports having its audit
    // rows.
    let voters = plans::voters(node, plan);
    let have = voters
        .iter()
        .filter(|voter| reports_copy(node, **voter, plan));
    if have.count() <= voters.len() / 2 {
        return Ok(());
    }
    main_line::roll_over(node, &main, &plan.session.id).await
}

/// Whether `reporter` reports that it stores audit rows of the session's closed branch.
fn reports_copy(node: &Node, reporter: NodeId, plan: &Plan) -> bool {
    let session = &plan.session.id;
    if reporter == node.id() {
        return node.evidence().copied().get(session).is_some();
    }
    let report = node.monitor().report(reporter);
    let mut copied = report.into_iter().flat_map(|status| status.copied);
    copied.any(|trail| trail.session == session.as_str())
}

/// Once a branch's evidence is on the main line, copies any of its audit rows that this node lacks.
/// The node may not have applied the branch's last entries, and the branch's log is about to be
/// deleted.
///
/// # Errors
/// When rows are still missing. The branch's log must then be kept, because it can rebuild some.
pub(super) async fn complete(node: &Node, plan: &Plan) -> Result<(), Error> {
    let final_record = plan.final_record.as_ref();
    let Some(evidence) = final_record.and_then(|final_record| final_record.evidence.as_ref())
    else {
        return Ok(());
    };
    let branch = node
        .branches()
        .branch_reference(&evidence.session, evidence.genesis);
    let (from, head) = (evidence.audit_from, evidence.audit);
    // The latest rows may be present but not fsynced yet.
    node.branches().sync_audit(&branch).await?;
    if node.audit().has_audit(&branch, from, &head).await? {
        return Ok(());
    }
    let mut last = no_node_reachable(plan);
    for peer in node.peers().other_and_removed_ids() {
        match node.audit().copy_audit(&branch, from, head, peer).await {
            Ok(()) => return Ok(()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Fetches the evidence from one of the branch's voters, and copies the audit rows that prove it.
async fn copy(node: &Node, branch: &LineRef, from: NodeId) -> Result<Evidence, Error> {
    let evidence = node.audit().fetch_evidence(branch, from).await?;
    node.audit()
        .copy_audit(branch, evidence.audit_from, evidence.audit, from)
        .await?;
    tracing::info!(session = %evidence.session, %from, "copied the branch's audit records");
    Ok(evidence)
}

/// Gets the evidence from the local branch, or else from one of the branch's voters.
async fn fetch(collector: &EvidenceCollector, plan: &Plan) -> Result<Evidence, Error> {
    // A secondary that was lost after the close has already given it.
    if plan.ended_without_secondary()
        && let Some(copied) = collector.copied.get(&plan.session.id)
    {
        return Ok(copied);
    }
    let mut last = no_node_reachable(plan);
    let branch = match collector.local.branch_of(&plan.session.id) {
        Some(own) => {
            match collector.audit.branch_evidence(&own).await {
                Ok(evidence) => return Ok(evidence),
                Err(error) => last = error,
            }
            own.reference()
        }
        None => confirmed(&collector.branches, plan)?,
    };
    for voter in plans::voters(&collector.local, plan) {
        if voter == collector.local.id() {
            continue;
        }
        match collector.audit.fetch_evidence(&branch, voter).await {
            Ok(evidence) => return Ok(evidence),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn no_node_reachable(plan: &Plan) -> Error {
    Error::TooFewNodes(format!("no node of {} is reachable", plan.session.centre))
}

/// The identity of the session's branch. Fails if the main line never recorded its genesis digest.
fn confirmed(branches: &Branches, plan: &Plan) -> Result<LineRef, Error> {
    let session = &plan.session.id;
    let digest = plan.boundary.and_then(|boundary| boundary.digest);
    match digest {
        Some(digest) => Ok(branches.branch_reference(session, digest)),
        None => Err(Error::TooFewNodes(format!(
            "the branch of {session} is not confirmed: too few of its nodes report having \
             it; restore contact with them, or abandon the session"
        ))),
    }
}

/// Whether `reporter` reports that it durably stores the audit rows of this evidence.
fn has_copied(collector: &EvidenceCollector, reporter: NodeId, evidence: &Evidence) -> bool {
    if reporter == collector.local.id() {
        return collector.copied().get(&evidence.session).as_ref() == Some(evidence);
    }
    let report = collector.monitor.report(reporter);
    let mut copied = report.into_iter().flat_map(|status| status.copied);
    // The chain's head identifies the whole trail. The session's id alone could be another
    // branch's.
    copied.any(|trail| {
        trail.session == evidence.session.as_str()
            && trail.sequence == evidence.audit.sequence
            && trail.hash.as_ref() == evidence.audit.hash.0
    })
}

/// The evidence of the latest closed branch whose audit rows this node stores durably.
#[derive(Debug, Default)]
pub(crate) struct CopiedEvidence(watch::Sender<Option<Evidence>>);

impl CopiedEvidence {
    pub(crate) fn get(&self, session: &SessionId) -> Option<Evidence> {
        let latest = self.0.borrow();
        latest
            .as_ref()
            .filter(|evidence| evidence.session == *session)
            .cloned()
    }

    pub(crate) fn latest(&self) -> Option<Evidence> {
        self.0.borrow().clone()
    }

    /// Returns a receiver that changes whenever evidence is recorded.
    fn watch(&self) -> watch::Receiver<Option<Evidence>> {
        self.0.subscribe()
    }

    fn record(&self, evidence: Evidence) {
        // Only the latest evidence is kept: sessions run one after another, so the main line has
        // already recorded any earlier evidence.
        self.0.send_replace(Some(evidence));
    }
}
