//! Abandons a session whose branch is lost: after its end, or at once if a majority of the
//! branch's voters has durably refused to start it.

use domain::primitives::id::{NodeId, SessionId};
use domain::schedule::session::{Command, Plan};
use domain::{LineId, LineRef, Rejection, State};
use proto::operator::v1 as operator;

use super::{read_session, session_message};
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};

pub(super) async fn abandon(
    edge: &Edge,
    call: RpcCall<operator::AbandonSessionRequest>,
) -> Result<operator::AbandonSessionResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    let reason = call.reason(&call.body.reason)?;
    let write_mode = WriteMode::from_flag(call.body.validate_only);
    let line = edge.router().line(&call)?;
    let command = |refused: Vec<NodeId>| {
        domain::Command::Session(Command::Abandon {
            session: session.clone(),
            refused,
            reason: reason.clone(),
        })
    };
    let state = line.read_state().await?;
    let refused = match state.plan(&session) {
        Some(plan) if !is_over(edge, &state, plan) => {
            // A node's refusal to start the branch is permanent, so validate the command first.
            let voters = voters(edge, plan);
            let line_and_state = (&line, state.clone());
            edge.validate(&call, line_and_state, Some(key), command(voters.clone()))?;
            check_not_running(edge, &session, &voters)?;
            match write_mode {
                WriteMode::Commit => edge.node().evidence().collect_refusals(&session).await,
                // Assume that every voter would refuse.
                WriteMode::ValidateOnly => voters,
            }
        }
        Some(_) | None => Vec::new(),
    };
    if write_mode == WriteMode::ValidateOnly {
        edge.reads().record_dry_run(&call, &state)?;
        edge.validate(&call, (&line, state), Some(key), command(refused))?;
        return Ok(operator::AbandonSessionResponse {
            session: session_message(edge, &session),
            refused_node_ids: Vec::new(),
        });
    }
    edge.propose(&call, &line, Some(key), command(refused.clone()))
        .await
        .map_err(|refusal| still_open(refusal, &session, &refused))?;
    Ok(operator::AbandonSessionResponse {
        session: session_message(edge, &session),
        refused_node_ids: refused.into_iter().map(|node| node.0).collect(),
    })
}

/// Whether the session has ended even allowing for clock skew, so that no refusals are needed.
fn is_over(edge: &Edge, state: &State, plan: &Plan) -> bool {
    plan.session.closes.plus(state.policy().clock_skew_ms) <= edge.now(state)
}

fn voters(edge: &Edge, plan: &Plan) -> Vec<NodeId> {
    let state = edge.node().main().state();
    state.nodes_of(&plan.session.centre).collect()
}

/// Fails if so many voters run the branch that no majority can refuse to start it. Such a session
/// must be closed instead.
fn check_not_running(edge: &Edge, session: &SessionId, voters: &[NodeId]) -> Result<(), Refusal> {
    let runs_at = |node: NodeId| {
        let runs_here = || edge.node().branch().map(|branch| branch.reference());
        let known: Vec<LineRef> = if node == edge.node().id() {
            runs_here().into_iter().collect()
        } else {
            let contact = edge.node().monitor().statuses().latest(node);
            contact
                .into_iter()
                .flat_map(|(_, status)| status.lines)
                .filter_map(|line| {
                    consensus::replication::transport::wire::read_line_ref(line.line).ok()
                })
                .collect()
        };
        known
            .iter()
            .any(|line| matches!(&line.line, LineId::Branch { session: id, .. } if id == session))
    };
    let running: Vec<NodeId> = voters.iter().copied().filter(|id| runs_at(*id)).collect();
    let may_refuse = voters.len().saturating_sub(running.len());
    if may_refuse > voters.len() / 2 {
        return Ok(());
    }
    Err(Refusal::BranchRunning {
        session: session.clone(),
        nodes: running,
    })
}

/// If too few nodes refused to start the branch, converts the error to one that lists them.
fn still_open(refusal: Refusal, session: &SessionId, refused: &[NodeId]) -> Refusal {
    match refusal.rejection() {
        Some(Rejection::OutsideSession { closes, .. }) => Refusal::NotRefused {
            session: session.clone(),
            nodes: refused.to_vec(),
            until: *closes,
        },
        Some(_) | None => refusal,
    }
}
