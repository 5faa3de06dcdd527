//! Operators run, skip or abandon scheduled drills, in runs whose primary otherwise serves all day.
//!
//! Each drill is a list of steps. A step is retried, at one node after another, until it is done.

use std::collections::VecDeque;
use std::fmt;

use consensus::Node;
use consensus::simulated::dice;
use domain::schedule::calendar::Session;
use domain::schedule::session::resume::OPENING_GRACE_MS;
use domain::schedule::session::{Act, Command, Ending, Fencing, Phase, Plan};
use domain::{LineId, SessionId, State, UnixMs};
use server::edge::Edge;

use super::{SecondaryOutage, is_at_primary, skip_to_next_code};
use crate::operator::{
    ActionError, ActionResult, OperatorMode, drill, propose_as, propose_as_both, unplanned,
};
use crate::world::{Scenario, Shared};

/// A wait long enough for every simulated person to log in once, or to resend a used code.
const LOGINS_MS: u64 = 6_000;
/// Clock jumps end this long before a line stops serving. People can then log in just before the
/// stop, with codes that have not expired when the next line takes over.
const LEAD_MS: u64 = 8_000;
/// The length of a long outage of the secondary. Operators finish reacting before it ends.
const LONG_OUTAGE_MS: (u64, u64) = (18_000, 28_000);
/// The length of a short network cut between the centres. It ends at about the time when the
/// secondary becomes able to open a drill without the primary.
const RACING_OUTAGE_MS: (u64, u64) = (2_000, 7_000);
/// When a drill is overdue, the primary asks the secondary's nodes to promise not to open it. To
/// let the secondary open it late, the centres are cut apart up to this long before that request.
const BEFORE_OVERDUE_MS: u64 = 3_000;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    Wait(u64),
    SkipTo(UnixMs),
    SkipToNextCode,
    Outage(SecondaryOutage),
    /// Announces that the primary will be off.
    Announce,
    Approve,
    /// Waits until the primary has stopped serving logins because the drill is due.
    AwaitStop,
    Open,
    /// Opens the drill without the primary, unless the main line records it first.
    OpenLate,
    /// Waits until the branch serves, unless the session is over.
    AwaitBranch,
    Resume(Fencing),
    /// Waits until the drill is recorded as missed. If it was opened instead, closes it and waits
    /// until the main line has the evidence about its branch.
    Finish,
    /// Waits until the primary serves again.
    AwaitService,
}

impl Step {
    fn can_run(self, is_at_primary: bool) -> bool {
        match self {
            Self::Wait(_)
            | Self::SkipTo(_)
            | Self::SkipToNextCode
            | Self::Outage(_)
            | Self::AwaitBranch => true,
            Self::OpenLate => !is_at_primary,
            Self::Announce
            | Self::Approve
            | Self::AwaitStop
            | Self::Open
            | Self::Resume(_)
            | Self::Finish
            | Self::AwaitService => is_at_primary,
        }
    }
}

/// A drill from the timetable, and the steps that remain.
#[derive(Clone)]
pub(super) struct ScheduledDrill {
    session: Session,
    steps: VecDeque<Step>,
    waits_until_ms: u64,
    has_served: bool,
}

impl fmt::Display for ScheduledDrill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at step {:?}", self.session.id, self.steps.front())
    }
}

/// Returns the session that this node's branch is serving.
pub(crate) fn served_session(node: &Node) -> Option<SessionId> {
    let state = node.branch()?.state();
    let header = state.header();
    // Before its first entry, a branch has the main line's state.
    let current = header.current.clone();
    current.filter(|_| header.line != LineId::Main)
}

pub(super) async fn turn(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    (scenario, mode): (Scenario, OperatorMode),
) -> ActionResult {
    let unfinished = shared.operators().scenario.drill.clone();
    let Some(mut drill) = unfinished else {
        if mode == OperatorMode::Busy {
            plan_next(shared, state, scenario);
        }
        return Ok(None);
    };
    let has_begun = drill.session.opens.minus(LEAD_MS) <= shared.time();
    if mode != OperatorMode::Busy && !has_begun {
        drill.steps.clear();
    }
    if let Some(step) = drill.steps.front().copied() {
        if shared.now_ms() < drill.waits_until_ms || !drill.run(step, edge, shared, state).await? {
            return Ok(None);
        }
        shared.note(&format!("done: {drill}"));
        drill.steps.pop_front();
    }
    shared.operators().scenario.drill = (!drill.steps.is_empty()).then_some(drill);
    Ok(None)
}

fn plan_next(shared: &Shared, state: &State, scenario: Scenario) {
    let Some((session, _)) = drill::next(shared, state) else {
        return;
    };
    let mut operators = shared.operators();
    operators.scenario.drills_planned += 1;
    let mut steps = VecDeque::from([
        Step::Wait(LOGINS_MS),
        Step::SkipTo(session.opens.minus(LEAD_MS)),
        Step::Approve,
        Step::AwaitStop,
    ]);
    steps.extend(match scenario {
        Scenario::Missed => unopened(&session, operators.scenario.drills_planned == 1),
        Scenario::Resume => forced(),
        Scenario::Rollover
        | Scenario::Shadow
        | Scenario::Promotion
        | Scenario::Witness(_)
        | Scenario::Cell(_) => opened(),
    });
    steps.extend([Step::Finish, Step::AwaitService]);
    operators.scenario.drill = Some(ScheduledDrill::new(session, steps));
}

fn outage(is_power_cut: bool, (least, most): (u64, u64)) -> Step {
    let ms = dice::between(least, most);
    Step::Outage(SecondaryOutage { is_power_cut, ms })
}

/// Returns the steps of a drill that opens on time.
fn opened() -> Vec<Step> {
    vec![Step::Open, Step::AwaitBranch, Step::Wait(LOGINS_MS)]
}

/// Returns the steps of a drill that is not opened on time, so the primary tries to resume service.
/// The secondary always opens a run's first such drill late, so that every run covers that case: a
/// run has time for only two or three drills.
fn unopened(session: &Session, is_first: bool) -> Vec<Step> {
    let overdue = session.opens.plus(OPENING_GRACE_MS);
    let early = overdue.minus(BEFORE_OVERDUE_MS);
    match if is_first { 0 } else { dice::below(4) } {
        0 => {
            let mut steps = vec![
                Step::SkipTo(early),
                outage(false, LONG_OUTAGE_MS),
                Step::OpenLate,
                Step::AwaitBranch,
                Step::SkipToNextCode,
                Step::Wait(LOGINS_MS),
            ];
            // Sometimes let the drill reach its closing time. The primary may then resume service
            // without knowing that a branch has served.
            if dice::once_in(2) {
                steps.push(Step::SkipTo(session.closes.minus(LEAD_MS)));
                steps.push(Step::Wait(LEAD_MS));
            }
            steps
        }
        1 => vec![Step::SkipTo(early)],
        _ => vec![
            Step::SkipTo(overdue.minus(dice::below(BEFORE_OVERDUE_MS))),
            outage(false, RACING_OUTAGE_MS),
            Step::OpenLate,
            Step::AwaitBranch,
        ],
    }
}

/// Returns the steps of a drill that operators abandon to make the primary serve again. The
/// secondary is powered off or cut off after the opening, or opens the drill while cut off.
fn forced() -> Vec<Step> {
    let variant = dice::below(3);
    let is_fenced = variant == 0;
    let lost = outage(is_fenced, LONG_OUTAGE_MS);
    let mut steps = match variant {
        0 | 1 => [opened(), vec![lost]].concat(),
        _ => vec![
            lost,
            Step::OpenLate,
            Step::AwaitBranch,
            Step::SkipToNextCode,
            Step::Wait(LOGINS_MS),
        ],
    };
    steps.extend([
        Step::Resume(match is_fenced {
            true => Fencing::Hook,
            false => Fencing::SplitBrainAccepted,
        }),
        // The resumed primary refuses all codes until the next TOTP time step. People resend their
        // used codes both before and after that step begins.
        Step::Wait(LOGINS_MS / 2),
        Step::SkipToNextCode,
    ]);
    steps
}

impl ScheduledDrill {
    pub(super) fn new(session: Session, steps: VecDeque<Step>) -> Self {
        Self {
            session,
            steps,
            waits_until_ms: 0,
            has_served: false,
        }
    }

    /// Tries a step at this node. Returns whether it is done.
    async fn run(
        &mut self,
        step: Step,
        edge: &Edge,
        shared: &Shared,
        state: &State,
    ) -> Result<bool, ActionError> {
        if !step.can_run(is_at_primary(edge, state)) {
            return Ok(false);
        }
        let (node, id) = (edge.node(), self.session.id.clone());
        let plan = state.plan(&id);
        match step {
            Step::Wait(ms) => self.waits_until_ms = shared.now_ms() + ms,
            Step::SkipTo(then) => shared.skip_until(then),
            Step::SkipToNextCode => skip_to_next_code(shared),
            Step::Outage(outage) => shared.operators().scenario.wanted_outage = Some(outage),
            Step::AwaitBranch => {
                let nodes = shared.nodes();
                let mut served = nodes.values().filter_map(served_session);
                self.has_served = served.any(|session| session == id);
                return Ok(self.has_served || plan.is_some_and(|plan| plan.closed_at.is_some()));
            }
            Step::OpenLate if plan.is_some() || node.order_store().order(&id).is_some() => {}
            // Retrying also completes an earlier attempt whose Paxos proposal was accepted but
            // never decided.
            Step::OpenLate => {
                let opened = unplanned::open(node, state, id).await;
                return opened.transpose().map(|opened| opened.is_some());
            }
            Step::Approve | Step::AwaitStop | Step::Open if plan.is_some() => {}
            Step::Announce => propose(node, Command::AnnouncePrimaryOff { session: id }).await?,
            Step::Approve => self.approve(node, Act::Open(id)).await?,
            Step::AwaitStop => {
                return Ok(self.session.opens <= shared.time() && state.header().current.is_none());
            }
            Step::Open => propose(node, Command::Open { session: id }).await?,
            Step::Resume(_) if plan.is_some_and(Plan::branch_is_over) => {}
            Step::Resume(fencing) => self.resume(node, shared, fencing).await?,
            Step::Finish => return self.finish(edge, shared, state).await,
            Step::AwaitService => return Ok(state.open_session(shared.time()).is_ok()),
        }
        Ok(true)
    }

    async fn approve(&self, node: &Node, act: Act) -> Result<(), ActionError> {
        let plan = Plan::digest_of(&self.session);
        let approve = domain::Command::Session(Command::Approve { act, plan });
        propose_as_both(node, &approve).await
    }

    async fn resume(
        &self,
        node: &Node,
        shared: &Shared,
        fencing: Fencing,
    ) -> Result<(), ActionError> {
        let session = self.session.id.clone();
        self.approve(node, fencing.act(session.clone())).await?;
        {
            let mut operators = shared.operators();
            let first_attempt = operators.scenario.forced.entry(session.clone());
            first_attempt.or_insert(shared.time());
        }
        let resume = Command::Resume {
            session,
            fencing,
            reason: "chance".to_owned(),
        };
        propose(node, resume).await
    }

    async fn finish(
        &self,
        edge: &Edge,
        shared: &Shared,
        state: &State,
    ) -> Result<bool, ActionError> {
        let (id, has_ended) = (&self.session.id, self.session.closes <= shared.time());
        let Some(plan) = state.plan(id) else {
            let mut nodes = shared.nodes().into_values();
            return Ok(has_ended && nodes.all(|node| node.order_store().order(id).is_none()));
        };
        let is_finished = match plan.phase {
            Phase::Opening | Phase::Open if has_ended => false,
            Phase::Opening | Phase::Open => {
                let session = id.clone();
                propose(edge.node(), Command::Close { session }).await?;
                false
            }
            Phase::Closed => {
                drill::advance(edge, shared, state, id, OperatorMode::Ending).await?;
                false
            }
            Phase::RolledOver => true,
            // If operators abandoned the drill without the secondary, and its branch had served,
            // wait until the leader records the branch's evidence. It must do so without an
            // operator.
            Phase::Abandoned => {
                let is_forced = matches!(plan.ending(), Some(Ending::Forced(_)));
                let final_record = plan.final_record.as_ref();
                let has_evidence = final_record.is_some_and(|record| record.evidence.is_some());
                has_evidence || !(is_forced && self.has_served)
            }
        };
        if is_finished {
            shared.count(&format!("scheduled-drills:{}", outcome(plan)));
        }
        Ok(is_finished)
    }
}

fn outcome(plan: &Plan) -> &'static str {
    match plan.ending() {
        Some(Ending::Missed) => "missed",
        Some(Ending::Forced(_) | Ending::Lost) => "forced",
        Some(Ending::Cancelled) => "cancelled",
        None if plan.unplanned.is_some() => "opened late",
        None => "opened on time",
    }
}

async fn propose(node: &Node, command: Command) -> Result<(), ActionError> {
    propose_as(node, "op1", domain::Command::Session(command)).await
}
