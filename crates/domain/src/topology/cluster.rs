//! Cluster-wide commands: initialisation, policy, rules version and the clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::approval;
use crate::access::keys::{self, CheckpointKey, Purpose};
use crate::access::policy::Policy;
use crate::access::registration;
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::rules;
use crate::apply::rules::Rules;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, retention};
use crate::auth::authenticator::{allow_list, passkey};
use crate::auth::institution;
use crate::auth::portal::Portal;
use crate::directory::account::unused;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::{
    BackEndId, CentreName, ClusterId, FrontEndId, NODE_SLOTS, NodeId, OperatorId,
};
use crate::primitives::time::UnixMs;
use crate::recovery;
use crate::schedule::calendar::Calendar;
use crate::schedule::clock_repair::ClockRepair;
use crate::state::{Digested, RULES_VERSION, State};
use crate::topology::backup::{self, BackupId, Restored};
use crate::topology::centre::Centres;
use crate::topology::protection::{self, Mode};
use crate::topology::witness::{Appointment, Change, Witnessing};

/// The SHA-256 hash of a certificate's public key, by which the cluster recognises a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyPin(#[serde(with = "serde_bytes")] pub [u8; 32]);

/// A centre and its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Centre {
    /// The centre's name.
    pub name: CentreName,
    /// The centre's nodes.
    pub nodes: Vec<Node>,
}

/// A node and its peer address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The host and port of the node's peer listener.
    pub address: String,
}

/// A registered operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// The operator's id.
    pub id: OperatorId,
    /// The hash of the public key in the operator's certificate.
    pub key: KeyPin,
}

/// A registered front end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontEnd {
    /// The front end's id.
    pub id: FrontEndId,
    /// The hash of the public key in the front end's certificate.
    pub key: KeyPin,
    /// The applications that the front end logs people in to.
    pub portals: Vec<Portal>,
}

/// A registered back end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackEnd {
    /// The back end's id.
    pub id: BackEndId,
    /// The hash of the public key in the back end's certificate.
    pub key: KeyPin,
}

/// Proves possession of a key without revealing it (accounts.md, "Keys").
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyProof {
    /// The key's id.
    pub id: u32,
    /// The key's purpose.
    pub purpose: Purpose,
    /// A MAC of the cluster's id. Its MAC key is derived from the key whose possession is proved.
    pub code: Digest,
    /// The public key that verifies this key's signatures, or `None` if it does not sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<CheckpointKey>,
}

/// The bootstrap record: the cluster's initial configuration, and the main line's first entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's display name.
    pub title: String,
    /// The primary centre.
    pub primary: Centre,
    /// The secondary centre, or `None` in a single-centre cluster.
    pub secondary: Option<Centre>,
    /// The first operators. There is no built-in account besides them (S27).
    pub operators: Vec<Operator>,
    /// Registered front ends.
    pub front_ends: Vec<FrontEnd>,
    /// Registered back ends.
    pub back_ends: Vec<BackEnd>,
    /// The first policy.
    pub policy: Policy,
    /// The first calendar.
    pub calendar: Calendar,
    /// Whether operators may set the clock. For test clusters only, never for production.
    pub simulated_clock: bool,
    /// How far the simulated clock is ahead of the machine's, in milliseconds. 0 for a real clock.
    pub clock_offset_ms: i64,
    /// A MAC for each initial key, with which a node checks its key file. A node with different
    /// keys refuses to start. Empty in records written by older versions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<KeyProof>,
    /// The backup that the cluster is restored from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Box<Restored>>,
    /// The rules version (the version of `apply`'s behaviour) that the cluster starts with; 1 if
    /// absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules_version: Option<u32>,
    /// The first witness, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Box<Appointment>>,
}

impl std::fmt::Display for KeyPin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Founding {
    /// The centre of this name.
    #[must_use]
    pub fn centre(&self, name: &CentreName) -> Option<&Centre> {
        std::iter::once(&self.primary)
            .chain(&self.secondary)
            .find(|centre| centre.name == *name)
    }

    /// Returns the errors that prevent a cluster from being initialised from this record.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.problems_of(&self.calendar);
        problems.extend(self.policy.problems().into_iter().map(str::to_owned));
        let nodes: Vec<NodeId> = std::iter::once(&self.primary)
            .chain(&self.secondary)
            .flat_map(|centre| centre.nodes.iter().map(|node| node.id))
            .collect();
        if nodes.iter().collect::<BTreeSet<_>>().len() != nodes.len() {
            problems.push("two nodes have one id".to_owned());
        }
        if nodes.iter().any(|id| !(1..NODE_SLOTS).contains(&id.0)) {
            problems.push(format!("a node's id is between 1 and {}", NODE_SLOTS - 1));
        }
        if self.rules_version > Some(RULES_VERSION) {
            problems.push("the record was written by a newer tidemark version".to_owned());
        }
        if let Some(witness) = &self.witness {
            let (has_secondary, mode) = (self.secondary.is_some(), self.policy.protection);
            problems.extend(witness.settings.problem(has_secondary, mode));
            let rules = self.rules_version.map(Rules::from_version);
            let is_supported = match self.restored {
                Some(_) => rules.is_some_and(Rules::restores_shape),
                None => rules.is_some_and(Rules::has_witnesses),
            };
            let lacks_rules =
                witness.settings.protects_drills && !rules.is_some_and(Rules::protects_drills);
            if !is_supported || lacks_rules {
                problems.push("add the witness once this cluster is running".to_owned());
            }
        }
        if self.primary.nodes.is_empty() {
            problems.push("the primary centre has no nodes".to_owned());
        }
        let secondary = self.secondary.as_ref();
        if secondary.is_some_and(|centre| centre.name == self.primary.name) {
            problems.push("both centres have one name".to_owned());
        }
        let ids: BTreeSet<_> = self.operators.iter().map(|operator| &operator.id).collect();
        let keys: BTreeSet<_> = self.operators.iter().map(|operator| operator.key).collect();
        // Operators must have different keys, or one person could give two approvals under two ids
        // (accounts.md, "Who calls").
        if ids.len() != self.operators.len() || keys.len() != self.operators.len() {
            problems.push("two operators have one id or one key".to_owned());
        }
        if self.operators.len() < usize::try_from(self.policy.approvals).unwrap_or(usize::MAX) {
            problems.push("there are fewer operators than approvals take".to_owned());
        }
        // A restore keeps the backup's policy, and must work with the operators who are left.
        if self.restored.is_none() {
            problems.extend(self.policy.waivers_problem(self.operators.len()));
        }
        let mut pinned: Vec<KeyPin> = self.front_ends.iter().map(|one| one.key).collect();
        pinned.extend(self.back_ends.iter().map(|one| one.key));
        pinned.extend(keys);
        let pinned_count = pinned.len();
        if pinned.into_iter().collect::<BTreeSet<_>>().len() != pinned_count {
            problems.push("two callers have one key".to_owned());
        }
        problems
    }

    /// Returns the calendar's errors, including references to unknown centres.
    pub(crate) fn problems_of(&self, calendar: &Calendar) -> Vec<String> {
        let unknown = |centre: &CentreName| self.centre(centre).is_none();
        let sessions = calendar
            .timetable
            .iter()
            .map(|session| (&session.id, Some(&session.centre)));
        let rules = calendar
            .weekly
            .iter()
            .map(|rule| (&rule.id, rule.centre.as_ref()));
        let unknown_centres = sessions.chain(rules).filter_map(|(id, centre)| {
            let centre = centre.filter(|centre| unknown(centre))?;
            Some(format!("{id}: there is no centre {centre}"))
        });
        let calendar_problems = calendar.problems();
        calendar_problems
            .iter()
            .map(ToString::to_string)
            .chain(unknown_centres)
            .collect()
    }

    /// The centre that the node belongs to.
    #[must_use]
    pub fn centre_of(&self, node: NodeId) -> Option<&Centre> {
        std::iter::once(&self.primary)
            .chain(&self.secondary)
            .find(|centre| centre.nodes.iter().any(|known| known.id == node))
    }
}

/// A cluster-wide command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Initialises the cluster. This is the main line's first entry.
    Found(Box<Founding>),
    /// Advances the line's clock by more than an ordinary entry may. The leader sends this after an
    /// idle period, once its peers have confirmed its time. An operator can send it if the clock is
    /// simulated.
    AdvanceClock {
        /// The new time. The clock is never set back.
        to: UnixMs,
        /// If the clock is simulated, how far it will be ahead of the machine's clock.
        offset_ms: Option<i64>,
    },
    /// Records that an operator or a script takes a backup of the main line.
    BackUp {
        /// The backup's id.
        id: BackupId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Raises the rules version, which selects how `apply` behaves. The leader sends this once
    /// every node in both centres runs a binary that supports the new version. It cannot be undone.
    RaiseRules {
        /// The new rules version.
        to: u32,
    },
    /// Sets the line's clock back after wrong machine clocks have moved it ahead. Sent by an
    /// operator.
    RepairClock(ClockRepair),
    /// Records that a node has verified a stored backup.
    BackupVerified {
        /// The backup's id.
        id: BackupId,
        /// The line's clock in the backup.
        taken_at: UnixMs,
        /// The node that verified it.
        node: NodeId,
    },
    /// An operator's approval of a recovery from a backup.
    ApproveRecovery {
        /// The signed terms.
        terms: Box<recovery::Terms>,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// One part of an approved recovery. Sent by the node that has read the backup.
    Recover(Box<recovery::Batch>),
    /// Changes the retention of audit records, or prunes them.
    Retention(retention::Command),
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Found(..) => declare("Found", Kind::Founded, Nothing).plain(),
            Self::AdvanceClock { .. } => {
                declare("AdvanceClock", Kind::ClockAdvanced, Nothing).plain()
            }
            Self::BackUp { .. } => declare("BackUp", Kind::BackupTaken, Nothing).plain(),
            Self::BackupVerified { .. } => {
                declare("VerifyBackup", Kind::BackupVerified, Nothing).plain()
            }
            Self::ApproveRecovery { .. } => {
                declare("ApproveRecovery", Kind::ActApproved, Nothing).plain()
            }
            Self::Recover(batch) => {
                declare("Recover", Kind::AccountRecovered, Nothing).encrypted(batch.secrets())
            }
            Self::Retention(command) => command.descriptor(),
            Self::RaiseRules { .. } => declare("RaiseRules", Kind::RulesRaised, Nothing).plain(),
            Self::RepairClock(..) => declare("RepairClock", Kind::ClockRepaired, Nothing).plain(),
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::Found(founding) => initialise(state, context, founding),
        Command::AdvanceClock { to, offset_ms } => advance(state, context, *to, *offset_ms),
        Command::BackUp { id, reason } => backup::record_backup(state, context, *id, reason),
        Command::BackupVerified { id, taken_at, node } => {
            backup::record_verified(state, context, *id, *taken_at, *node)
        }
        Command::ApproveRecovery { terms, reason } => {
            recovery::approve(state, context, terms, reason)
        }
        Command::Recover(batch) => batch.apply(state, context),
        Command::Retention(command) => command.apply(state, context),
        Command::RaiseRules { to } => raise_rules(state, context, *to),
        Command::RepairClock(repair) => repair.apply(state, context),
    }
}

fn raise_rules(state: &mut State, context: &Context<'_>, to: u32) -> Effect {
    let from = state.header.rules_version;
    let event = Event::new(Kind::RulesRaised)
        .facts(Facts::RulesRaise { to })
        .detail(format!("from {from} to {to}"));
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    if matches!(state.header.line, LineId::Branch { .. }) {
        return Effect::rejected(Rejection::MainLineOnly, event);
    }
    if to <= from {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    let mut effect = Effect::done(Answer::Nothing, event);
    let recorded_access = state.rules().records_access();
    effect.events.extend(set_rules(state, to));
    if !recorded_access && state.rules().records_access() {
        effect
            .events
            .push(crate::audit::access::recorder::baseline(state));
    }
    effect
}

fn initialise(state: &mut State, context: &Context<'_>, founding: &Founding) -> Effect {
    let event = Event::new(Kind::Founded);
    if state.founding.is_some() {
        return Effect::rejected(Rejection::AlreadyFounded, event);
    }
    if !matches!(context.actor, Actor::Node(_)) {
        return Effect::rejected(Rejection::NotAllowed, event);
    }
    let problems = founding.problems();
    if !problems.is_empty() {
        return Effect::rejected(Rejection::BadValues(problems), event);
    }
    if let Err(rejection) = backup::check(state, context, founding) {
        return Effect::rejected(rejection, event);
    }
    // A restored state keeps its backup's rules version if that is newer.
    let rules = founding.rules_version.unwrap_or(rules::V1);
    let converted = set_rules(state, rules);
    state.header.clock_offset_ms = founding.clock_offset_ms;
    state.centres = Some(Digested::new(Centres::initial(founding)));
    state.founding = Some(Digested::new(founding.clone()));
    // The rest of the state comes from the backup.
    if let Some(restored) = &founding.restored {
        let mut effect = backup::begin(state, context, founding, restored);
        effect.events.extend(converted);
        return effect;
    }
    state.policy = Digested::new(founding.policy.clone());
    state.calendar = Digested::new(founding.calendar.clone());
    let witness = founding.witness.as_deref().cloned();
    state.header.witness = witness.map(Witnessing::new).map(Arc::new);
    state.keys = keys::initial_keys(&founding.keys, context.now);
    registration::register_initial_callers(state, founding, context.now);
    let mut event = event.detail(founding.title.clone());
    if let Some(witness) = &founding.witness {
        event = event.facts(Facts::WitnessChange(Change::Set(witness.settings.clone())));
    }
    Effect::done(Answer::Nothing, event)
}

fn advance(state: &mut State, context: &Context<'_>, to: UnixMs, offset_ms: Option<i64>) -> Effect {
    let event = Event::new(Kind::ClockAdvanced);
    if let Err(rejection) = may_advance(state, context.actor, offset_ms) {
        return Effect::rejected(rejection, event);
    }
    // A leader may advance only to its own time, which its peers have confirmed.
    let latest = context.now.plus(state.policy.clock_skew_ms);
    if offset_ms.is_none() && to > latest {
        return Effect::rejected(Rejection::ClockJump, event);
    }
    state.header.clock = state.header.clock.max(to);
    if let Some(offset_ms) = offset_ms {
        state.header.clock_offset_ms = offset_ms;
    }
    let to = state.calendar.zone.format(to);
    Effect::done(Answer::ClockAdvanced, event.detail(format!("to {to}")))
}

/// Checks that the actor may advance the clock.
pub(crate) fn may_advance(
    state: &State,
    actor: &Actor,
    offset_ms: Option<i64>,
) -> Result<(), Rejection> {
    let founding = state.founding().ok_or(Rejection::NotFounded)?;
    match (actor, offset_ms) {
        (Actor::Node(_), None) => Ok(()),
        (Actor::Operator(_), Some(_)) if founding.simulated_clock => Ok(()),
        (Actor::Operator(_), _) => Err(Rejection::ClockNotSimulated),
        (Actor::Node(_) | Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Script(_), _) => {
            Err(Rejection::NotAllowed)
        }
    }
}

pub(crate) fn set_policy(
    state: &mut State,
    context: &Context<'_>,
    policy: &Policy,
    expected: Option<&Digest>,
) -> Effect {
    let event = Event::new(Kind::PolicySet);
    if let Err(rejection) = may_set(state, context) {
        return Effect::rejected(rejection, event);
    }
    let mut problems = policy.problems();
    if policy.protection == Mode::Async && state.witness().is_some() {
        problems.push("a witness needs protection to be sync or strict; remove the witness first");
    }
    if !problems.is_empty() {
        let problems = problems.into_iter().map(str::to_owned).collect();
        return Effect::rejected(Rejection::BadValues(problems), event);
    }
    if let Err(rejection) = institution::check_not_dropped(state, policy)
        .and_then(|()| passkey::check_rp_id_kept(state, policy))
    {
        return Effect::rejected(rejection, event);
    }
    if state.policy.credential_import_closed && !policy.credential_import_closed {
        let problem = "credential_import_closed cannot be undone; keep it true".to_owned();
        return Effect::rejected(Rejection::BadValues(vec![problem]), event);
    }
    // A retirement or a hold may have left too few operators. They can still change other keys.
    let is_unchanged =
        state.policy.two_operator_waivers && policy.approvals <= state.policy.approvals;
    let problem = policy.waivers_problem(state.operators().count());
    if let Some(problem) = problem.filter(|_| !is_unchanged) {
        let problem = format!("{problem}; register another with tidemark caller register");
        return Effect::rejected(Rejection::BadValues(vec![problem]), event);
    }
    // Check here, in log order, that the policy is still the one that the caller saw. If the server
    // checked before proposing the entry, two concurrent callers could both pass.
    if expected.is_some_and(|expected| *expected != state.policy.digest()) {
        return Effect::rejected(Rejection::ChangedSince, event);
    }
    let act = approval::Act::Policy(Box::new(policy.clone()), expected.copied());
    let target = approval::Target::Named("policy".to_owned(), act);
    let counted = match target.record(state, context) {
        Ok(counted) => counted,
        Err(rejection) => return Effect::rejected(rejection, Event::new(Kind::ActApproved)),
    };
    let approved = Answer::Approved {
        have: counted.have,
        need: counted.need,
    };
    let detail = format!("policy {}", policy.digest());
    let mut effect = Effect::done(approved, Event::new(Kind::ActApproved).detail(detail));
    if counted.have >= counted.need {
        protection::policy_changes(state, context, policy);
        let mut approved = event.approved(counted.act);
        if state.rules().names_changed_controls() {
            approved.detail = state.policy.describe_changed_controls(policy);
        }
        put_policy(state, policy);
        effect.events.push(approved);
    }
    effect
}

/// Checks that the actor is an operator, and that this is the main line and is not paused.
pub(crate) fn may_set(state: &State, context: &Context<'_>) -> Result<(), Rejection> {
    if !matches!(context.actor, Actor::Operator(_)) {
        return Err(Rejection::NotAllowed);
    }
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    match &state.header.paused_for {
        Some(session) => Err(Rejection::BranchOpen {
            session: session.clone(),
        }),
        None => Ok(()),
    }
}

/// Stores the policy, and ends the logins that it no longer allows.
pub(crate) fn put_policy(state: &mut State, policy: &Policy) {
    institution::end_changed_logins(state, policy);
    allow_list::end_refused_logins(state, policy);
    unused::follow_policy(state, policy);
    if policy.phishing_resistant_administrators {
        let tokens = &mut state.short_lived.tokens;
        tokens.end_where(|token| passkey::is_too_weak(policy, token.class, token.factor()));
    }
    state.policy = Digested::new(policy.clone());
}

/// Raises the rules version, and converts the state where the new rules need that.
pub(super) fn set_rules(state: &mut State, to: u32) -> Vec<Event> {
    let had_ledger = state.rules().holds_removals();
    let had_facts = state.rules().keeps_lasting_removals();
    let had_usage = state.rules().suspends_unused_accounts();
    let had_skipped_repeats = !state.rules().holds_skipped_repeats();
    let had_older_clients = !state.rules().confirms_older_native_clients();
    state.header.rules_version = state.header.rules_version.max(to);
    let mut events = Vec::new();
    if !had_ledger && state.rules().holds_removals() {
        events = crate::removal::legacy::upgrade(state);
    }
    if !had_usage && state.rules().suspends_unused_accounts() && state.accounts_count() > 0 {
        state.header.usage_stored_from = Some(state.header.clock);
    }
    if !had_facts && state.rules().keeps_lasting_removals() {
        events.extend(crate::removal::lasting::upgrade(state));
    }
    if had_skipped_repeats && state.rules().holds_skipped_repeats() {
        events.extend(crate::removal::legacy::hold_skipped_repeats(state));
    }
    if had_older_clients && state.rules().confirms_older_native_clients() {
        events.extend(crate::sso::application::confirm_native_clients(state));
    }
    events
}
