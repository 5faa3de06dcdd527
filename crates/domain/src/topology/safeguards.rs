//! Compares the cluster's protection before and after a change.
//!
//! Retiring an operator can turn automatic failover off, although the command is not about the
//! witness. So no command declares its own effect: a node compares the two states. `apply` does
//! not use this module.

use crate::access::approval::{Act, Approval, Signed, TTL_MS_MAX};
use crate::access::registration::{CallerId, Registration};
use crate::access::script::ScriptOperation;
use crate::apply::outcome;
use crate::auth::portal::Portal;
use crate::primitives::id::{ApplicationId, CentreName, OperatorId};
use crate::primitives::time::UnixMs;
use crate::sso::application::Application;
use crate::state::State;
use crate::topology::cluster::KeyPin;
use crate::topology::protection::Mode;
use crate::topology::shape;
use crate::topology::witness::{self, WitnessMode};
use crate::{Actor, Answer, Command, Envelope};

/// The most operators whose approval is tried in a forecast.
const APPROVERS_MAX: usize = 16;

/// One thing that protects the service, its data or its administration.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Safeguard {
    Replication,
    Witness,
    AutomaticFailover,
    /// The primary degrades only with the witness's grant.
    GrantToDegrade,
    Nodes(CentreName),
    Approvals,
    EnoughOperators,
    TwoOperatorWaivers,
    /// A script's grant, and the name of its job for people.
    Job(ScriptOperation, &'static str),
    /// No local program can pose as this application's client unnoticed.
    Confirmation(ApplicationId),
    /// The portal has a front end.
    FrontEnd(Portal),
    BackEnd,
    /// The key of a portal's only front end, or of the only back end.
    OnlyKey(CallerId, KeyPin),
}

impl Safeguard {
    /// Returns its strength in `state`. Only the order of two values has a meaning.
    fn level(&self, state: &State, now: UnixMs, refused: &[CallerId]) -> usize {
        let policy = state.policy();
        let approvals = usize::try_from(policy.approvals).unwrap_or(usize::MAX);
        match self {
            Self::Replication => match policy.protection {
                Mode::Async => 0,
                Mode::Sync => 1,
                Mode::Strict => 2,
            },
            Self::Witness => usize::from(state.witness().is_some()),
            Self::AutomaticFailover => witness::standing_order(state).map_or(0, |order| {
                let settings = order.settings;
                1 + usize::from(settings.unattended) + usize::from(settings.protects_drills)
            }),
            Self::GrantToDegrade => {
                usize::from(state.witness().is_none_or(|witness| !witness.is_overridden))
            }
            Self::Nodes(centre) => state.nodes_of(centre).count(),
            Self::Approvals => approvals,
            Self::EnoughOperators => usize::from(state.operators().count() >= approvals),
            Self::TwoOperatorWaivers => usize::from(policy.two_operator_waivers),
            Self::Job(operation, _) => usize::from(shape::has_job(state, *operation, now)),
            Self::Confirmation(id) => {
                let known = state.sso().application(id);
                usize::from(!known.is_some_and(Application::lacks_confirmation))
            }
            Self::FrontEnd(_) | Self::BackEnd => self.callers(state, refused).take(1).count(),
            // A retirement is reported as the loss of the last caller.
            Self::OnlyKey(holder, key) => {
                usize::from(state.registered(holder).is_none_or(|now| now.key == *key))
            }
        }
    }

    /// The working callers that provide this safeguard.
    fn callers<'a>(
        &'a self,
        state: &'a State,
        refused: &'a [CallerId],
    ) -> impl Iterator<Item = &'a Registration> {
        state.registrations().filter(move |known| {
            let has_role = match &known.holder {
                CallerId::FrontEnd(_) => {
                    matches!(self, Self::FrontEnd(portal) if known.portals.contains(portal))
                }
                CallerId::BackEnd(_) => *self == Self::BackEnd,
                CallerId::Operator(_) | CallerId::Script(_) => false,
            };
            has_role
                && !known.drill
                && state.registered(&known.holder).is_some()
                && !refused.contains(&known.holder)
        })
    }

    /// Describes `state`, in which the safeguard has fallen to `level`.
    fn describe(&self, state: &State, level: usize) -> String {
        let mode = state.witness().map(|witness| witness.settings().mode);
        let text = match self {
            Self::Replication if level == 0 => {
                "replication is asynchronous, so a failover can lose acknowledged writes"
            }
            Self::Replication => {
                "the primary continues without the secondary, and a failover can then lose writes"
            }
            Self::Witness => {
                "there is no witness, so a promotion needs a fence to rule out loss and a split brain"
            }
            Self::AutomaticFailover if level > 1 => {
                "the standing order does not let the primary skip an unapproved drill, or resume early"
            }
            Self::AutomaticFailover if level > 0 => {
                "the standing order does not cover drills, switchovers or reinstatement"
            }
            Self::AutomaticFailover if mode == Some(WitnessMode::Automatic) => {
                "automatic failover is off, because the standing order lacks valid signatures; to \
                 turn it on, operators run tidemark witness mode automatic --reason \"sign again\""
            }
            Self::AutomaticFailover => {
                "automatic failover is off, so operators must promote the secondary"
            }
            Self::GrantToDegrade => {
                "the witness is overridden, so a promotion that it grants can lose writes"
            }
            Self::Nodes(centre) => {
                let spare = level.saturating_sub(1) / 2;
                return format!(
                    "{centre} has fewer nodes: {level}, of which {spare} may fail without losing \
                     its quorum"
                );
            }
            Self::Approvals => return format!("{level} operators suffice for an approval"),
            Self::EnoughOperators => "too few operators remain to approve any change",
            Self::TwoOperatorWaivers => {
                "one operator can waive a theft, or the retirement of a key or secret"
            }
            Self::Job(_, job) => return format!("no script has a grant for {job}, so they stop"),
            Self::Confirmation(id) => {
                return format!(
                    "people do not confirm logins to {id}, so any program on their devices can \
                     pose as it"
                );
            }
            Self::FrontEnd(portal) => {
                return format!(
                    "no {} can log in, because their portal has no working front end; to end that, \
                     operators register one with tidemark caller register",
                    portal.people()
                );
            }
            Self::BackEnd => {
                "no application can check a token, because there is no working back end; to end \
                 that, operators register one with tidemark caller register"
            }
            Self::OnlyKey(holder, _) => {
                return format!(
                    "people cannot log in until {holder} runs with its new key, because no other \
                     caller does its work"
                );
            }
        };
        text.to_owned()
    }
}

/// The strength of each safeguard at one time.
#[derive(Debug, Clone)]
pub struct Safeguards {
    levels: Vec<(Safeguard, usize)>,
    /// Both states are assessed at this time, so that no expiry counts as the change's effect.
    at: UnixMs,
    /// The registered callers that the nodes are refusing.
    refused: Vec<CallerId>,
}

impl Safeguards {
    /// Assesses the state before a change.
    #[must_use]
    pub fn from_state(state: &State, at: UnixMs) -> Self {
        Self::with_refused(state, at, Vec::new())
    }

    /// Like `from_state`, but does not count these front ends and back ends as working.
    #[must_use]
    pub fn with_refused(state: &State, at: UnixMs, refused: Vec<CallerId>) -> Self {
        let ways_in = [
            Safeguard::FrontEnd(Portal::Ccms),
            Safeguard::FrontEnd(Portal::Dms),
            Safeguard::BackEnd,
        ];
        let mut only_keys = Vec::new();
        for way in &ways_in {
            if let [only] = Vec::from_iter(way.callers(state, &refused).take(2)).as_slice() {
                only_keys.push(Safeguard::OnlyKey(only.holder.clone(), only.key));
            }
        }
        only_keys.dedup();
        let centres = state.centres().into_iter().flat_map(|both| both.all());
        let applications = state.sso().applications();
        let general = [
            Safeguard::AutomaticFailover,
            Safeguard::Replication,
            Safeguard::Witness,
            Safeguard::GrantToDegrade,
            Safeguard::Approvals,
            Safeguard::EnoughOperators,
            Safeguard::TwoOperatorWaivers,
            Safeguard::Job(ScriptOperation::Backup, "regular backups"),
            Safeguard::Job(ScriptOperation::Archive, "audit archives"),
            Safeguard::Job(ScriptOperation::Shadow, "shadow drills"),
        ];
        let levels = ways_in
            .into_iter()
            .chain(only_keys)
            .chain(general)
            .chain(centres.map(|centre| Safeguard::Nodes(centre.name.clone())))
            .chain(applications.map(|known| Safeguard::Confirmation(known.settings.id.clone())))
            .map(|safeguard| {
                let level = safeguard.level(state, at, &refused);
                (safeguard, level)
            })
            .collect();
        Self {
            levels,
            at,
            refused,
        }
    }

    /// Describes each safeguard that is weaker in `after`.
    #[must_use]
    pub fn lowered_in(&self, after: &State) -> Vec<String> {
        let lowered = self.levels.iter().filter_map(|(safeguard, before)| {
            let level = safeguard.level(after, self.at, &self.refused);
            (level < *before).then(|| safeguard.describe(after, level))
        });
        lowered.collect()
    }
}

/// Describes each safeguard that `command` weakens once `caller` and enough other operators have
/// approved it. Empty if the command takes no approvals.
///
/// It applies the command to a copy, with approvals that have no signature. Only a server checks
/// signatures, and the copy is dropped.
#[must_use]
pub fn lowered_once_approved(state: &State, caller: &OperatorId, command: &Command) -> Vec<String> {
    let command = if let Command::Signed(signed) = command {
        &signed.command
    } else {
        command
    };
    let (Some(act), Some(cluster)) = (Act::from_command(state, command), state.cluster()) else {
        return Vec::new();
    };
    let header = state.header();
    let statement = act.statement((cluster, header.epoch), 0, header.clock.plus(TTL_MS_MAX));
    let mut approvers = Vec::new();
    for known in state.operators() {
        if let CallerId::Operator(id) = &known.holder {
            approvers.push((id, known.key));
        }
    }
    approvers.sort_by_key(|(id, _)| *id != caller);
    let (mut copy, mut at) = (state.clone(), header.applied);
    for (operator, key) in approvers.into_iter().take(APPROVERS_MAX) {
        let approval = Approval {
            statement: statement.clone(),
            key,
            certificate: Vec::new(),
            signature: Vec::new(),
        };
        let envelope = Envelope {
            at: header.clock,
            actor: Actor::Operator(operator.clone()),
            line: header.line.clone(),
            request: None,
            command: Command::Signed(Box::new(Signed {
                approval,
                command: command.clone(),
            })),
            address: None,
        };
        at.index = at.index.saturating_add(1);
        let applied = crate::apply(&mut copy, &header.line, at, &envelope);
        // A rejection may concern only this operator, so the next one is tried.
        if let outcome::Result::Done(answer) = &applied.outcome.result
            && !awaits_approvals(answer)
        {
            break;
        }
    }
    Safeguards::from_state(state, header.clock).lowered_in(&copy)
}

/// Whether this result counts an approval, and more are needed.
#[must_use]
pub fn awaits_approvals(answer: &Answer) -> bool {
    matches!(answer, Answer::Approved { have, need } if have < need)
}
