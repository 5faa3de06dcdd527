//! The centres' roles and members, and switchover.
//!
//! A switchover has three steps: `SwitchStart` pauses service, the leader changes the Raft voters,
//! and `SwitchDone` makes the other centre the primary. The state records the progress, so any
//! leader can continue the switchover.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::access::script::{self, ScriptOperation};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::line::LineId;
use crate::primitives::id::{CentreName, NodeId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::SessionsToMove;
use crate::state::{Digested, State};
use crate::topology::cluster::{Centre, Founding};
use crate::topology::witness;

mod address;
pub mod nodes;

pub(crate) use address::can_be_dialled;
pub use nodes::may_change_nodes;

/// A cluster's centres, by role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Centres {
    /// The primary centre.
    pub primary: Centre,
    /// The secondary centre, or `None` in a single-centre cluster.
    pub secondary: Option<Centre>,
    /// The switchover in progress, if any.
    pub switch: Option<PendingSwitchover>,
    /// The removed nodes. Their ids are never reused.
    pub retired: BTreeMap<NodeId, RetiredNode>,
    /// The secondary's members before a membership change, kept until both the old and the new
    /// members have that change.
    pub former: Option<nodes::FormerMembers>,
    /// The log index of the last membership change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<u64>,
    /// The centre that was the primary when the timetable was set. `None` if it still is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timetable_of: Option<CentreName>,
}

/// The last known details of a removed node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredNode {
    /// The node's centre.
    pub centre: CentreName,
    /// The host and port of the node's peer listener.
    pub address: String,
}

/// A switchover in progress. Neither centre serves logins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingSwitchover {
    /// The centre that becomes the primary.
    pub to: CentreName,
    /// The start time.
    pub since: UnixMs,
}

impl Centres {
    /// Returns the initial centres from the bootstrap record.
    #[must_use]
    pub fn initial(founding: &Founding) -> Self {
        Self {
            primary: founding.primary.clone(),
            secondary: founding.secondary.clone(),
            switch: None,
            retired: BTreeMap::new(),
            former: None,
            changed_at: None,
            timetable_of: None,
        }
    }

    /// Call this after the primary has moved away from the centre `from`. It remembers which centre
    /// was the primary when the timetable was set, unless that centre is the primary again.
    pub(crate) fn record_role_move(&mut self, from: &CentreName) {
        let original = self.timetable_of.take().unwrap_or_else(|| from.clone());
        self.timetable_of = Some(original).filter(|original| *original != self.primary.name);
    }

    /// All centres, the primary first.
    pub fn all(&self) -> impl Iterator<Item = &Centre> {
        std::iter::once(&self.primary).chain(&self.secondary)
    }

    /// The centre of this name.
    #[must_use]
    pub fn named(&self, name: &CentreName) -> Option<&Centre> {
        self.all().find(|centre| centre.name == *name)
    }

    /// The centre that the node belongs to.
    #[must_use]
    pub fn of_node(&self, node: NodeId) -> Option<&Centre> {
        self.all()
            .find(|centre| centre.nodes.iter().any(|known| known.id == node))
    }

    /// The centre whose nodes vote on the main line, or are about to.
    #[must_use]
    pub fn voting(&self) -> &Centre {
        let switch = self.switch.as_ref();
        switch
            .and_then(|switch| self.named(&switch.to))
            .unwrap_or(&self.primary)
    }
}

/// Checks that a switchover to this centre can start.
///
/// # Errors
/// The reason why it cannot.
pub fn may_switch(state: &State, to: &CentreName) -> Result<(), Rejection> {
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    if let Some(session) = state.active_branch() {
        return Err(Rejection::BranchOpen {
            session: session.clone(),
        });
    }
    match &centres.switch {
        Some(switch) if switch.to == *to => return Err(Rejection::AlreadySo),
        Some(switch) => {
            return Err(Rejection::CentreSwitching {
                to: switch.to.clone(),
            });
        }
        None => {}
    }
    if centres.former.is_some() {
        return Err(Rejection::TooMany);
    }
    if centres.primary.name == *to {
        return Err(Rejection::AlreadySo);
    }
    if centres
        .named(to)
        .is_none_or(|centre| centre.nodes.is_empty())
    {
        return Err(Rejection::NoSuchCentre);
    }
    // While replication is degraded, the centre `to` may be missing log entries.
    match state.header.protection.degraded_since {
        Some(since) => Err(Rejection::Degraded { since }),
        None => Ok(()),
    }
}

/// A switchover or membership command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Starts a switchover. Sent by an operator or an authorised script.
    SwitchStart {
        /// The centre that becomes the primary.
        to: CentreName,
        /// The operator's reason.
        reason: String,
    },
    /// Makes `to` the primary, once its nodes are the Raft voters. Sent by the leader.
    SwitchDone {
        /// The centre that becomes the primary.
        to: CentreName,
    },
    /// Records an operator's approval of a membership change. Two must approve (S34).
    ChangeNodes {
        /// The change.
        change: Box<nodes::Change>,
        /// The operator's reason.
        reason: String,
    },
    /// Completes a membership change at the secondary, once enough of its old and its new members
    /// have the log entry of the change. Sent by the leader.
    NodesSettled {
        /// The log index of the membership change.
        until: u64,
    },
    /// Cancels a switchover because the centre `to` is lagging. Sent by the leader, before it has
    /// changed any Raft voter.
    SwitchGivenUp {
        /// The centre that stays the secondary.
        to: CentreName,
    },
}

impl Command {
    /// The command's name, for logs.
    #[must_use]
    pub fn method(&self) -> &'static str {
        self.descriptor().method
    }

    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::SwitchStart { .. } => {
                declare("SwitchStart", Kind::SwitchStarted, Nothing).plain()
            }
            Self::SwitchDone { .. } => declare("SwitchDone", Kind::SwitchDone, Nothing).plain(),
            Self::ChangeNodes { .. } => declare("ChangeNodes", Kind::ActApproved, Nothing).plain(),
            Self::NodesSettled { .. } => {
                declare("NodesSettled", Kind::NodesSettled, Nothing).plain()
            }
            Self::SwitchGivenUp { .. } => {
                declare("SwitchGivenUp", Kind::SwitchGivenUp, Nothing).plain()
            }
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let mut event = Event::new(command.descriptor().kind);
    let detail = match command {
        Command::SwitchStart { to, reason } => {
            let started = start(state, context, to, reason);
            event.facts = started
                .is_ok()
                .then(|| Facts::SwitchoverStart { to: to.clone() });
            event = event.reason(reason);
            started
        }
        Command::SwitchDone { to } => {
            let primary = to.to_string();
            event = event.facts(Facts::Switchover { primary });
            finish(state, context, to, SwitchoverOutcome::Done)
        }
        Command::SwitchGivenUp { to } => finish(state, context, to, SwitchoverOutcome::GivenUp),
        Command::ChangeNodes { change, reason } => {
            return nodes::change(state, context, change, reason);
        }
        Command::NodesSettled { until } => return nodes::settle(state, context, *until),
    };
    match detail {
        Ok(detail) => Effect::done(Answer::Nothing, event.detail(detail)),
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

fn start(
    state: &mut State,
    context: &Context<'_>,
    to: &CentreName,
    reason: &str,
) -> Result<String, Rejection> {
    match context.actor {
        Actor::Operator(_) => {}
        Actor::Script(_) => {
            script::check_granted(state, context, None, ScriptOperation::SwitchOver)?
        }
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            return Err(Rejection::NotAllowed);
        }
    }
    may_switch(state, to)?;
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    let centres = Centres {
        switch: Some(PendingSwitchover {
            to: to.clone(),
            since: context.now,
        }),
        ..centres.clone()
    };
    state.centres = Some(Digested::new(centres));
    script::use_run(
        state,
        context.actor,
        context.now,
        None,
        ScriptOperation::SwitchOver,
    );
    Ok(format!("to {to}: {reason}"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SwitchoverOutcome {
    Done,
    GivenUp,
}

/// Ends the switchover. Returns the audit detail, which includes the downtime.
fn finish(
    state: &mut State,
    context: &Context<'_>,
    to: &CentreName,
    ending: SwitchoverOutcome,
) -> Result<String, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let mut centres = state.centres().ok_or(Rejection::NotFounded)?.clone();
    let switch = centres.switch.take().filter(|switch| switch.to == *to);
    let switch = switch.ok_or(Rejection::AlreadySo)?;
    let mut moved = String::new();
    if ending == SwitchoverOutcome::Done
        && let Some(secondary) = centres.secondary.take()
    {
        let former = std::mem::replace(&mut centres.primary, secondary);
        centres.record_role_move(&former.name);
        moved = move_business_sessions(state, &former.name, &centres.primary.name, context.now);
        centres.secondary = Some(former);
        witness::end_tenure(state);
    }
    let primary_name = &centres.primary.name;
    let detail = format!(
        "{primary_name} is the primary; nobody served for {} ms{moved}",
        context.now.since(switch.since)
    );
    state.centres = Some(Digested::new(centres));
    Ok(detail)
}

/// Moves the old primary's business sessions to the new primary, so that the next business day
/// still opens. Returns a suffix for the audit detail, empty if nothing moved.
pub(crate) fn move_business_sessions(
    state: &mut State,
    from: &CentreName,
    to: &CentreName,
    now: UnixMs,
) -> String {
    let (mut calendar, changed) = state
        .calendar
        .moved(from, to, now, SessionsToMove::Business);
    crate::schedule::calendar::follow_roles(&mut calendar, state, (from, to), now);
    state.calendar = Digested::new(calendar);
    crate::schedule::session::withdrawn::note_role_change(state, now);
    if changed == 0 {
        return String::new();
    }

    format!("; entries of the timetable that go with the role: {changed}")
}
