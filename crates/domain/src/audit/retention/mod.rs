//! Retention of the main line's audit records: the period, the legal holds and the floor.
//!
//! The records before the floor are in archives that a node has verified. The floor is replicated,
//! so that every node deletes the same records, and none copies them back from a peer.

mod command;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use self::command::{Archive, Change, Command, authorise};
use crate::audit::Head;
use crate::primitives::id::OperatorId;
use crate::primitives::time::UnixMs;
use crate::removal::ledger;
use crate::state::State;
use crate::topology::backup::BackupId;

/// The number of backups that count as retained, unless operators state another.
pub const BACKUPS_DEFAULT: u32 = 168;
const DAY_MS: u64 = 24 * 3_600_000;
/// A longer step of the line's clock does not age any record. Records are kept this much longer
/// than the period, so a shorter step cannot expire one early either.
const STEP_MS_MAX: u64 = DAY_MS;
const JUMPS_MAX: usize = 256;

/// The settings that two operators approve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSettings {
    /// The retention period; `None` if it is unlimited.
    pub days: Option<u32>,
    /// How many of the newest backups are retained. A recovery needs all later records.
    pub backups: u32,
}

/// An order to delete no audit record, for the sake of one matter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegalHold {
    /// The number of the audit record that placed it.
    pub sequence: u64,
    /// The operator who placed it; `None` for `hold_after_loss`.
    pub by: Option<OperatorId>,
    /// The reason, which names the matter.
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RetainedBackup {
    id: BackupId,
    /// The number of its audit record.
    sequence: u64,
    is_verified: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ClockJump {
    to: UnixMs,
    ms: u64,
}

/// Everything that decides which audit records may be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The approved settings.
    pub settings: RetentionSettings,
    /// The first of `holds`, and so `None` only if there is no legal hold.
    pub hold: Option<LegalHold>,
    /// The rest of `holds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_holds: Vec<LegalHold>,
    /// The end of each epoch's archived records. The last is the floor.
    pub archived: BTreeMap<u64, Head>,
    /// The time of the last archived record.
    pub archived_until: Option<UnixMs>,
    /// Oldest first.
    backups: Vec<RetainedBackup>,
    /// Oldest first.
    jumps: Vec<ClockJump>,
}

static UNLIMITED: Retention = Retention {
    settings: RetentionSettings {
        days: None,
        backups: BACKUPS_DEFAULT,
    },
    hold: None,
    other_holds: Vec::new(),
    archived: BTreeMap::new(),
    archived_until: None,
    backups: Vec::new(),
    jumps: Vec::new(),
};

impl Retention {
    /// Returns the state's retention.
    #[must_use]
    pub fn from_state(state: &State) -> &Self {
        state.header.retention.as_deref().unwrap_or(&UNLIMITED)
    }

    /// Changes the state's retention. Does nothing before rules version 6.
    pub(crate) fn update(state: &mut State, change: impl FnOnce(&mut Self)) {
        if state.rules().has_retention() {
            let mut retention = Self::from_state(state).clone();
            change(&mut retention);
            state.header.retention = (retention != UNLIMITED).then(|| Arc::new(retention));
        }
    }

    /// The legal holds: any automatic one, and then the operators' from the oldest on.
    pub fn holds(&self) -> impl Iterator<Item = &LegalHold> {
        self.hold.iter().chain(&self.other_holds)
    }

    fn change_holds(&mut self, change: impl FnOnce(&mut Vec<LegalHold>)) {
        let mut holds: Vec<LegalHold> = self.holds().cloned().collect();
        change(&mut holds);
        let mut holds = holds.into_iter();
        self.hold = holds.next();
        self.other_holds = holds.collect();
    }

    /// The end of the archived records, if there are any.
    #[must_use]
    pub fn floor(&self) -> Option<Head> {
        self.archived.values().next_back().copied()
    }

    /// The number of the oldest retained backup's audit record.
    #[must_use]
    pub fn oldest_backup(&self) -> Option<u64> {
        self.backups.first().map(|backup| backup.sequence)
    }

    fn expired_before(&self, now: UnixMs) -> Option<UnixMs> {
        let mut before = now.minus(u64::from(self.settings.days?) * DAY_MS + STEP_MS_MAX);
        for jump in self.jumps.iter().rev() {
            if before < jump.to {
                before = before.minus(jump.ms);
            }
        }
        Some(before)
    }

    pub(crate) fn add_backup(&mut self, id: BackupId, sequence: u64) {
        self.backups.push(RetainedBackup {
            id,
            sequence,
            is_verified: false,
        });
        self.release_backups();
    }

    pub(crate) fn mark_verified(&mut self, id: BackupId) {
        for backup in &mut self.backups {
            backup.is_verified |= backup.id == id;
        }
        self.release_backups();
    }

    /// Keeps the newest backups and the newest verified ones. A job that keeps failing to store its
    /// files therefore does not release the last good ones.
    fn release_backups(&mut self) {
        let kept = self.settings.backups as usize;
        let mut all = self.backups.len();
        let mut verified = self.backups.iter().filter(|one| one.is_verified).count();
        self.backups.retain(|backup| {
            all -= 1;
            verified -= usize::from(backup.is_verified);
            all < kept || (backup.is_verified && verified < kept)
        });
    }

    /// Takes back the part of each jump that a clock repair undoes.
    pub(crate) fn repair_clock(&mut self, to: UnixMs) {
        self.jumps.retain_mut(|jump| {
            jump.ms = jump.ms.saturating_sub(jump.to.since(to));
            jump.to = jump.to.min(to);
            jump.ms > 0
        });
    }

    /// Forgets the old cluster's archives and backups in a restore.
    pub(crate) fn start_new_trail(&mut self) {
        *self = Self {
            settings: self.settings,
            hold: self.hold.take(),
            other_holds: std::mem::take(&mut self.other_holds),
            ..UNLIMITED.clone()
        };
    }

    /// At the limit, a jump is added to the closest later one, which only keeps records for longer.
    fn add_jump(&mut self, jump: ClockJump) {
        self.jumps.push(jump);
        let pairs = self.jumps.iter().zip(self.jumps.iter().skip(1));
        let spans = pairs.map(|(earlier, later)| later.to.since(earlier.to.minus(earlier.ms)));
        if self.jumps.len() > JUMPS_MAX
            && let Some((_, at)) = spans.zip(0..).min()
        {
            let earlier = self.jumps.remove(at);
            if let Some(later) = self.jumps.get_mut(at) {
                later.ms = later.ms.saturating_add(earlier.ms);
            }
        }
    }
}

/// Notes that the line's clock is about to move. A wrong clock looks like a long idle period, so
/// neither counts.
pub(crate) fn note_clock(state: &mut State, to: UnixMs) {
    let ms = to.since(state.header.clock);
    if ms > STEP_MS_MAX {
        Retention::update(state, |retention| retention.add_jump(ClockJump { to, ms }));
    }
}

/// Places a hold, because the lost writes may have placed one or lengthened the period.
/// A known matter's hold is no substitute, because lifting it says nothing about the lost writes.
pub(crate) fn hold_after_loss(state: &mut State, cause: &str) {
    let has_matters = state.rules().has_legal_matters();
    let first = Retention::from_state(state).hold.as_ref();
    if first.is_some_and(|hold| hold.by.is_none() || !has_matters) {
        return;
    }
    let hold = LegalHold {
        sequence: state.header.audit.sequence,
        by: None,
        reason: format!(
            "{cause} may have lost a hold or a longer period; if it has not, two operators run \
             tidemark audit retention --lift-hold"
        ),
    };
    Retention::update(state, |retention| {
        retention.change_holds(|holds| holds.insert(0, hold));
    });
}

/// The number of the first record after the archives; 0 if there are none.
#[must_use]
pub fn floor_sequence(state: &State) -> u64 {
    Retention::from_state(state)
        .floor()
        .map_or(0, |floor| floor.sequence)
}

/// The bounds of the records that may be archived and deleted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PruneLimits {
    /// The next archive's first record follows this.
    pub start: Head,
    /// Its last record must be older than this time.
    pub before: UnixMs,
    /// The first record that must stay, whatever its age.
    pub end: u64,
}

impl PruneLimits {
    /// Computes the limits from the main line's state.
    ///
    /// # Errors
    /// The reason why nothing may be deleted.
    pub fn from_state(state: &State) -> Result<Self, String> {
        let retention = Retention::from_state(state);
        if let Some(hold) = &retention.hold {
            let by = hold.by.as_ref().map_or("the cluster", OperatorId::as_str);
            let others = match retention.other_holds.len() {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            return Err(format!("{by} placed a legal hold: {}{others}", hold.reason));
        }
        let before = retention.expired_before(state.header.clock);
        let before = before.ok_or("the retention period is unlimited")?;
        if let Some(session) = state.active_branch().or(state.header.shadow.as_ref()) {
            return Err(format!("session {session} has not been rolled over"));
        }
        let secondary = state.centres().and_then(|all| all.secondary.as_ref());
        if let Some(centre) = secondary.filter(|centre| centre.nodes.is_empty()) {
            return Err(format!("{} awaits reinstatement", centre.name));
        }
        if let Some(history) = ledger::histories(state).find(|one| one.open_gap().is_some()) {
            return Err(format!(
                "{} has an open gap; see tidemark session answer-holds --list",
                history.id
            ));
        }
        let restored = state
            .founding()
            .and_then(|founding| founding.restored.as_ref());
        let origin = restored.map(|restored| restored.backup.audit);
        let newest = state.header.audit.sequence.saturating_sub(1);
        Ok(Self {
            start: retention.floor().or(origin).unwrap_or_default(),
            before,
            end: retention.oldest_backup().unwrap_or(newest),
        })
    }
}
