//! The operators' actions in a `Scenario`, a run that repeats one kind of drill or failover.

use std::collections::BTreeMap;

use domain::auth::totp;
use domain::schedule::calendar::Session;
use domain::{SessionId, State, UnixMs};
use server::edge::Edge;

use super::{ActionResult, OperatorMode, accounts, drill, repair, witness};
use crate::world::{Scenario, Shared};

mod scheduled;
mod shadow;

use scheduled::ScheduledDrill;
pub(crate) use scheduled::{Step as DrillStep, served_session};

/// The interval at which the clocks jump to the next TOTP time step. A person with an authenticator
/// app can log in only once per step.
const NEW_CODE_EVERY_MS: u64 = 5_000;

/// An outage of the secondary centre.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SecondaryOutage {
    /// Whether the secondary's nodes lose power. Otherwise they are only cut off from the primary.
    pub(crate) is_power_cut: bool,
    pub(crate) ms: u64,
}

/// The operators' progress in a scenario.
#[derive(Default)]
pub(crate) struct ScenarioState {
    /// The outage that the fault injector should start.
    pub(crate) wanted_outage: Option<SecondaryOutage>,
    /// The sessions that operators tried to abandon without the secondary's agreement, each with
    /// the time of the first attempt.
    pub(crate) forced: BTreeMap<SessionId, UnixMs>,
    drill: Option<ScheduledDrill>,
    /// Whether a cell waits for a shadow drill to open.
    pub(crate) wants_shadow: bool,
    /// Whether nodes that had the previous rules now start with the current ones.
    pub(crate) is_upgraded: bool,
    drills_planned: u64,
    new_code_at_ms: u64,
}

impl ScenarioState {
    /// Has the operators take these steps for a session.
    pub(crate) fn start(&mut self, session: Session, steps: &[DrillStep]) {
        self.drill = Some(ScheduledDrill::new(
            session,
            steps.iter().copied().collect(),
        ));
    }

    /// Describes the scheduled drill that is unfinished, if there is one.
    pub(crate) fn unfinished(&self) -> Option<String> {
        self.drill.as_ref().map(ScheduledDrill::to_string)
    }
}

pub(super) async fn turn(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    (scenario, mode): (Scenario, OperatorMode),
) -> ActionResult {
    let node = edge.node();
    if state.accounts_count() == 0 {
        return accounts::import_people(node, shared).await;
    }
    if scenario.cell().is_some() {
        return Box::pin(cell_turn(edge, shared, state, (scenario, mode))).await;
    }
    // In a witness seed with episodes, the fault injector skips time between them.
    let has_episodes = scenario.witness_plan().is_some_and(|plan| !plan.is_mixed);
    if mode == OperatorMode::Busy && !scenario.has_scheduled_drills() && !has_episodes {
        renew_codes(shared);
    }
    if let Scenario::Witness(plan) = scenario {
        return Box::pin(witness::turn(edge, shared, state, (Some(plan), mode))).await;
    }
    if let Some(result) = repair(node, shared, state).await {
        return result;
    }
    match scenario {
        Scenario::Shadow => shadow::turn(edge, shared, state, mode).await,
        Scenario::Missed | Scenario::Rollover | Scenario::Resume => {
            scheduled::turn(edge, shared, state, (scenario, mode)).await
        }
        // Nothing to do here: the fault injector reports the primary as lost, and `promotion::turn`
        // then promotes the secondary.
        Scenario::Promotion | Scenario::Witness(_) | Scenario::Cell(_) => Ok(None),
    }
}

/// In a cell, operators do what it requests. Once it lets them, they also finish drills and repair.
async fn cell_turn(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    (scenario, mode): (Scenario, OperatorMode),
) -> ActionResult {
    if shared.operators().scenario.drill.is_some() {
        return scheduled::turn(edge, shared, state, (scenario, mode)).await;
    }
    let is_free = !shared.operators().witness.is_in_episode;
    let has_shadow = state.header().shadow.is_some();
    if has_shadow && is_free || !has_shadow && shared.operators().scenario.wants_shadow {
        return shadow::turn(edge, shared, state, mode).await;
    }
    match state.active_branch().filter(|_| is_free) {
        Some(session) => drill::advance(edge, shared, state, session, mode).await,
        None => witness::turn(edge, shared, state, (scenario.witness_plan(), mode)).await,
    }
}

fn renew_codes(shared: &Shared) {
    let is_due = shared.operators().scenario.new_code_at_ms <= shared.now_ms();
    if is_due {
        shared.operators().scenario.new_code_at_ms = shared.now_ms() + NEW_CODE_EVERY_MS;
        skip_to_next_code(shared);
    }
}

/// Jumps the clocks to the next TOTP time step. The previous step's code has not expired there, so
/// people can still try to reuse it.
fn skip_to_next_code(shared: &Shared) {
    shared.skip_until(UnixMs((totp::step(shared.time()) + 1) * totp::STEP_MS));
}

fn is_at_primary(edge: &Edge, state: &State) -> bool {
    let primary = state.primary();
    primary.is_some_and(|primary| edge.node().is_at(&primary.name))
}
