//! `SessionService`: approves, opens, closes and lists sessions. Submodules hold the other calls.

use std::sync::Arc;

use consensus::{Line, Proposal};
use domain::access::script;
use domain::apply::request::Key;
use domain::primitives::id::SessionId;
use domain::schedule::calendar::Session;
use domain::schedule::session::withdrawn;
use domain::schedule::session::{Act, Command, Plan, shadow};
use domain::{Actor, LineId, Rejection, State};
use proto::operator::v1 as operator;
use proto::operator::v1::Verdict;

use self::advice::Approvers;
pub(in crate::rpc) use self::advice::must_be_forced;
pub(in crate::rpc) use self::drills::missed_drills;
use super::cluster::checks;
use crate::convert;
use crate::convert::plan;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::identity::Caller;
use crate::rpc::{paging, service};
use crate::transport::gate::ReadConsistency;

mod abandon;
mod advice;
mod attest;
mod drills;
mod evidence;
mod holds;
mod listing;
mod readiness;
mod rollover;
mod trail;
pub(super) mod unplanned;

/// Sessions are listed up to this far in the past and in the future, in milliseconds.
const LISTED_MS: u64 = 35 * 24 * 3_600_000;

service! {
    unary: [
        approve,
        open,
        unplanned::open,
        close,
        abandon::abandon,
        rollover::preview,
        rollover::roll_over,
        holds::answer,
        holds::list,
        holds::waive,
        evidence::evidence,
        list,
        attest::attest,
        drills::record,
        drills::list,
        drills::open_shadow,
        drills::defer_resume,
    ],
    upload: [trail::supply],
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

/// Returns the stored copy of a session that has been opened, or else its entry in the timetable.
pub(in crate::rpc) fn find_session(state: &State, id: &SessionId) -> Option<Session> {
    match state.plan(id) {
        Some(plan) => Some(plan.session.clone()),
        None => state.calendar().session(id, &state.primary()?.name),
    }
}

/// Returns the session that an abandonment of this id ends: its kept old window, if it has one.
pub(in crate::rpc) fn session_to_abandon(state: &State, id: &SessionId) -> Option<Session> {
    let window = withdrawn::to_abandon(state, id);
    window
        .map(|window| window.session.clone())
        .or_else(|| find_session(state, id))
}

/// Whether the id names a shadow drill (a drill beside production). If this node has not applied
/// the drill's opening yet, the id's prefix decides.
fn is_shadow(state: &State, id: &SessionId) -> bool {
    match state.plan(id) {
        Some(plan) => plan.shadow.is_some(),
        None => id.as_str().starts_with(shadow::ID_PREFIX) && find_session(state, id).is_none(),
    }
}

pub(super) fn session_message(edge: &Edge, id: &SessionId) -> Option<operator::Session> {
    let main = edge.node().main();
    let state = main.state();
    let session = find_session(&state, id)?;
    let branch = shown_branch_state(edge, id);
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

/// As `branch_state`, for a session's message. A branch without its lease must not show as serving.
pub(super) fn shown_branch_state(edge: &Edge, id: &SessionId) -> Option<Arc<State>> {
    let has_lease = edge.node().branch()?.lease().is_held();
    branch_state(edge, id).filter(|_| has_lease)
}

async fn approve(
    edge: &Edge,
    call: RpcCall<operator::ApprovePlanRequest>,
) -> Result<operator::ApprovePlanResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let session = read_session(&body.session)?;
    let act = match operator::PlanAct::try_from(body.act) {
        Ok(operator::PlanAct::Open) => Act::Open(session.clone()),
        Ok(operator::PlanAct::Abandon) => Act::Abandon(session.clone()),
        Ok(operator::PlanAct::Resume) => Act::Resume(session.clone()),
        Ok(operator::PlanAct::Unspecified) | Err(_) => {
            return Err(Refusal::malformed(
                Field::Required("act"),
                "PLAN_ACT_OPEN, PLAN_ACT_ABANDON or PLAN_ACT_RESUME",
            ));
        }
    };
    let plan = convert::read_digest(&body.plan_digest, "plan_digest")?;
    let command = domain::Command::Session(Command::Approve { act, plan });
    let (approval_count, needed_count) = approvals::approve(edge, &call, approval_request, command)
        .await
        .map_err(|refusal| advice::for_abandoned(edge, &session, refusal))?;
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
        .map_err(|refusal| advice::for_opening(edge, &session, refusal))?;
    let state = line.state();
    let boundary = state
        .plan(&session)
        .and_then(|plan| plan::boundary_of(plan, &line));
    Ok(operator::OpenSessionResponse {
        boundary,
        session: session_message(edge, &session),
    })
}

/// Refuses to open a session at a centre that has no quorum. Opening ends every token and pauses
/// the main line, so nobody could log in at either centre.
async fn check_centre_quorum(edge: &Edge, state: &State, id: &SessionId) -> Result<(), Refusal> {
    let primary = state.primary().map(|primary| &primary.name);
    let planned = primary.and_then(|primary| state.calendar().session(id, primary));
    // Check only a scheduled session at a secondary that has nodes. The state machine rejects the
    // rest.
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

async fn close(
    edge: &Edge,
    call: RpcCall<operator::CloseSessionRequest>,
) -> Result<operator::CloseSessionResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    match Box::pin(close_on_line(edge, &call, key, &session)).await {
        Ok(response) => Ok(response),
        Err(refusal) => Err(advice::for_closing(edge, &session, refusal).await),
    }
}

/// Closes the session on the line that serves it. On a branch, this is the last log entry, and the
/// main line's record of the session is closed afterwards.
async fn close_on_line(
    edge: &Edge,
    call: &RpcCall<operator::CloseSessionRequest>,
    key: Key,
    session: &SessionId,
) -> Result<operator::CloseSessionResponse, Refusal> {
    let main = edge.node().main();
    // If the branch is not the line that serves logins here, close the session on the main line.
    // The branch then closes itself.
    let line = match is_shadow(&main.state(), session) {
        true => main,
        false => match edge.router().line(call) {
            Err(refusal) if is_paused_for(&refusal, session) => main,
            found => found?,
        },
    };
    let command = || {
        domain::Command::Session(Command::Close {
            session: session.clone(),
        })
    };
    // The timetable or another caller may close the branch first.
    let already_closed = |refusal: Refusal| match &line.reference().line {
        LineId::Branch { session: own, .. }
            if own == session && refusal.is(&Rejection::LineEnded) =>
        {
            Refusal::rejected(Rejection::AlreadySo, edge.now(&line.state()))
        }
        LineId::Branch { .. } | LineId::Main => refusal,
    };
    if call.body.validate_only {
        let request = (Some(key), WriteMode::ValidateOnly);
        edge.propose_or_validate(call, &line, request, command())
            .await
            .map_err(already_closed)?;
        return Ok(operator::CloseSessionResponse {
            closed_log_id: None,
            session: session_message(edge, session),
        });
    }
    count_run(edge, call, &line, key, command())
        .await
        .map_err(already_closed)?;
    let applied = edge.propose(call, &line, Some(key), command()).await;
    let applied = applied.map_err(already_closed)?;
    if line.reference().line != LineId::Main {
        let main = edge.node().main();
        // Close the session on the main line too. For a script, propose as this node, so that the
        // close is not counted twice against the script's permitted runs.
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
            address: None,
        };
        if let Err(error) = main.propose(follow).await {
            tracing::info!(%session, %error, "branch closed; the main line will close the session later");
        }
    }
    Ok(operator::CloseSessionResponse {
        closed_log_id: Some(convert::log_id(applied.at)),
        session: session_message(edge, session),
    })
}

/// When a script closes a branch, counts that on the main line against the runs that the script is
/// permitted. Validates the close first, so that a rejected one is not counted.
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
    let view = edge.router().view_main(&call).await;
    let state = view.state;
    let main = edge.node().main();
    let Some(primary) = state.primary() else {
        return Ok(operator::ListSessionsResponse::default());
    };
    let now = edge.now(&state);
    // If the primary is unreachable, judge the expiry of approvals by the main line's last known
    // time, as opening a session without the primary does.
    let counted_at = match view.consistency {
        ReadConsistency::Confirmed => now,
        ReadConsistency::Local => state.header().clock,
    };
    let timetable =
        state
            .calendar()
            .sessions_between(now.minus(LISTED_MS), now.plus(LISTED_MS), &primary.name);
    let mut sessions = listing::merge(timetable, &Vec::from_iter(state.plans()), now);
    let kept: Vec<Session> = withdrawn::kept(&state)
        .map(|window| window.session.clone())
        .filter(|old| !sessions.contains(old))
        .collect();
    sessions.splice(..0, kept.iter().cloned());
    sessions.sort_by_key(|session| session.opens);
    let later = sessions.into_iter().skip(after);
    let (page, next_page_token) =
        paging::take(later, size, |_| after.saturating_add(size).to_string());
    Ok(operator::ListSessionsResponse {
        sessions: page
            .into_iter()
            .map(|session| {
                if kept.contains(&session) {
                    return operator::SessionEntry {
                        plan_digest: Plan::digest_of(&session).to_string(),
                        session: Some(plan::withdrawn(&session, &main, now)),
                        ..operator::SessionEntry::default()
                    };
                }
                let act = Act::Open(session.id.clone());
                let branch = shown_branch_state(edge, &session.id);
                let approvers = match state.plan(&session.id) {
                    Some(plan) => Approvers::from_plan(plan),
                    None => Approvers::at(&state, counted_at, &act, &session),
                };
                operator::SessionEntry {
                    plan_digest: Plan::digest_of(&session).to_string(),
                    approvers: approvers.valid,
                    lapsed_approvers: approvers.lapsed,
                    // With every session's clients, a page could exceed the size limit.
                    logouts: match now.since(session.closes) <= LISTED_MS {
                        true => evidence::logouts(&state, &session.id),
                        false => Vec::new(),
                    },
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
