//! Routes each call to the main line or the open branch (R18).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::replication::line;
use consensus::{Line, Node};
use domain::apply::planted::{self, Fault};
use domain::schedule::session::Phase;
use domain::{CentreName, LineId, NodeId, Rejection, SessionId, State, UnixMs};
use futures::FutureExt;

use super::next_opening;
use crate::admission::refused_attempts::RefusedAttempts;
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::identity::Caller;
use crate::transport::gate::ReadConsistency;
use crate::transport::method_table::Target;

/// How long an operator's read waits for the leader before it returns local state.
const CONFIRM_WAIT_MAX: Duration = Duration::from_secs(1);
/// The round trips that are added to that wait. A read at the secondary takes two, and may need a
/// second round if entries arrive meanwhile.
const CONFIRM_ROUND_TRIPS: u32 = 4;

/// The main line's state for an operator's read.
#[derive(Debug)]
pub(crate) struct StateView {
    pub(crate) state: Arc<State>,
    pub(crate) consistency: ReadConsistency,
}

impl StateView {
    /// How many audit records may be returned: the confirmed ones, or all that this node has.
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
    /// The refusals outside a session, counted by address until they are written to the read log.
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

    /// Calls refused since the node started because no session was open.
    #[must_use]
    pub fn refused_outside_session(&self) -> u64 {
        self.refused_outside_session.load(Ordering::Relaxed)
    }

    /// Reads the main line for an operator. Operators need these reads most during an outage, so
    /// an unconfirmed read returns local state, and the gate flags the response.
    pub(crate) async fn view_main<B>(&self, call: &RpcCall<B>) -> StateView {
        let view = self.view_main_unflagged().await;
        let _first_read_counts = call.read_consistency.set(view.consistency);
        view
    }

    /// As `view_main`, for a response that has its own `unconfirmed` field.
    pub(crate) async fn view_main_unflagged(&self) -> StateView {
        let main = self.node.main();
        let round_trip = self.node.monitor().longest_round_trip();
        let limit = CONFIRM_WAIT_MAX + round_trip * CONFIRM_ROUND_TRIPS;
        if self.has_leader(&main)
            && let Ok(Ok(state)) = tokio::time::timeout(limit, main.read_state()).await
        {
            return StateView {
                state,
                consistency: ReadConsistency::Confirmed,
            };
        }
        StateView {
            state: main.state(),
            consistency: ReadConsistency::Local,
        }
    }

    /// The line that serves the call.
    ///
    /// # Errors
    /// For the serving line: `CLOCK_OFF`, `CENTRE_NOT_SERVING`, `BRANCH_OPEN`, `CENTRE_CHANGING`,
    /// and `SESSION_CLOSED` for front ends.
    pub fn line<B>(&self, call: &RpcCall<B>) -> Result<Line, Refusal> {
        match call.rpc.line {
            Target::Main | Target::None => Ok(self.node.main()),
            Target::Serving => {
                let line = self.serving_line();
                self.admit(&line.state(), call)?;
                Ok(line)
            }
        }
    }

    /// The call's line and a linearizable read of its state.
    ///
    /// # Errors
    /// As `line`, or if the line cannot be read.
    pub async fn read_latest<B>(&self, call: &RpcCall<B>) -> Result<(Line, Arc<State>), Refusal> {
        let line = self.line(call)?;
        let state = line.read_state().await;
        self.read(call, line, state)
    }

    /// Looks up the target of a change in local state, and in the latest state only if that fails.
    /// This is safe because `apply` validates the change again. Use it only for changes that the
    /// main line refuses while a branch is open.
    ///
    /// # Errors
    /// As `read_latest`, or the error of `find`.
    pub async fn find<B, T>(
        &self,
        call: &RpcCall<B>,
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
    pub async fn read_recent<B>(
        &self,
        call: &RpcCall<B>,
        age_max: Duration,
    ) -> Result<(Line, Arc<State>), Refusal> {
        let line = self.line(call)?;
        let state = line.read_recent(age_max).await;
        self.read(call, line, state)
    }

    fn read<B>(
        &self,
        call: &RpcCall<B>,
        line: Line,
        state: Result<Arc<State>, line::Error>,
    ) -> Result<(Line, Arc<State>), Refusal> {
        let state = state.map_err(|error| self.line_error(&line, error))?;
        match call.rpc.line {
            // Admit again: the latest state may include a boundary that the local state lacked.
            Target::Serving => self.admit(&state, call)?,
            Target::Main | Target::None => {}
        }
        Ok((line, state))
    }

    /// The open branch, else the main line.
    #[must_use]
    pub fn serving_line(&self) -> Line {
        let paused_for = self.node.main().state().header().fence.clone();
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

    /// Whether the line runs here and has a reachable leader. A leader must itself reach a quorum,
    /// because it may have been deposed without knowing it.
    #[must_use]
    pub fn has_leader(&self, line: &Line) -> bool {
        let me = self.node.id();
        if fault(line).is_some() {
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

    /// The promoted centre, if a promotion has replaced the main line that this node has.
    #[must_use]
    pub fn superseded(&self) -> Option<CentreName> {
        let standing = self.node.failover().standing();
        let terms = standing.accepted?.terms;
        let is_before = self.node.main().reference().epoch < terms.epoch;
        let is_elsewhere = !self.is_here(&terms.centre) || standing.apart >= terms.epoch;
        (is_before && is_elsewhere).then_some(terms.centre)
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

    /// Admits front ends during an open session at this centre, and other callers between sessions
    /// too. Admits nobody if the clock is off or the main line is paused.
    fn admit<B>(&self, state: &State, call: &RpcCall<B>) -> Result<(), Refusal> {
        if !self.node.clock_verdict().is_good() {
            return Err(Refusal::Line(line::Error::ClockOff));
        }
        let header = state.header();
        if let (LineId::Main, Some(session)) = (&header.line, &header.fence) {
            return Err(self.paused_refusal(state, session, call));
        }
        match (state.open_session(self.now(state)), &call.caller) {
            (Ok(_), _) => self
                .check_serves_here(state)
                .map_err(|rejection| self.rejected(rejection, state)),
            (
                Err(Rejection::SessionClosed { .. }),
                Caller::Operator(_) | Caller::BackEnd(_) | Caller::Script(_),
            ) => Ok(()),
            (
                Err(rejection @ Rejection::SessionClosed { .. }),
                Caller::FrontEnd(..) | Caller::Node(_),
            ) => Err(self.refused_outside(call, rejection, state)),
            (Err(rejection), _) => Err(self.rejected(rejection, state)),
        }
    }

    /// The refusal while a branch pauses the main line. A call that already ran on the branch would
    /// run twice here, and the branch's tokens are unknown here.
    fn paused_refusal<B>(&self, state: &State, session: &SessionId, call: &RpcCall<B>) -> Refusal {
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
            (None, Caller::FrontEnd(..) | Caller::Node(_)) => {
                let next = next_opening(state, now);
                self.refused_outside(call, Rejection::SessionClosed { next }, state)
            }
        }
    }

    /// Whether the session's branch has closed on this node. The main line records the close later.
    fn has_ended(&self, session: &SessionId) -> bool {
        self.node.branch().is_some_and(|branch| {
            let state = branch.state();
            let line = &state.header().line;
            let is_same_session =
                matches!(line, LineId::Branch { session: id, .. } if id == session);
            is_same_session && state.header().ended
        })
    }

    /// Counts the refusal locally, because no line accepts entries outside a session.
    fn refused_outside<B>(
        &self,
        call: &RpcCall<B>,
        rejection: Rejection,
        state: &State,
    ) -> Refusal {
        self.refused_outside_session.fetch_add(1, Ordering::Relaxed);
        self.outside_session.count(call.address.get().copied());
        self.rejected(rejection, state)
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
