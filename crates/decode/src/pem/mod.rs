//! Reads certificates, keys, requests and revocation lists from PEM text.
//!
//! Every block of a text is checked, whichever kind the caller wants. A reader that skipped a
//! damaged block would silently drop an authority, or a link of a chain.

mod block;
mod kind;
#[cfg(test)]
mod tests;

use std::fmt;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{
    CertificateDer, CertificateRevocationListDer, CertificateSigningRequestDer, PrivateKeyDer,
    SubjectPublicKeyInfoDer,
};
use zeroize::Zeroizing;

use self::block::Block;
pub use self::block::kinds;
pub use self::kind::Kind;

/// The position of a block in its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Counts from 1.
    pub block: usize,
    /// Counts from 1.
    pub line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PEM block {} (line {})", self.block, self.line)
    }
}

/// The reason why a text cannot be used. It completes "expected a certificate, but …".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There is no text.
    #[error("the file is empty")]
    Empty,
    /// There is no block.
    #[error(
        "the file is not PEM; convert DER with `openssl x509`, `openssl req` or `openssl pkey`, \
         and PKCS #12 with `openssl pkcs12`"
    )]
    NotPem,
    /// A block is in another encoding than the file's start announces.
    #[error(
        "{0} is UTF-16 without a byte-order mark, or was appended in another encoding; save each \
         part as UTF-8"
    )]
    Encoding(Place),
    /// A block does not end.
    #[error("the file is truncated: {0} has no END line; copy it again")]
    Truncated(Place),
    /// A block has the named fault.
    #[error("{0} is damaged: {1}; copy the file again")]
    Damaged(Place, &'static str),
    /// A block is in a comment. PEM has none, so programs disagree on whether it counts.
    #[error("{0} is commented out; delete the block, or the comment signs")]
    Commented(Place),
    /// The private key needs a passphrase.
    #[error(
        "the private key is encrypted, in {0}; write an unencrypted copy with \
         `openssl pkey -in FILE -out NEW`"
    )]
    Encrypted(Place),
    /// A block is of a kind that does not belong in this file.
    #[error("the file holds {} in {place}{}", .kind.name(), .kind.advice())]
    OtherKind {
        /// The block.
        place: Place,
        /// Its kind.
        kind: Kind,
    },
    /// This block is the second of a kind of which only one can be used.
    #[error("the file holds a second one in {0}; keep only one")]
    Several(Place),
}

impl Error {
    /// Whether the text has no trace of PEM, so that it may be of another format.
    #[must_use]
    pub fn is_other_format(self) -> bool {
        matches!(self, Self::Empty | Self::NotPem)
    }
}

/// Servers commonly keep a key and its chain in one file, each with OpenSSL's parameters.
const BESIDE_CERTIFICATES: &[Kind] = &[Kind::PrivateKey, Kind::EncryptedKey, Kind::Parameters];
const BESIDE_A_KEY: &[Kind] = &[
    Kind::Certificate,
    Kind::PublicKey,
    Kind::Request,
    Kind::Parameters,
];

/// Returns the certificates in the order of the text. There is at least one.
///
/// # Errors
/// [`Error`].
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    all(&certificate_blocks(text)?, Kind::Certificate)
}

/// Returns the only private key: PKCS #8, SEC1 or PKCS #1.
///
/// # Errors
/// [`Error`].
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, Error> {
    only(&key_blocks(text)?, Kind::PrivateKey)?.der()
}

/// Like [`certificates`], for a library that takes only PEM. Returns the standard spelling.
///
/// # Errors
/// [`Error`].
pub fn standard_certificates(text: &str) -> Result<String, Error> {
    let blocks = certificate_blocks(text)?;
    let wanted = blocks.iter().filter(|one| one.kind == Kind::Certificate);
    Ok(wanted.map(|one| one.standard.as_str()).collect())
}

/// Like [`private_key`], for a library that takes only PEM. Returns the standard spelling.
///
/// # Errors
/// [`Error`].
pub fn standard_private_key(text: &str) -> Result<Zeroizing<String>, Error> {
    Ok(only(&key_blocks(text)?, Kind::PrivateKey)?.standard.clone())
}

/// Returns the only certificate request.
///
/// # Errors
/// [`Error`].
pub fn request(text: &str) -> Result<CertificateSigningRequestDer<'static>, Error> {
    let blocks = read(text, &[Kind::Request], BESIDE_CERTIFICATES)?;
    only(&blocks, Kind::Request)?.der()
}

/// Returns the only revocation list, and any certificates around it.
///
/// # Errors
/// [`Error`].
pub fn revocation_list(
    text: &str,
) -> Result<
    (
        CertificateRevocationListDer<'static>,
        Vec<CertificateDer<'static>>,
    ),
    Error,
> {
    let blocks = read(text, &[Kind::RevocationList], &[Kind::Certificate])?;
    let list = only(&blocks, Kind::RevocationList)?.der()?;
    Ok((list, all(&blocks, Kind::Certificate)?))
}

/// Returns the public keys and the certificates. There is at least one of either.
///
/// # Errors
/// [`Error`].
pub fn public_keys(
    text: &str,
) -> Result<
    (
        Vec<SubjectPublicKeyInfoDer<'static>>,
        Vec<CertificateDer<'static>>,
    ),
    Error,
> {
    let wanted = [Kind::PublicKey, Kind::Certificate];
    let blocks = read(text, &wanted, &[Kind::Parameters])?;
    let keys = all(&blocks, Kind::PublicKey)?;
    Ok((keys, all(&blocks, Kind::Certificate)?))
}

/// Whether the text holds a private key of any kind, even a damaged one.
#[must_use]
pub fn has_private_key(text: &str) -> bool {
    text.contains("PRIVATE KEY-----") || kinds(text).any(Kind::is_private_key)
}

fn certificate_blocks(text: &str) -> Result<Vec<Block<'_>>, Error> {
    read(text, &[Kind::Certificate], BESIDE_CERTIFICATES)
}

fn key_blocks(text: &str) -> Result<Vec<Block<'_>>, Error> {
    read(text, &[Kind::PrivateKey], BESIDE_A_KEY).map_err(|error| {
        if let Error::OtherKind { place, kind } = error
            && kind == Kind::EncryptedKey
        {
            return Error::Encrypted(place);
        }
        error
    })
}

/// Returns all blocks, if one of them is `wanted` and the others may stand `beside` it.
fn read<'a>(text: &'a str, wanted: &[Kind], beside: &[Kind]) -> Result<Vec<Block<'a>>, Error> {
    let blocks = block::split(text)?;
    let is_wanted = |one: &&Block<'_>| wanted.contains(&one.kind);
    let mut others = blocks.iter().filter(|one| !is_wanted(one));
    let unexpected = others.clone().find(|one| !beside.contains(&one.kind));
    let is_missing = !blocks.iter().any(|one| is_wanted(&one));
    match unexpected.or_else(|| others.next_back().filter(|_| is_missing)) {
        Some(one) => Err(Error::OtherKind {
            place: one.place(),
            kind: one.kind,
        }),
        None => Ok(blocks),
    }
}

fn all<T: PemObject>(blocks: &[Block<'_>], kind: Kind) -> Result<Vec<T>, Error> {
    let wanted = blocks.iter().filter(|one| one.kind == kind);
    wanted.map(Block::der).collect()
}

fn only<'a>(blocks: &'a [Block<'a>], kind: Kind) -> Result<&'a Block<'a>, Error> {
    let mut wanted = blocks.iter().filter(|one| one.kind == kind);
    match (wanted.next(), wanted.next()) {
        (_, Some(second)) => Err(Error::Several(second.place())),
        (first, None) => first.ok_or(Error::NotPem),
    }
}
