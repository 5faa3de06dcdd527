//! Builds the parts of the status that describe the login service: the one-sentence summary, and
//! the messages about sessions.

use domain::auth::used_steps;
use domain::schedule::calendar::{Session, interrupts_business};
use domain::schedule::session::{Phase, Plan, resume, shadow};
use domain::{CentreName, SessionId, State, UnixMs};
use proto::operator::v1::Verdict;

use super::reasons::Reason;
use super::witness;
use crate::edge::Edge;
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views::{NodeView, current_branch_plan};
use crate::edge::monitor::witness::WitnessView;

/// Operators can force the primary to resume without knowing whether the secondary opened its
/// session. If the secondary stays unreachable, the status warns of a possible branch for this long
/// after the session's end.
const UNRECORDED_BRANCH_MS: u64 = 24 * 3_600_000;

/// The runbook for an outage that has none of its own.
const GENERAL_RUNBOOK: &str = "alerts.md#nobody-serves";

fn role(state: &State, session: &Session) -> &'static str {
    match state.primary() {
        Some(primary) if primary.name == session.centre => "primary",
        Some(_) | None => "secondary",
    }
}

/// Summarises the status in one sentence.
pub(super) fn summary(state: &State, service: &Service, verdict: Verdict) -> String {
    let plan = match verdict {
        Verdict::Ok => ", on plan",
        Verdict::Warning | Verdict::Error | Verdict::Unspecified => "",
    };
    let name = |session: &Session| match session.id.as_str() {
        // The id of an always-open service's first session would read as a state.
        "open" => format!("{} session", role(state, session)),
        id => format!("{} session {id}", role(state, session)),
    };
    let waits = current_branch_plan(state).filter(|plan| plan.phase == Phase::Closed);
    match (service, waits) {
        (Service::Served(session), _) => format!("{} is open{plan}", name(session)),
        (Service::Changing(session), _) => format!("changing over to {}", name(session)),
        (Service::Down(session, OutageCause::Unopened), _) => {
            format!("{} is due, but nobody has opened it", name(session))
        }
        (Service::Down(_, OutageCause::AwaitsRollover(id)), _) => {
            format!("nobody can log in; session {id} awaits rollover")
        }
        (Service::Down(session, _), _) => format!(
            "{} should be open, but no reachable node serves it",
            name(session)
        ),
        (Service::Closed(_), Some(waits)) => {
            format!("closed{plan}; session {} awaits rollover", waits.session.id)
        }
        (Service::Closed(Some(next)), None) => format!("closed{plan}; next is session {}", next.id),
        (Service::Closed(None), None) => format!("closed{plan}; no session is planned"),
    }
}

/// Builds the status summary for a node that a promotion has left out of the new main line.
pub(super) fn superseded_summary(edge: &Edge, promoted: &CentreName) -> String {
    match edge.router().is_here(promoted) {
        true => format!("{promoted} was promoted without this node: use another of its nodes"),
        false if edge.router().superseded().is_none() => {
            format!("{promoted} was promoted, according to the witness: use a node of {promoted}")
        }
        false => {
            format!("{promoted} was promoted, and this node has stopped: use a node of {promoted}")
        }
    }
}

/// Returns the status error for a session that should be open but is not. It names the operator's
/// next command, and ends with the runbook. The portal's status page relies on that form.
pub(super) fn outage(
    edge: &Edge,
    state: &State,
    service: &Service,
    witness_view: Option<&WitnessView<'_>>,
) -> Option<Reason> {
    let Service::Down(session, cause) = service else {
        return None;
    };
    let (id, centre) = (&session.id, &session.centre);
    let (text, runbook) = match cause {
        OutageCause::NoLeader if role(state, session) == "primary" => {
            let secondary = state.centres().and_then(|both| both.secondary.as_ref());
            let (command, runbook) = match secondary {
                Some(to) => (
                    format!("centre promote --to {} --reason \"{centre} lost\"", to.name),
                    "promotion.md",
                ),
                None => ("backup restore".to_owned(), "restore.md"),
            };
            let step = witness_view.and_then(|view| witness::leaderless_next_step(view, &command));
            let step = step.unwrap_or_else(|| {
                format!(
                    "restore its nodes; if they are lost, power them off or isolate them, and \
                     then run tidemark {command}"
                )
            });
            let text = format!("the main line has no working leader at {centre}: {step}");
            (text, runbook)
        }
        OutageCause::NoLeader => (
            format!(
                "the branch of {id} has no working leader at {centre}: restore its nodes; if they \
                 are lost, {}{}",
                match domain::topology::witness::unattended_order(state) {
                    Some(_) =>
                        "the primary resumes by itself after the session; to resume sooner, ",
                    None => "",
                },
                forced_resume(id)
            ),
            "abandon.md",
        ),
        OutageCause::Unopened => {
            let (step, runbook) = unopened_next_step(edge, state, session);
            let text = format!("session {id} is due, but not open: {step}");
            (text, runbook)
        }
        OutageCause::AwaitsRollover(closed) => (
            format!(
                "{centre} is paused in business hours until the rollover: run tidemark session \
                 rollover {closed}"
            ),
            "alerts.md#the-rollover-is-overdue",
        ),
        OutageCause::Switchover => (
            "a switchover has stopped the primary, and is not finished: check the nodes of both \
             centres with tidemark doctor"
                .to_owned(),
            "switchover.md",
        ),
        OutageCause::NotStarted => (
            format!(
                "session {id} is due, but the leader has not started it: find the leader with \
                 tidemark status --nodes, and check its log"
            ),
            GENERAL_RUNBOOK,
        ),
        OutageCause::NoSecondary => (witness::STRICT_OUTAGE.to_owned(), "protection.md"),
        OutageCause::Halted(halt) => witness::halted(state, *halt),
    };
    let text = format!("SERVICE_DOWN: {text}; see docs/runbooks/{runbook}");
    Some((Verdict::Error, text))
}

/// How operators resume the primary without the secondary.
fn forced_resume(id: &SessionId) -> String {
    format!(
        "two operators approve tidemark session abandon {id} with --fence or --accept-split-brain"
    )
}

/// Returns the next step and its runbook.
fn unopened_next_step(edge: &Edge, state: &State, session: &Session) -> (String, &'static str) {
    let (id, centre, now) = (&session.id, &session.centre, edge.now(state));
    let open = format!("run tidemark session open {id}");
    if state.nodes_of(centre).next().is_none() {
        let step = format!("{centre} has no nodes; run tidemark calendar move");
        (step, GENERAL_RUNBOOK)
    } else if !edge.router().has_leader(&edge.node().main()) {
        let step = format!("restore the primary, or {open} --unplanned");
        (step, "unplanned.md")
    } else if resume::is_deferred(state, id, now) {
        let step = "a drill's runner is waiting for the primary to be switched off; if you stop \
                    tidemark drill start, the session counts as unopened again";
        (step.to_owned(), "drill.md")
    } else if resume::overdue(state, now).is_some() {
        let step = format!(
            "the primary resumes once a majority of {centre} has promised not to open it; if \
             {centre} is lost, {}",
            forced_resume(id)
        );
        (step, "abandon.md")
    } else if state.rules().resumes_after_unopened_sessions()
        && interrupts_business(state, session, now)
    {
        let seconds = resume::OPENING_GRACE_MS / 1_000;
        let step = format!("{open}; otherwise the primary resumes {seconds} s after it stopped");
        (step, "drill.md")
    } else {
        let step = format!("{open}, or remove it from the timetable");
        (step, "drill.md")
    }
}

/// Reports three conditions: one-time codes are temporarily refused; operators resumed the primary
/// without a branch's evidence; a shadow drill is running beside production.
pub(super) fn notes(edge: &Edge, state: &State, views: &[NodeView]) -> Vec<Reason> {
    let serving = edge.router().serving_line().state();
    let now = edge.now(&serving);
    let paused = used_steps::paused_until(&serving, now);
    let paused = paused.filter(|_| serving.open_session(now).is_ok());
    let paused = paused.map(|until| {
        let text = format!(
            "CODES_PAUSED: one-time passwords are refused until {until}, because another line may \
             have accepted them; this ends by itself"
        );
        (Verdict::Warning, text)
    });
    let forced = forced_without_evidence(state, views, now).map(|session| {
        let text = format!(
            "the primary was resumed without the evidence of {}, so suspensions on its branch are \
             unknown: restore the nodes of {}, and the evidence is attached",
            session.id, session.centre
        );
        (Verdict::Warning, text)
    });
    let drill = shadow::plan(state).map(|plan| {
        let stage = match plan.closed_at {
            None => "is running",
            Some(_) => "is ending",
        };
        let Session { id, centre, .. } = &plan.session;
        let text = format!("shadow drill {id} {stage} at {centre}; it does not affect production");
        (Verdict::Ok, text)
    });
    paused.into_iter().chain(forced).chain(drill).collect()
}

/// Returns the last session that paused the main line, if operators ended it by force and the
/// evidence from its branch may still arrive.
fn forced_without_evidence<'a>(
    state: &'a State,
    views: &[NodeView],
    now: UnixMs,
) -> Option<&'a Session> {
    let is_forced = Plan::ended_without_secondary;
    let pausing = state
        .plans()
        .filter(|plan| plan.shadow.is_none() && (plan.boundary.is_some() || is_forced(plan)));
    let last = pausing.max_by_key(|plan| plan.opened_at)?;
    // Only the secondary knows whether it opened the session without the primary.
    let mut secondary = views
        .iter()
        .filter(|node| node.centre == last.session.centre);
    let may_be_unrecorded = last.was_never_opened()
        && now.since(last.session.closes) < UNRECORDED_BRANCH_MS
        && !secondary.any(NodeView::is_reachable);
    (is_forced(last) && (last.awaits_evidence(state) || may_be_unrecorded)).then_some(&last.session)
}
