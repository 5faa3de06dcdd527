//! Smartcard challenges, and verification of a card's signature and chain (S35, S36).
//!
//! A card's signature is valid for only one login, line, application and cluster. Trust anchors
//! come only from the configuration. `domain` checks that the card belongs to the account and is
//! not revoked, and that the nonce is used only once.

mod anchors;
mod identity;
#[cfg(test)]
mod issued_tests;

use std::cmp::Reverse;

use x509_cert::der::asn1::ObjectIdentifier;

use domain::auth::card::CardRejection;
use domain::auth::portal::Portal;
use domain::auth::revocation::{Certificate, Issuer};
use domain::line::LineRef;
use domain::primitives::id::CardNumber;
use domain::{Digest, UnixMs};

pub use anchors::Anchors;
pub use identity::CardIdentity;

use crate::digest::sha256;
use crate::pki::certificate;
use crate::pki::x509::certificate::{KeyUsage, ParsedCertificate};
use crate::pki::x509::path::{CertificatePath, PathBuilder};
use crate::pki::x509::signature::SignatureError;
use crate::statement::Statement;

/// The length of a challenge's nonce. S36 requires at least 8 bytes.
pub const NONCE_BYTES: usize = 16;
/// The maximum number of certificates in a chain, including the card's own.
pub const CHAIN_MAX: usize = 8;
/// The maximum size of a signature.
pub const SIGNATURE_BYTES_MAX: usize = 1024;

const PURPOSE: &str = "tidemark card login v1";

const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");
const SMARTCARD_LOGON: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.311.20.2.2");
const ANY_PURPOSE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.37.0");

/// The login challenge that a card signs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Challenge {
    /// Cluster, line and epoch of the login.
    pub line: LineRef,
    /// The application that the person logs in to.
    pub portal: Portal,
    /// The id of the option chosen on the login page, or the operation that a step-up authorises.
    pub option: String,
    /// The user id, normalised.
    pub user_id: String,
    /// A random value that is valid for one login.
    pub nonce: [u8; NONCE_BYTES],
    /// The challenge's expiry time.
    pub expires_at: UnixMs,
}

impl Challenge {
    /// Encodes the challenge for signing: `tidemark card login v1`, a zero byte, then each field
    /// prefixed with its length. Lengths and numbers are eight bytes, big-endian. The line is
    /// `main`, or `branch` followed by the session and genesis.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let portal = match self.portal {
            Portal::Ccms => "ccms",
            Portal::Dms => "dms",
        };
        Statement::new(PURPOSE)
            .bytes(&self.line.cluster.0)
            .line(&self.line.line)
            .number(self.line.epoch)
            .text(portal)
            .text(&self.option)
            .text(&self.user_id)
            .bytes(&self.nonce)
            .number(self.expires_at.0)
            .finish()
    }
}

/// The reason for rejecting a card. It is audited, but never returned to the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The chain is empty or too long.
    #[error("the chain must have 1 to {CHAIN_MAX} certificates")]
    ChainLength,
    /// A certificate cannot be read.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
    /// The certificate does not chain validly to a configured trust anchor.
    #[error(transparent)]
    Chain(CardRejection),
    /// The certificate's key usage does not allow signatures.
    #[error("the card's certificate is not for digital signatures")]
    KeyUsage,
    /// The certificate's extended key usage does not allow logins.
    #[error("the card's certificate is neither for client authentication nor smartcard logon")]
    ExtendedKeyUsage,
    /// The certificate has no card number in the configured field, or has several.
    #[error("the certificate does not contain exactly one valid card identity")]
    Number,
    /// The challenge has expired.
    #[error("the challenge has expired")]
    Expired,
    /// The signature does not match the challenge and the card's key.
    #[error("the signature does not match the challenge and the card's key")]
    Signature,
}

impl Error {
    /// Returns the reason to record in the audit trail.
    #[must_use]
    pub fn reason(&self) -> CardRejection {
        match self {
            Self::ChainLength => CardRejection::ChainLength,
            Self::Certificate(_) => CardRejection::Malformed,
            Self::Chain(reason) => *reason,
            Self::KeyUsage => CardRejection::KeyUsage,
            Self::ExtendedKeyUsage => CardRejection::ExtendedKeyUsage,
            Self::Number => CardRejection::NoIdentity,
            Self::Expired => CardRejection::ChallengeExpired,
            Self::Signature => CardRejection::Signature,
        }
    }
}

/// A card that has passed verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedCard {
    /// The card number in the card's certificate.
    pub number: CardNumber,
    /// The card's certificate and the intermediates. The caller must check them for revocation.
    pub chain: Vec<Certificate>,
    /// The issuer of each certificate in `chain`, for display.
    pub issuers: Vec<Issuer>,
    /// The SHA-256 of the card's certificate, for the audit trail.
    pub certificate: Digest,
}

/// As [`verify_as`], for a card that is identified by its subject's serial number.
///
/// # Errors
/// As [`verify_as`].
pub fn verify(
    anchors: &Anchors,
    chain: &[impl AsRef<[u8]>],
    challenge: &Challenge,
    signature: &[u8],
    now: UnixMs,
) -> Result<VerifiedCard, Error> {
    verify_as(
        CardIdentity::default(),
        anchors,
        chain,
        challenge,
        signature,
        now,
    )
}

/// Validates the card's certificate chain, key usage and signature, and reads its card number.
///
/// `chain` is in DER: the card's certificate, then the intermediates in any order. Configured
/// intermediates can be left out. `now` is the cluster's time.
///
/// # Errors
/// [`Error`] for the first check that fails.
pub fn verify_as(
    identity: CardIdentity,
    anchors: &Anchors,
    chain: &[impl AsRef<[u8]>],
    challenge: &Challenge,
    signature: &[u8],
    now: UnixMs,
) -> Result<VerifiedCard, Error> {
    if now >= challenge.expires_at {
        return Err(Error::Expired);
    }
    if signature.len() > SIGNATURE_BYTES_MAX {
        return Err(Error::Signature);
    }
    let (card, verified) = validate(identity, anchors, chain, now)?;
    let signed = card.key.verify_any(&challenge.to_bytes(), signature);
    signed.map_err(|error| match error {
        SignatureError::Unsupported => Error::Chain(CardRejection::UnsupportedAlgorithm),
        SignatureError::Invalid => Error::Signature,
    })?;
    Ok(verified)
}

/// As [`verify_as`], for a card that has proved possession of its key in a TLS handshake.
///
/// # Errors
/// [`Error`] for the first check that fails.
pub fn verify_chain(
    identity: CardIdentity,
    anchors: &Anchors,
    chain: &[impl AsRef<[u8]>],
    now: UnixMs,
) -> Result<VerifiedCard, Error> {
    validate(identity, anchors, chain, now).map(|(_, verified)| verified)
}

fn validate(
    identity: CardIdentity,
    anchors: &Anchors,
    chain: &[impl AsRef<[u8]>],
    now: UnixMs,
) -> Result<(ParsedCertificate, VerifiedCard), Error> {
    let Some((der, others)) = chain.split_first().filter(|_| chain.len() <= CHAIN_MAX) else {
        return Err(Error::ChainLength);
    };
    let card = ParsedCertificate::parse(der.as_ref()).ok_or(certificate::Error::Unreadable)?;
    let others = others.iter().map(AsRef::as_ref);
    let mut intermediates = anchors.intermediates().to_vec();
    intermediates.extend(others.filter_map(ParsedCertificate::parse));
    // If a CA was certified twice with one key, the earlier certificate may be revoked. So prefer
    // the later one, and then the configured one.
    intermediates.sort_by_key(|one| Reverse(one.validity));
    let find = |anchors| {
        let intermediates = &intermediates;
        let builder = PathBuilder {
            anchors,
            intermediates,
        };
        builder.find(&card, |path| {
            path.validate(now).and_then(|()| check_issuer_usage(path))
        })
    };
    let path = find(anchors.certificates()).map_err(Error::Chain)?;
    let mut chain = path.for_revocation().map_err(Error::Chain)?;
    // A cross-certified CA is under several anchors, and the lists of each one count.
    let others = anchors.certificates().chunks(1);
    let others = others.filter(|one| {
        one.iter()
            .all(|one| one.as_issuer.id != path.anchor.as_issuer.id)
    });
    for other in others.filter_map(|anchor| find(anchor).ok()) {
        for certificate in &mut chain {
            if let Some(authority) = &mut certificate.authority {
                let keys = &mut authority.also_under;
                keys.extend(other.keys_from(certificate.issuer));
                keys.sort_unstable();
                keys.dedup();
            }
        }
    }
    check_usage(&card)?;
    let number = identity.number(&card).ok_or(Error::Number)?;
    let verified = VerifiedCard {
        number,
        chain,
        issuers: path.issuers().map(|one| one.as_issuer.clone()).collect(),
        certificate: sha256(der.as_ref()),
    };
    Ok((card, verified))
}

/// Checks that the card is not a CA, and that its key usage and extended key usage both allow
/// logins.
fn check_usage(card: &ParsedCertificate) -> Result<(), Error> {
    if card.key_usage(KeyUsage::DigitalSignature) != Some(true) {
        return Err(Error::KeyUsage);
    }
    if card.extended_key_usage(&[CLIENT_AUTH, SMARTCARD_LOGON]) != Some(true) {
        return Err(Error::ExtendedKeyUsage);
    }
    if card.is_authority() {
        return Err(Error::Chain(CardRejection::AuthorityAsCard));
    }
    Ok(())
}

/// Checks that no intermediate CA has an extended key usage that excludes logins.
fn check_issuer_usage(path: &CertificatePath<'_>) -> Result<(), CardRejection> {
    let purposes = [CLIENT_AUTH, SMARTCARD_LOGON, ANY_PURPOSE];
    let mut intermediates = path.certificates.iter().skip(1);
    if intermediates.any(|one| one.extended_key_usage(&purposes) == Some(false)) {
        return Err(CardRejection::ExtendedKeyUsage);
    }
    Ok(())
}
