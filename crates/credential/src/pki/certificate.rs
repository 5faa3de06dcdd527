//! Extracts a caller's identity from its certificate: the SAN URI and the key's fingerprint.
//!
//! TLS has already validated the chain. `domain` checks that the caller and key are registered.

use std::fmt;
use std::str::FromStr;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

use domain::UnixMs;
use domain::primitives::id::{
    self, BackEndId, ClusterId, FrontEndId, NodeId, OperatorId, ScriptId,
};
use domain::topology::cluster::KeyPin;

use crate::digest::sha256;

/// The maximum size of a certificate.
pub const CERTIFICATE_BYTES_MAX: usize = 16 * 1024;

const SCHEME: &str = "tidemark://";

/// An error from reading a caller's identity from a certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The data is not a certificate.
    #[error("the certificate cannot be read: it is damaged, or not X.509")]
    Unreadable,
    /// The certificate exceeds [`CERTIFICATE_BYTES_MAX`].
    #[error("the certificate is larger than {CERTIFICATE_BYTES_MAX} bytes")]
    TooLarge,
    /// The text is not a list of PEM certificates.
    #[error("expected PEM certificates, but {0}")]
    Pem(PemProblem),
    /// The certificate has no URI, or more than one.
    #[error("the certificate must have exactly one URI {SCHEME}<cluster>/<role>/<id>")]
    Uri,
    /// The URI is malformed.
    #[error(
        "the certificate's URI is not {SCHEME}<cluster>/<role>/<id> with a role of node, \
         front-end, back-end, operator or script"
    )]
    Form,
    /// The id in the URI is invalid.
    #[error("the certificate's URI: {0}")]
    Id(#[from] id::Malformed),
}

/// Why a text lacks the expected PEM block. It never quotes the text, which may hold a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemProblem {
    /// There is no text.
    #[error("the file is empty")]
    Empty,
    /// There is no PEM block.
    #[error(
        "the file is not PEM; convert DER with `openssl x509`, `openssl req` or `openssl pkey`, \
         and PKCS #12 with `openssl pkcs12`"
    )]
    NotPem,
    /// A block does not end.
    #[error("the file is truncated: a PEM block has no END line; copy it again")]
    Truncated,
    /// A block has an invalid first line, or invalid Base64.
    #[error("a PEM block is damaged; copy the file again")]
    Damaged,
    /// A PKCS #7 container, in which many CAs deliver a chain.
    #[error("the file is PKCS #7; convert it with `openssl pkcs7 -print_certs -in FILE`")]
    Pkcs7,
    /// The blocks are of another kind.
    #[error("the file holds {0}")]
    OtherKind(&'static str),
}

impl PemProblem {
    /// Explains the parser's error for this text.
    pub(crate) fn from_error(text: &str, error: &pem::Error) -> Self {
        const KINDS: [(&str, &str); 6] = [
            ("BEGIN CERTIFICATE-----", "a certificate"),
            ("REQUEST-----", "a certificate request"),
            ("PRIVATE KEY-----", "a private key"),
            ("PUBLIC KEY-----", "a public key"),
            ("CRL-----", "a revocation list"),
            ("-----BEGIN ", "another kind of PEM block"),
        ];
        let is_indented = |line: &str| line.find("-----BEGIN ").is_some_and(|column| column > 0);
        if matches!(error, pem::Error::MissingSectionEnd { .. }) {
            Self::Truncated
        } else if !matches!(error, pem::Error::NoItemsFound) || text.lines().any(is_indented) {
            Self::Damaged
        } else if text.trim().is_empty() {
            Self::Empty
        } else if text.contains("-----BEGIN PKCS7-----") {
            Self::Pkcs7
        } else {
            let kind = KINDS.into_iter().find(|(label, _)| text.contains(*label));
            kind.map_or(Self::NotPem, |(_, kind)| Self::OtherKind(kind))
        }
    }
}

/// The role and id of a certificate's holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A node of the cluster.
    Node(NodeId),
    /// A web server that logs people in.
    FrontEnd(FrontEndId),
    /// A system that checks tokens.
    BackEnd(BackEndId),
    /// A member of the institution's staff.
    Operator(OperatorId),
    /// An unattended program, such as a drill script, that runs operations which operators have
    /// approved.
    Script(ScriptId),
}

/// The identity in a certificate's URI: a cluster and a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The holder.
    pub holder: Holder,
}

/// An authenticated caller: its identity and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The identity in the certificate.
    pub identity: Identity,
    /// The fingerprint of the certificate's key.
    pub key: KeyPin,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node/{id}"),
            Self::FrontEnd(id) => write!(f, "front-end/{id}"),
            Self::BackEnd(id) => write!(f, "back-end/{id}"),
            Self::Operator(id) => write!(f, "operator/{id}"),
            Self::Script(id) => write!(f, "script/{id}"),
        }
    }
}

impl fmt::Display for Identity {
    /// Formats the identity as its URI.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.cluster, self.holder)
    }
}

impl FromStr for Identity {
    type Err = Error;

    fn from_str(uri: &str) -> Result<Self, Error> {
        let rest = uri.strip_prefix(SCHEME).ok_or(Error::Form)?;
        let mut parts = rest.split('/');
        let mut part = || parts.next().ok_or(Error::Form);
        let (cluster, role, id) = (part()?, part()?, part()?);
        let holder = match role {
            "node" => Holder::Node(NodeId(id.parse().map_err(|_| Error::Form)?)),
            "front-end" => Holder::FrontEnd(FrontEndId::parse(id)?),
            "back-end" => Holder::BackEnd(BackEndId::parse(id)?),
            "operator" => Holder::Operator(OperatorId::parse(id)?),
            "script" => Holder::Script(ScriptId::parse(id)?),
            _ => return Err(Error::Form),
        };
        let identity = Self {
            cluster: cluster.parse()?,
            holder,
        };
        // Accept only the canonical URI: reject variants in case or with leading zeros.
        if identity.to_string() != uri {
            return Err(Error::Form);
        }
        Ok(identity)
    }
}

/// Extracts the holder's identity and key fingerprint from a DER certificate.
///
/// # Errors
/// [`Error`] unless the certificate has exactly one URI, and that is a valid identity.
pub fn peer(der: &[u8]) -> Result<Peer, Error> {
    let certificate = parse(der)?;
    let names = certificate
        .subject_alternative_name()
        .map_err(|_| Error::Unreadable)?
        .ok_or(Error::Uri)?;
    let mut uris = names.value.general_names.iter().filter_map(|name| {
        if let GeneralName::URI(uri) = name {
            Some(*uri)
        } else {
            None
        }
    });
    let uri = uris.next().ok_or(Error::Uri)?;
    if uris.next().is_some() {
        return Err(Error::Uri);
    }
    Ok(Peer {
        identity: uri.parse()?,
        key: pin_of(&certificate),
    })
}

/// Returns the SHA-256 of the certificate's SubjectPublicKeyInfo. A caller's registration stores
/// this fingerprint, and only a matching key is accepted.
///
/// # Errors
/// [`Error::Unreadable`].
pub fn spki_fingerprint(der: &[u8]) -> Result<KeyPin, Error> {
    Ok(pin_of(&parse(der)?))
}

/// Returns the time from which the certificate is valid. A time before 1970 counts as 0.
///
/// # Errors
/// [`Error::Unreadable`].
pub fn not_before(der: &[u8]) -> Result<UnixMs, Error> {
    let seconds = u64::try_from(parse(der)?.validity().not_before.timestamp());
    Ok(UnixMs(seconds.unwrap_or(0).saturating_mul(1_000)))
}

/// Returns the certificate's expiry time.
///
/// # Errors
/// [`Error::Unreadable`].
pub fn not_after(der: &[u8]) -> Result<UnixMs, Error> {
    let seconds = parse(der)?.validity().not_after.timestamp();
    let seconds = u64::try_from(seconds).map_err(|_| Error::Unreadable)?;
    Ok(UnixMs(seconds.saturating_mul(1_000)))
}

/// The certificates of a PEM text, the leaf first.
///
/// # Errors
/// [`Error::Pem`] if there is none, or a PEM block is damaged.
pub fn from_pem(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    // `cat` joins two lines if a file lacks its last newline, and keeps a byte-order mark. The
    // parser would silently skip the next certificate. The text may also hold a private key.
    let text = Zeroizing::new(pem.replace('\u{feff}', ""));
    let text = Zeroizing::new(text.replace("----------BEGIN ", "-----\n-----BEGIN "));
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let error = match read {
        Ok(certificates) if !certificates.is_empty() => return Ok(certificates),
        Ok(_) => pem::Error::NoItemsFound,
        Err(error) => error,
    };
    Err(Error::Pem(PemProblem::from_error(&text, &error)))
}

/// The first certificate of a PEM text. Fails like [`from_pem`].
pub(crate) fn first_from_pem(pem: &str) -> Result<CertificateDer<'static>, Error> {
    from_pem(pem)?.into_iter().next().ok_or(Error::Unreadable)
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    if der.len() > CERTIFICATE_BYTES_MAX {
        return Err(Error::TooLarge);
    }
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(Error::Unreadable),
    }
}

fn pin_of(certificate: &X509Certificate<'_>) -> KeyPin {
    pin_of_spki(certificate.public_key().raw)
}

pub(crate) fn pin_of_spki(der: &[u8]) -> KeyPin {
    KeyPin(sha256(der).0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_identity_round_trips_through_its_uri_form() {
        let cluster = ClusterId([0xab; 16]);
        for holder in [
            Holder::Node(NodeId(6)),
            Holder::FrontEnd(FrontEndId::parse("ccms-web").unwrap()),
            Holder::BackEnd(BackEndId::parse("ccms").unwrap()),
            Holder::Operator(OperatorId::parse("li.wei").unwrap()),
            Holder::Script(ScriptId::parse("saturday").unwrap()),
        ] {
            let identity = Identity { cluster, holder };
            assert_eq!(identity.to_string().parse(), Ok(identity));
        }
    }

    #[test]
    fn malformed_or_non_canonical_uri_is_rejected() {
        let cluster = "abababab-abab-abab-abab-abababababab";
        assert!(
            format!("tidemark://{cluster}/node/6")
                .parse::<Identity>()
                .is_ok()
        );
        for uri in [
            String::new(),
            format!("https://{cluster}/node/6"),
            format!("tidemark://{cluster}/node"),
            format!("tidemark://{cluster}/node/6/7"),
            format!("tidemark://{cluster}/node/06"),
            format!("tidemark://{cluster}/node/+6"),
            format!("tidemark://{cluster}/root/6"),
            format!("tidemark://{cluster}/operator/Li.Wei"),
            format!("tidemark://{cluster}/operator/li wei"),
            format!("tidemark://{}/node/6", cluster.replace('-', "")),
        ] {
            assert!(uri.parse::<Identity>().is_err(), "{uri}");
        }
    }

    #[test]
    fn invalid_or_oversized_certificate_is_rejected() {
        assert_eq!(peer(b"").err(), Some(Error::Unreadable));
        assert_eq!(peer(&[0x30; 100]).err(), Some(Error::Unreadable));
        let large = vec![0x30; CERTIFICATE_BYTES_MAX + 1];
        assert_eq!(spki_fingerprint(&large).err(), Some(Error::TooLarge));
        assert_eq!(from_pem("").err(), Some(Error::Pem(PemProblem::Empty)));
    }
}
