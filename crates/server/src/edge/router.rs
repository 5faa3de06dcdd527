//! Routes each call to the main line or the open branch (R18).
//!
//! A shadow drill runs on a branch while the primary keeps serving. That branch gets only the calls
//! that the `gate` middleware marks with `is_shadow`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::replication::line;
use consensus::{Line, Node};
use domain::apply::outcome::{self, Outcome};
use domain::apply::planted::{self, Fault};
use domain::apply::rules;
use domain::schedule::session::{Phase, Plan, shadow, withdrawn};
use domain::{CentreName, LineId, NodeId, Rejection, SessionId, State, UnixMs};
use futures::FutureExt;

use super::monitor::service;
use crate::admission::refused_attempts::RefusedAttempts;
use crate::convert::status::Refusal;
use crate::edge::request::CallHead;
use crate::identity::Caller;
use crate::transport::gate::ReadConsistency;
use crate::transport::method_table::Target;

/// How long an operator's read waits for the leader before it returns local state.
const CONFIRM_WAIT_MAX: Duration = Duration::from_secs(1);
/// The number of network round trips added to `CONFIRM_WAIT_MAX`. A read at the secondary takes
/// two, and two more if it must be repeated because new entries arrived.
const CONFIRM_ROUND_TRIPS: u32 = 4;

/// A line's state, for a read that must succeed without a leader too.
#[derive(Debug)]
pub(crate) struct StateView {
    pub(crate) state: Arc<State>,
    pub(crate) consistency: ReadConsistency,
}

impl StateView {
    /// The number of audit records that the read may return: those that the leader confirmed, or,
    /// without a confirmation, all that this node has.
    pub(crate) fn records(&self) -> u64 {
        match self.consistency {
            ReadConsistency::Confirmed => self.state.header().audit.sequence,
            ReadConsistency::Local => u64::MAX,
        }
    }
}

/// Selects the line for a call, and refuses calls that this node must not serve now.
pub struct LineRouter {
    node: Node,
    refused_outside_session: AtomicU64,
    /// Counts, per address, the calls refused because no session was open. The counts are later
    /// written to the read log.
    pub(crate) outside_session: RefusedAttempts,
}

impl LineRouter {
    pub(super) fn new(node: Node) -> Self {
        Self {
            node,
            refused_outside_session: AtomicU64::new(0),
            outside_session: RefusedAttempts::default(),
        }
    }

    /// The later of this node's clock and the line's.
    pub(super) fn now(&self, state: &State) -> UnixMs {
        self.node.time().max(state.header().clock)
    }

    /// The number of calls that this process has refused because no session was open.
    #[must_use]
    pub fn refused_outside_session(&self) -> u64 {
        self.refused_outside_session.load(Ordering::Relaxed)
    }

    /// Reads the main line for an operator. Operators need these reads most during an outage, so if
    /// the leader does not confirm the read, this returns local state. The response is then marked
    /// as unconfirmed.
    pub(crate) async fn view_main(&self, call: &CallHead) -> StateView {
        let view = self.view_main_unflagged().await;
        let _first_read_counts = call.read_consistency.set(view.consistency);
        view
    }

    /// As `view_main`, for a response that has its own `unconfirmed` field.
    pub(crate) async fn view_main_unflagged(&self) -> StateView {
        self.view(&self.node.main()).await
    }

    /// Returns the line's latest state, or its local state if the leader does not confirm the read.
    pub(crate) async fn view(&self, line: &Line) -> StateView {
        let round_trip = self.node.monitor().longest_round_trip();
        let limit = CONFIRM_WAIT_MAX + round_trip * CONFIRM_ROUND_TRIPS;
        if self.has_leader(line)
            && let Ok(Ok(state)) = tokio::time::timeout(limit, line.read_state()).await
        {
            return StateView {
                state,
                consistency: ReadConsistency::Confirmed,
            };
        }
        StateView {
            state: line.state(),
            consistency: ReadConsistency::Local,
        }
    }

    /// The line that serves the call.
    ///
    /// # Errors
    /// If the RPC runs on the line that serves logins: `CLOCK_OFF`, `CENTRE_NOT_SERVING`,
    /// `BRANCH_OPEN`, `CENTRE_CHANGING`, and `SESSION_CLOSED` for front ends.
    pub fn line(&self, call: &CallHead) -> Result<Line, Refusal> {
        let line = self.route(call)?;
        // A leader of this release would have raised the rules, or closed the branch.
        if call.rpc.line == Target::Serving && rules::is_below_floor(&line.state()) {
            return Err(self.line_error(&line, line::Error::NoLeader));
        }
        Ok(line)
    }

    fn route(&self, call: &CallHead) -> Result<Line, Refusal> {
        match call.rpc.line {
            Target::Main => Ok(self
                .fallback_branch(call)
                .unwrap_or_else(|| self.node.main())),
            Target::None => Ok(self.node.main()),
            Target::Serving if call.rpc.is_line_chosen => self.chosen_branch(),
            Target::Serving if call.is_shadow => self.shadow_line(call),
            Target::Serving => {
                let line = self.serving_line();
                // The primary may have resumed, so send the client on without a wait.
                if line.lease().is_lost() {
                    return Err(Refusal::Line(line::Error::NoLeader));
                }
                self.admit(&line.state(), call)?;
                Ok(line)
            }
        }
    }

    /// Whether a removal of access for the serving line reached the main line after a session's
    /// boundary. A paused main line still accepts it, but the branch that now serves holds it only a
    /// moment later.
    pub(super) fn missed_branch(call: &CallHead, line: &Line, outcome: &Outcome) -> bool {
        let is_in_effect = match &outcome.result {
            outcome::Result::Done(_) => true,
            outcome::Result::Rejected(rejection) => matches!(rejection, Rejection::AlreadySo),
            outcome::Result::FailedAttempt(_) => false,
        };
        let state = line.state();
        let plan = state
            .header()
            .paused_for
            .as_ref()
            .and_then(|id| state.plan(id));
        let boundary = plan.and_then(|plan| plan.boundary.as_ref());
        boundary.is_some_and(|boundary| boundary.at.index < outcome.at.index)
            && state.header().line == LineId::Main
            && call.rpc.line == Target::Serving
            && call.rpc.either_line
            && is_in_effect
    }

    /// The open branch, if it must stand in for a main line that has no leader.
    fn fallback_branch(&self, call: &CallHead) -> Option<Line> {
        let may_fall_back = matches!(call.caller, Caller::Operator(_))
            && call.rpc.branch_fallback
            && !call.rpc.is_line_chosen;
        if !may_fall_back || self.has_leader(&self.node.main()) {
            return None;
        }
        let branch = self.chosen_branch().ok()?;
        if !call.rpc.writes {
            let _first_read_counts = call.read_consistency.set(ReadConsistency::Local);
        }
        Some(branch)
    }

    /// The branch of the session at the secondary, also before the session's opening time. An
    /// operator takes `BRANCH_ONLY` to mean that the main line is enough, so only the secondary
    /// returns it, and not while a branch is starting.
    fn chosen_branch(&self) -> Result<Line, Refusal> {
        let line = self.serving_line();
        if line.reference().line != LineId::Main {
            return Ok(line);
        }
        let main = line.state();
        let secondary = main.centres().and_then(|all| all.secondary.as_ref());
        if let Some(secondary) = secondary.filter(|centre| !self.is_here(&centre.name)) {
            let serving = secondary.name.clone();
            return Err(self.rejected(Rejection::CentreNotServing { serving }, &main));
        }
        let starting = main.header().paused_for.clone().filter(|session| {
            let is_open = |plan: &Plan| matches!(plan.phase, Phase::Opening | Phase::Open);
            main.plan(session).is_some_and(is_open) && !self.has_ended(session)
        });
        Err(match starting {
            Some(session) => Refusal::CentreChanging { session },
            None => self.rejected(Rejection::BranchOnly, &main),
        })
    }

    /// The call's line and a linearizable read of its state.
    ///
    /// # Errors
    /// As `line`, or if the line cannot be read.
    pub async fn read_latest(&self, call: &CallHead) -> Result<(Line, Arc<State>), Refusal> {
        let line = self.line(call)?;
        let state = line.read_state().await;
        self.read(call, line, state)
    }

    /// Looks up the record that a call will change. Tries this node's state first, and makes a
    /// linearizable read only if that fails. A stale result is safe, because `apply` validates the
    /// change again. Use this only for changes that the main line refuses while a branch is open.
    ///
    /// # Errors
    /// As `read_latest`, or the error of `find`.
    pub async fn find<T>(
        &self,
        call: &CallHead,
        find: impl Fn(&State) -> Result<T, Refusal>,
    ) -> Result<(Line, T), Refusal> {
        let line = self.line(call)?;
        let here = find(&line.state());
        if let Ok(found) = here {
            return Ok((line, found));
        }
        let (line, state) = self.read_latest(call).await?;
        let found = find(&state)?;
        Ok((line, found))
    }

    /// As `read_latest`, but the state may be up to `age_max` old.
    ///
    /// # Errors
    /// As `read_latest`.
    pub async fn read_recent(
        &self,
        call: &CallHead,
        age_max: Duration,
    ) -> Result<(Line, Arc<State>), Refusal> {
        let line = self.line(call)?;
        let state = line.read_recent(age_max).await;
        self.read(call, line, state)
    }

    fn read(
        &self,
        call: &CallHead,
        line: Line,
        state: Result<Arc<State>, line::Error>,
    ) -> Result<(Line, Arc<State>), Refusal> {
        let state = state.map_err(|error| self.line_error(&line, error))?;
        match call.rpc.line {
            // Check the call again: the latest state may show that a branch has paused the main
            // line.
            Target::Serving if call.is_shadow => self.shadow_line(call).map(drop)?,
            Target::Serving => self.admit(&state, call)?,
            Target::Main | Target::None => {}
        }
        Ok((line, state))
    }

    /// Returns the line that serves logins: the open branch if there is one, or else the main line.
    #[must_use]
    pub fn serving_line(&self) -> Line {
        let paused_for = self.node.main().state().header().paused_for.clone();
        self.node
            .branch()
            .filter(|branch| {
                let state = branch.state();
                // An abandoned branch may run until it is closed, but it serves no calls.
                match &state.header().line {
                    LineId::Branch { .. } if planted::is(Fault::ClosedBranchServes) => true,
                    LineId::Branch { session, .. } => {
                        let line = &state.header().line;
                        !state.header().ended
                            && (paused_for.as_ref() == Some(session)
                                || self.node.order_store().runs_unplanned(line))
                    }
                    LineId::Main => false,
                }
            })
            .unwrap_or_else(|| self.node.main())
    }

    /// Returns the branch that runs on this node, unless it belongs to a shadow drill. Such a drill
    /// runs beside production, so it must not affect the node's health or delay an operation.
    pub(crate) fn pausing_branch(&self) -> Option<Line> {
        self.node.branch().filter(|branch| {
            // Before its first entry, the branch's state is still the main line's.
            let shadow = branch.state().header().shadow.clone();
            !matches!(
                branch.reference().line,
                LineId::Branch { session, .. } if shadow.as_ref() == Some(&session)
            )
        })
    }

    /// Returns the branch of the running shadow drill (a drill beside production). Calls refused
    /// here are not counted, because they do not indicate an outage.
    pub(crate) fn shadow_line(&self, call: &CallHead) -> Result<Line, Refusal> {
        let main = self.node.main().state();
        // Send the client to the secondary first. Only the secondary reports whether a drill is
        // running.
        let centres = main.centres();
        if let Some(secondary) = centres.and_then(|centres| centres.secondary.as_ref())
            && !self.is_here(&secondary.name)
        {
            let centre = secondary.name.clone();
            return Err(Refusal::ShadowElsewhere { centre });
        }
        if !self.node.clock_verdict().is_good() {
            return Err(Refusal::Line(line::Error::ClockOff));
        }
        let is_running = |plan: &&Plan| {
            plan.closed_at.is_none()
                && plan.session.holds(self.now(&main))
                && !self.has_ended(&plan.session.id)
                // If the secondary has opened a session without the primary, that session's branch
                // has replaced the drill's, although the main line does not know yet.
                && self.serving_line().reference().line == LineId::Main
        };
        let Some(plan) = shadow::plan(&main).filter(is_running) else {
            let why = "no shadow drill is running";
            return Err(Refusal::ShadowClosed { why });
        };
        let is_open = |branch: &Line| {
            let state = branch.state();
            shadow::is_branch(&state)
                && state.header().shadow == main.header().shadow
                && state.open_session(self.now(&state)).is_ok()
        };
        let Some(branch) = self.node.branch().filter(is_open) else {
            let session = plan.session.id.clone();
            return Err(Refusal::CentreChanging { session });
        };
        let is_script = matches!(call.caller, Caller::Script(_));
        if !is_script && !shadow::is_drill_caller(&branch.state(), &call.caller.actor()) {
            let why = "the running shadow drill began before this caller was registered for drills";
            return Err(Refusal::ShadowClosed { why });
        }
        Ok(branch)
    }

    /// The main line and a linearizable read of its state, whichever line serves the call.
    pub(crate) async fn read_main(&self) -> Result<(Line, Arc<State>), Refusal> {
        let main = self.node.main();
        let state = main.read_state().await;
        let state = state.map_err(|error| self.line_error(&main, error))?;
        Ok((main, state))
    }

    /// Whether the line runs here and has a reachable leader. A leader must itself reach a quorum,
    /// because it may have been deposed without knowing it.
    #[must_use]
    pub fn has_leader(&self, line: &Line) -> bool {
        let me = self.node.id();
        if fault(line).is_some() || self.node.is_disk_hung() {
            return false;
        }
        match line.leader() {
            Some(leader) if leader == me => {
                let voters = line.group().membership().voters;
                let reachable = voters
                    .iter()
                    .filter(|voter| self.node.monitor().is_reachable(**voter))
                    .count();
                reachable > voters.len() / 2
            }
            Some(leader) => self.node.monitor().is_reachable(leader),
            None => false,
        }
    }

    pub(crate) fn is_here(&self, centre: &CentreName) -> bool {
        self.node.is_at(centre)
    }

    /// Checks that this centre serves the line, and that no switchover is moving the main line.
    pub(crate) fn check_serves_here(&self, state: &State) -> Result<(), Rejection> {
        if let LineId::Main = state.header().line {
            self.check_not_promoted()?;
        }
        let serving = state.serving_centre().ok_or(Rejection::NotFounded)?;
        if !self.is_here(serving) {
            let serving = serving.clone();
            return Err(Rejection::CentreNotServing { serving });
        }
        let to = serving.clone();
        match &state.header().line {
            LineId::Main
                if !self
                    .node
                    .main()
                    .group()
                    .has_no_voter_among(nodes_outside(state, serving)) =>
            {
                Err(Rejection::CentreSwitching { to })
            }
            LineId::Main | LineId::Branch { .. } => Ok(()),
        }
    }

    /// Checks that a promotion has not stopped the main line at this node.
    fn check_not_promoted(&self) -> Result<(), Rejection> {
        let (node, standing) = (&self.node, self.node.failover().standing());
        if !standing.stops(node.main().reference().epoch) {
            return Ok(());
        }
        let promoted = standing.accepted.map(|accepted| accepted.terms.centre);
        match promoted.or_else(|| node.centre().map(|here| here.name.clone())) {
            Some(serving) if !self.is_here(&serving) => {
                Err(Rejection::CentreNotServing { serving })
            }
            Some(to) => Err(Rejection::CentreSwitching { to }),
            None => Err(Rejection::NotFounded),
        }
    }

    /// Returns the promoted centre, if a promotion has made this node's main line obsolete.
    #[must_use]
    pub fn superseded(&self) -> Option<CentreName> {
        let standing = self.node.failover().standing();
        let terms = standing.accepted?.terms;
        let main = self.node.main();
        let is_before = main.reference().epoch < terms.epoch;
        let is_elsewhere = !self.is_here(&terms.centre) || standing.diverged_epoch >= terms.epoch;
        // A node that operators declared dead at the promotion may still start the new epoch's
        // line, but it never receives that line's first entry.
        let was_declared_dead = terms.left_out.contains(&self.node.id())
            && terms.voters.len() <= terms.left_out.len()
            && main.state().header().epoch < terms.epoch;
        ((is_before && is_elsewhere) || was_declared_dead).then_some(terms.centre)
    }

    /// Whether this node knows of its own removal. Its state is out of date from then on.
    pub(crate) fn is_removed(&self) -> bool {
        let (state, id) = (self.node.main().state(), self.node.id());
        let is_retired = state
            .centres()
            .is_some_and(|all| all.retired.contains_key(&id));
        (is_retired || self.node.monitor().has_missed_own_removal()) && self.superseded().is_none()
    }

    /// Converts a line's error. If the other centre was promoted, the refusal names that centre.
    pub(crate) fn line_error(&self, line: &Line, error: line::Error) -> Refusal {
        let is_main = line.reference().line == LineId::Main;
        match self.superseded().filter(|_| is_main) {
            Some(serving) if !self.is_here(&serving) => {
                self.rejected(Rejection::CentreNotServing { serving }, &line.state())
            }
            Some(_) | None => Refusal::Line(error),
        }
    }

    fn rejected(&self, rejection: Rejection, state: &State) -> Refusal {
        Refusal::rejected(rejection, self.now(state))
    }

    /// Checks that this node may serve the call now. A front end needs an open session at this
    /// centre; operators, scripts and back ends are also served between sessions. Every call is
    /// refused if this node's clock is wrong or the main line is paused.
    fn admit(&self, state: &State, call: &CallHead) -> Result<(), Refusal> {
        self.admit_by(state, call).map_err(|refusal| {
            let is_main = state.header().line == LineId::Main;
            match self
                .primary_ahead_of(state)
                .filter(|centre| is_main && !self.is_here(centre))
            {
                Some(serving) => self.rejected(Rejection::CentreNotServing { serving }, state),
                None => refusal,
            }
        })
    }

    /// Returns the primary, if this main-line state is known to be out of date. A pause or a closed
    /// session in it would turn people away, although that centre may serve them.
    fn primary_ahead_of(&self, main: &State) -> Option<CentreName> {
        let order = self.node.failover().standing().accepted;
        match order.filter(|order| main.header().epoch < order.terms.epoch) {
            Some(order) => Some(order.terms.centre),
            None => self
                .node
                .monitor()
                .session_ahead()
                .and(main.primary())
                .map(|centre| centre.name.clone()),
        }
    }

    fn admit_by(&self, state: &State, call: &CallHead) -> Result<(), Refusal> {
        if !self.node.clock_verdict().is_good() {
            return Err(Refusal::Line(line::Error::ClockOff));
        }
        let header = state.header();
        if let (LineId::Main, Some(session)) = (&header.line, &header.paused_for) {
            return Err(self.paused_refusal(state, session, call));
        }
        // As between sessions: operators must be able to remove access here meanwhile.
        if matches!(call.caller, Caller::Operator(_))
            && withdrawn::pausing(state, self.now(state)).is_some()
        {
            return Ok(());
        }
        match (state.open_session(self.now(state)), &call.caller) {
            (Ok(_), _) => self
                .check_serves_here(state)
                .map_err(|rejection| self.rejected(rejection, state)),
            (
                Err(Rejection::SessionClosed { .. }),
                Caller::Operator(_) | Caller::BackEnd(_) | Caller::Script(_),
            ) => Ok(()),
            (Err(Rejection::SessionClosed { .. }), Caller::FrontEnd(..) | Caller::Node(_)) => {
                Err(self.refused_outside(call, state))
            }
            (Err(rejection), _) => Err(self.rejected(rejection, state)),
        }
    }

    /// Builds the refusal for a call that reaches the main line while a branch pauses it. The main
    /// line must not serve the call: it does not know the branch's tokens, and it would run again a
    /// request that the branch has already run.
    fn paused_refusal(&self, state: &State, session: &SessionId, call: &CallHead) -> Refusal {
        let now = self.now(state);
        let serves = state.plan(session).filter(|plan| match plan.phase {
            Phase::Opening | Phase::Open => plan.session.holds(now) && !self.has_ended(session),
            Phase::Closed | Phase::RolledOver | Phase::Abandoned => false,
        });
        match (serves, &call.caller) {
            (Some(plan), _) if self.is_here(&plan.session.centre) => Refusal::CentreChanging {
                session: session.clone(),
            },
            (Some(plan), _) => {
                let serving = plan.session.centre.clone();
                self.rejected(Rejection::CentreNotServing { serving }, state)
            }
            (None, Caller::Operator(_) | Caller::BackEnd(_) | Caller::Script(_)) => {
                let session = session.clone();
                self.rejected(Rejection::BranchOpen { session }, state)
            }
            // The pause lasts until rollover, but outside the session no centre serves logins.
            (None, Caller::FrontEnd(..) | Caller::Node(_)) => self.refused_outside(call, state),
        }
    }

    /// Whether the session's branch has closed on this node. The main line records the close later.
    pub(super) fn has_ended(&self, session: &SessionId) -> bool {
        self.node.branch().is_some_and(|branch| {
            let state = branch.state();
            let line = &state.header().line;
            let is_same_session =
                matches!(line, LineId::Branch { session: id, .. } if id == session);
            is_same_session && state.header().ended
        })
    }

    /// Refuses a call because no session is open. Counts it on this node, because no line can
    /// record it outside a session.
    fn refused_outside(&self, call: &CallHead, state: &State) -> Refusal {
        self.refused_outside_session.fetch_add(1, Ordering::Relaxed);
        self.outside_session.count(call.address.get().copied());
        let next = service::next_opening(self, &self.node.main().state(), self.now(state));
        self.rejected(Rejection::SessionClosed { next }, state)
    }
}

/// The nodes of all centres except `excluded`.
fn nodes_outside<'a>(
    state: &'a State,
    excluded: &'a CentreName,
) -> impl Iterator<Item = NodeId> + 'a {
    let centres = state
        .centres()
        .into_iter()
        .flat_map(|centres| centres.all());
    let others = centres.filter(move |centre| centre.name != *excluded);
    others.flat_map(|centre| centre.nodes.iter().map(|node| node.id))
}

/// Returns the error that stopped the line's Raft engine on this node, if any.
#[must_use]
pub fn fault(line: &Line) -> Option<line::Error> {
    line.failed().now_or_never()
}
