//! The commands that set the retention period, place and lift legal holds, and raise the floor.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{LegalHold, PruneLimits, Retention, RetentionSettings};
use crate::access::approval::{Act, Target};
use crate::access::registration::validate_reason;
use crate::access::script::{self, ScriptOperation};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Head, Kind};
use crate::line::LineId;
use crate::primitives::id::NodeId;
use crate::primitives::time::UnixMs;
use crate::schedule::session;
use crate::state::State;
use crate::topology::cluster::may_set;

/// The state names the archived records of at most this many epochs.
const EPOCHS_MAX: usize = 256;
/// The most legal holds that operators can have in place.
const MATTERS_MAX: usize = 100;

/// A change that needs two operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Replaces the settings.
    Set(RetentionSettings),
    /// Lifts the legal hold that the audit record with this number placed.
    LiftHold(u64),
}

impl Change {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Set(_) => "retention.set",
            Self::LiftHold(_) => "retention.lift-hold",
        }
    }

    pub(crate) fn arguments(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Set(RetentionSettings { days, backups }) => {
                let days = days.map_or_else(|| "unlimited".to_owned(), |days| days.to_string());
                vec![("days", days), ("backups", backups.to_string())]
            }
            Self::LiftHold(sequence) => vec![("hold", sequence.to_string())],
        }
    }

    /// The name under which approvals wait. Those for one matter do not replace those for another.
    fn topic(self, state: &State) -> String {
        match self {
            Self::LiftHold(sequence) if state.rules().has_legal_matters() => {
                format!("{} {sequence}", self.name())
            }
            Self::Set(_) | Self::LiftHold(_) => self.name().to_owned(),
        }
    }

    fn validate(self, current: &Retention) -> Result<(), Rejection> {
        match (self, &current.hold) {
            (Self::Set(new), _) if new.days.is_some_and(|days| !(30..=36_500).contains(&days)) => {
                Err(invalid("the retention period must be 30 to 36,500 days"))
            }
            (Self::Set(new), _) if !(1..=1_000).contains(&new.backups) => {
                Err(invalid("the number of retained backups must be 1 to 1,000"))
            }
            (Self::Set(new), _) if new == current.settings => Err(Rejection::AlreadySo),
            (Self::LiftHold(_), None) => Err(Rejection::AlreadySo),
            (Self::LiftHold(seen), _) if current.holds().all(|hold| hold.sequence != seen) => {
                Err(Rejection::ChangedSince)
            }
            (Self::Set(_) | Self::LiftHold(_), _) => Ok(()),
        }
    }

    fn approve(
        self,
        state: &mut State,
        context: &Context<'_>,
        reason: &str,
    ) -> Result<Effect, Rejection> {
        may_set(state, context)?;
        validate_reason(reason)?;
        self.validate(Retention::from_state(state))?;
        let target = Target::Named(self.topic(state), Act::Retention(self));
        let counted = target.record(state, context)?;
        let (have, need) = (counted.have, counted.need);
        let arguments = self.arguments().into_iter();
        let arguments: String = arguments
            .map(|(name, value)| format!(", {name} {value}"))
            .collect();
        let event = |kind| {
            Event::new(kind)
                .detail(format!("{}{arguments}: {reason}", self.name()))
                .reason(reason)
        };
        let mut effect = Effect::done(Answer::Approved { have, need }, event(Kind::ActApproved));
        if have >= need {
            let kind = match self {
                Self::Set(settings) => {
                    Retention::update(state, |retention| {
                        retention.settings = settings;
                        retention.release_backups();
                    });
                    Kind::RetentionSet
                }
                Self::LiftHold(sequence) => {
                    Retention::update(state, |retention| {
                        retention.change_holds(|holds| holds.retain(|it| it.sequence != sequence));
                    });
                    Kind::LegalHoldLifted
                }
            };
            effect.events.push(event(kind).approved(counted.act));
        }
        Ok(effect)
    }
}

/// An archive that a node has read, and compared with its own trail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The number of its first record.
    pub first: u64,
    /// The end of its records in each epoch.
    pub ends: BTreeMap<u64, Head>,
    /// The time of its last record.
    pub until: UnixMs,
    /// The node that verified it.
    pub node: NodeId,
}

impl Archive {
    fn prune(&self, state: &mut State, context: &Context<'_>) -> Result<Effect, Rejection> {
        authorise(state, context.actor, context.now)?;
        let limits = PruneLimits::from_state(state).map_err(invalid)?;
        let (first, end) = (limits.start.sequence, self.ends.values().next_back());
        let Some(end) = end.filter(|end| self.first == first && first < end.sequence) else {
            return Err(invalid(format!(
                "the next archive must start with record {first}"
            )));
        };
        if self.until >= limits.before {
            return Err(invalid(
                "the archive has records within the retention period",
            ));
        }
        if end.sequence > limits.end {
            return Err(invalid(
                "the archive has records that a retained backup needs",
            ));
        }
        Retention::update(state, |retention| {
            retention.archived.extend(&self.ends);
            while retention.archived.len() > EPOCHS_MAX {
                retention.archived.pop_first();
            }
            retention.archived_until = Some(self.until);
            retention.jumps.retain(|jump| jump.to > self.until);
        });
        let (last, head, node) = (end.sequence - 1, end.hash, self.node);
        let detail = format!("records {first} to {last}, head {head}, verified by node {node}");
        Ok(Effect::done(
            Answer::Nothing,
            Event::new(Kind::AuditArchived).detail(detail),
        ))
    }
}

/// Checks that the actor may archive. One operator may not, because whoever holds the only archive
/// can destroy it.
///
/// # Errors
/// Unless it is a script with a grant.
pub fn authorise(state: &State, actor: &Actor, now: UnixMs) -> Result<(), Rejection> {
    let Actor::Script(id) = actor else {
        return Err(Rejection::NotAllowed);
    };
    script::granted(state, now, id, None, ScriptOperation::Archive).map(drop)
}

/// A command about the retention of audit records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operator's approval of a change, with the reason.
    Approve(Change, String),
    /// Places a legal hold for the matter that this reason names. A paused main line accepts it too.
    Hold(String),
    /// Raises the floor to the end of the archive.
    Prune(Archive),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        let (method, kind) = match self {
            Self::Approve(..) => ("ApproveRetention", Kind::ActApproved),
            Self::Hold(_) => ("PlaceLegalHold", Kind::LegalHoldPlaced),
            Self::Prune(_) => ("PruneAudit", Kind::AuditArchived),
        };
        declare(method, kind, Nothing).plain()
    }

    pub(crate) fn apply(&self, state: &mut State, context: &Context<'_>) -> Effect {
        let result = match self {
            _ if state.header.line != LineId::Main => Err(Rejection::MainLineOnly),
            Self::Approve(change, reason) => change.approve(state, context, reason),
            Self::Hold(reason) => place_hold(state, context, reason),
            Self::Prune(archive) => archive.prune(state, context),
        };
        result.unwrap_or_else(|why| Effect::rejected(why, Event::new(self.descriptor().kind)))
    }
}

fn place_hold(state: &mut State, context: &Context<'_>, reason: &str) -> Result<Effect, Rejection> {
    let by = Some(session::operator(context)?.clone());
    validate_reason(reason)?;
    let has_matters = state.rules().has_legal_matters();
    let holds = Retention::from_state(state).holds();
    let matters: Vec<&LegalHold> = holds.filter(|hold| hold.by.is_some()).collect();
    if matters
        .iter()
        .any(|hold| hold.reason == reason || !has_matters)
    {
        return Err(Rejection::AlreadySo);
    }
    if matters.len() >= MATTERS_MAX {
        return Err(invalid(format!(
            "{MATTERS_MAX} legal holds are in place, which is the limit; lift one first"
        )));
    }
    let hold = LegalHold {
        sequence: state.header.audit.sequence,
        by,
        reason: reason.to_owned(),
    };
    Retention::update(state, |retention| {
        if has_matters {
            retention.change_holds(|holds| holds.push(hold));
        } else {
            retention.hold = Some(hold);
        }
    });
    Ok(Effect::done(
        Answer::Nothing,
        Event::new(Kind::LegalHoldPlaced).because(reason),
    ))
}

fn invalid(problem: impl Into<String>) -> Rejection {
    Rejection::BadValues(vec![problem.into()])
}
