//! The commands that take a session through its life cycle, from opening to rollover.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::withdrawn::ReleaseGrounds;
use super::{Act, Evidence, Fencing, rival, unplanned};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::audit;
use crate::primitives::digest::Digest;
use crate::primitives::id::{NodeId, SessionId};
use crate::removal::Reply;
use crate::state::State;
use crate::topology::witness::WitnessKey;

/// A command that takes a session to the next step of its life cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records an operator's approval of opening or abandoning a session.
    Approve {
        /// The operation.
        act: Act,
        /// The hash of the session's calendar entry, as the operator reviewed it.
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
    /// The branch's first entry. The genesis is a copy of the paused main line, so this clears the
    /// pause (`Header::paused_for`).
    BranchStart {
        /// The session's id.
        session: SessionId,
        /// The digest of the branch's first state.
        genesis: Digest,
    },
    /// The first entry of a branch that was opened without the primary.
    BeginUnplanned {
        /// The operator's or script's order to open the session without the primary.
        order: Box<unplanned::Order>,
    },
    /// Makes the main line record a session that was opened without the primary. Sent by the
    /// leader.
    Adopt {
        /// The operator's or script's order to open the session without the primary.
        order: Box<unplanned::Order>,
        /// Whether the main line has all the log entries from which the branch started.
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
        /// The summary of the closed branch: its digests, audit chain head and must-repeat list.
        evidence: Box<Evidence>,
        /// The must-repeat answers, by item sequence number.
        replies: BTreeMap<u64, Reply>,
        /// A description of missing audit records of the branch, if the rollover accepts such a
        /// gap.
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
    /// Opens a shadow drill, a branch that runs while the primary goes on serving. This entry is
    /// its boundary. Sent by a script that operators have authorised for such drills.
    OpenShadow {
        /// A new session id, which starts with `shadow-`.
        session: SessionId,
        /// How long the branch runs before it closes by itself.
        duration_ms: u64,
        /// Whether real participants may log in, and not only canaries. The script's authorisation
        /// names those participants.
        with_participants: bool,
    },
    /// Ends a shadow drill (a branch that does not pause the main line) without recording evidence.
    CancelShadow {
        /// The session's id.
        session: SessionId,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Makes the primary wait another `resume::DEFERRAL_MS` for the session to open, before it
    /// records the session as missed and resumes serving.
    DeferResume {
        /// The session that will be opened without the primary.
        session: SessionId,
    },
    /// Records that nobody opened a scheduled session, so that the primary resumes. Sent by the
    /// leader.
    Miss {
        /// The session's id.
        session: SessionId,
        /// The secondary's nodes that durably promised not to open the session.
        refused: Vec<NodeId>,
    },
    /// Abandons a session before its closing time while the secondary cannot be reached, so that
    /// the primary serves again.
    Resume {
        /// The session's id.
        session: SessionId,
        /// The grounds for resuming: the secondary was stopped, or operators accept that both
        /// centres may serve.
        fencing: Fencing,
        /// The operator's reason.
        reason: String,
    },
    /// Announces that the primary will be off for the session, which forbids skipping and takeover.
    AnnouncePrimaryOff {
        /// The session's id.
        session: SessionId,
    },
    /// Records a session as missed, if possible before the primary stops for it. Sent by the leader.
    Skip {
        /// The session's id.
        session: SessionId,
        /// The witness that has reserved the session for the primary.
        granted_by: Option<WitnessKey>,
    },
    /// Abandons a session after its window or its lease, because the secondary is lost. Sent by the leader.
    AbandonLost {
        /// The session's id.
        session: SessionId,
        /// Whether a majority of the secondary reports a wrong clock.
        #[serde(default)]
        has_wrong_clocks: bool,
    },
    /// Stops the primary's renewals of a silent branch's lease. Sent by the leader.
    EndLease {
        /// The session's id.
        session: SessionId,
        /// The witness that has stopped its own.
        granted_by: WitnessKey,
    },
    /// Lets the primary serve in a withdrawn session's window. Sent by the leader.
    ReleaseWindow {
        /// The session's id.
        session: SessionId,
        /// The window's revision.
        revision: u64,
        /// Why the secondary cannot serve in it any more.
        grounds: ReleaseGrounds,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Approve { .. } => declare("Approve", audit::Kind::ActApproved, Nothing).plain(),
            Self::Open { .. } => {
                declare("OpenSession", audit::Kind::SessionOpened, Nothing).plain()
            }
            Self::ConfirmOpen { .. } => {
                declare("ConfirmOpen", audit::Kind::SessionConfirmed, Nothing).plain()
            }
            Self::BranchStart { .. } => {
                declare("BranchStart", audit::Kind::BranchStarted, Nothing).plain()
            }
            Self::BeginUnplanned { .. } => {
                declare("BeginUnplanned", audit::Kind::BranchStarted, Nothing).plain()
            }
            Self::Adopt { .. } => {
                declare("AdoptSession", audit::Kind::SessionAdopted, Nothing).plain()
            }
            Self::Start { .. } => {
                declare("StartSession", audit::Kind::SessionStarted, Nothing).plain()
            }
            Self::Close { .. } => {
                declare("CloseSession", audit::Kind::SessionClosed, Nothing).plain()
            }
            // It copies its removals from the must-repeat items.
            Self::RollOver { .. } => declare("RollOver", audit::Kind::RolledOver, Nothing).plain(),
            Self::Abandon { .. } => {
                declare("AbandonSession", audit::Kind::SessionAbandoned, Nothing).plain()
            }
            Self::AnswerHolds { .. } => {
                declare("AnswerHolds", audit::Kind::HoldsAnswered, Nothing).plain()
            }
            Self::OpenShadow { .. } => {
                declare("OpenShadow", audit::Kind::SessionOpened, Nothing).plain()
            }
            Self::CancelShadow { .. } => {
                declare("CancelShadow", audit::Kind::ShadowCancelled, Nothing).plain()
            }
            Self::DeferResume { .. } => {
                declare("DeferResume", audit::Kind::ResumeDeferred, Nothing).plain()
            }
            Self::AnnouncePrimaryOff { .. } => declare(
                "AnnouncePrimaryOff",
                audit::Kind::PrimaryOffAnnounced,
                Nothing,
            )
            .plain(),
            Self::Skip { .. } => {
                declare("SkipSession", audit::Kind::SessionMissed, Nothing).plain()
            }
            Self::AbandonLost { .. } => {
                declare("AbandonLost", audit::Kind::SessionAbandoned, Nothing).plain()
            }
            Self::EndLease { .. } => declare("EndLease", audit::Kind::LeaseEnded, Nothing).plain(),
            Self::ReleaseWindow { .. } => {
                declare("ReleaseWindow", audit::Kind::WindowReleased, Nothing).plain()
            }
            Self::Miss { .. } => {
                declare("MissSession", audit::Kind::SessionMissed, Nothing).plain()
            }
            Self::Resume { .. } => {
                declare("ResumePrimary", audit::Kind::SessionAbandoned, Nothing).plain()
            }
        }
    }

    pub(super) fn session(&self) -> &SessionId {
        match self {
            Self::Approve {
                act: Act::Open(session) | Act::Abandon(session) | Act::Resume(session),
                ..
            }
            | Self::Open { session }
            | Self::ConfirmOpen { session, .. }
            | Self::BranchStart { session, .. }
            | Self::Start { session }
            | Self::Close { session }
            | Self::RollOver { session, .. }
            | Self::Abandon { session, .. }
            | Self::OpenShadow { session, .. }
            | Self::CancelShadow { session, .. }
            | Self::Miss { session, .. }
            | Self::AnnouncePrimaryOff { session }
            | Self::Skip { session, .. }
            | Self::AbandonLost { session, .. }
            | Self::EndLease { session, .. }
            | Self::ReleaseWindow { session, .. }
            | Self::Resume { session, .. }
            | Self::DeferResume { session }
            | Self::AnswerHolds { session, .. } => session,
            Self::BeginUnplanned { order } | Self::Adopt { order, .. } => &order.session.id,
        }
    }

    /// The facts of the command's own audit record.
    pub(super) fn facts(&self, state: &State) -> audit::Facts {
        let adopted = matches!(self, Self::Adopt { .. }).then(|| state.plan(self.session()));
        let overlap = adopted
            .flatten()
            .and_then(|plan| rival::overlap(state, plan, state.header.clock));
        audit::Facts::Session(audit::SessionStep {
            id: self.session().clone(),
            both_served: overlap,
            accepts_split_brain: matches!(
                self,
                Self::Resume {
                    fencing: Fencing::SplitBrainAccepted,
                    ..
                }
            ),
        })
    }
}
