//! Structured data in an audit record, so that verification tools need not parse its English text.

use serde::{Deserialize, Serialize};

use super::outage::Outage;
use super::{Disruption, Kind};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::ChannelKind;
use crate::directory::account::leaving::LeavingDate;
use crate::primitives::digest::Digest;
use crate::primitives::id::{ApplicationId, CentreName, NodeId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::Day;
use crate::schedule::session::withdrawn::WindowFacts;
use crate::sso::role::Role;
use crate::topology::cluster::KeyPin;
use crate::topology::promotion::Loss;
use crate::topology::witness::{Change, Claim, Record, Settings, SignedRecord, WitnessKey};

/// The structured data of one audit record, which [`Row::read_facts`](super::Row::read_facts) returns.
///
/// It is written from rules version 5 on. [`Facts::before_v8`] shows what version 8 added. A record
/// keeps its released variant, because scripts read that key, so some variants gained fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Facts {
    /// A switchover completed.
    Switchover {
        /// The new primary centre.
        primary: String,
    },
    /// A promotion started a new main line.
    Promotion {
        /// The new primary centre.
        primary: String,
        /// The loss of writes that the operators accepted.
        loss: Loss,
        /// The effect on users; `None` if the promotion ended no tokens and blocked no one-time
        /// passwords.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disruption: Option<Disruption>,
        /// The witness's grant, and any standing order.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claim: Option<Box<Claim>>,
    },
    /// An old primary was reinstated. The operators signed the list of its audit records that the
    /// promotion lost.
    Reinstatement {
        /// The old main line's epoch.
        epoch: u64,
        /// The number of audit records that the promotion lost.
        records: u64,
        /// The hash of the old primary's last audit record.
        head: Digest,
        /// Whether the list of lost records is known to be complete, because a majority of the old
        /// primary's nodes were read.
        complete: bool,
        /// Set for an automatic reinstatement. The approvals are then of these settings.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        standing_order: Option<Box<Settings>>,
        /// The change of the centre's nodes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nodes: Option<Box<NodeChange>>,
    },
    /// A witnessed promotion turned out to have lost acknowledged writes.
    Loss {
        /// The old main line's epoch.
        epoch: u64,
    },
    /// A change request was made or decided.
    ChangeRequest {
        /// The request's id.
        id: String,
        /// The kind of the requested change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        change: Option<Kind>,
        /// The role, if the record names the one that is to be granted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        role: Option<Role>,
    },
    /// This role was granted or removed.
    Role(Role),
    /// The account's new leaving date, or the one that caused its suspension.
    LeavingDate(Option<Box<LeavingDate>>),
    /// An unused account was warned, or was suspended after that warning.
    Unused {
        /// The latest of its creation, its last resume and its last login.
        since: UnixMs,
        /// The time of the warning.
        warned_at: UnixMs,
        /// The last day on which a login would prevent the suspension.
        last_day: Day,
    },
    /// This authenticator was added, renamed or removed, or this passkey was used for a login.
    Authenticator {
        /// Its id within the account.
        id: AuthenticatorId,
        /// Its kind.
        kind: ChannelKind,
        /// As in `Refusal`, if the login was refused.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refusal: Option<String>,
    },
    /// A caller was registered.
    Registration {
        /// The caller, such as `operator/alice`.
        holder: String,
        /// The fingerprint of the caller's key. `None` only if these facts were parsed from an
        /// older record whose text omits the key.
        key: Option<KeyPin>,
    },
    /// The log entry ended all tokens, paused the line, or briefly blocked one-time passwords.
    Disruption(DisruptionFacts),
    /// Operators made this change to the witness.
    WitnessChange(Change),
    /// The entry used or stored this record of the witness.
    WitnessRecord(WitnessRecordFacts),
    /// A restored cluster starts with this witness. Release 0.4.0's verifier would report a
    /// `WitnessChange` in that record as forged; it reports this kind as newer.
    RestoredWitness {
        /// The witness.
        settings: Settings,
        /// The restore's effect on people.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disruption: Option<Disruption>,
    },
    /// The record approves, opens, ends or answers for a session, and disrupted nobody.
    Session(SessionStep),
    /// An operator repeated must-repeat items.
    Repeats {
        /// Their session, promotion or restore.
        history: SessionId,
        /// Their numbers.
        items: Vec<u64>,
    },
    /// The main line took in the removals that were found in dropped records.
    DroppedRecords {
        /// The session, promotion or restore that dropped them.
        history: SessionId,
        /// Whether some of its records are still unread.
        has_gap: bool,
    },
    /// A drill's result was reported.
    Drill {
        /// Its session. A failover and return has none.
        session: Option<SessionId>,
        /// Whether it passed.
        passed: bool,
    },
    /// A restore drill's result was recorded.
    RestoreDrill {
        /// When the drill ended. The record is later if the cluster was down then.
        ended: UnixMs,
        /// Whether it passed.
        passed: bool,
    },
    /// A switchover began.
    SwitchoverStart {
        /// The centre that is to become the primary.
        to: CentreName,
    },
    /// A centre's nodes changed, other than by a reinstatement.
    NodeChange(NodeChange),
    /// Replication degraded because operators overrode the witness.
    // Without braces, its JSON would be a string, where every other variant has an object.
    WitnessOverride {},
    /// A degraded period ended, in a cluster without a witness.
    ProtectionRecovery {
        /// Its length in whole seconds.
        degraded_s: u64,
    },
    /// An operator withdrew an approval. No earlier rules version has such a record.
    ApprovalWithdrawal {
        /// The digest of the arguments that the operator had signed.
        act: Digest,
    },
    /// The rules version was raised.
    RulesRaise {
        /// The new version.
        to: u32,
    },
    /// A key was retired. A repeat of that names the key in `removed` instead.
    KeyRetirement {
        /// The key's id.
        id: u32,
    },
    /// A caller was retired.
    CallerRetirement {
        /// The caller, such as `operator/alice`.
        holder: String,
    },
    /// A participant enrolled for a session, or withdrew from it.
    Enrolment {
        /// The session.
        session: SessionId,
        /// Whether it enrolled.
        is_enrolled: bool,
    },
    /// An account's 2FA credentials were revoked.
    Revocation {
        /// Whether that repeated a dropped removal.
        is_repeat: bool,
    },
    /// A removal by one person was reviewed, or left the list without a review.
    Review {
        /// The removal's kind.
        change: Kind,
    },
    /// A notice was sent, or given up.
    Notice {
        /// Its stable name, such as `password-changed`.
        subject: String,
    },
    /// A code or token of a client was issued, refused or revoked, or its confirmation was turned on.
    Client {
        /// The client.
        id: ApplicationId,
    },
    /// An attempt failed for another reason than a wrong credential.
    Refusal {
        /// The name of the rejection or the lock.
        code: String,
    },
    /// A node refused logins outside a session. Only its read log has these records.
    RefusedAttempts {
        /// Their number.
        count: u64,
    },
    /// The old window of a changed session at the secondary.
    Withdrawal(WindowFacts),
    /// An outage has ended.
    Outage(Box<Outage>),
    /// This key of a machine was added or removed, or expires soon.
    MachineKey {
        /// The SHA-256 of the public key.
        id: Digest,
    },
}

/// The session that a record is about. The main line writes most such records while no session is
/// open, so their own `session` field is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionStep {
    /// The session. An answer to a must-repeat item may name a promotion or a restore instead.
    pub id: SessionId,
    /// Whether the primary resumed without fencing the secondary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_split_brain: bool,
    /// For an adoption, the period so far in which both centres were open for logins, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub both_served: Option<(UnixMs, UnixMs)>,
}

/// The nodes that joined and left a centre. A node that only moved is in neither list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeChange {
    /// The centre.
    pub centre: CentreName,
    /// The new members.
    pub added: Vec<NodeId>,
    /// The former members.
    pub removed: Vec<NodeId>,
    /// The change for people, with the addresses and without the reason. Written from rules version 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A [`Disruption`], in its released encoding, and the session step that caused it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Disruption")]
pub struct DisruptionFacts {
    since: UnixMs,
    tokens_ended: u64,
    codes_paused_until: Option<UnixMs>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) session: Option<SessionStep>,
}

impl From<Disruption> for DisruptionFacts {
    fn from(disruption: Disruption) -> Self {
        Self {
            since: disruption.since,
            tokens_ended: disruption.tokens_ended,
            codes_paused_until: disruption.codes_paused_until,
            session: None,
        }
    }
}

/// A [`SignedRecord`], in its released encoding, and the length of the degraded period that it ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "SignedRecord")]
pub struct WitnessRecordFacts {
    witness: WitnessKey,
    record: Record,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) degraded_s: Option<u64>,
}

impl WitnessRecordFacts {
    /// Returns the witness's record.
    #[must_use]
    pub fn signed(&self) -> SignedRecord {
        SignedRecord {
            witness: self.witness,
            record: self.record.clone(),
            signature: self.signature.clone(),
        }
    }
}

impl From<SignedRecord> for WitnessRecordFacts {
    fn from(signed: SignedRecord) -> Self {
        Self {
            witness: signed.witness,
            record: signed.record,
            signature: signed.signature,
            degraded_s: None,
        }
    }
}

impl Facts {
    /// The facts of an ordinary step of this session.
    pub(crate) fn for_session(id: &SessionId) -> Self {
        Self::Session(SessionStep {
            id: id.clone(),
            accepts_split_brain: false,
            both_served: None,
        })
    }

    /// Returns the part that rules versions 5 to 7 write, and that their verifiers can decode.
    #[must_use]
    pub fn before_v8(mut self) -> Option<Self> {
        match &mut self {
            Self::Switchover { .. }
            | Self::Promotion { .. }
            | Self::Loss { .. }
            | Self::Role(_)
            | Self::LeavingDate(_)
            | Self::Registration { .. }
            | Self::WitnessChange(_)
            | Self::ApprovalWithdrawal { .. }
            | Self::RestoredWitness { .. } => {}
            Self::Reinstatement { nodes, .. } => *nodes = None,
            Self::ChangeRequest { change, role, .. } => (*change, *role) = (None, None),
            Self::Authenticator { refusal, .. } => *refusal = None,
            Self::Disruption(entry) => entry.session = None,
            Self::WitnessRecord(used) => used.degraded_s = None,
            Self::Session(_)
            | Self::Repeats { .. }
            | Self::DroppedRecords { .. }
            | Self::Drill { .. }
            | Self::RestoreDrill { .. }
            | Self::SwitchoverStart { .. }
            | Self::NodeChange(_)
            | Self::WitnessOverride {}
            | Self::ProtectionRecovery { .. }
            | Self::RulesRaise { .. }
            | Self::KeyRetirement { .. }
            | Self::CallerRetirement { .. }
            | Self::Enrolment { .. }
            | Self::Revocation { .. }
            | Self::Review { .. }
            | Self::Notice { .. }
            | Self::Client { .. }
            | Self::Refusal { .. }
            | Self::RefusedAttempts { .. }
            | Self::Outage(_)
            | Self::Unused { .. }
            | Self::MachineKey { .. }
            | Self::Withdrawal(_) => return None,
        }
        Some(self)
    }
}

#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "each method names the few variants that have its value"
)]
impl Facts {
    pub(super) fn disruption(&self) -> Option<Disruption> {
        match self {
            Self::Disruption(entry) => Some(Disruption {
                since: entry.since,
                tokens_ended: entry.tokens_ended,
                codes_paused_until: entry.codes_paused_until,
            }),
            Self::Promotion { disruption, .. } | Self::RestoredWitness { disruption, .. } => {
                *disruption
            }
            _ => None,
        }
    }

    /// Returns the session step that the record is.
    #[must_use]
    pub fn into_session_step(self) -> Option<SessionStep> {
        match self {
            Self::Session(step) => Some(step),
            Self::Disruption(entry) => entry.session,
            _ => None,
        }
    }

    /// Returns the session that the record approves, opens, ends or reports on.
    #[must_use]
    pub fn into_session(self) -> Option<SessionId> {
        match self {
            Self::Repeats { history, .. } => Some(history),
            Self::Drill { session, .. } => session,
            other => Some(other.into_session_step()?.id),
        }
    }

    /// Returns the change of a centre's nodes, also for a reinstatement.
    #[must_use]
    pub fn into_node_change(self) -> Option<NodeChange> {
        match self {
            Self::NodeChange(change) => Some(change),
            Self::Reinstatement { nodes, .. } => nodes.map(|change| *change),
            _ => None,
        }
    }

    /// Returns the code of a refusal that no wrong credential caused.
    #[must_use]
    pub fn into_refusal(self) -> Option<String> {
        match self {
            Self::Refusal { code } => Some(code),
            Self::Authenticator { refusal, .. } => refusal,
            _ => None,
        }
    }

    /// Returns the length of the degraded period that the record ends, in whole seconds.
    #[must_use]
    pub fn degraded_seconds(&self) -> Option<u64> {
        match self {
            Self::ProtectionRecovery { degraded_s } => Some(*degraded_s),
            Self::WitnessRecord(used) => used.degraded_s,
            _ => None,
        }
    }
}
