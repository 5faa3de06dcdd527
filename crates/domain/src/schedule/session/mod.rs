//! A session's plan: its replicated life cycle from opening to rollover or abandonment.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

mod agreed;
mod listed;
mod plan;
mod reschedule;
mod rollover;
pub mod unplanned;

pub(crate) use agreed::operator;
pub use listed::MUST_REPEAT_MAX;
pub(crate) use plan::{apply, planned};
pub(crate) use reschedule::reschedule;
pub use rollover::is_repeated;
pub(crate) use rollover::{DROPPED, close_and_abandon, end_without_evidence};
pub use unplanned::may_open_unplanned;

use crate::access::approval;
use crate::audit;
use crate::auth::factor::Method;
use crate::auth::revocation;
use crate::directory::notice::forgotten;
use crate::line::LogId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, NodeId, ParticipantId, SessionId};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::schedule::calendar;
use crate::state::State;

/// Maximum plans kept. The oldest finished plan is evicted first.
pub const PLANS_MAX: usize = 400;
/// Maximum length of a reason, in bytes.
pub const REASON_BYTES_MAX: usize = 256;

/// The stage of a plan's life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The boundary is committed and the branch is starting. Only for the secondary.
    Opening,
    /// The primary is serving the session, or the secondary is running its branch.
    Open,
    /// The session has closed.
    Closed,
    /// The branch was discarded. Only for the secondary.
    RolledOver,
    /// The branch was abandoned or dropped. Only for the secondary.
    Abandoned,
}

/// The boundary of a secondary session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// The main-line entry at which the branch forks.
    pub at: LogId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The full digest of the state after that entry. `None` until the secondary confirms it.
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
    /// The time of closing. `None` while open, even if a promotion has dropped the branch.
    pub closed_at: Option<UnixMs>,
    /// The approvers and their signed statements, for a secondary session.
    pub approved_by: approval::ApprovalMap,
    /// The boundary, for a secondary session.
    pub boundary: Option<Boundary>,
    /// The final record of the branch, written at rollover or abandonment.
    pub sealed: Option<BranchRecord>,
    /// Set if the session was opened without the primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplanned: Option<Box<unplanned::Unplanned>>,
}

impl Record for Plan {
    type Key = SessionId;
    const TABLE: &'static str = "plan";
    fn key(&self) -> SessionId {
        self.session.id.clone()
    }
}

impl Plan {
    /// Returns the session's digest, which operators sign in their approvals.
    #[must_use]
    pub fn digest_of(session: &calendar::Session) -> Digest {
        Digest::of("tidemark plan", &[&encoding::encode(session)])
    }

    /// Whether the branch was abandoned or dropped, and its evidence can still be recorded. Even an
    /// unconfirmed branch may have served logins. The exception is a planned branch that was
    /// abandoned before its closing time, which requires that a majority of nodes refused to start
    /// it.
    #[must_use]
    pub fn awaits_evidence(&self, main: &State) -> bool {
        let ends = self.session.closes.plus(main.policy().clock_skew_ms);
        let may_have_served = |sealed: &BranchRecord| ends <= sealed.at || self.unplanned.is_some();
        self.awaits_evidence_of_dropped(main)
            || self.ended_without_evidence().is_some_and(may_have_served)
    }

    /// Whether the branch ended without evidence, and the primary role has moved since it began: by
    /// a promotion, or by a switchover to the branch's centre.
    #[must_use]
    pub fn awaits_evidence_of_dropped(&self, main: &State) -> bool {
        let is_at_primary = main
            .primary()
            .is_some_and(|primary| primary.name == self.session.centre);
        let has_moved = |boundary: Boundary| boundary.epoch < main.header().epoch || is_at_primary;
        self.ended_without_evidence().is_some() && self.boundary.is_some_and(has_moved)
    }

    fn ended_without_evidence(&self) -> Option<&BranchRecord> {
        let sealed = self.sealed.as_ref();
        sealed.filter(|sealed| self.phase == Phase::Abandoned && sealed.evidence.is_none())
    }

    /// Whether the main line has rolled over or abandoned the branch. Its remaining data is kept
    /// only for evidence and unsent mail.
    #[must_use]
    pub fn branch_is_over(&self) -> bool {
        match self.phase {
            Phase::RolledOver | Phase::Abandoned => true,
            Phase::Opening | Phase::Open | Phase::Closed => false,
        }
    }

    /// Returns the progress of the notices about discarded changes, while some remain to be queued.
    #[must_use]
    pub fn telling(&self) -> Option<&forgotten::NotificationProgress> {
        self.sealed.as_ref()?.telling.as_ref()
    }

    /// Whether a promotion dropped the branch before the session closed. The session then continues
    /// on the main line, according to the timetable.
    #[must_use]
    pub fn continues_without_branch(&self) -> bool {
        self.phase == Phase::Abandoned && self.closed_at.is_none()
    }

    /// Whether the session has served on the main line: at the primary, or after a promotion
    /// dropped its branch. A branch records its own start in its own state only.
    #[must_use]
    pub fn served_on_main_line(&self) -> bool {
        self.boundary.is_none() || (self.phase == Phase::Abandoned && self.started_at.is_some())
    }
}

/// A session operation that operators approve (S34).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Act {
    /// Opening a secondary session.
    Open(SessionId),
    /// Abandoning a secondary session.
    Abandon(SessionId),
}

/// The approvals collected for a session operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approvals {
    /// The operation.
    pub act: Act,
    /// The digest of the approved plan.
    pub plan: Digest,
    /// The approvers and their signed statements.
    pub by: approval::ApprovalMap,
}

impl Record for Approvals {
    type Key = Act;
    const TABLE: &'static str = "approvals";
    fn key(&self) -> Act {
        self.act.clone()
    }
}

/// The target of a change on the branch that removed access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AccessTarget {
    /// One account.
    Account(AccountId),
    /// All accounts of a participant.
    Participant(ParticipantId),
    /// The smartcards on the revocation lists.
    Cards,
}

impl AccessTarget {
    /// Returns the target of an audited change, if it has one.
    #[must_use]
    pub fn of(row: &audit::Row) -> Option<Self> {
        match (&row.account, &row.participant) {
            (Some(account), _) => Some(Self::Account(account.clone())),
            (None, Some(firm)) => Some(Self::Participant(firm.clone())),
            (None, None) => {
                let is_list = row.repeat == Some(audit::RepeatReason::RevocationList);
                is_list.then_some(Self::Cards)
            }
        }
    }
}

impl fmt::Display for AccessTarget {
    /// Writes an account's user id, a participant's resource name, or `smartcards`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account(id) => write!(f, "{id}"),
            Self::Participant(id) => write!(f, "participants/{id}"),
            Self::Cards => write!(f, "smartcards"),
        }
    }
}

/// A block on a target whose must-repeat items an automatic rollover left unanswered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The blocked target.
    pub of: AccessTarget,
    /// The unanswered items, as session and sequence number.
    pub items: BTreeSet<(SessionId, u64)>,
}

impl Record for Hold {
    type Key = AccessTarget;
    const TABLE: &'static str = "hold";
    fn key(&self) -> AccessTarget {
        self.of.clone()
    }
}

/// A change on the branch that must be repeated on the main line, or waived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MustRepeat {
    /// The audit record's sequence number on the branch.
    pub sequence: u64,
    /// The target of the change.
    pub of: AccessTarget,
    /// The kind of change.
    pub kind: audit::RepeatReason,
    /// The login method, if the change concerned one.
    pub method: Option<Method>,
    /// The time of the change.
    pub at: UnixMs,
    /// The person who made the change.
    pub by: String,
    /// For a participant's combined item (see `MUST_REPEAT_MAX`), the number of items that it
    /// replaces. `at` and `by` come from the latest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stands_for: Option<u64>,
}

/// An operator's answer to a must-repeat item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The change has been repeated on the main line. The rollover is rejected if the main line's
    /// state shows otherwise.
    Repeated,
    /// The change will not be repeated.
    Waived {
        /// The operator's reason.
        reason: String,
    },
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
    /// The branch's clock at that entry.
    pub closed_at: UnixMs,
    /// The head of the branch's audit chain.
    pub audit: audit::Head,
    /// The sequence number at which the branch's own records begin.
    pub audit_from: u64,
    /// The branch's account digest at its close.
    pub account: Digest,
    /// The branch's full digest at its close.
    pub full: Digest,
    /// The number of discarded account changes, by kind.
    pub forgotten: BTreeMap<audit::Kind, u64>,
    /// The number of accounts that those changes affected.
    pub accounts: u64,
    /// The must-repeat list: the latest change of each kind per target. Beyond `MUST_REPEAT_MAX`, a
    /// participant's items are combined into one.
    pub must_repeat: Vec<MustRepeat>,
    /// The revocation lists that were set on the branch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<revocation::List>,
}

impl Evidence {
    /// Computes `forgotten`, `accounts` and `must_repeat` from the branch's audit records.
    pub fn count<'a>(&mut self, rows: impl Iterator<Item = &'a audit::Row>) {
        let mut accounts = BTreeSet::new();
        let mut items = BTreeMap::new();
        for row in rows.filter(|row| row.is_change()) {
            *self.forgotten.entry(row.kind).or_insert(0) += 1;
            accounts.extend(&row.account);
            if let (Some(kind), Some(of)) = (row.repeat, AccessTarget::of(row)) {
                // Repeated changes of one kind produce a single item.
                let item = MustRepeat {
                    sequence: row.sequence,
                    of: of.clone(),
                    kind,
                    method: row.method,
                    at: row.at,
                    by: row.by.clone(),
                    stands_for: None,
                };
                items.insert((of, kind, row.method), (row.participant.clone(), item));
            }
        }
        self.accounts = accounts.len() as u64;
        self.must_repeat = listed::listed(items.into_values().collect());
        self.must_repeat.sort_by_key(|item| item.sequence);
    }
}

/// The main line's final record of a branch: its evidence and the must-repeat answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchRecord {
    /// The evidence, or `None` if the session was abandoned without any.
    pub evidence: Option<Evidence>,
    /// The answers, by item sequence number.
    pub replies: BTreeMap<u64, Reply>,
    /// The unanswered items, whose targets have a hold.
    pub held: BTreeSet<u64>,
    /// The time of this record, by the main line's clock.
    pub at: UnixMs,
    /// The main-line entry that wrote this record.
    pub log: LogId,
    /// The explicitly accepted gap in the branch's audit records, or the reason for abandonment.
    pub gap_accepted: Option<String>,
    /// The progress of the notices about discarded changes. `None` once all are queued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub telling: Option<forgotten::NotificationProgress>,
}

/// A command that advances a session's plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records an operator's approval of an operation on the current plan.
    Approve {
        /// The operation.
        act: Act,
        /// The digest of the plan that the operator reviewed.
        plan: Digest,
    },
    /// Opens a session at the secondary: this entry is the boundary.
    Open {
        /// The session's id.
        session: SessionId,
    },
    /// Confirms that the secondary's nodes have verified the genesis and run the branch.
    ConfirmOpen {
        /// The session's id.
        session: SessionId,
        /// The verified genesis digest.
        digest: Digest,
        /// The nodes that verified it: at least a majority of the centre.
        verified: Vec<NodeId>,
    },
    /// The branch's first entry. Clears the pause (`fence`) that the genesis inherited.
    BranchStart {
        /// The session's id.
        session: SessionId,
        /// The digest of the branch's first state.
        genesis: Digest,
    },
    /// The first entry of a branch that was opened without the primary.
    BeginUnplanned {
        /// The order that opened the session.
        order: Box<unplanned::Order>,
    },
    /// Records on the main line a session that was opened without the primary. Sent by the leader.
    Adopt {
        /// The order that opened the session.
        order: Box<unplanned::Order>,
        /// Whether the entries that the branch started from are on the main line.
        found: unplanned::BoundaryOutcome,
    },
    /// Starts serving logins on this line. Triggered by the timetable.
    Start {
        /// The session's id.
        session: SessionId,
    },
    /// Closes the session on this line.
    Close {
        /// The session's id.
        session: SessionId,
    },
    /// Discards the branch and records its evidence.
    RollOver {
        /// The session's id.
        session: SessionId,
        /// The branch's evidence.
        evidence: Box<Evidence>,
        /// The must-repeat answers, by item sequence number.
        replies: BTreeMap<u64, Reply>,
        /// The accepted gap in the branch's audit records, if any.
        gap_accepted: Option<String>,
    },
    /// Abandons a session whose branch is lost.
    Abandon {
        /// The session's id.
        session: SessionId,
        /// Nodes that durably refused to start the branch.
        refused: Vec<NodeId>,
        /// The operator's reason.
        reason: String,
    },
    /// Answers the must-repeat items for which a rollover placed holds.
    AnswerHolds {
        /// The session's id.
        session: SessionId,
        /// The answers, by item sequence number.
        replies: BTreeMap<u64, Reply>,
    },
}

impl Command {
    pub(crate) fn kind(&self) -> audit::Kind {
        match self {
            Self::Approve { .. } => audit::Kind::ActApproved,
            Self::Open { .. } => audit::Kind::SessionOpened,
            Self::ConfirmOpen { .. } => audit::Kind::SessionConfirmed,
            Self::BranchStart { .. } | Self::BeginUnplanned { .. } => audit::Kind::BranchStarted,
            Self::Adopt { .. } => audit::Kind::SessionAdopted,
            Self::Start { .. } => audit::Kind::SessionStarted,
            Self::Close { .. } => audit::Kind::SessionClosed,
            Self::RollOver { .. } => audit::Kind::RolledOver,
            Self::Abandon { .. } => audit::Kind::SessionAbandoned,
            Self::AnswerHolds { .. } => audit::Kind::HoldsAnswered,
        }
    }

    pub(crate) fn method(&self) -> &'static str {
        match self {
            Self::Approve { .. } => "Approve",
            Self::Open { .. } => "OpenSession",
            Self::ConfirmOpen { .. } => "ConfirmOpen",
            Self::BranchStart { .. } => "BranchStart",
            Self::BeginUnplanned { .. } => "BeginUnplanned",
            Self::Adopt { .. } => "AdoptSession",
            Self::Start { .. } => "StartSession",
            Self::Close { .. } => "CloseSession",
            Self::RollOver { .. } => "RollOver",
            Self::Abandon { .. } => "AbandonSession",
            Self::AnswerHolds { .. } => "AnswerHolds",
        }
    }
}
