//! The commands that make up a login.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{PasskeyLogin, Subject};
use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::audit::Kind;
use crate::audit::help_desk::{LookUp, Report};
use crate::auth::authenticator::passkey::Assertion;
use crate::auth::card::CardRejection;
use crate::auth::factor::{CardProof, Ciphertext, CodeProof, Method, Verdict};
use crate::auth::portal::LandingOption;
use crate::auth::token::TokenId;
use crate::primitives::id::{AccountId, LoginId};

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
        code: Option<Ciphertext>,
        /// The challenge for a card to sign.
        #[serde(with = "serde_bytes")]
        nonce: [u8; 16],
    },
    /// Sends another code.
    Resend {
        /// The login's id.
        login: LoginId,
        /// The new encrypted code, if one is to be sent.
        code: Option<Ciphertext>,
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
        /// The person's browser and operating system. It needs rules version 6.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        browser: Option<String>,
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
        verifier: Ciphertext,
    },
    /// Logs in with a passkey alone. It needs rules version 5.
    Passkey(Box<PasskeyLogin>),
    /// Records a mail's fate or a rejected card. It needs rules version 6.
    Report(Report),
    /// Counts and records a help desk's look-up. It needs rules version 6.
    LookUp(LookUp),
}

/// The result of the server's check of the second factor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// A one-time password.
    Code(CodeProof),
    /// An app's code that is too old. It counts as a wrong code, and needs rules version 6.
    ExpiredCode {
        /// The TOTP step that it matched.
        step: u64,
    },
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
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Begin { code, .. } => {
                declare("BeginLogin", Kind::LoginBegun, Nothing).encrypted(code)
            }
            Self::Resend { code, .. } => {
                declare("ResendCode", Kind::CodeResent, Nothing).encrypted(code)
            }
            Self::Verify { .. } => declare("VerifyFactor", Kind::LoginVerified, Nothing).plain(),
            Self::Unheard { .. } => declare("Unheard", Kind::AttemptsUnheard, Nothing).plain(),
            Self::Rehash { verifier, .. } => {
                declare("Rehash", Kind::PasswordRehashed, Nothing).encrypted([verifier])
            }
            Self::Passkey(_) => declare("LogInWithPasskey", Kind::LoginVerified, Nothing).plain(),
            Self::Report(report) => declare("ReportLogin", report.kind(), Nothing).plain(),
            Self::LookUp(_) => declare("ExplainLogin", Kind::LoginLookedUp, Nothing).plain(),
        }
    }
}
