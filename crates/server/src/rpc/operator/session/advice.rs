//! Adds advice to the errors of session commands, when the operator's next step depends on the
//! cluster's state.

use domain::access::approval::tally;
use domain::primitives::id::{NodeId, SessionId};
use domain::schedule::calendar::{Purpose, Session};
use domain::schedule::session::{self, Act, Ending, Fencing, Phase, Plan, resume, withdrawn};
use domain::{Rejection, State, UnixMs};

use super::{find_session, session_to_abandon};
use crate::convert::approval::abandon_step;
use crate::convert::status::Refusal;
use crate::edge::Edge;

/// The operators who have approved an operation on a session.
pub(super) struct Approvers {
    /// The operators whose approvals are still valid.
    pub(super) valid: Vec<String>,
    /// The operators whose approvals have expired, or no longer match the session's details, the
    /// epoch or the operator's key.
    pub(super) lapsed: Vec<String>,
}

impl Approvers {
    /// The operators whose approvals opened the session.
    pub(super) fn from_plan(plan: &Plan) -> Self {
        Self {
            valid: plan.approved_by.keys().map(ToString::to_string).collect(),
            lapsed: Vec::new(),
        }
    }

    /// The stored approvals of an operation that has not run yet.
    pub(super) fn at(state: &State, now: UnixMs, act: &Act, session: &Session) -> Self {
        let valid = session::valid_approvals(state, now, act, session);
        let stored = state.approvals(act).into_iter();
        let all = stored.flat_map(|approvals| approvals.by.keys());
        let lapsed = all.filter(|operator| !valid.contains_key(*operator));
        Self {
            valid: valid.keys().map(ToString::to_string).collect(),
            lapsed: lapsed.map(ToString::to_string).collect(),
        }
    }
}

/// Whether the session's end has passed by at least the allowed clock skew, so that its branch
/// cannot still be serving.
pub(super) fn is_over(edge: &Edge, state: &State, session: &Session) -> bool {
    session.closes.plus(state.policy().clock_skew_ms) <= edge.now(state)
}

/// Returns the nodes of the session's centre that respond now. It polls them, because a node may
/// have died after its last report.
pub(super) async fn responding(edge: &Edge, state: &State, session: &Session) -> Vec<NodeId> {
    let mut responded = edge.node().monitor().poll_peers().await;
    responded.insert(edge.node().id());
    let voters = state.nodes_of(&session.centre);
    voters.filter(|node| responded.contains(node)).collect()
}

/// Whether the session can be abandoned only by fencing its centre, or by accepting a split brain.
pub(in crate::rpc) async fn must_be_forced(edge: &Edge, state: &State, session: &Session) -> bool {
    let voters = state.nodes_of(&session.centre).count();
    !is_over(edge, state, session) && responding(edge, state, session).await.len() <= voters / 2
}

/// Explains why a session was not opened.
pub(super) fn for_opening(edge: &Edge, id: &SessionId, refusal: Refusal) -> Refusal {
    let state = edge.node().main().state();
    let phase = state.plan(id).map(|plan| plan.phase);
    let already_open = || Refusal::AlreadyOpen {
        session: id.clone(),
    };
    match refusal.rejection() {
        Some(Rejection::AlreadySo) => already_open(),
        // Another caller's opening came first, and made this request's id invalid.
        Some(Rejection::LineChanged) if matches!(phase, Some(Phase::Opening | Phase::Open)) => {
            already_open()
        }
        Some(Rejection::EarlierSessionOpen { session }) => {
            match business_ends(&state, session, id) {
                Some(end) => {
                    let message = format!(
                        "{id} cannot be opened before {end}, because business session {session} \
                         runs first; nothing was changed"
                    );
                    let next = "wait until then, and run the command again; approvals last 25 \
                                minutes";
                    refusal.explained(Some(message), next)
                }
                None => refusal,
            }
        }
        Some(Rejection::OutsideSession { .. })
            if resume::overdue(&state, edge.now(&state)).is_some_and(|due| due.id == *id) =>
        {
            let message = format!(
                "{id} was not opened in time; the primary resumes once the secondary has promised \
                 not to open it"
            );
            let next = "check that the primary serves: tidemark status";
            refusal.explained(Some(message), next)
        }
        Some(Rejection::NotApproved { .. }) => for_approvals(edge, &Act::Open(id.clone()), refusal),
        Some(_) | None => for_abandoned(edge, id, refusal),
    }
}

/// If the `earlier` session that blocks session `id` is a business session, returns the time from
/// which `id` can open.
fn business_ends(state: &State, earlier: &SessionId, id: &SessionId) -> Option<UnixMs> {
    let earlier = find_session(state, earlier).filter(|one| one.purpose == Purpose::Business)?;
    let (opens, primary) = (find_session(state, id)?.opens, &state.primary()?.name);
    let previous = state.calendar().previous_session(opens, primary)?;
    Some(earlier.closes.max(previous.closes))
}

/// If `act` lacks approvals, extends the refusal with the command that gives one, and with the
/// operators whose approvals are no longer valid.
pub(super) fn for_approvals(edge: &Edge, act: &Act, refusal: Refusal) -> Refusal {
    let Some(Rejection::NotApproved { have, need }) = refusal.rejection() else {
        return refusal;
    };
    let (id, flag) = match act {
        Act::Open(id) => (id, ""),
        Act::Abandon(id) => (id, " --act abandon"),
        Act::Resume(id) => (id, " --act resume"),
    };
    let state = edge.node().main().state();
    let now = edge.now(&state);
    let session = match act {
        Act::Open(_) => find_session(&state, id),
        Act::Abandon(_) | Act::Resume(_) => session_to_abandon(&state, id),
    };
    let approvers = session.map(|found| Approvers::at(&state, now, act, &found));
    let lapsed = approvers.map(|found| found.lapsed).unwrap_or_default();
    let stored = state.approvals(act).into_iter();
    let mut stored = stored.flat_map(|approvals| approvals.by.values());
    let cause = match stored.any(|approval| approval.statement.expires_at <= now) {
        true => "has expired",
        false => "was for an earlier plan, epoch or key",
    };
    let message = (!lapsed.is_empty()).then(|| {
        format!(
            "{}: the approval by {} {cause}",
            tally(*have, *need),
            lapsed.join(" and ")
        )
    });
    let next = format!("each operator runs tidemark session approve {id}{flag} --as OPERATOR");
    refusal.explained(message, next)
}

/// Explains a refusal about a session that was missed or cancelled, and so has no branch.
pub(super) fn for_abandoned(edge: &Edge, id: &SessionId, refusal: Refusal) -> Refusal {
    let phase = Phase::Abandoned;
    let state = edge.node().main().state();
    let plan = state.plan(id);
    let Some(plan) = plan.filter(|_| refusal.is(&Rejection::WrongPhase { phase })) else {
        return refusal;
    };
    let at = plan.closed_at.unwrap_or(plan.opened_at);
    let schedule = "schedule a session with a new id: tidemark calendar set FILE";
    let (message, next) = match plan.ending() {
        Some(Ending::Missed) if at < plan.session.opens => (
            format!("{id} was skipped at {at}; tidemark drill list has the reason"),
            schedule.to_owned(),
        ),
        Some(Ending::Missed) => (
            format!("{id} was missed: nobody opened it in time, so the primary resumed at {at}"),
            schedule.to_owned(),
        ),
        Some(Ending::Forced(_)) if plan.was_never_opened() => (
            format!("{id} was never opened, and operators resumed the primary at {at}"),
            schedule.to_owned(),
        ),
        Some(Ending::Cancelled) => (
            format!("shadow drill {id} was cancelled"),
            format!("see the reason: tidemark session show {id}"),
        ),
        Some(Ending::Forced(_) | Ending::Lost) | None => return refusal,
    };
    refusal.explained(Some(message), next)
}

/// Explains why a session was not closed. The state machine knows only the sessions that were
/// opened, so it rejects a planned one like a wrong id.
pub(super) async fn for_closing(edge: &Edge, id: &SessionId, refusal: Refusal) -> Refusal {
    let is_planned = {
        let state = edge.node().main().state();
        state.plan(id).is_none() && find_session(&state, id).is_some()
    };
    if !is_planned || !refusal.is(&Rejection::NoSuchSession) {
        return Box::pin(for_ending(edge, id, refusal)).await;
    }
    let why = format!("{id} is planned, but has not been opened");
    let message = format!("{why}; nothing was changed");
    let refusal = Box::pin(for_ending(edge, id, Refusal::NotOpened { why })).await;
    // A session that is due has more urgent advice.
    if matches!(refusal, Refusal::Explained { .. }) {
        return refusal;
    }
    let next = format!(
        "open it with tidemark session open {id}, or remove it from the timetable with tidemark \
         calendar set"
    );
    refusal.explained(Some(message), next)
}

/// Explains why a session was not closed, rolled over or abandoned. If the primary is waiting for
/// a secondary that has no quorum, names the command that resumes it.
pub(super) async fn for_ending(edge: &Edge, id: &SessionId, refusal: Refusal) -> Refusal {
    let main = edge.node().main();
    let state = main.state();
    if let Some(window) = withdrawn::to_abandon(&state, id) {
        return for_withdrawn(edge, &window.session, refusal);
    }
    let awaited = match &state.header().paused_for {
        Some(paused_for) => find_session(&state, paused_for),
        None => resume::unopened(&state, edge.now(&state)),
    };
    let Some(session) = awaited.filter(|session| session.id == *id) else {
        return for_abandoned(edge, id, refusal);
    };
    let is_over = is_over(edge, &state, &session);
    if !needs_secondary(&refusal, is_over) || !edge.router().has_leader(&main) {
        return refusal;
    }
    let (centre, is_unopened) = (&session.centre, state.plan(id).is_none());
    let responding = responding(edge, &state, &session).await.len();
    let next = match responding > state.nodes_of(centre).count() / 2 {
        true if is_unopened => format!(
            "open it with tidemark session open {id}, or remove it from the timetable with \
             tidemark calendar set"
        ),
        true => return refusal,
        false => {
            let has_hook = edge.parts().fence_hook.is_some() && !edge.node().is_at(centre);
            let fencing = if has_hook {
                Fencing::Hook
            } else {
                Fencing::SplitBrainAccepted
            };
            let step = abandon_step(id.as_str(), centre.as_str(), (!is_over).then_some(fencing));
            format!("{centre} has no quorum; restart its nodes, or {step}")
        }
    };
    let message = is_unopened.then(|| format!("{id} is due, but has not been opened"));
    refusal.explained(message, next)
}

/// Explains a refusal about a session whose old window the secondary has not given up.
fn for_withdrawn(edge: &Edge, old: &Session, refusal: Refusal) -> Refusal {
    if !needs_secondary(&refusal, false) {
        return refusal;
    }
    let (id, centre) = (&old.id, &old.centre);
    let has_begun = old.opens <= edge.now(&edge.node().main().state());
    let fencing = if has_begun && edge.parts().fence_hook.is_some() {
        Fencing::Hook
    } else {
        Fencing::SplitBrainAccepted
    };
    let step = abandon_step(id.as_str(), centre.as_str(), Some(fencing));
    let message = format!("{id} was changed, but {centre} has not given up its old window");
    refusal.explained(
        Some(message),
        format!("restore contact with {centre}, or {step}"),
    )
}

/// Whether the command cannot succeed while the secondary is down.
fn needs_secondary(refusal: &Refusal, is_over: bool) -> bool {
    match refusal.rejection() {
        // After its scheduled end, a session can be abandoned with approvals alone, without the
        // secondary.
        Some(Rejection::NotApproved { .. }) => !is_over,
        Some(rejection) => matches!(
            rejection,
            Rejection::CentreNotServing { .. }
                | Rejection::NoSuchSession
                | Rejection::WrongPhase { .. }
        ),
        None => matches!(
            refusal,
            Refusal::NoEvidence { .. }
                | Refusal::NotOpened { .. }
                | Refusal::NotRefused { .. }
                | Refusal::CentreChanging { .. }
                | Refusal::Line(consensus::replication::line::Error::NoLeader)
        ),
    }
}
