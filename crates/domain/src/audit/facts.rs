//! Structured data in an audit record, so that verification tools need not parse its English text.

use serde::{Deserialize, Serialize};

use super::Disruption;
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::ChannelKind;
use crate::directory::account::leaving::LeavingDate;
use crate::primitives::digest::Digest;
use crate::sso::role::Role;
use crate::topology::cluster::KeyPin;
use crate::topology::promotion::Loss;
use crate::topology::witness::{Change, Claim, Settings, SignedRecord};

/// The structured data of one audit record. It is written from rules version 5 on (see
/// `apply::rules`).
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
    },
    /// This role was granted or removed.
    Role(Role),
    /// The account's new leaving date, or the one that caused its suspension.
    LeavingDate(Option<Box<LeavingDate>>),
    /// This authenticator was added, renamed or removed, or this passkey was used for a login.
    Authenticator {
        /// Its id within the account.
        id: AuthenticatorId,
        /// Its kind.
        kind: ChannelKind,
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
    Disruption(Disruption),
    /// Operators made this change to the witness.
    WitnessChange(Change),
    /// The entry used or stored this record of the witness.
    WitnessRecord(SignedRecord),
    /// A restored cluster starts with this witness. Release 0.4.0's verifier would report a
    /// `WitnessChange` in that record as forged; it reports this kind as newer.
    RestoredWitness {
        /// The witness.
        settings: Settings,
        /// The restore's effect on people.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disruption: Option<Disruption>,
    },
}

impl Facts {
    pub(super) fn disruption(&self) -> Option<Disruption> {
        match self {
            Self::Disruption(disruption) => Some(*disruption),
            Self::Promotion { disruption, .. } | Self::RestoredWitness { disruption, .. } => {
                *disruption
            }
            Self::Switchover { .. }
            | Self::Reinstatement { .. }
            | Self::Loss { .. }
            | Self::ChangeRequest { .. }
            | Self::Role(_)
            | Self::LeavingDate(_)
            | Self::WitnessChange(_)
            | Self::WitnessRecord(_)
            | Self::Authenticator { .. }
            | Self::Registration { .. } => None,
        }
    }
}
