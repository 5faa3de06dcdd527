//! The parts of a backup's cluster that a restored cluster does not have again yet.
//!
//! A restore keeps the accounts, but not the witness or the scripts' grants. The restored state
//! lists each of those until it is back. It then forgets it, so that operators can change it later
//! as in any other cluster.

use serde::{Deserialize, Serialize};

use crate::access::registration::CallerId;
use crate::access::script::ScriptOperation;
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::witness::WitnessMode;

/// The parts of a cluster that a backup does not bring back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    /// The witness's mode, if there is a witness.
    pub witness: Option<WitnessMode>,
    /// Whether a script takes backups.
    pub backup_job: bool,
    /// Whether a script archives audit records.
    pub archive_job: bool,
}

impl Shape {
    /// Returns the shape of a backup's cluster. If that cluster was itself restored, the shape
    /// includes the parts that it still lacked.
    #[must_use]
    pub fn from_backup(backup: &State) -> Self {
        let awaited = awaited(backup);
        let has = |operation| has_job(backup, operation, backup.header.clock);
        Self {
            witness: awaited.witness.or(witness_mode(backup)),
            backup_job: awaited.backup_job || has(ScriptOperation::Backup),
            archive_job: awaited.archive_job || has(ScriptOperation::Archive),
        }
    }

    /// Makes `state` await these parts. An empty shape is not stored.
    pub(crate) fn await_in(self, state: &mut State) {
        state.header.awaited_shape = (self != Self::default()).then_some(self);
    }
}

/// A part that a restored cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// The backup's cluster had a witness in this mode, and this one has none.
    Witness(WitnessMode),
    /// The backup's cluster had its witness in this mode, and this one's is in a weaker mode.
    WitnessMode(WitnessMode),
    /// Nobody has taken a backup of this cluster.
    FirstBackup,
    /// No script has taken a backup of this cluster.
    BackupJob,
    /// No script has been granted the right to archive.
    ArchiveJob,
}

impl Missing {
    /// Describes the difference from the backup's cluster.
    #[must_use]
    pub fn observed(self) -> String {
        match self {
            Self::Witness(mode) => format!(
                "the backup's cluster had a witness in {} mode, and this one has none",
                mode.name()
            ),
            Self::WitnessMode(mode) => format!(
                "the backup's cluster had its witness in {} mode, and this one does not",
                mode.name()
            ),
            Self::FirstBackup => "this cluster was restored, and has no backup of its own".into(),
            Self::BackupJob => {
                "a script backed up the backup's cluster, and none has backed up this one".into()
            }
            Self::ArchiveJob => {
                "a script could archive the audit records of the backup's cluster, and none may here"
                    .into()
            }
        }
    }
}

/// Lists the parts that the main line's cluster has lacked since its restore.
#[must_use]
pub fn missing(state: &State) -> Vec<Missing> {
    let awaited = awaited(state);
    let witness = awaited.witness.map(|mode| match state.witness() {
        Some(_) => Missing::WitnessMode(mode),
        None => Missing::Witness(mode),
    });
    let lacks_backup = restored_backup_time(state).is_some()
        && state.rules().tracks_backups()
        && state.header.last_backup.is_none();
    [
        witness,
        lacks_backup.then_some(Missing::FirstBackup),
        awaited.backup_job.then_some(Missing::BackupJob),
        awaited.archive_job.then_some(Missing::ArchiveJob),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns the time of the backup that the cluster was restored from, if it was restored.
#[must_use]
pub fn restored_backup_time(state: &State) -> Option<UnixMs> {
    Some(state.founding()?.restored.as_ref()?.backup.clock)
}

/// Whether a registered script has a grant for this operation that has not ended.
pub(crate) fn has_job(state: &State, operation: ScriptOperation, now: UnixMs) -> bool {
    state.grants().any(|grant| {
        let terms = &grant.terms;
        grant.withdrawn.is_none()
            && terms.deeds.contains(&operation)
            && now < terms.until
            && state
                .registered(&CallerId::Script(terms.script.clone()))
                .is_some()
    })
}

/// Returns the parts that are still awaited.
pub(crate) fn awaited(state: &State) -> Shape {
    state.header.awaited_shape.unwrap_or_default()
}

/// Changes the awaited parts. A line below rules version 7 awaits none.
pub(crate) fn update(state: &mut State, change: impl FnOnce(&mut Shape)) {
    let mut shape = Shape::default();
    if state.rules().restores_shape() {
        shape = awaited(state);
        change(&mut shape);
    }
    shape.await_in(state);
}

/// Stops awaiting the witness if the present one is in the awaited mode, or a stronger one.
pub(crate) fn note_witness(state: &mut State) {
    let present = witness_mode(state);
    update(state, |shape| {
        shape.witness = shape.witness.filter(|wanted| present < Some(*wanted));
    });
}

fn witness_mode(state: &State) -> Option<WitnessMode> {
    state.witness().map(|witness| witness.settings().mode)
}
