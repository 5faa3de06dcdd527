//! Requests and verifies timestamps (RFC 3161, RFC 5816) over a SHA-256 hash.
//!
//! Certificates are validated at the token's own time, so a token does not expire. Revocation is
//! not checked.

#[cfg(test)]
mod tests;
mod token;

use rustls_pki_types::CertificateDer;

use domain::UnixMs;
use domain::auth::card::CardRejection;

use self::token::{Reader, SHA256, TIME_STAMPING, Token};
use super::x509::certificate::{ParsedCertificate, displayable};
use super::x509::der::{self, BIT_STRING, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE};
use super::x509::path::PathBuilder;

/// The maximum size of a response or a token.
pub const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The bits of `PKIFailureInfo`.
const FAILURES: [(usize, &str); 8] = [
    (0, "badAlg"),
    (2, "badRequest"),
    (5, "badDataFormat"),
    (14, "timeNotAvailable"),
    (15, "unacceptedPolicy"),
    (16, "unacceptedExtension"),
    (17, "addInfoNotAvailable"),
    (25, "systemFailure"),
];

/// Why a response or a token was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's message documents it")]
pub enum Error {
    #[error("the data is not an RFC 3161 timestamp, or is damaged")]
    Malformed,
    #[error("the authority refused the request: {0}")]
    Refused(String),
    #[error("the token is for other data")]
    Imprint,
    #[error("the token is for another request: its nonce differs")]
    Nonce,
    #[error("the token does not include the certificate that it names as its signer")]
    NoSigner,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token's algorithm is not supported (such as SHA-1)")]
    Unsupported,
    #[error(
        "the signer's certificate is not for timestamps: it needs a critical extended key usage \
         of timeStamping alone, and a key usage that permits signatures"
    )]
    Usage,
    #[error("the signer's certificate was not valid at the token's time")]
    Validity,
    #[error("the token's signer, {0}, does not chain to a trusted timestamp CA")]
    Untrusted(String),
    #[error("the signer's certificate chain is invalid at the token's time: {0}")]
    Chain(CardRejection),
}

/// An authority's statement that the data existed at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timestamp {
    /// The time by the authority's clock.
    pub at: UnixMs,
    /// The subject of the signer's certificate.
    pub authority: String,
}

impl From<Token> for Timestamp {
    fn from(token: Token) -> Self {
        Self {
            at: token.at,
            authority: token.signer.as_issuer.name,
        }
    }
}

/// Encodes a request for a token that includes the authority's certificate.
#[must_use]
pub fn request(sha256: &[u8; 32], nonce: u64) -> Vec<u8> {
    const NULL: [u8; 2] = [0x05, 0];
    const TRUE: [u8; 3] = [0x01, 1, 0xff];
    let sequence = |fields: &[&[u8]]| der::encode(SEQUENCE, &fields.concat());
    let algorithm = sequence(&[&der::encode(OBJECT_IDENTIFIER, SHA256.as_bytes()), &NULL]);
    let imprint = sequence(&[&algorithm, &der::encode(OCTET_STRING, sha256)]);
    let nonce = der::encode_unsigned(&nonce.to_be_bytes());
    sequence(&[&der::encode_unsigned(&[1]), &imprint, &nonce, &TRUE])
}

/// Extracts the token from the response to a [`request`].
///
/// # Errors
/// If the authority refused, the nonce differs, or the token fails [`inspect`].
pub fn token_from_response(
    response: &[u8],
    sha256: &[u8; 32],
    nonce: u64,
) -> Result<Vec<u8>, Error> {
    let mut fields = Reader(response).enter(SEQUENCE)?;
    let mut status = fields.enter(SEQUENCE)?;
    match status.read(INTEGER)?.content {
        // `granted` and `grantedWithMods`.
        [0 | 1] => {}
        [code] => return Err(Error::Refused(describe_refusal(*code, status))),
        _ => return Err(Error::Malformed),
    }
    let token = fields.read(SEQUENCE)?.raw;
    if Token::open(token, sha256)?.nonce != Some(der::encode_unsigned(&nonce.to_be_bytes())) {
        return Err(Error::Nonce);
    }
    Ok(token.to_vec())
}

fn describe_refusal(code: u8, mut status: Reader<'_>) -> String {
    let texts = status.enter(SEQUENCE).unwrap_or_default();
    let bits = status.read(BIT_STRING).map(|bits| bits.content);
    let bits = bits.unwrap_or_default();
    let is_set = |bit: usize| (bits.get(1 + bit / 8)).is_some_and(|byte| byte << (bit % 8) >= 0x80);
    let failures = FAILURES.into_iter().filter(|(bit, _)| is_set(*bit));
    let mut parts = vec![format!("status {code}")];
    parts.extend(failures.map(|(_, name)| name.to_owned()));
    parts.extend(texts.map(|text| String::from_utf8_lossy(text.content).into_owned()));
    displayable(&parts.join(", "))
}

/// Checks a token against the hash and the certificate inside it. Anyone can make a token that
/// passes; only [`verify`] identifies the signer.
///
/// # Errors
/// The first check that fails.
pub fn inspect(token: &[u8], sha256: &[u8; 32]) -> Result<Timestamp, Error> {
    Token::open(token, sha256).map(Timestamp::from)
}

/// Like [`inspect`], but the signer must also chain to one of `anchors`, or be one of them.
///
/// # Errors
/// The first check that fails.
pub fn verify(
    token: &[u8],
    sha256: &[u8; 32],
    anchors: &[CertificateDer<'_>],
) -> Result<Timestamp, Error> {
    let mut token = Token::open(token, sha256)?;
    if anchors.iter().any(|one| **one == *token.signer.der()) {
        return Ok(token.into());
    }
    // A CA that is restricted to other purposes cannot certify a timestamp authority.
    let purposes = [TIME_STAMPING, token::ANY_PURPOSE];
    (token.certificates).retain(|one| one.extended_key_usage(&purposes) != Some(false));
    let anchors = anchors
        .iter()
        .filter_map(|one| ParsedCertificate::parse(one));
    let builder = PathBuilder {
        anchors: &anchors.collect::<Vec<_>>(),
        intermediates: &token.certificates,
    };
    let path = builder.find(&token.signer, |path| path.validate(token.at));
    match path.err() {
        None => Ok(token.into()),
        Some(CardRejection::UnknownIssuer) => Err(Error::Untrusted(token.signer.as_issuer.name)),
        Some(reason) => Err(Error::Chain(reason)),
    }
}
