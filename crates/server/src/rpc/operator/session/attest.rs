//! Runs a drill's checks on this node, and signs the findings.
//!
//! The checks read accounts and the log, which hold password hashes. They run on the node, so that
//! a drill script needs no access to that data.

use consensus::cluster::audit::TrailCatalog;
use consensus::cluster::node;
use consensus::cluster::session::replay;
use credential::keys::attestation::Attestation;
use domain::drill::checks::{DiscardCheck, InitiationCheck};
use domain::drill::statement::{Finding, Statement};
use domain::schedule::session::Plan;
use domain::{Digests, LineId, LogId, Rejection, SessionId, State};
use proto::operator::v1 as operator;
use proto::operator::v1::DrillCheck;
use tokio::time::{Duration, Instant};

use super::evidence::count;
use super::read_session;
use super::readiness::{branch_files, readiness};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;

/// How long a call waits for this node to apply the requested entry.
const APPLIED_WITHIN: Duration = Duration::from_secs(5);
/// The number of audit records in one read.
const PAGE_ROWS: usize = 10_000;
/// Maximum number of audit records that `initiations` reads. It takes the latest ones.
const HISTORY_ROWS_MAX: u64 = 10_000_000;

pub(super) async fn attest(
    edge: &Edge,
    call: RpcCall<operator::AttestDrillRequest>,
) -> Result<operator::AttestDrillResponse, Refusal> {
    let body = &call.body;
    let entry = body.log_id.map(convert::read_log_id);
    let session = || read_session(&body.session);
    let named = (!body.session.is_empty()).then(session).transpose()?;
    let finding = match body.check() {
        DrillCheck::Boundary => boundary(edge, &session()?)?,
        DrillCheck::Digests => digests(edge, entry).await?,
        DrillCheck::Replay => replayed(edge, entry).await?,
        DrillCheck::Initiations => initiations(edge, named.as_ref()).await?,
        DrillCheck::Discards => discards(edge, &session()?).await?,
        DrillCheck::Readiness => {
            Finding::Readiness(Box::new(Box::pin(readiness(edge, &session()?)).await?))
        }
        DrillCheck::BranchFiles => Finding::BranchFiles(branch_files(edge, &session()?).await?),
        DrillCheck::Unspecified => {
            return Err(Refusal::malformed(Field::Required("check"), "a DrillCheck"));
        }
    };
    let node = edge.node();
    let state = node.main().state();
    let read = format!("{} {}", body.check().as_str_name(), body.session);
    edge.reads().record(&call, &state, &read, 1)?;
    let centre = node.centre().map(|centre| centre.name.to_string());
    let statement = Statement {
        cluster: node.cluster().to_string(),
        node: node.id().0,
        centre: centre.unwrap_or_default(),
        session: body.session.clone(),
        at: edge.now(&state),
        finding,
    };
    let text = serde_json::to_string(&statement).map_err(Refusal::internal)?;
    let signed = match edge.node_signer().get() {
        Some(signer) => Attestation::sign_as_node(edge.keyring(), signer, text),
        None => Attestation::sign(edge.keyring(), text),
    };
    let signed = signed.ok_or_else(|| Refusal::Internal("the signing key is missing".into()))?;
    Ok(operator::AttestDrillResponse {
        statement: serde_json::to_vec(&signed).map_err(Refusal::internal)?,
    })
}

pub(super) fn unavailable(error: node::Error) -> Refusal {
    Refusal::AuditUnavailable {
        why: error.to_string(),
    }
}

fn no_branch(state: &State) -> Refusal {
    Refusal::rejected(Rejection::NoSuchSession, state.header().clock)
}

/// Collects the digests at a session's boundary. This works without a main-line leader, because the
/// primary may be switched off.
fn boundary(edge: &Edge, session: &SessionId) -> Result<Finding, Refusal> {
    let node = edge.node();
    let main = node.main();
    let state = main.state();
    let ordered = node.order_store().order(session).map(|order| order.plan());
    let plan = ordered.as_ref().or_else(|| state.plan(session));
    let plan = plan.ok_or_else(|| no_branch(&state))?;
    let boundary = plan.boundary.ok_or_else(|| no_branch(&state))?;
    let is_current_epoch = boundary.epoch == main.reference().epoch;
    let applied = is_current_epoch
        .then(|| main.digests_at(boundary.at))
        .flatten();
    let running = node
        .branch()
        .and_then(|branch| match branch.reference().line {
            LineId::Branch {
                session: branch_session,
                genesis,
            } => (branch_session == *session).then_some(genesis),
            LineId::Main => None,
        });
    let finalised = finalised(plan).filter(|_| node.is_at(&plan.session.centre));
    let branch = running.or(finalised.map(|evidence| evidence.genesis));
    Ok(Finding::Boundary {
        entry: boundary.at,
        recorded: boundary.digest.map(|digest| digest.to_string()),
        main: applied.map(|digests| digests.full.to_string()),
        branch: branch.map(|digest| digest.to_string()),
    })
}

pub(super) fn finalised(plan: &Plan) -> Option<&domain::schedule::session::Evidence> {
    plan.final_record.as_ref()?.evidence.as_ref()
}

/// Waits until this node has applied `entry`, and returns the main line's digests at that entry.
/// `None` selects the latest entry, which includes every acknowledged write.
async fn applied(edge: &Edge, entry: Option<LogId>) -> Result<(LogId, Digests), Refusal> {
    let main = edge.node().main();
    let entry = match entry {
        Some(entry) => entry,
        None => {
            main.read_state().await?;
            let latest = *main.applied().borrow();
            latest.unwrap_or_default()
        }
    };
    main.wait_applied(entry.index, Instant::now() + APPLIED_WITHIN)
        .await;
    let digests = main.digests_at(entry).ok_or_else(|| Refusal::NotFound {
        what: format!("digest of entry {entry} at this node: it is not applied yet, or too old"),
    })?;
    Ok((entry, digests))
}

async fn digests(edge: &Edge, entry: Option<LogId>) -> Result<Finding, Refusal> {
    let (entry, digests) = applied(edge, entry).await?;
    Ok(Finding::Digests {
        entry,
        account: digests.account.to_string(),
        full: digests.full.to_string(),
        nodes: registered_nodes(edge),
    })
}

pub(super) fn registered_nodes(edge: &Edge) -> Vec<u64> {
    let centres = edge.node().centres();
    let nodes = centres.all().flat_map(|centre| &centre.nodes);
    nodes.map(|node| node.id.0).collect()
}

async fn replayed(edge: &Edge, entry: Option<LogId>) -> Result<Finding, Refusal> {
    // Only an applied entry is known to be committed.
    let (entry, _) = applied(edge, entry).await?;
    let replay = replay::from_disk(&edge.node().main(), entry).await;
    let replay = replay.map_err(unavailable)?;
    Ok(Finding::Replay {
        entry,
        snapshot: replay.snapshot,
        account: replay.digests.account.to_string(),
    })
}

/// Checks the initiations in the audit trail after the previous drill's boundary; that drill
/// checked the earlier ones. A shadow drill, which runs beside production, counts as the previous
/// drill only for another shadow drill. Archived or missing records and `HISTORY_ROWS_MAX` can make
/// the check start later, so the finding has the time of the first record read.
async fn initiations(edge: &Edge, session: Option<&SessionId>) -> Result<Finding, Refusal> {
    let state = edge.node().main().read_state().await?;
    let own = session.and_then(|id| state.plan(id));
    let is_shadow = own.is_some_and(|own| own.shadow.is_some());
    let earlier = state.plans().filter(|plan| {
        own.is_none_or(|own| plan.opened_at < own.opened_at) && (is_shadow || plan.shadow.is_none())
    });
    let previous = earlier.filter_map(|plan| Some(finalised(plan)?.audit_from));
    let catalog = TrailCatalog::new(edge.node().audit());
    let history = catalog.main_history().await.map_err(unavailable)?;
    let end = state.header().audit.sequence;
    let mut next = (previous.max().unwrap_or(0))
        .max(history.start().sequence)
        .max(end.saturating_sub(HISTORY_ROWS_MAX));
    let mut check = InitiationCheck::default();
    while next < end {
        let rows = catalog.main_rows(&history, next, PAGE_ROWS).await;
        let first = next;
        for row in rows.map_err(unavailable)? {
            if row.sequence == next && next < end {
                check.add(&row);
                next += 1;
            }
        }
        if next == first {
            let why = format!("this node lacks audit record {next} of the main line");
            return Err(Refusal::AuditUnavailable { why });
        }
    }
    Ok(Finding::Initiations(
        off_runtime(move || check.finish(&state)).await?,
    ))
}

/// Checks the changes that a session's rollover discards. Until the rollover, this node may still
/// have the closed branch, and then also compares its final state with its genesis.
async fn discards(edge: &Edge, session: &SessionId) -> Result<Finding, Refusal> {
    let node = edge.node();
    let state = node.main().state();
    let closed = super::branch_state(edge, session).filter(|branch| branch.header().ended);
    let evidence = match (state.plan(session).and_then(finalised), node.branch()) {
        (Some(evidence), _) => evidence.clone(),
        (None, Some(branch)) if closed.is_some() => {
            let evidence = node.audit().branch_evidence(&branch).await;
            evidence.map_err(unavailable)?
        }
        (None, _) => {
            let why = format!("this node has no closed branch of {session}");
            return Err(Refusal::AuditUnavailable { why });
        }
    };
    let genesis = match closed {
        Some(_) => (node.branches().genesis(session).await).map_err(unavailable)?,
        None => None,
    };
    let branch = node.branches().branch_reference(session, evidence.genesis);
    let (mut next, end) = (evidence.audit_from, evidence.audit.sequence);
    let mut check = DiscardCheck::default();
    while next < end {
        // The returned rows are never empty and have no gaps, so `next` advances.
        let rows = node.audit().closed_branch_rows(&branch, next).await;
        for row in rows.map_err(unavailable)? {
            if row.sequence < end {
                check.add(&row);
            }
            next += 1;
        }
    }
    let compare = move || {
        let genesis = genesis.as_ref().map(|(state, ..)| state);
        check.finish(count(&evidence), genesis.zip(closed.as_deref()))
    };
    Ok(Finding::Discards(off_runtime(compare).await?))
}

/// Runs `work` on a blocking thread, so that it does not delay logins. Use it for work that grows
/// with the number of accounts.
pub(super) async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(Refusal::internal)
}
