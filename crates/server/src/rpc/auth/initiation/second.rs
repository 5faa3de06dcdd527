//! Verifies the second credential that an initiation needs besides the mailed code. It is a card's
//! password or signature, the half of the activation code that an administrator hands over, or the
//! current password (S24, S26).

use std::net::IpAddr;

use credential::keys::associated::ActivationHalf;
use credential::secret::Password;
use domain::auth::authenticator::passkey::SecondHalf;
use domain::auth::factor::Method;
use domain::auth::initiation::{Activation, SecondProof};
use domain::auth::portal::Portal;
use domain::directory::account::Account;
use domain::{State, UnixMs};
use proto::auth::v1::begin_initiation_request::Proof;

use super::{card_challenge, half_matches};
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::card::{CardEvidence, CardVerdict};
use crate::edge::factor;
use crate::edge::request::CallHead;

/// The credential that a request offers besides the mailed code. It is parsed, but not yet
/// verified.
pub(super) enum SubmittedProof<'a> {
    /// A password, and the login method that it belongs to.
    Password(Method, Password),
    SecondHalf(&'a str),
    Card(CardEvidence<'a>),
}

impl<'a> SubmittedProof<'a> {
    /// Parses the credential in a request's `proof` field.
    ///
    /// # Errors
    /// `MALFORMED_<FIELD>` for a password that is empty or too long.
    pub(super) fn read(proof: &'a Proof) -> Result<Self, Refusal> {
        let password = |method, text: &str, field| {
            let typed = factor::parse_password(text, Field::Other(field))?;
            Ok(Self::Password(method, typed))
        };
        match proof {
            Proof::CardPassword(text) => password(Method::Smartcard, text, "card_password"),
            Proof::CurrentPassword(text) => password(Method::Otp, text, "current_password"),
            Proof::SecondHalf(text) => Ok(Self::SecondHalf(text)),
            Proof::Card(signed) => Ok(Self::Card(CardEvidence::Signature(signed))),
            Proof::BrowserCardProof(proof) => Ok(Self::Card(CardEvidence::Handshake(proof))),
        }
    }
}

/// A person who has submitted the correct mailed code.
pub(super) struct CodeHolder<'a> {
    pub(super) account: &'a Account,
    /// The id or the name that the person typed, which a card signs.
    pub(super) typed: &'a str,
    pub(super) activation: &'a Activation,
    pub(super) portal: Portal,
    pub(super) address: Option<IpAddr>,
    /// The administrator's half that was entered for a new passkey, beside the current password.
    pub(super) passkey_half: Option<SecondHalf>,
    pub(super) now: UnixMs,
}

impl CodeHolder<'_> {
    /// Verifies the credential that the person submitted besides the mailed code.
    ///
    /// # Errors
    /// `RATE_LIMITED` during a delay after failed passwords, or `HASHING_QUEUE_FULL`.
    pub(super) async fn verify_second_proof(
        &self,
        edge: &Edge,
        call: &CallHead,
        (line, state): (&consensus::Line, &State),
        submitted: SubmittedProof<'_>,
    ) -> Result<SecondProof, Refusal> {
        let (account, now) = (self.account, self.now);
        match submitted {
            SubmittedProof::Password(method, typed) => {
                factor::check_wait(account, method, self.address, now)?;
                let lane = call.lane(self.address, account.id.as_str());
                let verdict =
                    factor::verify_password(edge, &lane, typed, Some(account), method).await?;
                Ok(match (method, self.passkey_half) {
                    (Method::Smartcard, _) => SecondProof::CardPassword(verdict),
                    (Method::Otp, None) => SecondProof::CurrentPassword(verdict),
                    (Method::Otp, Some(SecondHalf { matched, .. })) => {
                        SecondProof::PasswordAndHalf { verdict, matched }
                    }
                })
            }
            SubmittedProof::SecondHalf(typed) => {
                let issued = self.activation.issued(now);
                let half = ActivationHalf::Spoken;
                let matched = half_matches(edge, Some(account), issued, half, typed)?;
                let mailed = self.activation.mailed(now);
                let is_mailed =
                    half_matches(edge, Some(account), mailed, ActivationHalf::Mailed, typed)?;
                if is_mailed && !matched {
                    return Ok(SecondProof::Swapped);
                }
                Ok(SecondProof::IssuedHalf { matched })
            }
            SubmittedProof::Card(signed) => {
                let open = self.activation.challenge(now).map(|challenge| {
                    card_challenge(line, self.portal, self.typed.to_owned(), challenge)
                });
                let verdict = CardVerdict::verify(edge, state, signed, open.as_ref(), now);
                Ok(verdict.into_proof(SecondProof::CardSignature, SecondProof::RejectedCard))
            }
        }
    }
}
