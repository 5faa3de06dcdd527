//! Operators open sessions at the secondary while the primary is unreachable (replication.md,
//! "Opening, unplanned"; R41). An operator at the isolated primary does not know about these
//! sessions.

use consensus::Node;
use consensus::cluster::session::unplanned::OpenRequest;
use consensus::simulated::dice;
use domain::{Actor, OperatorId, SessionId, State};

use super::{ActionResult, OperatorMode, drill, text};
use crate::world::Shared;

/// The odds (one in N) that an operator jumps the clocks to the end of a session that was opened
/// without the primary. The session then ends before the main line has recorded it.
const ENDS_ONCE_IN: u64 = 8;

/// Opens an approved session without the primary, or moves time forward in one that is already
/// open. Returns `None` unless this node is at the secondary and cannot reach the primary.
pub(super) async fn turn(
    node: &Node,
    shared: &Shared,
    state: &State,
    mode: OperatorMode,
) -> Option<ActionResult> {
    let (_, primary_is_reachable) = node.monitor().reachable_primary_nodes();
    if mode != OperatorMode::Busy || primary_is_reachable || node.is_at(&state.primary()?.name) {
        return None;
    }
    let mut sessions = node
        .order_store()
        .orders()
        .into_iter()
        .map(|order| order.session);
    if let Some(session) = sessions.find(|session| state.plan(&session.id).is_none()) {
        if shared.time() < session.opens {
            shared.skip_until(session.opens);
        } else if dice::once_in(ENDS_ONCE_IN) {
            shared.skip_until(session.closes);
        }
        return Some(Ok(None));
    }
    let (session, _) = drill::next(shared, state)?;
    open(node, state, session.id).await
}

/// Opens the session without the primary. Returns `None` if this node's state does not allow it.
pub(super) async fn open(node: &Node, state: &State, session: SessionId) -> Option<ActionResult> {
    let request = OpenRequest {
        session,
        by: Actor::Operator(OperatorId::parse("op1").ok()?),
        reason: "chance".to_owned(),
        at: node.time().max(state.header().clock),
    };
    // Check that the session may be opened, as the real operator service does.
    let allowed = domain::schedule::session::may_open_unplanned(
        state,
        request.at,
        &request.by,
        &request.session,
    );
    allowed.ok()?;
    let opened = node
        .unplanned()
        .open_unplanned(&request)
        .await
        .map_err(text);
    Some(opened.map(|_| Some("opened without the primary")))
}
