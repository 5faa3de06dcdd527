//! Extracts a caller's identity from its certificate: the SAN URI and the key's fingerprint.
//!
//! TLS has already validated the chain. `domain` checks that the caller and key are registered.

use std::fmt;
use std::str::FromStr;

use decode::pem;
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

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
    Pem(pem::Error),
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
    pem::certificates(pem).map_err(Error::Pem)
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
        assert_eq!(from_pem("").err(), Some(Error::Pem(pem::Error::Empty)));
    }
}
