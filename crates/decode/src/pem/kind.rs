//! The kinds of PEM block, and their labels.

/// The kind of a block's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An X.509 certificate.
    Certificate,
    /// A certificate followed by OpenSSL's trust settings. They can forbid its use, so it must not
    /// be read without them.
    CertificateWithTrust,
    /// A private key: PKCS #8, SEC1 or PKCS #1.
    PrivateKey,
    /// A private key that needs a passphrase.
    EncryptedKey,
    /// A private key in OpenSSH's format.
    OpenSshKey,
    /// A `SubjectPublicKeyInfo`.
    PublicKey,
    /// A PKCS #10 certificate request.
    Request,
    /// A certificate revocation list.
    RevocationList,
    /// The name of a curve, or a Diffie-Hellman group.
    Parameters,
    /// A container, in which many CAs deliver a chain.
    Pkcs7,
    /// Anything else.
    Other,
}

pub(super) const TRUSTED: &str = "TRUSTED CERTIFICATE";

/// Each label with its kind, and its standard spelling if the content is ever read.
pub(super) const LABELS: [(&str, Kind, Option<&str>); 16] = [
    ("CERTIFICATE", Kind::Certificate, Some("CERTIFICATE")),
    ("X509 CERTIFICATE", Kind::Certificate, Some("CERTIFICATE")),
    ("X.509 CERTIFICATE", Kind::Certificate, Some("CERTIFICATE")),
    (TRUSTED, Kind::Certificate, Some("CERTIFICATE")),
    ("PRIVATE KEY", Kind::PrivateKey, Some("PRIVATE KEY")),
    ("EC PRIVATE KEY", Kind::PrivateKey, Some("EC PRIVATE KEY")),
    ("RSA PRIVATE KEY", Kind::PrivateKey, Some("RSA PRIVATE KEY")),
    ("ENCRYPTED PRIVATE KEY", Kind::EncryptedKey, None),
    ("OPENSSH PRIVATE KEY", Kind::OpenSshKey, None),
    ("PUBLIC KEY", Kind::PublicKey, Some("PUBLIC KEY")),
    (REQUEST, Kind::Request, Some(REQUEST)),
    // Windows and Java write this one.
    ("NEW CERTIFICATE REQUEST", Kind::Request, Some(REQUEST)),
    ("X509 CRL", Kind::RevocationList, Some("X509 CRL")),
    ("EC PARAMETERS", Kind::Parameters, None),
    ("DH PARAMETERS", Kind::Parameters, None),
    ("PKCS7", Kind::Pkcs7, None),
];
const REQUEST: &str = "CERTIFICATE REQUEST";

impl Kind {
    /// Whether it is a private key, in any format.
    #[must_use]
    pub fn is_private_key(self) -> bool {
        matches!(
            self,
            Self::PrivateKey | Self::EncryptedKey | Self::OpenSshKey
        )
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Certificate => "a certificate",
            Self::CertificateWithTrust => "a certificate with OpenSSL's trust settings",
            Self::PrivateKey | Self::EncryptedKey => "a private key",
            Self::OpenSshKey => "an OpenSSH key",
            Self::PublicKey => "a public key",
            Self::Request => "a certificate request",
            Self::RevocationList => "a revocation list",
            Self::Parameters => "a key's parameters",
            Self::Pkcs7 => "PKCS #7",
            Self::Other => "another kind of data",
        }
    }

    pub(super) fn advice(self) -> &'static str {
        if self == Self::Pkcs7 {
            "; convert it with `openssl pkcs7 -print_certs -in FILE`"
        } else if self == Self::CertificateWithTrust {
            "; to trust it without them, convert it with `openssl x509 -in FILE`"
        } else {
            ""
        }
    }
}
