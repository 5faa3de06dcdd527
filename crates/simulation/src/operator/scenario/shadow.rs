//! A script runs one shadow drill after another: drills during which the main line keeps serving.
//! Operators authorise the script once, for all of them.

use std::collections::BTreeSet;

use consensus::simulated::dice;
use consensus::{Node, Proposal};
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::access::script::{self, ScriptOperation, Terms};
use domain::schedule::session::{Command, Phase, Plan, shadow};
use domain::topology::cluster::KeyPin;
use domain::{Actor, Digest, ParticipantId, ScriptId, SessionId, State};
use server::edge::Edge;

use super::is_at_primary;
use crate::founding::HOUR_MS;
use crate::operator::{
    ActionError, ActionResult, OperatorMode, accounts, centre, drill, propose_as, propose_as_both,
    submit, text,
};
use crate::people;
use crate::world::Shared;

const SCRIPT: &str = "runner";
/// The range of a drill's duration. The simulation jumps the clocks forward, so the shorter drills
/// reach their closing time within a run.
const DURATION_MS: (u64, u64) = (90_000, 600_000);
/// The odds (one in N) of each action, whenever an operator gets to act.
const OPENS_ONCE_IN: u64 = 4;
const CLOSES_ONCE_IN: u64 = 30;
const SUSPENDS_ONCE_IN: u64 = 8;
const CANCELS_ONCE_IN: u64 = 150;
const SWITCHES_ONCE_IN: u64 = 200;
/// The odds (one in N) of cancelling a drill whose rollover has just failed.
const GIVES_UP_ONCE_IN: u64 = 3;

pub(super) async fn turn(
    edge: &Edge,
    shared: &Shared,
    state: &State,
    mode: OperatorMode,
) -> ActionResult {
    if !is_at_primary(edge, state) {
        return Ok(None);
    }
    match (shadow::plan(state), mode == OperatorMode::Busy) {
        (Some(plan), true) => advance(edge, shared, state, plan).await,
        (Some(plan), false) => cancel(edge.node(), plan).await,
        (None, true) => begin(edge.node(), shared, state).await,
        (None, false) => Ok(None),
    }
}

fn script_id() -> Result<ScriptId, ActionError> {
    ScriptId::parse(SCRIPT).map_err(text)
}

async fn propose_as_script(node: &Node, command: Command) -> Result<(), ActionError> {
    let what = format!("{command:?}");
    let proposal = Proposal {
        actor: Actor::Script(script_id()?),
        request: None,
        command: domain::Command::Session(command),
        address: None,
    };
    submit(&node.main(), proposal, &what).await
}

/// Takes the next step towards opening a drill. It first registers the drill's front end, back end
/// and script, then authorises the script, and finally opens the drill.
async fn begin(node: &Node, shared: &Shared, state: &State) -> ActionResult {
    let mut callers = crate::edge::drill_registrations().ok_or("a certificate is unreadable")?;
    callers.push(RegistrationTerms {
        holder: CallerId::Script(script_id()?),
        key: KeyPin([9; 32]),
        portals: Vec::new(),
        drill: false,
        limited: false,
        lifts: [].into(),
    });
    callers.retain(|caller| state.registered(&caller.holder).is_none());
    if let Some(registering) = callers.pop() {
        let register = registration::Command::Register {
            registering,
            reason: "drills".to_owned(),
        };
        propose_as_both(node, &domain::Command::Registration(register)).await?;
        return Ok(Some("registered a caller for drills"));
    }
    if state.grants().next().is_none() {
        return grant(node).await;
    }
    // Wait for the first login, so that the checks can verify that opening a drill ends no token.
    let has_logins = !shared.people().served_at.is_empty();
    if !has_logins || !dice::once_in(OPENS_ONCE_IN) {
        return Ok(None);
    }
    let id = format!("{}{}", shadow::ID_PREFIX, shared.now_ms());
    let open = Command::OpenShadow {
        session: SessionId::parse(&id).map_err(text)?,
        duration_ms: dice::between(DURATION_MS.0, DURATION_MS.1),
        with_participants: true,
    };
    propose_as_script(node, open).await?;
    Ok(Some("opened a shadow drill"))
}

async fn grant(node: &Node) -> ActionResult {
    let participant = ParticipantId::parse(people::PARTICIPANT).map_err(text)?;
    let terms = Terms {
        script: script_id()?,
        session: SessionId::parse(script::STANDING).map_err(text)?,
        plan: Digest::ZERO,
        deeds: BTreeSet::from([ScriptOperation::Shadow, ScriptOperation::Canary]),
        from: node.time().minus(HOUR_MS),
        until: node.time().plus(24 * HOUR_MS),
        runs: 1,
        participants: BTreeSet::from([participant]),
    };
    let reason = "drills".to_owned();
    let grant = domain::Command::Script(script::Command::Grant { terms, reason });
    propose_as_both(node, &grant).await?;
    Ok(Some("gave a standing grant"))
}

async fn advance(edge: &Edge, shared: &Shared, state: &State, plan: &Plan) -> ActionResult {
    let (node, session) = (edge.node(), plan.session.id.clone());
    if plan.phase == Phase::Closed {
        let rolled = drill::roll_over(edge, shared, &session).await;
        if rolled.is_err() && dice::once_in(GIVES_UP_ONCE_IN) {
            return cancel(node, plan).await;
        }
        return rolled;
    }
    if dice::once_in(CLOSES_ONCE_IN) {
        propose_as_script(node, Command::Close { session }).await?;
        Ok(Some("closed a shadow drill"))
    } else if dice::once_in(CANCELS_ONCE_IN) {
        cancel(node, plan).await
    } else if dice::once_in(SWITCHES_ONCE_IN) {
        centre::switch(edge, state).await
    } else if people::is_time_to_suspend(shared) && dice::once_in(SUSPENDS_ONCE_IN) {
        accounts::suspend(&node.main(), shared).await
    } else {
        Ok(None)
    }
}

async fn cancel(node: &Node, plan: &Plan) -> ActionResult {
    let cancel = Command::CancelShadow {
        session: plan.session.id.clone(),
        reason: "chance".to_owned(),
    };
    propose_as(node, "op1", domain::Command::Session(cancel)).await?;
    Ok(Some("cancelled a shadow drill"))
}
