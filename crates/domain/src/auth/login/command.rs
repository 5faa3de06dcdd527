//! The commands that make up a login.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{Login, PasskeyLogin, Subject};
use crate::access::canary;
use crate::access::registration::CallerId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{self, Context, Effect};
use crate::audit::{Event, Kind};
use crate::auth::attempts::{Attempts, FORGOTTEN_AFTER_MS};
use crate::auth::authenticator::passkey::Assertion;
use crate::auth::card::CardRejection;
use crate::auth::factor::{CardProof, Channel, ChannelKind, CodeProof, Method, Sealed, Verdict};
use crate::auth::portal::{LandingOption, Portal};
use crate::auth::token::TokenId;
use crate::directory::account::{Account, Class};
use crate::directory::participant;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, FrontEndId, LoginId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::removal::Removal;
use crate::removal::hold::{self, Credential};
use crate::schedule::session::AccessTarget;
use crate::state::State;

/// The steps of a login, and related commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Starts a login, whether or not the password is right.
    Begin {
        /// The login's id.
        login: LoginId,
        /// The claimed user id.
        subject: Subject,
        /// The option that the person chose on the login page.
        option: LandingOption,
        /// The person's IP address.
        address: Option<IpAddr>,
        /// The result of checking the password for the option's login method.
        verdict: Verdict,
        /// The encrypted code to send if the password is right and the channel is e-mail.
        code: Option<Sealed>,
        /// The challenge for a card to sign.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Sends another code.
    Resend {
        /// The login's id.
        login: LoginId,
        /// The new encrypted code, if one is to be sent.
        code: Option<Sealed>,
    },
    /// Checks the second factor and issues the token.
    Verify {
        /// The login's id.
        login: LoginId,
        /// The result of the server's check of the second factor.
        proof: Proof,
        /// The value of `Login::codes` when the server checked the code. If another code was
        /// requested after that, an e-mailed code no longer counts as right.
        codes: u8,
        /// The hash of the token to issue.
        token: TokenId,
    },
    /// Records how many attempts a node rejected without checking them, over about one minute.
    /// Throttled attempts get no individual records (accounts.md, "Audit").
    Unheard {
        /// The number of attempts per IP address, as reported by the front end.
        counts: Vec<(Option<IpAddr>, u32)>,
    },
    /// Rehashes a verified password with the current cost parameters (S21).
    Rehash {
        /// The account that owns the password.
        account: AccountId,
        /// The login method that uses the password.
        method: Method,
        /// The result of checking the entered password.
        verdict: Verdict,
        /// The new hash of the same password, encrypted.
        verifier: Sealed,
    },
    /// Logs in with a passkey alone. It needs rules version 5.
    Passkey(Box<PasskeyLogin>),
}

/// The result of the server's check of the second factor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// A one-time password.
    Code(CodeProof),
    /// A card that signed this login's nonce; `None` if its chain or signature was invalid.
    Card(Option<CardProof>),
    /// A card that the server rejected, with the reason for the audit trail. It needs rules version
    /// 2 (see `apply::rules`).
    RejectedCard(CardRejection),
    /// A passkey that signed this login's challenge; `None` if it is not the account's, or its
    /// signature was invalid. It needs rules version 5.
    Passkey(Option<Assertion>),
    /// The caller sent no second factor of the kind that the login method needs.
    None,
}

impl Command {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Begin { .. } => Kind::LoginBegun,
            Self::Resend { .. } => Kind::CodeResent,
            Self::Verify { .. } | Self::Passkey(_) => Kind::LoginVerified,
            Self::Unheard { .. } => Kind::AttemptsUnheard,
            Self::Rehash { .. } => Kind::PasswordRehashed,
        }
    }
}
