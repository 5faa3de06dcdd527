//! Checks whether a smartcard authenticates an account, and records the reason if it does not.
//!
//! Only the audit trail has the reason: every rejected card gets the same response (S23).

use serde::{Deserialize, Serialize};

pub use crate::primitives::card_number::{CardNumber, MalformedCardNumber};

use crate::audit::Event;
use crate::auth::factor::CardProof;
use crate::auth::factor::Method;
use crate::auth::revocation;
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// The reason why a card was rejected. The messages go into audit records, so they must not change,
/// and they contain no caller input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's message documents it")]
pub enum CardRejection {
    #[error("no card signed the current challenge")]
    NoProof,
    #[error("the challenge has expired")]
    ChallengeExpired,
    #[error("the chain is empty or has too many certificates")]
    ChainLength,
    #[error("a certificate is malformed")]
    Malformed,
    #[error("unknown issuer: the chain does not lead to a card trust anchor")]
    UnknownIssuer,
    #[error("a certificate's signature is invalid")]
    CertificateSignature,
    #[error("a key or signature algorithm is not supported")]
    UnsupportedAlgorithm,
    #[error("the certificate is not yet valid")]
    NotYetValid,
    #[error("the certificate has expired")]
    Expired,
    #[error("an intermediate certificate has expired or is not yet valid")]
    AuthorityValidity,
    #[error("an issuer is not permitted to sign certificates")]
    NotAnAuthority,
    #[error("a path length constraint is exceeded")]
    PathLength,
    #[error("a name constraint is violated")]
    NameConstraint,
    #[error("a certificate policy constraint is violated")]
    Policy,
    #[error("a certificate has an unsupported critical extension")]
    CriticalExtension,
    #[error("the key usage does not include digital signatures")]
    KeyUsage,
    #[error("the extended key usage permits neither client authentication nor smartcard logon")]
    ExtendedKeyUsage,
    #[error("the certificate is a CA certificate")]
    AuthorityAsCard,
    #[error("the certificate has no single usable identity of the kind that card_identity names")]
    NoIdentity,
    #[error("the signature over the challenge is invalid")]
    Signature,
    #[error("the certificate is revoked")]
    Revoked,
    #[error("an intermediate certificate is revoked")]
    AuthorityRevoked,
    #[error("a revocation list is missing or overdue")]
    RevocationListOverdue,
    #[error("it is another account's card")]
    OtherAccount,
    #[error("the card is not registered to any account")]
    NotRegistered,
    #[error("the card is on hold")]
    OnHold,
}

/// Checks that the card is not revoked and belongs to the account. The server has already checked
/// revocation, but a newer list may have been set after that check.
///
/// # Errors
/// The reason for the rejection, for the audit trail.
pub fn check_holder(
    state: &State,
    account: &Account,
    presented: Option<&CardProof>,
) -> Result<(), CardRejection> {
    let presented = presented.ok_or(CardRejection::NoProof)?;
    revocation::check_chain(state, &presented.chain)?;
    let own = account.card.as_ref();
    if own.is_some_and(|card| card.number == presented.number) {
        return Ok(());
    }
    Err(match state.account_of_card(&presented.number) {
        Some(_) => CardRejection::OtherAccount,
        None => CardRejection::NotRegistered,
    })
}

/// Like [`check_holder`], but also checks that the card's revocation lists are current.
///
/// # Errors
/// The reason for the rejection, for the audit trail.
pub fn check(
    state: &State,
    account: &Account,
    presented: Option<&CardProof>,
    now: UnixMs,
) -> Result<(), CardRejection> {
    check_holder(state, account, presented)?;
    if hold::refusal(state, account, Credential::Password(Method::Smartcard)).is_some() {
        return Err(CardRejection::OnHold);
    }
    match revocation::overdue(state, presented, now) {
        Some(_) => Err(CardRejection::RevocationListOverdue),
        None => Ok(()),
    }
}

/// Adds the reason for the card's rejection to an audit event. Does nothing on a line below rules
/// version 2 (see `apply::rules`).
pub(crate) fn with_reason(state: &State, event: Event, reason: Option<CardRejection>) -> Event {
    match reason.filter(|_| state.rules().records_card_rejections()) {
        Some(reason) => event.detail(format!("card rejected: {reason}")),
        None => event,
    }
}
