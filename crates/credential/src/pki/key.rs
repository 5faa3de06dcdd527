//! Private and public keys of nodes, callers and certificate authorities.
//!
//! rustls parses private keys, so every key that works for TLS can also sign here.

use decode::pem;
use rcgen::{KeyPair, PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo};
use rustls::SignatureScheme;
use rustls::sign::{Signer, SigningKey};
use rustls_pki_types::PrivateKeyDer;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;
use zeroize::Zeroizing;

use domain::topology::cluster::KeyPin;

use crate::pki::certificate::{self, CERTIFICATE_BYTES_MAX};

/// The signature scheme for each kind of key. Each matches the algorithm that rcgen infers from
/// such a key.
const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::ED25519,
];
/// The RSA sizes that ring can sign with.
const RSA_BITS: [usize; 3] = [2_048, 3_072, 4_096];
const RSA_EXPONENT_MIN: u64 = 65_537;

/// An error from reading a key or a certificate request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text holds no private key.
    #[error("expected a PEM private key in PKCS #8, SEC1 or PKCS #1 format, but {0}")]
    NoPrivateKey(pem::Error),
    /// The private key needs a passphrase.
    #[error(transparent)]
    Encrypted(pem::Error),
    /// The key is damaged, or its algorithm or size is unsupported.
    #[error(
        "the key is damaged or of an unsupported type; use P-256, P-384, or RSA with 2048, 3072 \
         or 4096 bits"
    )]
    Unsupported,
    /// The text holds no certificate request.
    #[error("expected a PEM certificate request, but {0}")]
    NoRequest(pem::Error),
    /// The request is not valid PKCS #10.
    #[error("the certificate request is damaged, or larger than {CERTIFICATE_BYTES_MAX} bytes")]
    DamagedRequest,
    /// The request is not signed by its own key.
    #[error("the certificate request's signature is invalid, or uses an unsupported algorithm")]
    RequestSignature,
    /// The key's certificate cannot be read.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
}

/// The kinds of key that can sign approvals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyType {
    /// ECDSA P-256, with SHA-256.
    P256,
    /// ECDSA P-384, with SHA-384.
    P384,
    /// RSA PKCS #1 v1.5, with SHA-256.
    Rsa,
}

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey(SubjectPublicKeyInfo);

impl PublicKey {
    fn from_spki(der: &[u8]) -> Result<Self, Error> {
        let info = SubjectPublicKeyInfo::from_der(der).map_err(|_| Error::Unsupported)?;
        // A caller is registered by the hash of these bytes. Reject a key whose re-encoding
        // differs, because its certificate would then have another hash.
        if info.subject_public_key_info() != der {
            return Err(Error::Unsupported);
        }
        Ok(Self(info))
    }

    /// The key of a DER certificate.
    ///
    /// # Errors
    /// If the certificate cannot be read, or its key type is unknown.
    pub fn from_certificate(der: &[u8]) -> Result<Self, Error> {
        Self::from_spki(certificate::parse(der)?.public_key().raw)
    }

    /// Extracts the public key from a PEM certificate request, and verifies the request's signature
    /// to show that the sender holds the private key. The request's names and extensions are
    /// ignored.
    ///
    /// # Errors
    /// If the request cannot be read or verified.
    pub fn from_request(pem: &str) -> Result<Self, Error> {
        let der = pem::request(pem).map_err(Error::NoRequest)?;
        if der.len() > CERTIFICATE_BYTES_MAX {
            return Err(Error::DamagedRequest);
        }
        let (_, request) =
            X509CertificationRequest::from_der(&der).map_err(|_| Error::DamagedRequest)?;
        let key = Self::from_spki(request.certification_request_info.subject_pki.raw)?;
        request
            .verify_signature()
            .map_err(|_| Error::RequestSignature)?;
        Ok(key)
    }

    /// The fingerprint under which the key's holder is registered.
    #[must_use]
    pub fn pin(&self) -> KeyPin {
        certificate::pin_of_spki(&self.0.subject_public_key_info())
    }

    /// The key's type, if it can sign approvals.
    #[must_use]
    pub fn key_type(&self) -> Option<KeyType> {
        match self.0.algorithm() {
            algorithm if algorithm == &rcgen::PKCS_ECDSA_P256_SHA256 => Some(KeyType::P256),
            algorithm if algorithm == &rcgen::PKCS_ECDSA_P384_SHA384 => Some(KeyType::P384),
            _ => self.is_usable_rsa().then_some(KeyType::Rsa),
        }
    }

    fn is_usable_rsa(&self) -> bool {
        let der = self.0.subject_public_key_info();
        let Ok((_, info)) = x509_parser::x509::SubjectPublicKeyInfo::from_der(&der) else {
            return false;
        };
        let Ok(x509_parser::public_key::PublicKey::RSA(rsa)) = info.parsed() else {
            return false;
        };
        RSA_BITS.contains(&rsa.key_size())
            && rsa
                .try_exponent()
                .is_ok_and(|exponent| exponent >= RSA_EXPONENT_MIN)
    }

    /// The key as a DER `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn to_der(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    pub(crate) fn info(&self) -> &SubjectPublicKeyInfo {
        &self.0
    }
}

/// Decodes the private key of a PEM text, without checking its type.
///
/// # Errors
/// If there is none, or it is encrypted.
pub fn der_from_pem(pem: &str) -> Result<PrivateKeyDer<'static>, Error> {
    pem::private_key(pem).map_err(|error| {
        if matches!(error, pem::Error::Encrypted(_)) {
            Error::Encrypted(error)
        } else {
            Error::NoPrivateKey(error)
        }
    })
}

/// A private key, with its PEM text unless it is on a token.
pub struct PrivateKey {
    signer: Box<dyn Signer>,
    public: PublicKey,
    pem: Zeroizing<String>,
}

impl PrivateKey {
    /// Generates a P-256 key.
    ///
    /// # Errors
    /// If the system's random generator fails.
    pub fn generate() -> Result<Self, rcgen::Error> {
        let pem =
            Zeroizing::new(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem());
        Self::from_pem(&pem).map_err(|_| rcgen::Error::CouldNotParseKeyPair)
    }

    /// Reads the private key of a PEM text: PKCS #8, SEC1 or PKCS #1.
    ///
    /// # Errors
    /// If there is none, or its type is unsupported.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        let der = Zeroizing::new(der_from_pem(pem)?);
        let key = rustls::crypto::ring::sign::any_supported_type(&der);
        let key = key.map_err(|_| Error::Unsupported)?;
        Ok(Self {
            pem: Zeroizing::new(pem.to_owned()),
            ..Self::from_signing_key(&*key)?
        })
    }

    /// Uses a key that cannot be exported, such as one on a token.
    ///
    /// # Errors
    /// If its type is unsupported.
    pub fn from_signing_key(key: &dyn SigningKey) -> Result<Self, Error> {
        let spki = key.public_key().ok_or(Error::Unsupported)?;
        Ok(Self {
            signer: key.choose_scheme(&SCHEMES).ok_or(Error::Unsupported)?,
            public: PublicKey::from_spki(&spki)?,
            pem: Zeroizing::default(),
        })
    }

    /// Signs like [`rcgen::SigningKey::sign`], but keeps the cause of a failure.
    pub(crate) fn sign_message(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.signer.sign(message)
    }

    /// The private key as PEM. It is secret, and empty for a key on a token.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> &PublicKey {
        &self.public
    }
}

impl PublicKeyData for PrivateKey {
    fn der_bytes(&self) -> &[u8] {
        self.public.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.public.0.algorithm()
    }
}

impl rcgen::SigningKey for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = self.signer.sign(message);
        signature.map_err(|_| rcgen::Error::RingUnspecified)
    }
}
