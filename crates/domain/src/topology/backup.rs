//! Backup metadata, and initialising a cluster from a backup.
//!
//! A restored cluster is a new one, with its own UUID, nodes and certificates, and a log that
//! starts at entry 0. Its first entry ends all tokens and single-use codes from the backup.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::keys::Stage;
use crate::access::registration::{self, validate_reason};
use crate::access::script::{self, ScriptOperation};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::request::Requests;
use crate::apply::{Context, Effect};
use crate::audit::retention::Retention;
use crate::audit::{self, Event, Facts, Kind};
use crate::line::{self, LineId, LogId};
use crate::primitives::digest::Digest;
use crate::primitives::id::{CentreName, ClusterId, NodeId, OperatorId};
use crate::primitives::table::{Expiring, Table};
use crate::primitives::time::UnixMs;
use crate::schedule::session::{self, Phase};
use crate::state::{Digested, Digests, State};
use crate::topology::centre::{Centres, move_business_sessions};
use crate::topology::cluster::{Founding, KeyProof};
use crate::topology::protection::Protection;
use crate::topology::shape::{self, Shape};
use crate::topology::witness::Witnessing;

/// The number of the backup job's runs whose times are kept.
const JOB_RUNS_MAX: usize = 6;
/// The next backup forgets runs of this age, so that a job can be retired.
const JOB_FORGOTTEN_MS: u64 = 8 * 24 * 3_600_000;

/// A backup's id: 16 random bytes, written as a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupId(#[serde(with = "serde_bytes")] pub [u8; 16]);

impl std::fmt::Display for BackupId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&ClusterId(self.0), f)
    }
}

/// A backup's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The backup's id, as recorded in the audit trail.
    pub id: BackupId,
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's display name.
    pub title: String,
    /// The main line's epoch.
    pub epoch: u64,
    /// The last log entry in the backup.
    pub log: LogId,
    /// The line's clock after the backup's last log entry.
    pub clock: UnixMs,
    /// The state's digests after the backup's last log entry.
    pub digests: Digests,
    /// The head of the audit chain after the backup's last log entry.
    pub audit: audit::Head,
    /// The number of accounts.
    pub accounts: u64,
    /// The time of the backup, by the node's clock.
    pub taken_at: UnixMs,
    /// The node that took the backup.
    pub node: NodeId,
    /// The operator who requested the backup, or `script/ID`.
    pub by: String,
    /// The ids of the keys needed to restore. The first encrypts the backup file.
    pub keys: Vec<u32>,
}

impl Backup {
    /// Builds the metadata for a backup of `state`, encrypted with `encryption_key`. Returns `None`
    /// before the cluster is initialised.
    #[must_use]
    pub fn from_state(state: &State, origin: BackupOrigin, encryption_key: u32) -> Option<Self> {
        let founding = state.founding()?;
        let needed = state.keys().filter(|key| key.needed()).map(|key| key.id);
        let mut keys = vec![encryption_key];
        keys.extend(needed.filter(|id| *id != encryption_key));
        Some(Self {
            id: origin.id,
            cluster: founding.cluster,
            title: founding.title.clone(),
            epoch: state.header().epoch,
            log: state.header().applied,
            clock: state.header().clock,
            digests: state.digests(),
            audit: state.header().audit,
            accounts: u64::try_from(state.accounts_count()).unwrap_or(u64::MAX),
            taken_at: origin.at,
            node: origin.node,
            by: origin.by,
            keys,
        })
    }
}

/// The id, time, node and operator of a new backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupOrigin {
    /// The backup's id.
    pub id: BackupId,
    /// The time of the backup.
    pub at: UnixMs,
    /// The node that takes the backup.
    pub node: NodeId,
    /// The operator who requested the backup, or `script/ID`.
    pub by: String,
}

/// Records that a cluster was restored from a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The backup's metadata.
    pub backup: Backup,
    /// The digest of the whole state from which the restored main line starts.
    pub base: Digest,
    /// When the restored cluster's initial configuration was created.
    pub at: UnixMs,
    /// The operator who restored the backup.
    pub by: OperatorId,
    /// The operator's reason.
    pub reason: String,
    /// The centres' roles in the backup. Written from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roles: Option<BackupRoles>,
}

/// The roles that a backup's timetable assumes. A restore may choose another primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRoles {
    primary: CentreName,
    timetable_of: Option<CentreName>,
}

impl BackupRoles {
    /// Reads the roles from a backup's state.
    #[must_use]
    pub fn from_state(state: &State) -> Option<Self> {
        state.centres().map(|centres| Self {
            primary: centres.primary.name.clone(),
            timetable_of: centres.timetable_of.clone(),
        })
    }

    /// Moves the sessions as a switchover to the restored primary would.
    fn update_timetable(&self, state: &mut State, founding: &Founding, now: UnixMs) {
        let mut centres = Centres::initial(founding);
        centres.timetable_of.clone_from(&self.timetable_of);
        if centres.primary.name != self.primary {
            centres.record_role_move(&self.primary);
            move_business_sessions(state, &self.primary, &centres.primary.name, now);
        }
        state.centres = Some(Digested::new(centres));
    }
}

/// Returns the state from which a restored main line starts. The backup's initial configuration,
/// centres and promotion order are removed, so the only entry that it accepts is one that
/// initialises the cluster. The epoch is reset to the new line's epoch, 1, or that entry would be
/// rejected.
#[must_use]
pub fn base(backup: &State) -> State {
    let mut base = backup.clone();
    base.founding = None;
    base.centres = None;
    base.promotion_order = None;
    base.header.epoch = 1;
    // A witness belongs to one cluster.
    base.header.witness = None;
    Shape::from_backup(backup).await_in(&mut base);
    // So does a backup.
    (base.header.last_backup, base.header.verified_backup) = (None, None);
    base.header.job_backups.clear();
    Retention::update(&mut base, Retention::start_new_trail);
    base
}

/// Records a backup in the audit trail. The backup file includes this entry.
pub(crate) fn record_backup(
    state: &mut State,
    context: &Context<'_>,
    id: BackupId,
    reason: &str,
) -> Effect {
    let event = Event::new(Kind::BackupTaken)
        .detail(format!("{id}: {reason}"))
        .reason(reason);
    if let Err(rejection) =
        authorise(state, context.actor, context.now).and_then(|()| validate_reason(reason))
    {
        return Effect::rejected(rejection, event);
    }
    if state.rules().tracks_backups() {
        state.header.last_backup = Some(context.now);
        let sequence = state.header.audit.sequence;
        Retention::update(state, |retention| retention.add_backup(id, sequence));
    }
    if state.rules().times_backup_jobs() {
        let (runs, now) = (&mut state.header.job_backups, context.now);
        // A time ahead of the clock dates from before a clock repair.
        runs.retain(|at| *at <= now && now.since(*at) < JOB_FORGOTTEN_MS);
        if matches!(context.actor, Actor::Script(_)) {
            runs.push(now);
        }
        runs.drain(..runs.len().saturating_sub(JOB_RUNS_MAX));
    }
    if matches!(context.actor, Actor::Script(_)) {
        shape::update(state, |shape| shape.backup_job = false);
    }
    Effect::done(Answer::Nothing, event)
}

/// Records that a node has decrypted and checked a stored backup.
pub(crate) fn record_verified(
    state: &mut State,
    context: &Context<'_>,
    id: BackupId,
    taken_at: UnixMs,
    node: NodeId,
) -> Effect {
    let taken = state.calendar.zone.format(taken_at);
    let event =
        Event::new(Kind::BackupVerified).detail(format!("{id}, taken {taken}, by node {node}"));
    if let Err(rejection) = authorise(state, context.actor, context.now) {
        return Effect::rejected(rejection, event);
    }
    Retention::update(state, |retention| retention.mark_verified(id));
    // A time ahead of the clock dates from before a clock repair.
    let times = state.header.verified_backup.into_iter().chain([taken_at]);
    state.header.verified_backup = times.filter(|at| *at <= context.now).max();
    Effect::done(Answer::Nothing, event)
}

/// Checks that the actor may take and verify backups.
///
/// # Errors
/// Unless it is an operator or a script with a grant, on the main line.
pub fn authorise(state: &State, actor: &Actor, now: UnixMs) -> Result<(), Rejection> {
    match actor {
        Actor::Operator(_) => {}
        Actor::Script(_) if !state.rules().tracks_backups() => return Err(Rejection::ScriptMayNot),
        Actor::Script(id) => {
            script::granted(state, now, id, None, ScriptOperation::Backup)?;
        }
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) => {
            return Err(Rejection::NotAllowed);
        }
    }
    (state.header.line == LineId::Main)
        .then_some(())
        .ok_or(Rejection::MainLineOnly)
}

/// Checks that the line starts from the state that its initial configuration (`founding`) expects:
/// an empty one, or the named backup. The configuration must also list every key that the backup
/// needs.
pub(crate) fn check(
    state: &State,
    context: &Context<'_>,
    founding: &Founding,
) -> Result<(), Rejection> {
    let Some(restored) = &founding.restored else {
        // Without a backup, the state must be empty.
        let is_new = state.accounts_count() == 0 && state.keys().next().is_none();
        return is_new.then_some(()).ok_or(Rejection::EvidenceDiffers);
    };
    if context.genesis != Some(restored.base) {
        return Err(Rejection::EvidenceDiffers);
    }
    if let Some(holder) = registration::find_deleted_caller(state, founding) {
        let problem = format!("{holder} was deleted before the backup: its id is nobody's again");
        return Err(Rejection::BadValues(vec![problem]));
    }
    let mut needed = state.keys().filter(|key| key.needed());
    match needed.find(|key| proof(founding, key.id).is_none()) {
        Some(key) => Err(Rejection::BadValues(vec![format!(
            "key {} of the backup is not among the founding record's",
            key.id
        )])),
        None => Ok(()),
    }
}

fn proof(founding: &Founding, id: u32) -> Option<&KeyProof> {
    founding.keys.iter().find(|proof| proof.id == id)
}

/// Applies a restored cluster's first entry, which ends all tokens and single-use codes. It also
/// clears the old cluster's registered callers, its approvals, its nodes' signing keys, its record
/// of which nodes hold each key, and any session at its secondary. The new callers keep the old
/// ones' restrictions.
pub(crate) fn begin(
    state: &mut State,
    context: &Context<'_>,
    founding: &Founding,
    restored: &Restored,
) -> Effect {
    let backup = &restored.backup;
    let detail = format!(
        "from backup {} of cluster {} ({}), epoch {}, entry {}, audit {} records, head {}, digests \
         account {}, full {}: {}",
        backup.id,
        backup.cluster,
        backup.title,
        backup.epoch,
        backup.log,
        backup.audit.sequence,
        backup.audit.hash,
        backup.digests.account,
        backup.digests.full,
        restored.reason,
    );
    let mut event = Event::new(Kind::Restored)
        .by(format!("operator/{}", restored.by))
        .detail(detail)
        .reason(&restored.reason);
    if let Some(witness) = &founding.witness {
        event = event.facts(Facts::RestoredWitness {
            settings: witness.settings.clone(),
            disruption: None,
        });
    }
    let mut effect = Effect::done(Answer::Nothing, event);
    effect.events.extend(end_sessions(state, context));
    crate::schedule::session::withdrawn::note_restore(state, context.now);
    line::end_with_floor(state, context.now);
    crate::auth::authenticator::recovery::void_all(state);
    crate::directory::account::unused::void_warnings(state);
    state.sso.drop_copied_logins();
    crate::sso::subject::pin_first_cluster(state);
    state.header.line = LineId::Main;
    state.header.line_since = context.now;
    state.header.ended = false;
    state.header.protection = Protection::default();
    state.requests = Requests::default();
    state.pending = Expiring::default();
    state.proposals = Expiring::default();
    state.approvals = Table::default();
    state.node_keys = Table::default();
    state.grants = Expiring::default();
    let old_callers = state.registrations.clone();
    registration::retain_only_deleted(state);
    registration::register_initial_callers(state, founding, context.now);
    if state.rules().restores_restrictions() {
        registration::restore::keep_restrictions(state, &old_callers);
    }
    replace_key_proofs(state, founding);
    if state.rules().holds_removals() {
        if let Some(roles) = &restored.roles {
            roles.update_timetable(state, founding, context.now);
        }
        effect
            .events
            .extend(crate::removal::ledger::begin_restore(state, backup));
    }
    if state.rules().holds_retired_keys() {
        effect
            .events
            .extend(crate::removal::key::begin_restore(state, backup));
    }
    if let Some(witness) = founding.witness.as_deref() {
        state.header.witness = Some(Arc::new(Witnessing::new(witness.clone())));
    }
    shape::note_witness(state);
    // The log restarts at 0, so queued notices need ids that cannot collide with new ones.
    state.outbox.rename(context.at);
    effect
}

/// Gives a backup's state the time, the rules and the holds with which a cluster that is restored at
/// `now` would start. No cluster can start from the result; it is only for reading.
pub fn preview_restore(state: &mut State, backup: &Backup, now: UnixMs) {
    state.header.clock = state.header.clock.max(now);
    super::cluster::set_rules(state, crate::state::RULES_VERSION);
    crate::removal::ledger::begin_restore(state, backup);
}

/// Ends the sessions that were open in the backup. A session at the primary continues if it is
/// still within its hours.
fn end_sessions(state: &mut State, context: &Context<'_>) -> Vec<Event> {
    let open: Vec<_> = state
        .plans()
        // Skip shadow drills: `shadow::cancel_for_real_work` cancels them after a restore.
        .filter(|plan| plan.shadow.is_none())
        .filter(|plan| match plan.phase {
            Phase::Opening | Phase::Open => true,
            Phase::Closed => plan.boundary.is_some(),
            Phase::RolledOver | Phase::Abandoned => false,
        })
        .cloned()
        .collect();
    let mut events = Vec::new();
    for plan in open {
        let id = plan.session.id.clone();
        let event = |kind, why: &str| {
            Event::new(kind)
                .facts(Facts::for_session(&id))
                .detail(format!("{id}: {why}"))
                .reason(why)
        };
        if plan.boundary.is_some() {
            let why = "open in the backup that this cluster began with; its branch is in none";
            session::close_and_abandon(state, context, plan, why);
            events.push(event(Kind::SessionAbandoned, why));
        } else if !plan.session.holds(context.now) {
            state.plans.change(&id, |plan| {
                plan.phase = Phase::Closed;
                plan.closed_at = Some(context.now);
            });
            state.header.current = None;
            let why = "open in the backup that this cluster began with";
            events.push(event(Kind::SessionClosed, why));
        }
    }
    events
}

/// Replaces the MACs with which nodes show that they hold each key, because those MACs cover the
/// cluster's id. The keys themselves stay the same.
fn replace_key_proofs(state: &mut State, founding: &Founding) {
    let known: Vec<u32> = state.keys().map(|key| key.id).collect();
    for id in known {
        let proof = proof(founding, id).copied();
        state.keys.change(&id, |key| {
            key.proofs.clear();
            match (key.stage, proof) {
                (Stage::Announced | Stage::InUse | Stage::Old, Some(proof)) => {
                    key.code = proof.code;
                }
                (Stage::Announced | Stage::InUse | Stage::Old, None) | (Stage::Retired, _) => {}
            }
        });
    }
}
