//! The CA certificates (trust anchors) that are trusted to issue smartcards.

use rustls_pki_types::CertificateDer;

use domain::auth::revocation::{Issuer, IssuerId};

use super::Error;
use crate::pki::certificate;
use crate::pki::x509::certificate::{BASIC_CONSTRAINTS, KeyUsage, ParsedCertificate};
use crate::pki::x509::name_constraints::IssuerConstraints;

/// The CA certificates (trust anchors) that are trusted to issue smartcards.
#[derive(Debug, Clone)]
pub struct Anchors {
    certificates: Vec<ParsedCertificate>,
    issuers: Vec<Issuer>,
}

impl Anchors {
    /// Reads the anchors from PEM.
    ///
    /// # Errors
    /// [`Error`] if there is none, or one cannot be read.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        Self::from_certificates(&certificate::from_pem(pem)?)
    }

    /// Builds the anchors from DER certificates.
    ///
    /// # Errors
    /// [`Error`] if a certificate cannot be parsed.
    pub fn from_certificates(certificates: &[CertificateDer<'_>]) -> Result<Self, Error> {
        let parsed = certificates.iter().map(|der| ParsedCertificate::parse(der));
        let certificates: Option<Vec<_>> = parsed.collect();
        let certificates = certificates.ok_or(certificate::Error::Unreadable)?;
        let issuers = certificates.iter().map(|one| one.as_issuer.clone());
        Ok(Self {
            issuers: issuers.collect(),
            certificates,
        })
    }

    /// Returns the issuer id and name of each trust anchor.
    #[must_use]
    pub fn issuers(&self) -> &[Issuer] {
        &self.issuers
    }

    /// Whether `issuer` is one of the anchors.
    #[must_use]
    pub fn has(&self, issuer: IssuerId) -> bool {
        self.issuers.iter().any(|anchor| anchor.id == issuer)
    }

    /// Returns a warning for each trust anchor that can never be used, or that is not a CA's
    /// certificate.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.certificates.iter().filter_map(|anchor| {
            let problem = problem(anchor)?;
            Some(format!("card trust anchor {} {problem}", anchor.as_issuer))
        });
        warnings.collect()
    }

    pub(crate) fn certificates(&self) -> &[ParsedCertificate] {
        &self.certificates
    }
}

fn problem(anchor: &ParsedCertificate) -> Option<&'static str> {
    // X.509 version 1 root certificates have no basic constraints.
    let old_root = anchor.extension(BASIC_CONSTRAINTS).is_none() && anchor.is_self_issued();
    let signs_certificates = anchor.key_usage(KeyUsage::CertificateSigning) != Some(false);
    if !anchor.key.is_supported() {
        Some(
            "can never be used: its key is unsupported (supported are RSA with 2048 to 8192 bits, \
             P-256, P-384, P-521 and Ed25519)",
        )
    } else if IssuerConstraints::from_certificate(anchor).is_err() {
        Some("can never be used: its name constraints are malformed or unsupported")
    } else if !(signs_certificates && (anchor.is_authority() || old_root)) {
        Some(
            "is not a CA certificate that may sign certificates; use the card issuer's certificate",
        )
    } else {
        None
    }
}
