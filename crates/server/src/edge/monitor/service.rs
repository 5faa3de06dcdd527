//! Decides whether people can log in now, and if not, why.
//!
//! The status, the health probes, the metrics and the landing page all report this one assessment,
//! so they cannot disagree. It ignores shadow drills, which run beside production.

use domain::apply::rules;
use domain::schedule::calendar::{self, Session};
use domain::schedule::session::{PLANS_MAX, Plan, withdrawn};
use domain::topology::protection::Mode;
use domain::{LineId, LineRef, NodeId, SessionId, State, UnixMs};

use super::halt::Halt;
use super::views::{self, LineView, NodeView, current_branch_plan};
use crate::edge::Edge;
use crate::edge::router::LineRouter;

/// An ordinary change-over between two sessions may take this long before it counts as an outage.
const CHANGE_OVER_MS: u64 = 3_000;

/// The state of the login service, as far as this node can tell. Each `Session` names the centre
/// that serves it now, which may differ from the timetable after a switchover or promotion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Service {
    /// People can log in to this session.
    Served(Session),
    /// The session is about to be served.
    Changing(Session),
    /// The session should be open now, but no node serves it.
    Down(Session, OutageCause),
    /// No session should be open now. Holds the next session, if there is one.
    Closed(Option<Session>),
}

/// The reason why people cannot log in to a session that should be open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OutageCause {
    /// The session's line has no reachable leader with a quorum and a correct clock.
    NoLeader,
    /// The main line's leader has not raised its rules to the floor.
    OldRules,
    /// The session's branch has a leader, but none of its nodes has a lease.
    NoLease,
    /// The session is scheduled at the secondary, and nobody has opened it.
    Unopened,
    /// The named session at the secondary has ended, but the main line stays paused until its
    /// rollover.
    AwaitsRollover(SessionId),
    /// The session was withdrawn, but the primary stays out until the secondary has given it up.
    Withdrawn,
    /// A switchover has stopped the primary.
    Switchover,
    /// The main line's leader has not started the session.
    NotStarted,
    /// Strict replication refuses every login, because the secondary has no quorum.
    NoSecondary,
    /// A witnessed primary has lost the secondary, and may not degrade.
    Halted(Halt),
}

impl Service {
    /// Assesses the service from the peers' latest reports.
    pub(crate) fn current(edge: &Edge) -> Self {
        Self::assess(edge, &views::nodes(edge))
    }

    /// Assesses the service from the node statuses in `views`.
    pub(crate) fn assess(edge: &Edge, views: &[NodeView]) -> Self {
        let main = edge.node().main().state();
        let serving = edge.router().serving_line().state();
        let now = edge.now(&serving);
        if let Some(session) = served_unseen(edge, &main, views).filter(|one| one.holds(now)) {
            return Self::Served(session);
        }
        let session = current_session(&serving, now).or_else(|| due(edge.router(), &main, now));
        if let Some(window) = withdrawn::pausing(&serving, now) {
            let old = window.session.clone();
            if branch_outage(edge, &main, views, &old).is_none() && old.holds(now) {
                return Self::Served(old);
            }
            // A session that is due at the secondary has an outage of its own.
            if session.as_ref().is_some_and(|due| due.centre != old.centre) {
                let is_brief = now.since(old.opens.max(window.at)) < CHANGE_OVER_MS;
                return match session.filter(|_| is_brief) {
                    Some(due) => Self::Changing(due),
                    None => Self::Down(old, OutageCause::Withdrawn),
                };
            }
        }
        let Some(session) = session else {
            return Self::Closed(next_session(&main, now));
        };
        let is_at_primary = main
            .primary()
            .is_some_and(|primary| primary.name == session.centre);
        let outage = match is_at_primary {
            true => main_line_outage(edge, &main, views, now),
            false => branch_outage(edge, &main, views, &session),
        };
        match outage {
            None => Self::Served(session),
            // A degraded primary skips the session, but cannot send this node that entry.
            Some((OutageCause::Unopened, _)) if is_skipped_unseen(edge, &main, views, &session) => {
                Self::Closed(next_session(&main, now))
            }
            Some((_, since)) if now.since(since) < CHANGE_OVER_MS => Self::Changing(session),
            Some((cause, _)) => Self::Down(session, cause),
        }
    }

    /// The session that is open or should be open now, or else the next one.
    pub(crate) fn session(&self) -> Option<&Session> {
        match self {
            Self::Served(session) | Self::Changing(session) | Self::Down(session, _) => {
                Some(session)
            }
            Self::Closed(next) => next.as_ref(),
        }
    }

    /// The session that people can log in to.
    pub(crate) fn served(&self) -> Option<&Session> {
        self.session().filter(|_| matches!(self, Self::Served(_)))
    }
}

/// Returns the next session and its opening time. If a session should already be open, returns that
/// one, so the time may be in the past.
pub(in crate::edge) fn next_opening(
    router: &LineRouter,
    main: &State,
    now: UnixMs,
) -> Option<(SessionId, UnixMs)> {
    let session = due(router, main, now).or_else(|| next_session(main, now))?;
    Some((session.id, session.opens))
}

/// Returns the primary's session, at a secondary that the primary cannot call. The local state is
/// then out of date, and would show an outage at the next change of session.
fn served_unseen(edge: &Edge, main: &State, views: &[NodeView]) -> Option<Session> {
    let (node, centre) = (edge.node(), main.primary()?.name.clone());
    let branch = edge.router().pausing_branch();
    if node.is_at(&centre)
        || branch.is_some_and(|line| line.state().open_session(node.time()).is_ok())
    {
        return None;
    }
    let (session, own) = (node.monitor().session_ahead()?, node.main().reference());
    is_led(views, |line| *line == own).then_some(Session { centre, ..session })
}

fn is_skipped_unseen(edge: &Edge, main: &State, views: &[NodeView], due: &Session) -> bool {
    let (node, own) = (edge.node(), edge.node().main().reference());
    node.is_at(&due.centre)
        && main.header().protection.degraded_since.is_none()
        && node.monitor().degraded_since().is_some()
        && domain::schedule::session::unattended::may_skip(main, due)
        && !calendar::interrupts_business(main, due, edge.now(main))
        && is_led(views, |line| *line == own)
}

/// The session that has started on this line, and has not reached its closing time.
fn current_session(line: &State, now: UnixMs) -> Option<Session> {
    let plan = line.plan(line.header().current.as_ref()?)?;
    let session = Session {
        centre: line.serving_centre()?.clone(),
        ..plan.session.clone()
    };
    session.holds(now).then_some(session)
}

/// Returns the session that should be open now. If a session at the secondary has closed early
/// during business hours, returns the business session that the primary will resume at rollover.
fn due(router: &LineRouter, main: &State, now: UnixMs) -> Option<Session> {
    if let Some(current) = current_session(main, now) {
        return Some(current);
    }
    let primary = &main.primary()?.name;
    let session = calendar::due_session(main, now)?;
    let plan = main.plan(&session.id);
    let has_closed = plan.is_some_and(|plan| plan.closed_at.is_some())
        || (session.centre != *primary && router.has_ended(&session.id));
    if !has_closed {
        return Some(session);
    }
    let awaits_rollover = |plan: &Plan| plan.boundary.is_some() && !plan.branch_is_over();
    if !plan.is_none_or(awaits_rollover) || !calendar::interrupts_business(main, &session, now) {
        return None;
    }
    let follows = main.calendar().business_after(&session, primary);
    let follows = follows.filter(|follows| follows.opens == session.closes);
    Some(Session {
        centre: primary.clone(),
        opens: now,
        ..follows.unwrap_or(session)
    })
}

/// The next session in the timetable that was not closed or abandoned in advance.
fn next_session(main: &State, now: UnixMs) -> Option<Session> {
    let (calendar, primary) = (main.calendar(), &main.primary()?.name);
    let after = |session: &Session| calendar.next_session(session.opens, primary);
    std::iter::successors(calendar.next_session(now, primary), after)
        .take(PLANS_MAX)
        .find(|session| {
            let plan = main.plan(&session.id);
            plan.is_none_or(|plan| plan.closed_at.is_none())
        })
}

/// Returns why the main line serves no logins, and since when. For a fault the time is zero, so
/// that it counts as an outage at once, without the `CHANGE_OVER_MS` grace period.
fn main_line_outage(
    edge: &Edge,
    main: &State,
    views: &[NodeView],
    now: UnixMs,
) -> Option<(OutageCause, UnixMs)> {
    let centres = main.centres()?;
    if let Some(switch) = &centres.switch {
        return Some((OutageCause::Switchover, switch.since));
    }
    let own = edge.node().main().reference();
    if !is_led(views, |line| *line == own) && !hears_unreachable_leader(edge, views) {
        return Some((OutageCause::NoLeader, UnixMs(0)));
    }
    if rules::is_below_floor(main) {
        return Some((OutageCause::OldRules, UnixMs(0)));
    }
    if let Some(halt) = Halt::assess(edge, views) {
        return Some((OutageCause::Halted(halt), UnixMs(0)));
    }
    if let Some(plan) = current_branch_plan(main) {
        let cause = OutageCause::AwaitsRollover(plan.session.id.clone());
        let closed = plan.closed_at.unwrap_or(now).min(plan.session.closes);
        return Some((cause, closed));
    }
    if main.open_session(now).is_err() {
        // The wait began at the session's opening time, or at the line's last entry if that is
        // later: the entry may be the one that made the session due.
        let scheduled = main.calendar().session_at(now, &centres.primary.name);
        let opens = scheduled.map_or(UnixMs(0), |session| session.opens);
        return Some((OutageCause::NotStarted, opens.max(main.header().clock)));
    }
    let secondary: Vec<NodeId> = main.secondary_nodes().collect();
    let is_blocked = main.policy().protection == Mode::Strict
        && !secondary.is_empty()
        && !has_quorum(views, &secondary, &own);
    is_blocked.then_some((OutageCause::NoSecondary, UnixMs(0)))
}

/// Whether this node is at the secondary, and gets messages from a leader that it cannot call. Only
/// the way back is broken then, and the primary still serves.
pub(crate) fn hears_unreachable_leader(edge: &Edge, views: &[NodeView]) -> bool {
    let (node, main) = (edge.node(), edge.node().main());
    let leader = views.iter().find(|view| Some(view.id) == main.leader());
    leader.is_some_and(|leader| !leader.is_reachable() && !node.is_at(&leader.centre))
        && node.monitor().hears_leader()
}

/// Returns why the session's branch does not serve, and since when.
fn branch_outage(
    edge: &Edge,
    main: &State,
    views: &[NodeView],
    due: &Session,
) -> Option<(OutageCause, UnixMs)> {
    let is_its_branch =
        |line: &LineRef| matches!(&line.line, LineId::Branch { session, .. } if *session == due.id);
    if is_led(views, is_its_branch) {
        let reachable = views.iter().filter(|node| node.is_reachable());
        let mut lines = reachable.flat_map(|node| &node.lines);
        let is_leased = lines.any(|line| is_its_branch(&line.reference) && !line.has_lost_lease);
        return (!is_leased).then_some((OutageCause::NoLease, UnixMs(0)));
    }
    Some(match main.plan(&due.id) {
        Some(plan) => (OutageCause::NoLeader, plan.opened_at.max(due.opens)),
        // The secondary opened the session without the primary, and the main line has no record
        // yet.
        None if edge.node().unplanned().is_ordered(&due.id) => (OutageCause::NoLeader, due.opens),
        None => (OutageCause::Unopened, due.opens),
    })
}

/// Whether a reachable node reports that the line has a working leader. Unreachable nodes are
/// ignored, because their last reports may be stale.
fn is_led(views: &[NodeView], is_wanted: impl Fn(&LineRef) -> bool) -> bool {
    let has_working_leader = |line: &LineView| {
        let leader = views.iter().find(|node| Some(node.id) == line.leader);
        leader.is_some_and(|leader| works_on(leader, &line.reference) && !leader.clock_is_off)
            && has_quorum(views, &line.voters, &line.reference)
    };
    let reachable = views.iter().filter(|node| node.is_reachable());
    reachable
        .flat_map(|node| &node.lines)
        .filter(|line| line.running && line.clock_ahead_ms.is_none())
        .any(|line| is_wanted(&line.reference) && has_working_leader(line))
}

/// Whether the node is reachable and has not stopped the line. A line that its report omits counts
/// as running, because the line may be newer than the report.
fn works_on(node: &NodeView, line: &LineRef) -> bool {
    node.is_reachable() && node.line(line).is_none_or(|line| line.running)
}

fn has_quorum(views: &[NodeView], members: &[NodeId], line: &LineRef) -> bool {
    let works = |node: &&NodeView| members.contains(&node.id) && works_on(node, line);
    views.iter().filter(works).count() > members.len() / 2
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_led_only_by_a_reachable_leader_with_a_quorum() {
        let is_led_after = |change: fn(&mut [NodeView])| {
            let mut nodes: Vec<NodeView> = (1..=3).map(|id| NodeView::example(id, 9)).collect();
            change(&mut nodes);
            is_led(&nodes, |_| true)
        };
        assert!(is_led_after(|nodes| nodes[2].last_contact_ms = None));
        assert!(!is_led_after(
            |nodes| nodes[0].last_contact_ms = Some(60_000)
        ));
        assert!(!is_led_after(|nodes| nodes[0].clock_is_off = true));
        assert!(!is_led_after(|nodes| {
            nodes[1].last_contact_ms = None;
            nodes[2].lines[0].running = false;
        }));
    }
}
