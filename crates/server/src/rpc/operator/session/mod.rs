//! `SessionService`: approves, opens, closes and lists sessions. Submodules hold the other calls.

use std::collections::BTreeSet;
use std::sync::Arc;

use consensus::{Line, Proposal};
use domain::access::script;
use domain::apply::request::Key;
use domain::primitives::id::{OperatorId, SessionId};
use domain::schedule::session::{Act, Command, Plan};
use domain::{Actor, LineId, Rejection, State};
use proto::operator::v1 as operator;
use proto::operator::v1::Verdict;
use proto::operator::v1::session_service_server::SessionService;

use super::cluster::checks;
use crate::convert;
use crate::convert::plan;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::{paging, service};

mod abandon;
mod attest;
mod drills;
mod evidence;
mod rollover;
pub(super) mod unplanned;

/// Sessions are listed up to this far in the past and in the future, in milliseconds.
const LISTED_MS: u64 = 35 * 24 * 3_600_000;

service! {
    impl SessionService;
    fn approve_plan(operator::ApprovePlanRequest) -> operator::ApprovePlanResponse = approve;
    fn open_session(operator::OpenSessionRequest) -> operator::OpenSessionResponse = open;
    fn open_unplanned(operator::OpenUnplannedRequest)
        -> operator::OpenUnplannedResponse = unplanned::open;
    fn close_session(operator::CloseSessionRequest) -> operator::CloseSessionResponse = close;
    fn abandon_session(operator::AbandonSessionRequest)
        -> operator::AbandonSessionResponse = abandon::abandon;
    fn preview_rollover(operator::PreviewRolloverRequest)
        -> operator::PreviewRolloverResponse = rollover::preview;
    fn roll_over(operator::RollOverRequest) -> operator::RollOverResponse = rollover::roll_over;
    fn answer_holds(operator::AnswerHoldsRequest)
        -> operator::AnswerHoldsResponse = rollover::answer_holds;
    fn get_evidence(operator::GetEvidenceRequest)
        -> operator::GetEvidenceResponse = evidence::evidence;
    fn list_sessions(operator::ListSessionsRequest) -> operator::ListSessionsResponse = list;
    fn attest_drill(operator::AttestDrillRequest) -> operator::AttestDrillResponse = attest::attest;
    fn record_drill(operator::RecordDrillRequest) -> operator::RecordDrillResponse = drills::record;
    fn list_drills(operator::ListDrillsRequest) -> operator::ListDrillsResponse = drills::list;
}

fn read_session(text: &str) -> Result<SessionId, Refusal> {
    SessionId::parse(text)
        .map_err(|_| Refusal::malformed(Field::Other("session"), "a session id from the timetable"))
}

/// Reads a page token that is a number. An empty token means 0.
fn read_page_start<T: std::str::FromStr + Default>(token: &str) -> Result<T, Refusal> {
    if token.is_empty() {
        return Ok(T::default());
    }
    let should_be = "a token from an earlier response";
    token
        .parse()
        .map_err(|_| Refusal::malformed(Field::Other("page_token"), should_be))
}

pub(super) fn session_message(edge: &Edge, id: &SessionId) -> Option<operator::Session> {
    let main = edge.node().main();
    let state = main.state();
    let primary = &state.primary()?.name;
    let session = match state.plan(id) {
        Some(plan) => plan.session.clone(),
        None => state.calendar().session(id, primary)?,
    };
    let branch = branch_state(edge, id);
    let now = edge.now(&state);
    let session = plan::session(&session, &main, &state, branch.as_deref(), now);
    Some(unplanned::with_opening(edge, &state, session))
}

/// The state of the session's branch, if it runs here.
pub(super) fn branch_state(edge: &Edge, id: &SessionId) -> Option<Arc<State>> {
    let branch = edge.node().branch()?;
    match branch.reference().line {
        LineId::Branch { session, .. } if session == *id => Some(branch.state()),
        LineId::Branch { .. } | LineId::Main => None,
    }
}

async fn approve(
    edge: &Edge,
    call: RpcCall<operator::ApprovePlanRequest>,
) -> Result<operator::ApprovePlanResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request!(edge, call)?;
    let session = read_session(&body.session)?;
    let act = match operator::PlanAct::try_from(body.act) {
        Ok(operator::PlanAct::Open) => Act::Open(session),
        Ok(operator::PlanAct::Abandon) => Act::Abandon(session),
        Ok(operator::PlanAct::Unspecified) | Err(_) => {
            return Err(Refusal::malformed(
                Field::Required("act"),
                "PLAN_ACT_OPEN or PLAN_ACT_ABANDON",
            ));
        }
    };
    let plan = convert::read_digest(&body.plan_digest, "plan_digest")?;
    let command = domain::Command::Session(Command::Approve { act, plan });
    let (approval_count, needed_count) =
        approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::ApprovePlanResponse {
        approval_count,
        needed_count,
    })
}

async fn open(
    edge: &Edge,
    call: RpcCall<operator::OpenSessionRequest>,
) -> Result<operator::OpenSessionResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    let is_known = edge.node().main().state().plan(&session).is_some();
    if !is_known && edge.node().unplanned().is_ordered(&session) {
        return Err(Refusal::AlreadyOpen { session });
    }
    let line = edge.router().line(&call)?;
    let command = domain::Command::Session(Command::Open {
        session: session.clone(),
    });
    let write_mode = WriteMode::from_flag(call.body.validate_only);
    if !is_known {
        check_centre_quorum(edge, &line.state(), &session).await?;
    }
    edge.propose_or_validate(&call, &line, (Some(key), write_mode), command)
        .await
        .map_err(|refusal| already_open(refusal, &session))?;
    let state = line.state();
    let boundary = state
        .plan(&session)
        .and_then(|plan| plan::boundary_of(plan, &line));
    Ok(operator::OpenSessionResponse {
        boundary,
        session: session_message(edge, &session),
    })
}

/// Refuses to open at a centre without a quorum: opening ends every token and pauses the main line.
async fn check_centre_quorum(edge: &Edge, state: &State, id: &SessionId) -> Result<(), Refusal> {
    let primary = state.primary().map(|primary| &primary.name);
    let planned = primary.and_then(|primary| state.calendar().session(id, primary));
    // The state machine rejects every other invalid session.
    let Some(session) = planned.filter(|session| {
        Some(&session.centre) != primary && state.nodes_of(&session.centre).next().is_some()
    }) else {
        return Ok(());
    };
    let found = checks::check_quorum(edge, &session.centre).await;
    match found.verdict() {
        Verdict::Error => Err(Refusal::NotOpened { why: found.text }),
        Verdict::Ok | Verdict::Warning | Verdict::Unspecified => Ok(()),
    }
}

fn already_open(refusal: Refusal, session: &SessionId) -> Refusal {
    if refusal.is(&Rejection::AlreadySo) {
        return Refusal::AlreadyOpen {
            session: session.clone(),
        };
    }
    refusal
}

/// Closes the session on the line that serves it. On a branch this is the last entry; the plan on
/// the main line is closed afterwards.
async fn close(
    edge: &Edge,
    call: RpcCall<operator::CloseSessionRequest>,
) -> Result<operator::CloseSessionResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    let line = match edge.router().line(&call) {
        // While the branch does not serve, close the plan on the main line; the branch follows.
        Err(refusal) if is_paused_for(&refusal, &session) => edge.node().main(),
        found => found?,
    };
    let command = || {
        domain::Command::Session(Command::Close {
            session: session.clone(),
        })
    };
    if call.body.validate_only {
        let request = (Some(key), WriteMode::ValidateOnly);
        edge.propose_or_validate(&call, &line, request, command())
            .await?;
        return Ok(operator::CloseSessionResponse {
            closed_log_id: None,
            session: session_message(edge, &session),
        });
    }
    count_run(edge, &call, &line, key, command()).await?;
    let applied = edge.propose(&call, &line, Some(key), command()).await?;
    if line.reference().line != LineId::Main {
        let main = edge.node().main();
        // Close the plan on the main line too, without counting a script's run twice.
        let actor = match &call.caller {
            Caller::Script(_) => Actor::Node(edge.node().id()),
            Caller::Operator(_) | Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) => {
                call.caller.actor()
            }
        };
        let follow = Proposal {
            actor,
            request: None,
            command: command(),
        };
        if let Err(error) = main.propose(follow).await {
            tracing::info!(%session, %error, "branch closed; the main line will close the session later");
        }
    }
    Ok(operator::CloseSessionResponse {
        closed_log_id: Some(convert::log_id(applied.at)),
        session: session_message(edge, &session),
    })
}

/// Charges a script's close to its grant on the main line, unless the branch would reject the close.
async fn count_run(
    edge: &Edge,
    call: &RpcCall<operator::CloseSessionRequest>,
    line: &Line,
    key: Key,
    close: domain::Command,
) -> Result<(), Refusal> {
    let LineId::Branch { session, .. } = line.reference().line else {
        return Ok(());
    };
    let Caller::Script(_) = &call.caller else {
        return Ok(());
    };
    let state = line.read_state().await?;
    edge.validate(call, (line, state), Some(key), close)?;
    let run = domain::Command::Script(script::Command::Run {
        session,
        deed: script::ScriptOperation::Close,
    });
    edge.propose(call, &edge.node().main(), Some(key), run)
        .await
        .map(|_| ())
}

fn is_paused_for(refusal: &Refusal, named: &SessionId) -> bool {
    match refusal.rejection() {
        Some(Rejection::BranchOpen { session }) => session == named,
        Some(_) | None => false,
    }
}

/// Lists the timetable's sessions around today, and every session that was opened.
async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListSessionsRequest>,
) -> Result<operator::ListSessionsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: usize = read_page_start(&call.body.page_token)?;
    let state = edge.router().view_main(&call).await.state;
    let main = edge.node().main();
    let Some(primary) = state.primary() else {
        return Ok(operator::ListSessionsResponse::default());
    };
    let now = edge.now(&state);
    let mut sessions =
        state
            .calendar()
            .sessions_between(now.minus(LISTED_MS), now.plus(LISTED_MS), &primary.name);
    let known: BTreeSet<SessionId> = sessions.iter().map(|session| session.id.clone()).collect();
    let opened = state.plans().map(|plan| plan.session.clone());
    sessions.extend(opened.filter(|session| !known.contains(&session.id)));
    sessions.sort_by(|a, b| (a.opens, &a.id).cmp(&(b.opens, &b.id)));
    let later = sessions.into_iter().skip(after);
    let (page, next_page_token) =
        paging::take(later, size, |_| after.saturating_add(size).to_string());
    Ok(operator::ListSessionsResponse {
        sessions: page
            .into_iter()
            .map(|session| {
                let act = Act::Open(session.id.clone());
                let branch = branch_state(edge, &session.id);
                let approvers: Vec<OperatorId> = match state.plan(&session.id) {
                    Some(plan) => plan.approved_by.keys().cloned().collect(),
                    None => state
                        .approvals(&act)
                        .map(|approvals| approvals.by.keys().cloned().collect())
                        .unwrap_or_default(),
                };
                operator::SessionEntry {
                    plan_digest: Plan::digest_of(&session).to_string(),
                    approvers: approvers.iter().map(ToString::to_string).collect(),
                    session: Some(unplanned::with_opening(
                        edge,
                        &state,
                        plan::session(&session, &main, &state, branch.as_deref(), now),
                    )),
                }
            })
            .collect(),
        next_page_token,
    })
}
