//! Authentication factors. Their secrets are encrypted with a key that is kept outside the
//! replicated state (S22).

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::auth::attempts::CONSECUTIVE_FAILURES_MAX;
use crate::auth::authenticator::passkey::Passkey;
use crate::auth::authenticator::{AuthenticatorId, Inventory};
use crate::auth::revocation::Certificate;
use crate::primitives::id::CardNumber;
use crate::primitives::time::UnixMs;

/// A secret encrypted with AES-256-GCM under a key from the key file. This crate never decrypts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Sealed")]
pub struct Ciphertext {
    /// The id of the encryption key.
    pub key: u32,
    /// The AES-GCM nonce.
    #[serde(with = "serde_bytes")]
    pub nonce: [u8; 12],
    /// The ciphertext with its tag.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

impl fmt::Debug for Ciphertext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Ciphertext(key {}, {} bytes)",
            self.key,
            self.bytes.len()
        )
    }
}

/// A way to log in (R3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Method {
    /// Smartcard and the card's password.
    Smartcard,
    /// Password and one-time password. Passkeys belong to this method too.
    Otp,
}

/// How a person proved themselves, in a login or a step-up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Factor {
    /// A one-time password.
    #[default]
    Code,
    /// A smartcard.
    Card,
    /// A passkey as the second factor.
    Passkey,
    /// A passkey that verified the user, in place of the password too.
    PasskeyAlone,
}

impl Factor {
    /// Returns the login method that the factor belongs to.
    #[must_use]
    pub fn method(self) -> Method {
        match self {
            Self::Card => Method::Smartcard,
            Self::Code | Self::Passkey | Self::PasskeyAlone => Method::Otp,
        }
    }

    /// Whether the proof is bound to the site, so that a false site cannot pass it on.
    #[must_use]
    pub fn resists_phishing(self) -> bool {
        self != Self::Code
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// One of an account's passwords. Each login method has its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    /// The encrypted password hash.
    pub verifier: Ciphertext,
    /// The version rises with each change, so that `apply` can reject a check that was made against
    /// an older password.
    pub version: u64,
    /// When the password was set.
    pub set_at: UnixMs,
}

/// The identity and certificate chain of a card that signed a nonce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CardProof {
    /// The card's number.
    pub number: CardNumber,
    /// The card's certificate and the intermediate certificates. `apply` checks them against the
    /// line's revocation lists, which may have changed since the server's check (S36).
    pub chain: Vec<Certificate>,
}

impl CardProof {
    /// Creates a `CardProof` with this card number and no certificate chain.
    #[must_use]
    pub fn bare(number: CardNumber) -> Self {
        Self {
            number,
            chain: Vec::new(),
        }
    }
}

/// The result of the server's check of a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The password matches.
    Right {
        /// The version of the password that it was checked against.
        version: u64,
    },
    /// The password does not match, or there is no stored password.
    Wrong,
}

impl Verdict {
    /// Whether the check succeeded against this version of the password.
    #[must_use]
    pub fn matches(self, password: &Password) -> bool {
        self == Self::Right {
            version: password.version,
        }
    }
}

/// An account's registered smartcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Card {
    /// The identity in the card's certificate.
    pub number: CardNumber,
    /// The card's password.
    pub password: Password,
}

/// The factor that must be set again after a reset. Until then, the remaining factor proves who the
/// person is (S26).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reset {
    /// The password was reset. The channel remains.
    Password,
    /// The channel was reset. The password remains.
    Channel,
}

/// An account's 2FA credentials: the password and OTP channel set at initiation (R30).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Otp {
    /// The password for OTP logins.
    pub password: Password,
    /// The first authenticator. Use `authenticators` to see all.
    pub channel: Channel,
    /// Consecutive wrong one-time passwords entered after a correct password (S12, S13).
    pub failures: u32,
    /// When 2FA was set up.
    pub initiated_at: UnixMs,
    /// When the password or channel last changed.
    pub changed_at: UnixMs,
    /// The factor that must be set again before OTP logins work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset: Option<Reset>,
    /// TOTP time steps that are still in the future, but whose codes may have been used while the
    /// clock was wrongly ahead. They are never accepted again (S5).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spent_steps: Option<RangeInclusive<u64>>,
    /// The other authenticators, all labels, and the recovery codes.
    #[serde(default, skip_serializing_if = "Inventory::is_empty")]
    pub inventory: Inventory,
}

impl Otp {
    /// Whether one-time passwords are refused until an authenticator is set up again (S12).
    #[must_use]
    pub fn locked(&self) -> bool {
        self.failures >= CONSECUTIVE_FAILURES_MAX || !self.has_authenticator()
    }
}

/// A second factor: a source of one-time passwords, or a passkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Channel {
    /// An authenticator app (S40: the default).
    Authenticator {
        /// The encrypted TOTP seed.
        seed: Ciphertext,
        /// The highest TOTP step accepted so far. Only later steps are accepted (S5).
        last_step: u64,
    },
    /// Codes by e-mail to the registered address.
    Email,
    /// A passkey. It needs rules version 5.
    Passkey(Box<Passkey>),
}

/// The type of an OTP channel, without its secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChannelKind {
    /// An authenticator app.
    Authenticator,
    /// Codes by e-mail.
    Email,
    /// A passkey.
    Passkey,
}

impl Channel {
    /// Returns the channel's type.
    #[must_use]
    pub fn kind(&self) -> ChannelKind {
        match self {
            Self::Authenticator { .. } => ChannelKind::Authenticator,
            Self::Email => ChannelKind::Email,
            Self::Passkey(_) => ChannelKind::Passkey,
        }
    }

    /// Returns the passkey, if the channel is one.
    #[must_use]
    pub fn passkey(&self) -> Option<&Passkey> {
        match self {
            Self::Passkey(passkey) => Some(passkey),
            Self::Authenticator { .. } | Self::Email => None,
        }
    }
}

/// A channel that is being set up, with the secret that verifies its first code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewChannel {
    /// An authenticator app.
    Authenticator {
        /// The encrypted TOTP seed.
        seed: Ciphertext,
    },
    /// Codes by e-mail.
    Email {
        /// The encrypted code that was sent.
        code: Ciphertext,
    },
    /// A passkey. Its challenge derives from the id of the operation.
    Passkey,
}

impl NewChannel {
    /// Returns the channel's type.
    #[must_use]
    pub fn kind(&self) -> ChannelKind {
        match self {
            Self::Authenticator { .. } => ChannelKind::Authenticator,
            Self::Email { .. } => ChannelKind::Email,
            Self::Passkey => ChannelKind::Passkey,
        }
    }

    /// Returns the channel, ready for use, if the person entered a valid code from it.
    ///
    /// That code's TOTP step counts as used, so the same code cannot also serve for the first login
    /// (S9).
    #[must_use]
    pub fn confirmed(&self, proof: CodeProof, steps: TotpWindow) -> Option<Channel> {
        match (self, proof) {
            (Self::Authenticator { seed }, CodeProof::Step(Some(step))) if steps.admit(step, 0) => {
                Some(Channel::Authenticator {
                    seed: seed.clone(),
                    last_step: step,
                })
            }
            (Self::Email { .. }, CodeProof::Mailed { matched: true }) => Some(Channel::Email),
            (Self::Authenticator { .. } | Self::Email { .. } | Self::Passkey, _) => None,
        }
    }
}

/// The range of TOTP steps that can be accepted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TotpWindow {
    /// Steps at or below this one are rejected, because their codes may have been used on another
    /// line.
    pub floor: u64,
    /// The earliest accepted step. It allows for a code that is one step old, and for replication
    /// delay.
    pub first: u64,
    /// The latest accepted step (S8).
    pub last: u64,
}

impl TotpWindow {
    /// Whether `step` is in range and later than `last_step`, the last one accepted (S5).
    #[must_use]
    pub fn admit(self, step: u64, last_step: u64) -> bool {
        step > self.floor && step > last_step && (self.first..=self.last).contains(&step)
    }
}

/// The result of the server's check of a one-time password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CodeProof {
    /// The TOTP step that the code matched in the account's first or new authenticator, if any.
    Step(Option<u64>),
    /// The result for an e-mailed code.
    Mailed {
        /// Whether the entered code equals the mailed code.
        matched: bool,
    },
    /// The code matched in one of several authenticators. It needs rules version 5.
    AppStep {
        /// The app.
        app: AuthenticatorId,
        /// The TOTP step.
        step: u64,
    },
}

impl CodeProof {
    /// Returns the TOTP step that the code matched, if any.
    #[must_use]
    pub fn step(self) -> Option<u64> {
        match self {
            Self::Step(step) => step,
            Self::AppStep { step, .. } => Some(step),
            Self::Mailed { .. } => None,
        }
    }
}
