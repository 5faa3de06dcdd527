//! A line's metadata.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::apply::rules;
use crate::audit;
use crate::auth::token::KeptTokens;
use crate::line::{LineId, LogId};
use crate::primitives::id::{ClusterId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::schedule::session::withdrawn::WithdrawnWindow;
use crate::topology::protection::Protection;
use crate::topology::shape::Shape;
use crate::topology::witness::Witnessing;

/// A line's metadata: identity, clock, log position and similar small values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of `apply`'s behaviour that this line uses, so that all nodes apply entries
    /// alike.
    pub rules_version: u32,
    /// The line that this state belongs to.
    pub line: LineId,
    /// When service last moved between lines, or the clock was last repaired. Request ids created
    /// earlier are rejected, because another line may already have executed them.
    pub line_since: UnixMs,
    /// The main line's epoch.
    pub epoch: u64,
    /// Increases each time that all tokens and single-use codes are ended together.
    pub generation: u64,
    /// If a request id was created at or before this time, the record that would detect a retry of
    /// it may have been dropped.
    pub requests_from: UnixMs,
    /// Authenticator (TOTP) codes are rejected if their time step is at or below this value.
    pub totp_floor: u64,
    /// The line's clock: the latest timestamp of any applied entry.
    pub clock: UnixMs,
    /// How far the simulated clock is ahead of the system clocks.
    pub clock_offset_ms: i64,
    /// The last entry that was applied.
    pub applied: LogId,
    /// The head of the audit chain.
    pub audit: audit::Head,
    /// The session at the secondary for which this line is paused, if any.
    #[serde(rename = "fence")]
    pub paused_for: Option<SessionId>,
    /// The session that is serving on this line, if any.
    pub current: Option<SessionId>,
    /// Whether this is a closed branch, which applies no more entries.
    pub ended: bool,
    /// The current business day.
    pub business_day: Option<Day>,
    /// The status of the main line's replication to the secondary.
    pub protection: Protection,
    /// The latest time that the line's clock showed before a repair set it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_repaired_from: Option<UnixMs>,
    /// The unfinished shadow drill, if any: a session whose branch runs without pausing the main
    /// line. The field is also set on that branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<SessionId>,
    /// A session that a drill will open once the primary is switched off, and the time until which
    /// the primary must not record that session as missed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume_deferred: Option<(SessionId, UnixMs)>,
    /// The sessions for which operators have announced that the primary will be off, with their
    /// closing times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub primary_off: Vec<(SessionId, UnixMs)>,
    /// The last automatic reinstatement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reinstated_at: Option<UnixMs>,
    /// The reason why this epoch's old primary is not reinstated automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reinstatement_paused: Option<String>,
    /// When the last backup was taken. Recorded from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<UnixMs>,
    /// When the newest backup that a node has verified was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_backup: Option<UnixMs>,
    /// When scripts took their latest backups, oldest first. Recorded from rules version 7 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub job_backups: Vec<UnixMs>,
    /// The retention of audit records. Read it with `Retention::from_state`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Arc<audit::retention::Retention>>,
    /// Since when the policy has had an interval for access reviews.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_reviews_since: Option<UnixMs>,
    /// Set if tokens stayed valid across the last promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_tokens: Option<KeptTokens>,
    /// The id of the cluster before any restore, from which older accounts' subject ids derive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_cluster: Option<ClusterId>,
    /// Rises whenever all recovery codes are voided.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub recovery_generation: u64,
    /// The witness, if the cluster has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Arc<Witnessing>>,
    /// Rises whenever the witness's grants end within an epoch, as at a switchover.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub tenure_generation: u64,
    /// After a restore, the parts of the backup's cluster that are not back yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_shape: Option<Shape>,
    /// The old windows of sessions at the secondary. Read them with `withdrawn::windows`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn: Option<Arc<Vec<WithdrawnWindow>>>,
    /// The end of the last recorded outage. Read it with `outage::recorded_until`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outages_until: Option<UnixMs>,
    /// A machine's assertion is refused if it was issued at or before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assertion_floor: Option<UnixMs>,
    /// The upgrade to rules version 8, if there were accounts before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage_stored_from: Option<UnixMs>,
    /// Rises whenever all warnings to unused accounts are voided.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub warning_generation: u64,
}

impl Header {
    /// The header of a line before its first entry.
    pub(super) fn initial() -> Self {
        Self {
            rules_version: rules::V1,
            line: LineId::Main,
            line_since: UnixMs(0),
            epoch: 1,
            generation: 0,
            requests_from: UnixMs(0),
            totp_floor: 0,
            clock: UnixMs(0),
            clock_offset_ms: 0,
            applied: LogId::default(),
            audit: audit::Head::default(),
            paused_for: None,
            current: None,
            ended: false,
            business_day: None,
            protection: Protection::default(),
            clock_repaired_from: None,
            shadow: None,
            resume_deferred: None,
            primary_off: Vec::new(),
            reinstated_at: None,
            reinstatement_paused: None,
            last_backup: None,
            verified_backup: None,
            job_backups: Vec::new(),
            awaited_shape: None,
            withdrawn: None,
            outages_until: None,
            retention: None,
            access_reviews_since: None,
            kept_tokens: None,
            first_cluster: None,
            recovery_generation: 0,
            witness: None,
            tenure_generation: 0,
            assertion_floor: None,
            usage_stored_from: None,
            warning_generation: 0,
        }
    }
}
