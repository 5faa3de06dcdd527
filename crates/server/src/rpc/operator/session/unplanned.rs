//! Opens a session at the secondary while the primary is unreachable (R41), and reports on such
//! sessions. Opening does not need the main line.

use consensus::cluster::session::unplanned::OpenRequest;
use domain::apply::rules;
use domain::schedule::session::unplanned::{BoundaryOutcome, UncommittedChange, Unplanned};
use domain::{Rejection, SessionId, State};
use proto::operator::v1 as operator;
use tokio::time::{Duration, Instant};

use super::{advice, read_session, session_message};
use crate::convert;
use crate::convert::plan;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::identity::Caller;

/// How long the response waits for the branch to start.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn open(
    edge: &Edge,
    call: RpcCall<operator::OpenUnplannedRequest>,
) -> Result<operator::OpenUnplannedResponse, Refusal> {
    let session = read_session(&call.body.session)?;
    let node = edge.node();
    let state = node.main().state();
    let rejected = |rejection| Refusal::rejected(rejection, edge.now(&state));
    let by = match &call.caller {
        Caller::Operator(_) | Caller::Script(_) => call.caller.actor(),
        Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) => {
            return Err(rejected(Rejection::NotAllowed));
        }
    };
    let reason = call.reason(&call.body.reason)?;
    if reason.is_empty() {
        return Err(Refusal::malformed(
            Field::Required("reason"),
            "the reason for opening without the primary",
        ));
    }
    let was_opened = state
        .plan(&session)
        .is_some_and(|plan| !plan.was_never_opened());
    if was_opened || node.order_store().order(&session).is_some() {
        return Err(Refusal::AlreadyOpen { session });
    }
    // The branch would close at once, and the session could not be opened again.
    if rules::is_below_floor(&state) {
        let needed = rules::FLOOR;
        return Err(rejected(domain::Rejection::UpgradeIncomplete { needed }));
    }
    let (planned, _) =
        domain::schedule::session::may_open_unplanned(&state, edge.now(&state), &by, &session)
            .map_err(|rejection| not_opened(edge, &session, rejected(rejection)))?;
    if !node.is_at(&planned.centre) {
        return Err(Refusal::NotOpened {
            why: format!(
                "{session} is held at {}; repeat at a node of that centre",
                planned.centre
            ),
        });
    }
    let (reachable, is_reachable) = node.monitor().reachable_primary_nodes();
    if is_reachable && let Some(primary) = state.primary() {
        return Err(Refusal::PrimaryReachable {
            centre: primary.name.clone(),
            nodes: reachable,
        });
    }
    if call.body.validate_only {
        edge.reads().record_dry_run(&call, &state)?;
        return Ok(operator::OpenUnplannedResponse {
            session: session_message(edge, &session),
        });
    }
    let request = OpenRequest {
        session: session.clone(),
        by,
        reason,
        at: edge.now(&state),
    };
    let opened = Box::pin(node.unplanned().open_unplanned(&request)).await;
    opened.map_err(|error| Refusal::NotOpened {
        why: error.to_string(),
    })?;
    wait_until_started(edge, &session).await;
    Ok(operator::OpenUnplannedResponse {
        session: session_message(edge, &session),
    })
}

/// As `advice::for_opening`, but with different advice for missing approvals. Without the primary,
/// no approval can be added, and expiry is judged at the time of the main line's last entry.
fn not_opened(edge: &Edge, id: &SessionId, refusal: Refusal) -> Refusal {
    let Some(Rejection::NotApproved { have, need }) = refusal.rejection() else {
        return advice::for_opening(edge, id, refusal);
    };
    let tally = domain::access::approval::tally(*have, *need);
    let message = format!("{tally}, as of the main line's last entry");
    let next = format!("while the primary runs, each operator runs tidemark session approve {id}");
    refusal.explained(Some(message), next)
}

/// Waits until the branch has started on this node, or until the timeout.
async fn wait_until_started(edge: &Edge, session: &SessionId) {
    let deadline = Instant::now() + START_TIMEOUT;
    let has_started =
        || super::branch_state(edge, session).is_some_and(|state| state.plan(session).is_some());
    while !has_started() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the record of how the session was opened without the primary, if it was.
fn opening(edge: &Edge, state: &State, id: &SessionId) -> Option<Unplanned> {
    let known = state.plan(id).and_then(|plan| plan.unplanned.as_deref());
    known.cloned().or_else(|| {
        let order = edge.node().order_store().order(id)?;
        Some(Unplanned { order, found: None })
    })
}

/// Adds to a session message the details of its opening without the primary, if there was one.
pub(super) fn with_opening(
    edge: &Edge,
    state: &State,
    session: operator::Session,
) -> operator::Session {
    let id = SessionId::parse(&session.session).ok();
    let Some(unplanned) = id.and_then(|id| opening(edge, state, &id)) else {
        return session;
    };
    let boundary = session.boundary.clone();
    let main = edge.node().main();
    operator::Session {
        boundary: boundary.or_else(|| plan::boundary_of(&unplanned.order.plan(), &main)),
        unplanned: Some(message(&unplanned)),
        ..session
    }
}

fn message(unplanned: &Unplanned) -> operator::UnplannedOpening {
    let order = &unplanned.order;
    let finding = match unplanned.found {
        None => operator::BoundaryFinding::Unspecified,
        Some(BoundaryOutcome::OnMainLine) => operator::BoundaryFinding::OnMainLine,
        Some(BoundaryOutcome::NotOnMainLine { .. }) => operator::BoundaryFinding::NotOnMainLine,
    };
    operator::UnplannedOpening {
        actor: order.by.to_string(),
        reason: order.reason.clone(),
        order_time: Some(convert::time(order.at)),
        committed_log_id: Some(convert::log_id(order.committed)),
        used_count: order.used_count,
        degraded_time: order.degraded_since.map(convert::time),
        finding: finding.into(),
    }
}

/// The changes that the branch started from but the main line never committed.
pub(super) fn lost(unplanned: Option<&Unplanned>) -> Vec<operator::Change> {
    let lost = unplanned.into_iter().flat_map(Unplanned::lost);
    lost.map(change).collect()
}

fn change(used: &UncommittedChange) -> operator::Change {
    operator::Change {
        kind: format!("{:?}", used.kind),
        account: match (&used.account, &used.participant) {
            (Some(account), _) => account.to_string(),
            (None, Some(firm)) => convert::participant_name(firm),
            (None, None) => String::new(),
        },
        time: Some(convert::time(used.time)),
        actor: used.by.clone(),
    }
}
