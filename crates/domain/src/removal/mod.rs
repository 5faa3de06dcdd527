//! Keeps removed access removed when history is dropped (I13, docs/rules/removed-access.md).
//!
//! 1. `declare` writes into each audit record exactly what its command removed.
//! 2. A rollover, a promotion or a restore drops records. `collect` turns them into must-repeat
//!    items, which `item` defines. `early` does so for a branch that is still open.
//! 3. `ledger` stores the items, and `bind` finds what the main line still has of each. The ledger
//!    adds what a thief may have gained meanwhile.
//! 4. `hold` blocks that access, without changing any account. `mirror` extends it to an open branch.
//! 5. `answer` repeats or waives the items.
//! 6. `lasting` remembers a person's removals, for the credentials that arrive later.
//! 7. `lost` keeps a supplied trail's other changes, which explain failed logins.

mod answer;
mod application_rule;
mod bind;
pub(crate) mod branch;
mod collect;
pub(crate) mod declare;
pub mod early;
pub mod hold;
mod item;
pub mod key;
pub mod lasting;
pub mod ledger;
pub mod legacy;
pub mod lost;
pub mod mirror;
pub mod node;
mod policy_rule;
mod repeat;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use answer::apply;
pub use answer::{BATCH_MAX, Command, Selection, Waiver, repeat_refusal, waiver_takes_two};
pub use application_rule::ApplicationRule;
pub(crate) use bind::{named, stricter};
pub use collect::{ItemCollector, item_of, record_commands};
pub use item::{AccessTarget, Hold, MustRepeat, Reply};
pub(crate) use ledger::exposure::covered;
pub use policy_rule::{PolicyLimit, PolicyRule};
pub(crate) use repeat::{reject_waiting, remove_from};

use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{ChannelKind, Method};
use crate::auth::migration::{GoLive, Switch};
use crate::auth::portal::Portal;
use crate::auth::revocation::List;
use crate::directory::account::leaving::LeavingDate;
use crate::primitives::digest::Digest;
use crate::primitives::id::CardNumber;
use crate::primitives::time::UnixMs;
use crate::sso::role::Role;
use crate::topology::cluster::KeyPin;

/// Maximum number of newly revoked certificates that one audit record names.
pub const SERIALS_MAX: usize = 2_000;

/// The access that an audit record's command removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedAccess {
    /// Who lost it.
    pub of: AccessTarget,
    /// The credentials and rights. Empty if a record of this kind can remove access, but did not.
    pub removals: Vec<Removal>,
    /// When it was removed, if this record only lists an earlier removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<UnixMs>,
}

/// The start of the detail in each audit record of a repeat.
pub(crate) const REPEATED: &str = "repeated after the";

/// One credential or right that was removed. It never holds a secret or an address.
///
/// An optional field identifies the credential. It is `None` if the record does not name one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    /// The account or participant was suspended.
    Suspension,
    /// The account or participant was deleted.
    Deletion,
    /// Every login of the account after this date.
    Leaving(Box<LeavingDate>),
    /// The password, authenticators and recovery codes of the initiation at this time.
    TwoFactor(Option<UnixMs>),
    /// The method's password that was set at this time.
    Password(Method, Option<UnixMs>),
    /// One authenticator.
    Authenticator(AuthenticatorId, ChannelKind),
    /// Logins with this passkey and no password.
    PasskeyAlone(AuthenticatorId),
    /// Every authenticator but these.
    AuthenticatorsExcept(Vec<AuthenticatorId>),
    /// The recovery codes that were created at this time.
    RecoveryCodes(UnixMs),
    /// The smartcard.
    Card(Option<CardNumber>),
    /// The e-mail address that was registered at this time.
    Address(Option<UnixMs>),
    /// The change requests by or about the account that were waiting at this time.
    WaitingRequests(UnixMs),
    /// An account's role. For an application, the role is no longer declared, so everybody lost it.
    Role(Role),
    /// A login method of an account, a participant or the service, while this switch is off.
    Method(Method, Switch),
    /// Everybody's smartcard logins, from this approved go-live on.
    GoLive(GoLive),
    /// The certificates that a newer revocation list added.
    Certificates {
        /// The list, with only those serial numbers.
        list: Box<List>,
        /// Whether there were over `SERIALS_MAX`, so that `list` names none.
        is_truncated: bool,
    },
    /// The caller's registration with this key.
    Caller(Option<KeyPin>),
    /// The caller's registration with any key but this one.
    CallerExcept(KeyPin),
    /// A portal that the front end served.
    Portal(Portal),
    /// The client was retired. The digest identifies its secret.
    Client(Option<Digest>),
    /// The client's secret, identified by a digest of its hash.
    ClientSecret(Option<Digest>),
    /// A client's replaced secret, during its overlap.
    SecretOverlap(Digest),
    /// A script's grant.
    Grant,
    /// The policy was tightened.
    Policy(PolicyRule),
    /// An application's settings were tightened.
    Application(ApplicationRule),
    /// A record of this kind that cannot be repeated: it is from before rules version 6, or it is
    /// unsigned and the change takes two operators.
    Unknown(crate::audit::Kind),
    /// The membership of the node in this slot.
    Node(crate::NodeId),
    /// The key of the key file with this id, and the signing keys that belong to it.
    Key(u32),
    /// The machine's key with this id, or else all that it had at the time.
    MachineKey(Option<Digest>),
}

impl fmt::Display for Removal {
    /// Writes a noun phrase for the access that was removed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Suspension | Self::Deletion => "every login",
            Self::Leaving(date) => return write!(f, "every login after {}", date.day),
            Self::TwoFactor(_) => "the password and all authenticators",
            Self::Password(Method::Otp, _) => "the password, and with it all 2FA logins",
            Self::Password(Method::Smartcard, _) => "the card's password",
            Self::Authenticator(id, _) => return write!(f, "authenticator {id}"),
            Self::PasskeyAlone(id) => return write!(f, "passkey {id} without the password"),
            Self::AuthenticatorsExcept(_) => "the earlier authenticators",
            Self::RecoveryCodes(_) => "the recovery codes",
            Self::Card(_) => "the card",
            Self::Address(_) => "codes mailed to the old address",
            Self::WaitingRequests(_) => "the waiting requests",
            Self::Role(role) => return write!(f, "the role {role}"),
            Self::Method(Method::Otp, _) => "2FA logins",
            Self::Method(Method::Smartcard, _) => "smartcard logins",
            Self::GoLive(go_live) => return write!(f, "smartcard logins from {}", go_live.date),
            Self::Certificates { list, is_truncated } => {
                let (number, title) = (list.number_text(), list.title());
                return match is_truncated {
                    true => write!(f, "all cards of {title}, until its list {number} is set"),
                    false => write!(f, "the cards revoked by list {number} of {title}"),
                };
            }
            Self::Caller(_) | Self::CallerExcept(_) => "every call with its key",
            Self::Portal(portal) => return write!(f, "its logins for the {}", portal.class()),
            Self::Client(_) => "the client",
            Self::ClientSecret(_) => "the client's old secret",
            Self::SecretOverlap(_) => "the overlap of the client's replaced secret",
            Self::Grant => "the grant",
            Self::MachineKey(Some(id)) => return write!(f, "the machine's key {}", id.short()),
            Self::MachineKey(None) => "all of the machine's keys",
            Self::Policy(rule) => return rule.fmt(f),
            Self::Application(rule) => return rule.fmt(f),
            Self::Key(id) => return write!(f, "key {id}"),
            Self::Node(slot) => return write!(f, "node {slot}"),
            Self::Unknown(kind) => return write!(f, "whatever {kind} removed"),
        })
    }
}

impl Removal {
    /// The certificates on `list` that `former` lacks.
    fn certificates(list: &List, former: Option<&List>) -> Self {
        let mut list = list.clone();
        let known = former.map_or(&[][..], |former| &former.serials);
        list.serials.retain(|one| known.binary_search(one).is_err());
        list.holds.clear();
        if let Some(delta) = &mut list.delta {
            delta.removed.clear();
        }
        Self::Certificates {
            list: Box::new(list),
            is_truncated: false,
        }
    }

    /// Limits the size to what an audit record can hold.
    fn for_audit(mut self) -> Self {
        if let Self::Certificates { list, is_truncated } = &mut self
            && list.serials.len() > SERIALS_MAX
        {
            list.serials = Vec::new();
            *is_truncated = true;
        }
        self
    }

    /// Whether a hold applies this removal to the settings themselves, and a waiver reverts it.
    fn is_rule(&self) -> bool {
        matches!(self, Self::Policy(_) | Self::Application(_))
    }
}

/// Returns the elements of `before` that `after` lacks.
fn dropped<'a, T: PartialEq + Clone>(before: &'a [T], after: &'a [T]) -> impl Iterator<Item = T> {
    before.iter().filter(|one| !after.contains(one)).cloned()
}
