//! A session's life cycle from opening to rollover or abandonment. The replicated record that
//! tracks it is called the session's plan.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

mod agreed;
mod command;
pub mod lease;
mod listed;
mod older_holds;
mod plan;
mod record;
mod reschedule;
pub mod resume;
pub mod rival;
mod rollover;
pub mod shadow;
pub mod unattended;
pub mod unplanned;
pub mod withdrawn;

pub(crate) use agreed::operator;
pub use agreed::valid_approvals;
pub use command::Command;
pub use listed::MUST_REPEAT_MAX;
pub use older_holds::is_repeated;
pub(crate) use plan::{apply, planned};
pub(crate) use reschedule::reschedule;
pub(crate) use rollover::{
    DROPPED, branch_may_have_served, close_and_abandon, end_without_evidence,
};
pub use unplanned::may_open_unplanned;

use crate::access::approval;
use crate::apply::Context;
use crate::audit;
use crate::auth::revocation;
use crate::auth::used_steps::UsedStep;
use crate::directory::notice::forgotten;
use crate::line::LogId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::SessionId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal::{AccessTarget, ItemCollector, MustRepeat, Reply};
use crate::schedule::calendar;
use crate::state::State;

/// Maximum plans (records of opened sessions) kept. The oldest finished one is evicted first.
pub const PLANS_MAX: usize = 400;
/// Maximum length of a reason, in bytes.
pub const REASON_BYTES_MAX: usize = 256;

/// The stage that an opened session has reached in its life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The boundary is committed and the branch is starting. Only for sessions at the secondary.
    Opening,
    /// The primary is serving the session, or the secondary is running its branch.
    Open,
    /// The session has closed.
    Closed,
    /// The rollover has discarded the branch. Only for sessions at the secondary.
    RolledOver,
    /// The branch was given up without a rollover, for example because it was lost or a promotion
    /// dropped it. Only for sessions at the secondary.
    Abandoned,
}

/// The boundary of a session at the secondary: the point at which its branch leaves the main line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// The main-line entry at which the branch forks.
    pub at: LogId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The digest of the whole state at the boundary. `None` until the secondary confirms it.
    pub digest: Option<Digest>,
}

/// The replicated record of a session that has been opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// A copy of the session's calendar entry, taken at opening.
    pub session: calendar::Session,
    /// The current phase.
    pub phase: Phase,
    /// The time of opening, by the line's clock.
    pub opened_at: UnixMs,
    /// The time at which the session began to serve on this line, if it did.
    pub started_at: Option<UnixMs>,
    /// When the session closed, or `None` while it is open. A promotion drops a session's branch
    /// but does not close the session.
    pub closed_at: Option<UnixMs>,
    /// The operators who approved the opening, and their signed statements. Only for a session at
    /// the secondary.
    pub approved_by: approval::ApprovalMap,
    /// The boundary, for a secondary session.
    pub boundary: Option<Boundary>,
    /// The final record of the branch, written at rollover or abandonment.
    #[serde(rename = "sealed")]
    pub final_record: Option<BranchRecord>,
    /// Set if the session was opened without the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplanned: Option<Box<unplanned::Unplanned>>,
    /// Set if the session is a shadow drill, whose branch runs without pausing the main line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<shadow::Shadow>,
    /// Set if the branch serves only under a lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<lease::Lease>,
}

impl Record for Plan {
    type Key = SessionId;
    const TABLE: &'static str = "plan";
    fn key(&self) -> SessionId {
        self.session.id.clone()
    }
}

impl Plan {
    /// Creates the record of a session that is being opened, without approvals or a boundary.
    pub(crate) fn opening(session: calendar::Session, now: UnixMs) -> Self {
        Self {
            session,
            phase: Phase::Opening,
            opened_at: now,
            started_at: None,
            closed_at: None,
            approved_by: approval::ApprovalMap::new(),
            boundary: None,
            final_record: None,
            unplanned: None,
            shadow: None,
            lease: None,
        }
    }

    /// Returns how the session ended, if nobody opened it, it was a cancelled drill, or operators
    /// abandoned it while the secondary was unreachable.
    #[must_use]
    pub fn ending(&self) -> Option<Ending> {
        self.final_record.as_ref()?.ending
    }

    /// Whether the primary resumed while the secondary could not be reached.
    #[must_use]
    pub fn ended_without_secondary(&self) -> bool {
        matches!(self.ending(), Some(Ending::Forced(_) | Ending::Lost))
    }

    /// Whether this session at the secondary was missed or abandoned before the main line opened
    /// it.
    #[must_use]
    pub fn was_never_opened(&self) -> bool {
        self.boundary.is_none() && self.ending().is_some()
    }

    /// Returns the hash of the session's calendar entry, which operators sign in their approvals.
    #[must_use]
    pub fn digest_of(session: &calendar::Session) -> Digest {
        Digest::of("tidemark plan", &[&encoding::encode(session)])
    }

    /// Whether the branch ended without a rollover but may have served logins, so that its evidence
    /// can still be recorded. Even a branch whose start was never confirmed may have served. The
    /// exception is a normally opened session that was abandoned before its closing time: a
    /// majority of the secondary's nodes then refused to start its branch.
    #[must_use]
    pub fn awaits_evidence(&self, main: &State) -> bool {
        let ends = self.session.closes.plus(main.policy().clock_skew_ms);
        let may_have_served = |final_record: &BranchRecord| {
            ends <= final_record.at || self.unplanned.is_some() || final_record.ending.is_some()
        };
        self.awaits_evidence_of_dropped(main)
            || self.ended_without_evidence().is_some_and(may_have_served)
    }

    /// Whether the branch ended without evidence, and the primary has moved since the boundary. The
    /// move can be a promotion, or a switchover to the branch's centre.
    #[must_use]
    pub fn awaits_evidence_of_dropped(&self, main: &State) -> bool {
        let is_at_primary = main
            .primary()
            .is_some_and(|primary| primary.name == self.session.centre);
        let has_moved = |boundary: Boundary| boundary.epoch < main.header().epoch || is_at_primary;
        self.ended_without_evidence().is_some() && self.boundary.is_some_and(has_moved)
    }

    fn ended_without_evidence(&self) -> Option<&BranchRecord> {
        let final_record = self.final_record.as_ref();
        // A shadow drill cannot remove anyone's access, so its branch's evidence is not needed.
        let has_branch = self.boundary.is_some() && self.shadow.is_none();
        final_record.filter(|final_record| {
            has_branch && self.phase == Phase::Abandoned && final_record.evidence.is_none()
        })
    }

    /// Whether the main line has rolled over or abandoned the branch. Any data left from the branch
    /// is then kept only as evidence, or to send its remaining mail.
    #[must_use]
    pub fn branch_is_over(&self) -> bool {
        match self.phase {
            Phase::RolledOver | Phase::Abandoned => true,
            Phase::Opening | Phase::Open | Phase::Closed => false,
        }
    }

    /// Returns how far account holders have been notified of their discarded changes. `None` if no
    /// notices remain to be queued.
    #[must_use]
    pub fn notifications(&self) -> Option<&forgotten::NotificationProgress> {
        self.final_record.as_ref()?.notifications.as_ref()
    }

    /// Whether a promotion dropped the branch before the session closed. The session then continues
    /// on the main line, according to the timetable.
    #[must_use]
    pub fn continues_without_branch(&self) -> bool {
        self.phase == Phase::Abandoned && self.closed_at.is_none()
    }

    /// Whether the session has served logins on the main line: it ran at the primary, or it
    /// continued there after a promotion dropped its branch. A start on the branch does not count,
    /// because only the branch's state records it.
    #[must_use]
    pub fn served_on_main_line(&self) -> bool {
        (self.boundary.is_none() && !self.was_never_opened())
            || (self.phase == Phase::Abandoned && self.started_at.is_some())
    }
}

/// A session operation that operators approve (S34).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Act {
    /// Opening a session at the secondary.
    Open(SessionId),
    /// Abandoning a session at the secondary.
    Abandon(SessionId),
    /// Abandoning a session at the secondary although its branch may still be serving logins.
    Resume(SessionId),
}

impl Act {
    /// The session that the operation is about.
    #[must_use]
    pub fn session(&self) -> &SessionId {
        match self {
            Self::Open(id) | Self::Abandon(id) | Self::Resume(id) => id,
        }
    }
}

/// Drops the approvals of all operations on a session that has ended.
fn remove_approvals(state: &mut State, id: &SessionId) {
    for act in [Act::Open, Act::Abandon, Act::Resume] {
        state.approvals.remove(&act(id.clone()));
    }
}

/// The grounds for resuming the primary while the secondary cannot be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fencing {
    /// The fence hook, a configured command that stops a centre, has stopped the secondary.
    Hook,
    /// Two operators accepted that both centres may serve.
    SplitBrainAccepted,
}

/// The way in which a session ended, other than by rollover or an ordinary abandonment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// Nobody opened the session, and the secondary's promises or the witness rule that out.
    Missed,
    /// Operators abandoned the session while the secondary was unreachable, so that the primary
    /// could serve again.
    Forced(Fencing),
    /// The session was a shadow drill (a branch that does not pause the main line), and was
    /// cancelled.
    Cancelled,
    /// The secondary was lost, and the primary resumed under the standing order.
    Lost,
}

/// The approvals collected for a session operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approvals {
    /// The operation.
    pub act: Act,
    /// The hash of the session's calendar entry, as the operators approved it.
    pub plan: Digest,
    /// The approvers and their signed statements.
    pub by: approval::ApprovalMap,
    /// Whether an earlier state had enough approvals of this entry. The secondary may have only that state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_complete: bool,
}

impl Approvals {
    /// Whether there are, or once were, enough approvals, even if they have expired since.
    pub(crate) fn were_enough(&self, state: &State) -> bool {
        self.was_complete || approval::require_enough(state, &self.by).is_ok()
    }
}

impl Record for Approvals {
    type Key = Act;
    const TABLE: &'static str = "approvals";
    fn key(&self) -> Act {
        self.act.clone()
    }
}

/// The summary of a closed branch that the main line records at rollover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The session.
    pub session: SessionId,
    /// The main-line entry at which the branch forked.
    pub boundary: LogId,
    /// The digest of the branch's first state.
    pub genesis: Digest,
    /// The branch's closing entry.
    pub closed: LogId,
    /// The time of the branch's closing entry, by the branch's clock.
    pub closed_at: UnixMs,
    /// The head of the branch's audit chain.
    pub audit: audit::Head,
    /// The sequence number of the branch's first audit record. Earlier ones are the main line's.
    pub audit_from: u64,
    /// The digest of the branch's account data when it closed.
    pub account: Digest,
    /// The digest of the branch's whole state when it closed.
    pub full: Digest,
    /// The number of discarded account changes, by kind.
    pub forgotten: BTreeMap<audit::Kind, u64>,
    /// The number of accounts that the discarded changes affected.
    pub accounts: u64,
    /// The must-repeat list, with at most `MUST_REPEAT_MAX` items.
    pub must_repeat: Vec<MustRepeat>,
    /// The number of further items. They are put on hold before the rollover, in entries of their own.
    #[serde(default, skip_serializing_if = "crate::access::policy::is_zero")]
    pub unlisted: u64,
    /// The smartcard revocation lists that were loaded on the branch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<revocation::List>,
    /// The time steps of the authenticator (TOTP) codes used just before the branch closed, so that
    /// the main line can refuse those codes. If `None`, the rollover refuses everyone's codes up to
    /// the close. The main line does not store this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_steps: Option<Vec<UsedStep>>,
    /// The back-channel logouts of the branch's logins, which the main line takes over. It does not
    /// store this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logouts: Option<crate::sso::logout::BranchLogouts>,
    /// The executed request ids that are dated too late for the main line to refuse them by their
    /// date. It does not store this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_requests: Option<crate::apply::early_requests::EarlyRequests>,
}

impl Evidence {
    /// Computes `forgotten`, `accounts` and `must_repeat` from the branch's audit records.
    pub fn count<'a>(&mut self, rows: impl Iterator<Item = &'a audit::Row>) {
        let mut accounts = BTreeSet::new();
        let mut items = BTreeMap::new();
        let mut typed = ItemCollector::for_branch();
        for row in rows.filter(|row| row.is_change()) {
            *self.forgotten.entry(row.kind).or_insert(0) += 1;
            accounts.extend(&row.account);
            if row.removed.is_some() {
                typed.add(row);
            } else if let (Some(kind), Some(of)) = (row.repeat, AccessTarget::of(row)) {
                // Before rules version 6, changes of one kind to the same target give one item,
                // except that each role and each authenticator has its own.
                let item = MustRepeat::from_row(row, kind, of.clone());
                let key = (of, kind, row.method, row.role(), row.authenticator());
                items.insert(key, (row.participant.clone(), item));
            }
        }
        self.accounts = accounts.len() as u64;
        self.must_repeat = listed::listed(items.into_values().collect());
        let mut typed = typed.finish();
        // Only the evidence carries the revocation lists, so their item must be listed.
        typed.sort_by_key(|item| {
            (
                item.of != AccessTarget::Cards,
                matches!(item.of, AccessTarget::Account(_)),
            )
        });
        self.unlisted = typed.len().saturating_sub(MUST_REPEAT_MAX) as u64;
        // Every release's verifier counts this list again, so it must not gain a field.
        let listed = typed.into_iter().take(MUST_REPEAT_MAX);
        self.must_repeat
            .extend(listed.map(|item| MustRepeat { firm: None, ..item }));
        self.must_repeat.sort_by_key(|item| item.sequence);
    }
}

/// The main line's final record of a branch: its evidence and the must-repeat answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchRecord {
    /// The evidence, or `None` if the session was abandoned without any.
    pub evidence: Option<Evidence>,
    /// The operators' answers to the must-repeat items, by item sequence number.
    pub replies: BTreeMap<u64, Reply>,
    /// The must-repeat items that have no answer. The accounts that they affect are on hold.
    pub held: BTreeSet<u64>,
    /// The time of this record, by the main line's clock.
    pub at: UnixMs,
    /// The main-line entry that wrote this record.
    pub log: LogId,
    /// A description of the branch's missing audit records, if the rollover accepted such a gap.
    /// For an abandoned session, the reason for abandoning it.
    pub gap_accepted: Option<String>,
    /// How far account holders have been notified of their discarded changes. `None` once all
    /// notices are queued.
    #[serde(rename = "telling", default, skip_serializing_if = "Option::is_none")]
    pub notifications: Option<forgotten::NotificationProgress>,
    /// Set if nobody opened the session, it was a cancelled drill, or operators abandoned it while
    /// the secondary was unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<Ending>,
}

impl BranchRecord {
    fn without_evidence(context: &Context<'_>, why: &str, ending: Option<Ending>) -> Self {
        Self {
            evidence: None,
            replies: BTreeMap::new(),
            held: BTreeSet::new(),
            at: context.now,
            log: context.at,
            gap_accepted: Some(why.to_owned()),
            notifications: None,
            ending,
        }
    }
}
