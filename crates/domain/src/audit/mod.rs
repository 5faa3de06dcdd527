//! Audit records, which form one hash chain per line. The state holds only the chain's length and
//! last hash. Records hold no secrets.

pub mod access;
pub(crate) mod disruption;
mod facts;
pub mod help_desk;
mod kind;
pub mod outage;
pub mod retention;
pub mod sentence;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use disruption::Disruption;
pub use facts::{DisruptionFacts, Facts, NodeChange, SessionStep, WitnessRecordFacts};
pub use kind::Kind;

use crate::access::approval::{self, Approval};
use crate::audit::help_desk::{Attempt, Cause, LoginTag};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::portal::Portal;
use crate::directory::account::Class;
use crate::line::LogId;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{AccountId, ParticipantId, SessionId};
use crate::primitives::text::format_name;
use crate::primitives::time::UnixMs;
use crate::removal::RemovedAccess;
use crate::sso::role::Role;

/// The position and hash of the end of an audit chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The number of records, which is also the next record's sequence number.
    pub sequence: u64,
    /// The hash of the last record.
    pub hash: Digest,
}

impl Default for Head {
    fn default() -> Self {
        Self {
            sequence: 0,
            hash: Digest::ZERO,
        }
    }
}

/// The result of an audited command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The command succeeded.
    Done,
    /// An authentication attempt failed.
    Failed,
    /// The command was rejected. Holds the rejection's code.
    Rejected(String),
}

/// The reason why a change must be repeated or waived if its record is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RepeatReason {
    /// The account was suspended.
    Suspension,
    /// The participant was suspended.
    ParticipantSuspension,
    /// The password for OTP logins and the OTP channel were revoked.
    OtpRevocation,
    /// The card was revoked.
    CardRevocation,
    /// A login method was disabled for the account.
    MethodDisabled,
    /// A lost or compromised password was changed.
    PasswordCompromised,
    /// A lost or compromised OTP channel was replaced.
    ChannelCompromised,
    /// The account was deleted.
    Deletion,
    /// A lost or compromised password was reset.
    PasswordReset,
    /// A lost or compromised OTP channel was reset.
    ChannelReset,
    /// A lost or compromised e-mail address was changed.
    EmailCompromised,
    /// A revocation list was set, which blocks the cards on it.
    RevocationList,
    /// A role was removed. The record's facts name it.
    RoleRemoval,
    /// One authenticator was removed. The record's facts name it.
    AuthenticatorRemoval,
    /// The account was reported stolen.
    Theft,
    /// A leaving date was set, or brought forward.
    LeavingDate,
    /// The card was registered again, which replaced it or its password.
    CardReplacement,
    /// New recovery codes replaced the earlier ones.
    RecoveryCodesVoided,
    /// The participant was deleted.
    ParticipantDeletion,
    /// A caller was retired.
    CallerRetirement,
    /// A caller was registered again, with another key or fewer rights.
    CallerReplacement,
    /// A script's grant was withdrawn.
    GrantWithdrawal,
    /// A client was retired.
    ClientRetirement,
    /// An application's settings were tightened, or its secret was replaced.
    ApplicationRestriction,
    /// The policy was tightened.
    PolicyRestriction,
    /// A record from before rules version 6 does not show whether its change removed access.
    Unclassified,
    /// A node was removed from its centre.
    NodeRemoval,
    /// A key was retired.
    KeyRetirement,
    /// A machine's key was removed. The record's facts name it.
    MachineKeyRemoval,
}

/// An audit event that has not been appended to the hash chain yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) account: Option<AccountId>,
    pub(crate) participant: Option<ParticipantId>,
    pub(crate) class: Option<Class>,
    pub(crate) portal: Option<Portal>,
    pub(crate) method: Option<Method>,
    pub(crate) by: Option<String>,
    pub(crate) repeat: Option<RepeatReason>,
    pub(crate) detail: Option<String>,
    pub(crate) approved: Option<Approved>,
    pub(crate) access: Option<access::AccessRecord>,
    pub(crate) facts: Option<Facts>,
    pub(crate) attempt: Attempt,
    pub(crate) removed: Option<RemovedAccess>,
    pub(crate) reason: Option<String>,
    pub(crate) ordered_by: Vec<String>,
}

impl Event {
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            kind,
            account: None,
            participant: None,
            class: None,
            portal: None,
            method: None,
            by: None,
            repeat: None,
            detail: None,
            approved: None,
            access: None,
            facts: None,
            attempt: Attempt::default(),
            removed: None,
            reason: None,
            ordered_by: Vec::new(),
        }
    }

    pub(crate) fn for_account(kind: Kind, account: &crate::directory::account::Account) -> Self {
        Self {
            account: Some(account.id.clone()),
            participant: Some(account.participant.clone()),
            class: Some(account.class),
            ..Self::new(kind)
        }
    }

    pub(crate) fn at(mut self, portal: Portal, method: Method) -> Self {
        self.portal = Some(portal);
        self.method = Some(method);
        self
    }

    pub(crate) fn by(mut self, by: impl std::fmt::Display) -> Self {
        self.by = Some(format_name(by));
        self
    }

    pub(crate) fn repeat(mut self, repeat: impl Into<Option<RepeatReason>>) -> Self {
        self.repeat = repeat.into();
        self
    }

    /// Attaches the digest of the approved operation.
    pub(crate) fn approved(mut self, act: Digest) -> Self {
        let by = Vec::new();
        self.approved = Some(Approved { act, by });
        self
    }

    /// Attaches the digest of the approved operation, and also the approvals, which have no audit
    /// records of their own.
    pub(crate) fn approved_by(mut self, act: Digest, by: &approval::ApprovalMap) -> Self {
        let by = by.values().cloned().collect();
        self.approved = Some(Approved { act, by });
        self
    }

    pub(crate) fn facts(mut self, facts: Facts) -> Self {
        self.facts = Some(facts);
        self
    }

    /// Marks a failed attempt that no wrong credential caused.
    pub(crate) fn refused(mut self, code: impl Into<String>) -> Self {
        let code = code.into();
        self.detail = Some(format!("refused: {code}"));
        if let Some(Facts::Authenticator { refusal, .. }) = &mut self.facts {
            *refusal = Some(code);
        } else {
            self.facts = Some(Facts::Refusal { code });
        }
        self
    }

    pub(crate) fn cause(mut self, cause: impl Into<Option<Cause>>) -> Self {
        self.attempt.cause = cause.into();
        self
    }

    /// Marks the event as a step of the login whose challenge has this nonce.
    pub(crate) fn in_login(mut self, nonce: &[u8; 16]) -> Self {
        self.attempt.login = Some(LoginTag::from_nonce(nonce));
        self
    }

    pub(crate) fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// Sets the reason for programs. People read it in `detail`.
    pub(crate) fn reason(mut self, reason: impl Into<String>) -> Self {
        self.reason = Some(reason.into()).filter(|reason| !reason.is_empty());
        self
    }

    /// Sets a reason that is the whole detail too.
    pub(crate) fn because(self, reason: impl Into<String>) -> Self {
        let reason = reason.into();
        self.reason(&reason).detail(reason)
    }
}

/// Identifies the approved operation that an audit record reports as executed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approved {
    /// The digest of the operation and its arguments, which each approver signed.
    pub act: Digest,
    /// The approvals submitted with the operation. Any others are in earlier audit records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by: Vec<Approval>,
}

/// An audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The record's position in the chain.
    pub sequence: u64,
    /// The hash of the previous record.
    pub previous: Digest,
    /// The log entry that produced the record.
    pub log: LogId,
    /// The time of the event, by the line's clock.
    pub at: UnixMs,
    /// The session that was open at the time, if any.
    pub session: Option<SessionId>,
    /// The type of event.
    pub kind: Kind,
    /// The command's result.
    pub verdict: Verdict,
    /// The sender of the command, such as a front end, an operator or a node.
    pub actor: String,
    /// The person or operator who acted.
    pub by: String,
    /// The affected account.
    pub account: Option<AccountId>,
    /// The affected participant.
    pub participant: Option<ParticipantId>,
    /// Whether the affected account is a user or a delegated administrator.
    pub class: Option<Class>,
    /// The portal used.
    pub portal: Option<Portal>,
    /// The login method used.
    pub method: Option<Method>,
    /// Set if the change removed access. Before rules version 6, it is set only on a branch.
    pub repeat: Option<RepeatReason>,
    /// Further details, for people. Only [`sentence`] may parse them, in a record without `rules`.
    pub detail: Option<String>,
    /// The operator's signed approval, if the command had one and succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<Box<Approval>>,
    /// The approved operation, if this record describes its execution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved: Option<Box<Approved>>,
    /// The entry's effect on access. Written on the main line from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Box<access::AccessRecord>>,
    /// Structured data for programs, as stored. It is written from rules version 5 on, and in full
    /// from version 8 on, so use [`Row::read_facts`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<Facts>>,
    /// The person's IP address, as a front end reported it. Written from rules version 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The reference and cause of a refusal, and a login's progress. Written from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Box<Attempt>>,
    /// Exactly what the command removed. Written from rules version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<Box<RemovedAccess>>,
    /// The rules version, from 9 on. Such a record has in typed fields all that programs read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<u32>,
    /// The reason, as stored. It is written from rules version 9 on, so use [`Row::read_reason`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The callers in whose name a node wrote the record. It is written from rules version 9 on, so
    /// use [`Row::read_callers`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ordered_by: Vec<String>,
}

/// An audit record from before rules version 9. [`sentence`] parses no other.
#[derive(Clone, Copy)]
pub(crate) struct OlderRow<'a>(&'a Row);

/// An audit record's stored form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRow {
    /// The bytes to store.
    pub bytes: Vec<u8>,
    /// The end of a chain that ends with this record.
    pub head: Head,
}

fn hash_record(encoded: &[u8]) -> Digest {
    Digest::of("tidemark audit", &[encoded])
}

/// A record's place in its chain. Every version stores and hashes that in the same way, so a
/// verifier can follow the chain through records that it cannot decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// The end of the chain before the record.
    pub before: Head,
    /// The end of the chain after it.
    pub after: Head,
}

impl Link {
    /// Reads the link of an encoded record, and skips its other fields.
    #[must_use]
    pub fn from_encoding(encoded: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Position {
            sequence: u64,
            previous: Digest,
        }
        let Position { sequence, previous } = encoding::decode(encoded).ok()?;
        Some(Self {
            before: Head {
                sequence,
                hash: previous,
            },
            after: Head {
                sequence: sequence.checked_add(1)?,
                hash: hash_record(encoded),
            },
        })
    }
}

impl Row {
    /// Returns the record's place in its chain.
    #[must_use]
    pub fn link(&self) -> Link {
        Link {
            before: Head {
                sequence: self.sequence,
                hash: self.previous,
            },
            after: self.head(),
        }
    }

    /// Returns the record's hash, which the next record stores in `previous`.
    #[must_use]
    pub fn hash(&self) -> Digest {
        self.head().hash
    }

    /// Whether the record is a successful change to an account, or another removal of access.
    #[must_use]
    pub fn is_change(&self) -> bool {
        let takes_away = self.repeat.is_some();
        self.verdict == Verdict::Done && (self.kind.changes_account() || takes_away)
    }

    /// Returns the record's facts. What its rules version did not store comes from its sentence.
    #[must_use]
    pub fn read_facts(&self) -> Option<Facts> {
        match (self.facts.as_deref(), self.older()) {
            (stored, None) => stored.cloned(),
            (Some(stored), Some(older)) => Some(sentence::complete(stored.clone(), older)),
            (None, Some(older)) => sentence::facts(older),
        }
    }

    /// Returns the reason that was given for the change or the operation.
    #[must_use]
    pub fn read_reason(&self) -> Option<&str> {
        self.older()
            .map_or(self.reason.as_deref(), sentence::reason)
    }

    /// Returns the reason that was given with an approval of the operation `act`. For an older
    /// record, it starts with a description of the operation.
    #[must_use]
    pub fn read_approval_reason(&self, act: &str) -> Option<&str> {
        let parse = |older| sentence::approval_text(older, act);
        self.older().map_or(self.reason.as_deref(), parse)
    }

    /// Returns the callers that ordered the operation. A node writes the record of a promotion, and
    /// of a session that was opened without the primary, in their name.
    #[must_use]
    pub fn read_callers(&self) -> Vec<String> {
        match self.older().and_then(sentence::callers) {
            Some(callers) => callers,
            None if self.ordered_by.is_empty() => vec![self.by.clone()],
            None => self.ordered_by.clone(),
        }
    }

    /// Describes the change of a `NodesChanged` record, without the operators' reason.
    #[must_use]
    pub fn node_change_text(&self) -> String {
        let stored = || self.read_facts()?.into_node_change()?.description;
        let parsed = self.older().map(sentence::node_change_text);
        parsed.or_else(stored).unwrap_or_default()
    }

    /// Returns the record if it is from before rules version 9, so that its sentence may be parsed.
    pub(crate) fn older(&self) -> Option<OlderRow<'_>> {
        self.rules.is_none().then_some(OlderRow(self))
    }

    /// Returns the session that the record approves, opens, ends or reports on.
    #[must_use]
    pub fn subject_session(&self) -> Option<SessionId> {
        self.read_facts()?.into_session()
    }

    /// Returns how the record's log entry disrupted users, if it did.
    #[must_use]
    pub fn disruption(&self) -> Option<Disruption> {
        self.facts.as_ref()?.disruption()
    }

    /// Returns the outage, if the record is of one.
    #[must_use]
    pub fn outage(&self) -> Option<&outage::Outage> {
        if let Facts::Outage(outage) = self.facts.as_deref()? {
            Some(outage)
        } else {
            None
        }
    }

    /// Returns the role that was granted or removed, if the record is about one.
    #[must_use]
    pub fn role(&self) -> Option<&Role> {
        if let Facts::Role(role) = self.facts.as_deref()? {
            Some(role)
        } else {
            None
        }
    }

    /// Returns the authenticator that the record is about, if any.
    #[must_use]
    pub fn authenticator(&self) -> Option<(AuthenticatorId, ChannelKind)> {
        if let Facts::Authenticator { id, kind, .. } = self.facts.as_deref()? {
            Some((*id, *kind))
        } else {
            None
        }
    }

    /// Returns the length and last hash of a chain that ends with this record.
    #[must_use]
    pub fn head(&self) -> Head {
        encoding::with_encoded(self, |bytes| self.head_from_encoding(bytes))
    }

    /// Encodes and hashes the record.
    #[must_use]
    pub fn encode(&self) -> EncodedRow {
        let bytes = encoding::encode_compact(self);
        EncodedRow {
            head: self.head_from_encoding(&bytes),
            bytes,
        }
    }

    /// Like `head`, but takes the record's encoded bytes, to avoid encoding it again.
    #[must_use]
    pub fn head_from_encoding(&self, encoded: &[u8]) -> Head {
        Head {
            sequence: self.sequence + 1,
            hash: hash_record(encoded),
        }
    }

    /// Whether this record directly follows `head` in the chain.
    #[must_use]
    pub fn follows(&self, head: &Head) -> bool {
        self.sequence == head.sequence && self.previous == head.hash
    }
}
