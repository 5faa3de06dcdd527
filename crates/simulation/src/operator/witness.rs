//! The operators' actions in witness seeds: they replace, override and reconfigure the witness, and
//! find the promotion orders that can never start.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Node;
use consensus::simulated::dice;
use domain::schedule::session::Fencing;
use domain::topology::promotion::Terms;
use domain::topology::protection::Mode;
use domain::topology::witness::{Change, Command, Settings, WitnessMode};
use domain::{NodeId, State};
use server::edge::Edge;

use super::{ActionError, ActionResult, OperatorMode, centre, propose_as_both, repair};
use crate::chaos::one_of;
use crate::world::{Shared, WitnessPlan, witness};

/// An operation that the fault injector requests from the operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WitnessTask {
    Switchover,
    ChangeMode,
    Override,
    ReplaceNode,
}

/// The behaviour that the current faults require of automatic promotion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Expectation {
    #[default]
    Any,
    /// Only the link between the centres, or only the witness, has been faulty.
    NoPromotion,
    /// The primary was lost in sync at `since_ms`, so the main line of `epoch` must serve.
    Service { epoch: u64, since_ms: u64 },
}

/// The state that operators, the fault injector and the checks share in a witness seed.
#[derive(Default)]
pub(crate) struct WitnessState {
    /// Whether a scripted sequence of faults is running. Operators then do no routine work, so that
    /// they are free when it needs them.
    pub(crate) is_in_episode: bool,
    /// Whether operators sign a promotion almost at once.
    pub(crate) is_hurried: bool,
    pub(crate) task: Option<WitnessTask>,
    pub(crate) expectation: Expectation,
    /// The terms of each main line that has begun, by its epoch.
    pub(crate) begun: BTreeMap<u64, Terms>,
    /// The epochs in which the mode is certainly not automatic.
    pub(crate) without_standing_order: BTreeSet<u64>,
    /// The epochs in which the leader has reinstated the old primary, or operators have tried to.
    pub(crate) reinstated: BTreeSet<u64>,
    /// The epochs in which operators have accepted a split brain to override the witness. An epoch
    /// is removed once the cluster is in sync again.
    pub(crate) overridden: BTreeSet<u64>,
}

impl WitnessState {
    /// Whether an override may have let a later main line miss writes of `epoch` or after.
    pub(crate) fn is_overridden_since(&self, epoch: u64) -> bool {
        self.overridden.last().is_some_and(|last| *last >= epoch)
    }
}

pub(super) async fn turn(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    (plan, mode): (Option<WitnessPlan>, OperatorMode),
) -> ActionResult {
    let node = edge.node();
    let is_at_primary = state.primary().is_some_and(|one| node.is_at(&one.name));
    let task = shared.operators().witness.task.take_if(|_| is_at_primary);
    match task {
        Some(WitnessTask::Switchover) => return centre::switch(edge, state).await,
        Some(WitnessTask::ChangeMode) => return change_mode(node, shared, state).await,
        Some(WitnessTask::Override) => return override_grant(node, shared, state).await,
        Some(WitnessTask::ReplaceNode) => return centre::replace_any(node, state).await,
        None => {}
    }
    if shared.operators().witness.is_in_episode {
        return Ok(None);
    }
    if let Some(result) = repair(node, shared, state).await {
        return result;
    }
    let Some(plan) = plan else { return Ok(None) };
    let registered = registered(state)?;
    let running = witness::settings(shared.witness_disks_lost(), registered.mode);
    if let Some(running) = running.filter(|running| running != registered) {
        set(node, shared, state, running).await?;
        return Ok(Some("replaced the witness"));
    }
    if !plan.is_mixed || mode != OperatorMode::Busy {
        return Ok(None);
    }
    match dice::below(40) {
        0 | 1 => centre::switch(edge, state).await,
        2 | 3 => centre::set_policy(node, state).await,
        4 => change_mode(node, shared, state).await,
        5 => centre::replace_any(node, state).await,
        _ => Ok(None),
    }
}

fn registered(state: &State) -> Result<&Settings, ActionError> {
    let witness = state.witness().ok_or("the cluster has no witness")?;
    Ok(witness.settings())
}

async fn change_mode(node: &Node, shared: &Shared, state: &State) -> ActionResult {
    let mut settings = registered(state)?.clone();
    let mut others = vec![
        WitnessMode::Manual,
        WitnessMode::Observe,
        WitnessMode::Automatic,
    ];
    others.retain(|mode| *mode != settings.mode);
    settings.mode = one_of(&others).unwrap_or(settings.mode);
    let settings = settings.with_all_powers();
    set(node, shared, state, settings).await?;
    Ok(Some("changed the mode of the witness"))
}

async fn set(
    node: &Node,
    shared: &Shared,
    state: &State,
    settings: Settings,
) -> Result<(), ActionError> {
    let is_automatic = settings.mode == WitnessMode::Automatic;
    if is_automatic {
        // The change may take effect even if its proposal fails.
        shared.operators().witness.without_standing_order.clear();
    }
    propose(node, Change::Set(settings)).await?;
    if !is_automatic {
        let epochs = &mut shared.operators().witness.without_standing_order;
        epochs.insert(state.header().epoch);
    }
    Ok(())
}

async fn override_grant(node: &Node, shared: &Shared, state: &State) -> ActionResult {
    if state.policy().protection == Mode::Strict {
        return Ok(None);
    }
    let epoch = state.header().epoch;
    shared.operators().witness.overridden.insert(epoch);
    propose(node, Change::Override(Fencing::SplitBrainAccepted)).await?;
    shared.count("witness:overrides");
    Ok(Some("overrode the witness"))
}

async fn propose(node: &Node, change: Change) -> Result<(), ActionError> {
    let command = Command::Change {
        change,
        reason: "chance".to_owned(),
        is_fenced: false,
    };
    propose_as_both(node, &domain::Command::Witness(Box::new(command))).await
}

/// Whether these terms can never start a main line: another order has started their epoch, or too
/// many of their voters have been unfrozen. Without a witness, only operators could cause that.
pub(super) fn can_never_start(shared: &Shared, terms: &Terms) -> bool {
    if shared.witness_plan().is_none() {
        return false;
    }
    if let Some(begun) = shared.operators().witness.begun.get(&terms.epoch) {
        return begun != terms;
    }
    let nodes = shared.nodes();
    let refuses = |id: NodeId| {
        nodes.get(&id.slot().0).is_some_and(|node| {
            let standing = node.failover().standing();
            let freeze = standing.releasable().map(|freeze| freeze.id);
            let has_accepted = standing.accepted.is_some_and(|order| order.terms == *terms);
            !has_accepted && freeze.as_ref() != terms.voters.get(&id)
        })
    };
    let left = terms.voters.keys().filter(|id| !refuses(**id));
    left.count() <= terms.voters.len() / 2
}

/// Whether this node has accepted an order that can never start, for example because it coordinated
/// a promotion and crashed. Operators must replace it.
pub(crate) fn follows_dead_order(shared: &Shared, node: &Node) -> bool {
    let accepted = node.failover().standing().accepted;
    accepted.is_some_and(|order| {
        order.terms.voters.contains_key(&node.id()) && can_never_start(shared, &order.terms)
    })
}
