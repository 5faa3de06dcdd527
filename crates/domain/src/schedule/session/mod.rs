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
pub use rollover::stands;
pub(crate) use rollover::{DROPPED, end_without_evidence, give_up};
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

/// Most finished plans that are kept; the oldest goes.
pub const PLANS_MAX: usize = 400;
/// Longest reason, in bytes.
pub const REASON_BYTES_MAX: usize = 256;

/// Where a plan is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The boundary stands; the branch is being started. Only for the secondary.
    Opening,
    /// It is open: at the primary it serves; at the secondary its branch runs.
    Open,
    /// It has closed.
    Closed,
    /// The branch was discarded. Only for the secondary.
    RolledOver,
    /// The branch is given up. Only for the secondary.
    Abandoned,
}

/// The boundary of a secondary session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boundary {
    /// The entry.
    pub at: LogId,
    /// The main line's epoch.
    pub epoch: u64,
    /// The full digest of the state after it; known once a node that verified it says so.
    pub digest: Option<Digest>,
}

/// A session's plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The session as it stood in the calendar when it was opened.
    pub session: calendar::Session,
    /// Where the plan is.
    pub phase: Phase,
    /// When it opened, by the line's clock.
    pub opened_at: UnixMs,
    /// When it began to serve on this line, if it did.
    pub started_at: Option<UnixMs>,
    /// When it closed; none while it is open, and where a promotion dropped its branch before that.
    pub closed_at: Option<UnixMs>,
    /// Who approved, each with the signed statement, if it is a secondary session.
    pub approved_by: approval::By,
    /// The boundary, if it is a secondary session.
    pub boundary: Option<Boundary>,
    /// What was sealed at rollover.
    pub sealed: Option<Sealing>,
    /// That it was opened without the primary, if it was.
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
    /// The digest that approvals name.
    #[must_use]
    pub fn digest_of(session: &calendar::Session) -> Digest {
        Digest::of("tidemark plan", &[&encoding::encode(session)])
    }

    /// Whether the branch was given up or dropped, and what it did can still be sealed on this main
    /// line. It may have served though nobody confirmed it; not where a majority refused to start it,
    /// which alone lets a planned one be given up before its end.
    #[must_use]
    pub fn awaits_evidence(&self, main: &State) -> bool {
        let ends = self.session.closes.plus(main.policy().clock_skew_ms);
        let may_have_served = |sealed: &Sealing| ends <= sealed.at || self.unplanned.is_some();
        self.awaits_evidence_of_dropped(main)
            || self.ended_without_evidence().is_some_and(may_have_served)
    }

    /// Whether nothing of the branch is sealed yet, and the primary's role has moved since it began:
    /// by a promotion, or to the branch's own centre.
    #[must_use]
    pub fn awaits_evidence_of_dropped(&self, main: &State) -> bool {
        let is_at_primary = main
            .primary()
            .is_some_and(|primary| primary.name == self.session.centre);
        let has_moved = |boundary: Boundary| boundary.epoch < main.header().epoch || is_at_primary;
        self.ended_without_evidence().is_some() && self.boundary.is_some_and(has_moved)
    }

    fn ended_without_evidence(&self) -> Option<&Sealing> {
        let sealed = self.sealed.as_ref();
        sealed.filter(|sealed| self.phase == Phase::Abandoned && sealed.evidence.is_none())
    }

    /// Whether the main line has sealed the session's branch, or given it up: what is left of it is
    /// kept for its evidence and its mail alone.
    #[must_use]
    pub fn branch_is_over(&self) -> bool {
        match self.phase {
            Phase::RolledOver | Phase::Abandoned => true,
            Phase::Opening | Phase::Open | Phase::Closed => false,
        }
    }

    /// How far people have been told what the branch's end made forgotten, while that goes on.
    #[must_use]
    pub fn telling(&self) -> Option<&forgotten::Telling> {
        self.sealed.as_ref()?.telling.as_ref()
    }

    /// Whether a promotion dropped the branch before its session had closed: that goes on, on the
    /// main line, where it stands in the timetable.
    #[must_use]
    pub fn goes_on_without_its_branch(&self) -> bool {
        self.phase == Phase::Abandoned && self.closed_at.is_none()
    }

    /// Whether the session has served on the main line: at the primary, or after a promotion
    /// dropped its branch. A branch records its own start in its own state only.
    #[must_use]
    pub fn served_on_main_line(&self) -> bool {
        self.boundary.is_none() || (self.phase == Phase::Abandoned && self.started_at.is_some())
    }
}

/// What operators approve (S34).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Act {
    /// Opening a secondary session.
    Open(SessionId),
    /// Giving one up.
    Abandon(SessionId),
}

/// The approvals of an act.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approvals {
    /// The act.
    pub act: Act,
    /// The digest of the plan that they approve.
    pub plan: Digest,
    /// Who, each with the signed statement.
    pub by: approval::By,
}

impl Record for Approvals {
    type Key = Act;
    const TABLE: &'static str = "approvals";
    fn key(&self) -> Act {
        self.act.clone()
    }
}

/// Whose access a change of the branch took away.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Whose {
    /// One account's.
    Account(AccountId),
    /// All of a firm's people's.
    Participant(ParticipantId),
    /// That of the smartcards which revocation lists name.
    Cards,
}

impl Whose {
    /// Whose access the audited change is about.
    #[must_use]
    pub fn of(row: &audit::Row) -> Option<Self> {
        match (&row.account, &row.participant) {
            (Some(account), _) => Some(Self::Account(account.clone())),
            (None, Some(firm)) => Some(Self::Participant(firm.clone())),
            (None, None) => {
                let is_list = row.repeat == Some(audit::Repeat::RevocationList);
                is_list.then_some(Self::Cards)
            }
        }
    }
}

impl fmt::Display for Whose {
    /// An account's user id, a firm's resource name, or `smartcards`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account(id) => write!(f, "{id}"),
            Self::Participant(id) => write!(f, "participants/{id}"),
            Self::Cards => write!(f, "smartcards"),
        }
    }
}

/// An account or firm that waits for an operator: a rollover that ran by itself found no answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Whose.
    pub of: Whose,
    /// The items without an answer, each of its session.
    pub items: BTreeSet<(SessionId, u64)>,
}

impl Record for Hold {
    type Key = Whose;
    const TABLE: &'static str = "hold";
    fn key(&self) -> Whose {
        self.of.clone()
    }
}

/// A change of the branch that must be repeated on the main line, or waived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MustRepeat {
    /// The audit record's sequence number on the branch.
    pub sequence: u64,
    /// Whose.
    pub of: Whose,
    /// What was done.
    pub kind: audit::Repeat,
    /// Of which method, where the change was of one.
    pub method: Option<Method>,
    /// When.
    pub at: UnixMs,
    /// Who did it.
    pub by: String,
    /// How many changes of the access of the firm's people it stands for, where they were too many
    /// to be listed (`MUST_REPEAT_MAX`); `at` and `by` are the latest's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stands_for: Option<u64>,
}

/// An operator's answer to an item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// It has been repeated on the main line: true of its state, or the rollover is refused.
    Repeated,
    /// It is not to be repeated.
    Waived {
        /// Why.
        reason: String,
    },
}

/// What a closed branch leaves behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The session.
    pub session: SessionId,
    /// What it started from.
    pub boundary: LogId,
    /// The digest that it started from.
    pub genesis: Digest,
    /// The branch's closing entry.
    pub closed: LogId,
    /// The branch's clock then.
    pub closed_at: UnixMs,
    /// The head of the branch's audit chain.
    pub audit: audit::Head,
    /// The sequence number at which the branch's own records begin.
    pub audit_from: u64,
    /// The branch's account digest at its close.
    pub account: Digest,
    /// The branch's full digest at its close.
    pub full: Digest,
    /// The changes of accounts that are forgotten, by kind.
    pub forgotten: BTreeMap<audit::Kind, u64>,
    /// How many accounts they touched.
    pub accounts: u64,
    /// What must be repeated: the latest of each kind for each account or firm; where that is more
    /// than `MUST_REPEAT_MAX`, one item for all of a firm's people.
    pub must_repeat: Vec<MustRepeat>,
    /// The revocation lists that were set on the branch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<revocation::List>,
}

impl Evidence {
    /// Sums the branch's audit records up: `forgotten`, `accounts` and `must_repeat`.
    pub fn count<'a>(&mut self, rows: impl Iterator<Item = &'a audit::Row>) {
        let mut accounts = BTreeSet::new();
        let mut items = BTreeMap::new();
        for row in rows.filter(|row| row.is_change()) {
            *self.forgotten.entry(row.kind).or_insert(0) += 1;
            accounts.extend(&row.account);
            if let (Some(kind), Some(of)) = (row.repeat, Whose::of(row)) {
                // Who did it ten thousand times left one thing to repeat.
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

/// The evidence as the main line sealed it, with the answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealing {
    /// The evidence; none when the session was abandoned without.
    pub evidence: Option<Evidence>,
    /// The answers, by item.
    pub replies: BTreeMap<u64, Reply>,
    /// Items without an answer: their accounts are held.
    pub held: BTreeSet<u64>,
    /// When, by the main line's clock.
    pub at: UnixMs,
    /// The entry.
    pub log: LogId,
    /// The gap in the branch's audit records that was accepted by name.
    pub gap_accepted: Option<String>,
    /// How far people have been told what was forgotten; none when that is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub telling: Option<forgotten::Telling>,
}

/// What is asked about sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operator approves an act on the plan as it stands.
    Approve {
        /// The act.
        act: Act,
        /// The digest of the plan that the operator saw.
        plan: Digest,
    },
    /// Opens a session at the secondary: this entry is the boundary.
    Open {
        /// Which.
        session: SessionId,
    },
    /// Nodes of the secondary have verified the genesis: the branch runs.
    ConfirmOpen {
        /// Which.
        session: SessionId,
        /// The digest that they verified.
        digest: Digest,
        /// Who did: at least a majority of the centre.
        verified: Vec<NodeId>,
    },
    /// The branch's first entry: turns its own fence off.
    BranchStart {
        /// Which.
        session: SessionId,
        /// The digest that it starts from.
        genesis: Digest,
    },
    /// The first entry of a branch that was opened without the primary.
    BeginUnplanned {
        /// The order.
        order: Box<unplanned::Order>,
    },
    /// The main line takes over what was opened without the primary. By the node that leads.
    Adopt {
        /// The order.
        order: Box<unplanned::Order>,
        /// What became of the entries that it used.
        found: unplanned::BoundaryOutcome,
    },
    /// The session begins to serve on this line; the timetable triggers it.
    Start {
        /// Which.
        session: SessionId,
    },
    /// Closes the session on this line.
    Close {
        /// Which.
        session: SessionId,
    },
    /// Discards the branch.
    RollOver {
        /// Which.
        session: SessionId,
        /// What it leaves behind.
        evidence: Box<Evidence>,
        /// The answers, by item.
        replies: BTreeMap<u64, Reply>,
        /// The gap in the branch's audit records that is accepted, if there is one.
        gap_accepted: Option<String>,
    },
    /// Gives a session up whose branch is lost.
    Abandon {
        /// Which.
        session: SessionId,
        /// Nodes that durably refused to start the branch.
        refused: Vec<NodeId>,
        /// Why.
        reason: String,
    },
    /// Answers items that a rollover had to hold.
    AnswerHolds {
        /// Which session.
        session: SessionId,
        /// The answers, by item.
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
