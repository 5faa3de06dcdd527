//! Simulated operators. They take turns, so only one acts at a time. In its turn, the operator at a
//! node reads the main line and takes a random action that the state allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::simulated::dice;
use consensus::{Line, Node, Proposal};
use domain::access::approval::{Act, Approval, Signed, TTL_MS_MAX};
use domain::apply::outcome;
use domain::topology::cluster::KeyPin;
use domain::{Actor, Command, NodeId, OperatorId, SessionId, State, UnixMs};
use server::convert::status::Refusal;
use server::edge::Edge;
use tonic::{Request, Status};
use tonic_types::StatusExt as _;

use crate::client::requests;
use crate::founding::OPERATORS;
use crate::world::{Shared, Theme};

mod accounts;
mod backup;
mod centre;
mod clock;
mod drill;
pub(crate) mod leavers;
mod promotion;
mod reinstate;
mod scenario;
mod unplanned;
mod witness;

pub(crate) use backup::StoredBackup;
pub(crate) use clock::ClockIncident;
pub(crate) use drill::must_open;
use promotion::Promotions;
pub(crate) use promotion::{Claim, promote_automatically};
use scenario::ScenarioState;
pub(crate) use scenario::{DrillStep, SecondaryOutage, served_session};
pub(crate) use witness::{Expectation, WitnessState, WitnessTask, follows_dead_order};

/// The maximum pause between an operator's actions: normally, and in `OperatorMode::Ending`.
const PAUSE_MS_MAX: u64 = 3_000;
const ENDING_MS_MAX: u64 = 600;
/// The time within which an operator reacts to a report that the primary is lost.
const ALARMED_MS: u64 = 100;
/// Amid disasters or elections, an idle operator starts a drill or other routine work only once
/// in this many opportunities.
const BEGINS_ONCE_IN: u64 = 16;
/// The odds (one in N) that an operator's next action is a backup.
const BACKS_UP_ONCE_IN: u64 = 25;

/// The deadline of an operator's call. A rollover waits up to half of it for the branch's audit
/// records.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// The operators' level of activity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum OperatorMode {
    /// Operators do nothing.
    #[default]
    Away,
    /// Operators start and finish operations.
    Busy,
    /// Operators only finish operations that are in progress.
    Ending,
}

/// The state that all operators share.
#[derive(Default)]
pub(crate) struct OperatorState {
    pub(crate) mode: OperatorMode,
    /// The node at which an operator is currently acting.
    at: Option<u64>,
    /// Sessions that operators began to abandon by asking nodes to promise never to start the
    /// branch.
    pub(crate) refused: BTreeSet<SessionId>,
    pub(crate) promotions: Promotions,
    /// The nodes that have lost their disks and are not yet replaced, by machine number.
    pub(crate) lost: BTreeMap<u64, NodeId>,
    /// Nodes whose disk was ever lost or wiped, with the epoch in which that happened. A later
    /// promotion may lose the entry that replaced such a node, which makes it a member again.
    pub(crate) wiped: BTreeMap<NodeId, u64>,
    /// Whether the fault injector should take the primary down for an approved drill.
    pub(crate) wants_primary_outage: bool,
    pub(crate) backups: Vec<StoredBackup>,
    /// The phase of the test that sets all clocks ahead, if it is running. Operators then do
    /// nothing else.
    pub(crate) clock_incident: Option<ClockIncident>,
    pub(crate) scenario: ScenarioState,
    pub(crate) witness: WitnessState,
    pub(crate) leavers: leavers::LeaverRecord,
}

impl OperatorState {
    fn take(&mut self, id: u64) -> bool {
        let is_free = self.at.is_none() && self.mode != OperatorMode::Away;
        if is_free {
            self.at = Some(id);
        }
        is_free
    }

    /// Whether an operator is acting at any node.
    pub(crate) const fn is_acting(&self) -> bool {
        self.at.is_some()
    }

    /// The machine at which an operator is acting.
    pub(crate) const fn acting_at(&self) -> Option<u64> {
        self.at
    }

    /// Records that the operator at this node is no longer acting, so that another may act.
    pub(crate) fn leave(&mut self, id: u64) {
        self.at = self.at.filter(|at| *at != id);
    }
}

/// The reason why an operator's action failed. A retry may succeed.
type ActionError = String;
/// A description of the action that an operator took, if any.
type ActionResult = Result<Option<&'static str>, ActionError>;

fn text(error: impl std::fmt::Display) -> ActionError {
    error.to_string()
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn refused(refusal: Refusal) -> ActionError {
    format!("{refusal:?}")
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn failed(status: Status) -> ActionError {
    let reason = status.get_details_error_info().map(|info| info.reason);
    format!("{}: {}", reason.unwrap_or_default(), status.message())
}

/// Prepares an operator's call to one of the node's gRPC handlers.
pub(crate) fn request<M: proto::Rpc>(
    edge: &Edge,
    body: M,
) -> Result<impl Future<Output = Result<M::Item, tonic::Status>>, ActionError> {
    let operator = OperatorId::parse("op2").map_err(text)?;
    let mut request = Request::new(body);
    request.set_timeout(CALL_TIMEOUT);
    Ok(server::simulated::call_as(edge, operator, request))
}

fn request_id(edge: &Edge) -> String {
    requests::id(edge.now(&edge.node().main().state())).to_string()
}

/// Runs the operator at a node for as long as the node runs.
pub(crate) async fn run(id: u64, edge: Edge, shared: Arc<Shared>) {
    if shared.has_leavers {
        tokio::spawn(leavers::run(edge.node().clone(), Arc::clone(&shared)));
    }
    loop {
        pause(&shared).await;
        if !shared.operators().take(id) {
            continue;
        }
        let mode = shared.operators().mode;
        // Boxed, because the future holds large states across awaits.
        let result = Box::pin(turn(&edge, &shared, mode)).await;
        shared.operators().leave(id);
        match result {
            Ok(Some(what)) => {
                shared.count(&format!("act:{what}"));
                shared.note(&format!("operators at node {id}: {what}"));
            }
            Ok(None) => {}
            Err(why) => {
                shared.note(&format!("operator action at node {id} failed: {why}"));
            }
        }
    }
}

/// Sleeps until the operator's next action. Wakes early if the primary is reported lost.
async fn pause(shared: &Shared) {
    let most_ms = match shared.operators().mode {
        OperatorMode::Away | OperatorMode::Busy => PAUSE_MS_MAX,
        OperatorMode::Ending => ENDING_MS_MAX,
    };
    let mut left_ms = dice::between(ALARMED_MS, most_ms);
    while left_ms > 0 {
        let next_ms = left_ms.min(ALARMED_MS);
        tokio::time::sleep(Duration::from_millis(next_ms)).await;
        left_ms -= next_ms;
        if shared.operators().promotions.alarmed {
            return;
        }
    }
}

async fn turn(edge: &Edge, shared: &Shared, mode: OperatorMode) -> ActionResult {
    let node = edge.node();
    let incident = shared.operators().clock_incident;
    if let Some(incident) = incident {
        return clock::turn(node, shared, incident).await;
    }
    let is_away = shared
        .cell()
        .is_some_and(crate::matrix::Cell::is_unattended)
        && shared.operators().witness.is_in_episode;
    if !is_away && let Some(result) = promotion::turn(edge, shared, mode).await {
        return result;
    }
    let main = node.main();
    main.running().map_err(|error| error.to_string())?;
    let state = main.state();
    if state.founding().is_none() || state.header().epoch != main.reference().epoch {
        return Ok(None);
    }
    if let Some(scenario) = shared.scenario() {
        return Box::pin(scenario::turn(edge, shared, &state, (scenario, mode))).await;
    }
    if let Some(result) = unplanned::turn(node, shared, &state, mode).await {
        return result;
    }
    if mode == OperatorMode::Busy && dice::once_in(BACKS_UP_ONCE_IN) {
        return backup::take(node, shared).await;
    }
    if let Some(result) = accounts::turn(node, shared, &state, mode).await {
        return result;
    }
    if let Some(session) = state.active_branch() {
        return drill::advance(edge, shared, &state, session, mode).await;
    }
    if let Some(result) = repair(node, shared, &state).await {
        return result;
    }
    if mode == OperatorMode::Ending {
        return drill::attach(edge, shared, &state).await;
    }
    // Start drills only rarely here. A drill pauses the main line, which leaves few writes for a
    // promotion to lose, and so little to check.
    if matches!(shared.theme(), Theme::Disasters | Theme::Elections)
        && !dice::once_in(BEGINS_ONCE_IN)
    {
        return Ok(None);
    }
    match dice::below(12) {
        0 => drill::attach(edge, shared, &state).await,
        1 | 2 => Ok(drill::pass(shared, &state)),
        3 => centre::switch(edge, &state).await,
        4 => centre::set_policy(node, &state).await,
        5 if dice::once_in(3) => centre::replace_any(node, &state).await,
        _ => drill::begin(node, shared, &state).await,
    }
}

/// Reinstates an old primary, or replaces a lost node. Returns `None` if neither is needed.
async fn repair(node: &Node, shared: &Shared, state: &State) -> Option<ActionResult> {
    let secondary_is_empty = state
        .centres()
        .and_then(|centres| centres.secondary.as_ref())
        .is_some_and(|secondary| secondary.nodes.is_empty());
    if secondary_is_empty {
        return Some(reinstate::reinstate(node, shared, state).await);
    }
    let lost = shared.operators().lost.values().next().copied();
    let lost = lost.or_else(|| find_stranded_node(shared, state))?;
    Some(centre::replace(node, lost).await)
}

/// Finds a member of the latest main line that cannot take part until operators replace it. Either
/// a promotion lost the entry in which the old primary replaced the node, or the node stopped for a
/// promotion that was then abandoned.
fn find_stranded_node(shared: &Shared, state: &State) -> Option<NodeId> {
    let (centres, epoch) = (state.centres()?, state.header().epoch);
    let nodes = shared.nodes();
    let epochs = nodes.values().map(|node| shared.epoch_of(node));
    if epochs.max() != Some(epoch) {
        return None;
    }
    let wiped = shared.operators().wiped.clone();
    let waits = wiped.iter().find(|&(id, then)| {
        *then < epoch && centres.of_node(*id).is_some() && !nodes.contains_key(&id.slot().0)
    });
    if let Some((id, _)) = waits {
        return Some(*id);
    }
    nodes.values().find_map(|node| {
        let member = centres.node_in_slot(node.id())?.id;
        let is_fenced_member = member == node.id() && node.failover().is_fenced();
        let is_older = node.main().reference().epoch < epoch;
        let was_dropped = wiped.get(&member).is_some_and(|then| *then < epoch);
        let gets_no_entries = is_older || (was_dropped && node.main().applied().borrow().is_none());
        let was_replaced =
            (member < node.id() && gets_no_entries) || (is_fenced_member && is_older);
        let has_stopped =
            stopped_for_abandoned_promotion(node, epoch) || follows_dead_order(shared, node);
        let is_stranded = was_replaced || member == node.id() && has_stopped;
        is_stranded.then_some(member)
    })
}

/// Whether a node in the `latest` epoch has stopped its main line for a promotion that operators
/// then abandoned. An order with the witness's grant needs no operator, and may still be starting.
pub(crate) fn stopped_for_abandoned_promotion(node: &Node, latest: u64) -> bool {
    let accepted = node.failover().standing().accepted;
    let accepted = accepted.filter(|order| order.claim.is_none());
    node.main().reference().epoch == latest && accepted.is_some_and(|one| one.terms.epoch > latest)
}

/// Proposes a command to the main line as this operator, with an approval if it needs one.
async fn propose_as(node: &Node, name: &str, command: Command) -> Result<(), ActionError> {
    let main = node.main();
    let what = format!("{command:?}");
    let operator = OperatorId::parse(name).map_err(|error| error.to_string())?;
    let command = signed(node, &main, &operator, command)?;
    let proposal = Proposal {
        actor: Actor::Operator(operator),
        request: None,
        command,
        address: None,
    };
    submit(&main, proposal, &what).await
}

/// Proposes to a line. `what` describes the command in an error.
async fn submit(line: &Line, proposal: Proposal, what: &str) -> Result<(), ActionError> {
    let what: String = what.chars().take(60).collect();
    let outcome = line.propose(proposal).await;
    let outcome = outcome.map_err(|error| format!("{what}: {error}"))?;
    match outcome.result {
        outcome::Result::Done(_) => Ok(()),
        outcome::Result::FailedAttempt(_) => Err(format!("{what}: a failed attempt")),
        outcome::Result::Rejected(rejection) => Err(format!("{what}: {rejection:?}")),
    }
}

/// Proposes the same command as each of the two operators.
async fn propose_as_both(node: &Node, command: &Command) -> Result<(), ActionError> {
    for (name, _) in OPERATORS {
        propose_as(node, name, command.clone()).await?;
    }
    Ok(())
}

fn signed(
    node: &Node,
    main: &Line,
    operator: &OperatorId,
    command: Command,
) -> Result<Command, ActionError> {
    let state = main.state();
    let Some(act) = Act::from_command(&state, &command) else {
        return Ok(command);
    };
    let index = main.applied().borrow().map_or(0, |at| at.index);
    let approval = approval(&state, node.time(), index, operator, &act)?;
    Ok(Command::Signed(Box::new(Signed { approval, command })))
}

/// Builds an operator's approval of an operation, without a signature.
pub(crate) fn approval(
    state: &State,
    now: UnixMs,
    index: u64,
    operator: &OperatorId,
    act: &Act,
) -> Result<Approval, ActionError> {
    let cluster = state.cluster().ok_or("the cluster is not initialised")?;
    let key = OPERATORS
        .iter()
        .find(|(name, _)| *name == operator.as_str());
    let key = key.ok_or("unknown operator")?.1;
    let expires_at = state.header().clock.max(now).plus(TTL_MS_MAX / 2);
    Ok(Approval {
        statement: act.statement((cluster, state.header().epoch), index, expires_at),
        key: KeyPin([key; 32]),
        certificate: Vec::new(),
        signature: Vec::new(),
    })
}
