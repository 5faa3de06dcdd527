//! Lists the sessions at the secondary whose audit trails a caller can ask for.

use std::cmp::Reverse;

use domain::schedule::session::Plan;
use proto::audit::v1 as wire;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::scope::AdminScope;

/// Handles `ListSecondarySessions`. The response names no person, so the read is not recorded.
pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<wire::ListSecondarySessionsRequest>,
) -> Result<wire::ListSecondarySessionsResponse, Refusal> {
    // A branch knows the earlier sessions too, and its own even if the main line does not.
    let state = edge.router().serving_line().state();
    let scope = AdminScope::of_caller(&call, &state, edge.now(&state))?;
    let is_visible = |plan: &&Plan| match (&scope, &plan.shadow) {
        (AdminScope::UsersOf(own), Some(drill)) => drill.participants.contains(own),
        (AdminScope::All, _) | (_, None) => plan.boundary.is_some(),
    };
    let mut plans: Vec<&Plan> = state.plans().filter(is_visible).collect();
    plans.sort_by_key(|plan| Reverse(plan.opened_at));
    let session = |plan: &Plan| wire::SecondarySession {
        session: plan.session.id.to_string(),
        title: plan.session.title.clone().unwrap_or_default(),
        open_time: Some(convert::time(plan.session.opens)),
        close_time: Some(convert::time(
            plan.closed_at
                .map_or(plan.session.closes, |at| at.min(plan.session.closes)),
        )),
    };
    Ok(wire::ListSecondarySessionsResponse {
        sessions: plans.into_iter().map(session).collect(),
    })
}
