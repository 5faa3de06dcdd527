//! The CA certificates (trust anchors) that are trusted to issue smartcards, and the configured
//! intermediates below them.

use std::collections::BTreeSet;

use rustls_pki_types::CertificateDer;

use domain::auth::revocation::{AuthorityId, Issuer, IssuerId, List, Serial};

use super::Error;
use crate::pki::certificate;
use crate::pki::x509::certificate::{BASIC_CONSTRAINTS, KeyUsage, ParsedCertificate};
use crate::pki::x509::distribution_point::authority_name;
use crate::pki::x509::name_constraints::IssuerConstraints;
use crate::pki::x509::path::PathBuilder;

/// The CA certificates (trust anchors) that are trusted to issue smartcards.
#[derive(Debug, Clone)]
pub struct Anchors {
    certificates: Vec<ParsedCertificate>,
    issuers: Vec<Issuer>,
    /// These complete a chain, but are not trusted themselves.
    intermediates: Vec<ParsedCertificate>,
    authorities: Vec<(Issuer, AuthorityId)>,
    /// The intermediates that lead to no anchor.
    orphans: Vec<Issuer>,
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
        let certificates = parse_all(certificates)?;
        let authorities = certificates.iter().map(|one| identify(one, one));
        let issuers = certificates.iter().map(|one| one.as_issuer.clone());
        Ok(Self {
            issuers: issuers.collect(),
            authorities: authorities.collect(),
            certificates,
            intermediates: Vec::new(),
            orphans: Vec::new(),
        })
    }

    /// Adds certificates that complete the chains of cards and of revocation lists' signers.
    ///
    /// # Errors
    /// [`Error`] if a certificate cannot be parsed.
    pub fn with_intermediates(mut self, more: &[CertificateDer<'_>]) -> Result<Self, Error> {
        let more = parse_all(more)?;
        let builder = PathBuilder {
            anchors: &self.certificates,
            intermediates: &more,
        };
        for one in &more {
            let id = one.as_issuer.id;
            let is_known = self.authorities.iter().any(|(known, _)| known.id == id);
            match builder.find(one, |_| Ok(())) {
                Ok(path) if !is_known && one.is_authority() => {
                    self.authorities.push(identify(one, path.anchor));
                }
                Err(_) if !is_known => self.orphans.push(one.as_issuer.clone()),
                Ok(_) | Err(_) => {}
            }
        }
        self.intermediates.extend(more);
        Ok(self)
    }

    /// Returns each configured key that can issue cards: the anchors, then the intermediates.
    #[must_use]
    pub fn authorities(&self) -> &[(Issuer, AuthorityId)] {
        &self.authorities
    }

    /// Whether the list can apply to an accepted card. Its anchor may have been replaced since it
    /// was set, while that key or the list's own is still certified by an intermediate certificate.
    #[must_use]
    pub fn trusts(&self, list: &List) -> bool {
        let mut keys = self.authorities.iter().map(|(issuer, _)| issuer.id);
        keys.any(|key| key == list.anchor || key == list.issuer.id)
    }

    /// Returns the distinct subject names of the anchors and the intermediates, in DER.
    #[must_use]
    pub fn subject_names(&self) -> BTreeSet<Vec<u8>> {
        let all = self.certificates.iter().chain(&self.intermediates);
        all.map(|one| one.subject.raw.clone()).collect()
    }

    /// Returns the anchors whose own certificates are on the list. An anchor stays trusted anyway.
    #[must_use]
    pub fn listed_in(&self, list: &List) -> Vec<&Issuer> {
        let name = list.signer.as_ref().map(|signer| signer.name);
        let listed = self.certificates.iter().filter(|anchor| {
            let serial = Serial::from_bytes(&anchor.serial);
            serial.is_some_and(|serial| list.serials.binary_search(&serial).is_ok())
                && !anchor.is_self_issued()
                && name == Some(authority_name(&anchor.issuer))
        });
        listed.map(|anchor| &anchor.as_issuer).collect()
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
    /// certificate, and for each intermediate that leads to no anchor.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.certificates.iter().filter_map(|anchor| {
            let problem = problem(anchor)?;
            Some(format!("card trust anchor {} {problem}", anchor.as_issuer))
        });
        let orphans = self.orphans.iter().map(|orphan| {
            format!("{orphan} in revocation_lists.intermediates leads to no card trust anchor")
        });
        warnings.chain(orphans).collect()
    }

    pub(crate) fn certificates(&self) -> &[ParsedCertificate] {
        &self.certificates
    }

    pub(crate) fn intermediates(&self) -> &[ParsedCertificate] {
        &self.intermediates
    }
}

fn parse_all(certificates: &[CertificateDer<'_>]) -> Result<Vec<ParsedCertificate>, Error> {
    let parsed = certificates.iter().map(|der| ParsedCertificate::parse(der));
    let parsed: Option<Vec<_>> = parsed.collect();
    Ok(parsed.ok_or(certificate::Error::Unreadable)?)
}

fn identify(authority: &ParsedCertificate, anchor: &ParsedCertificate) -> (Issuer, AuthorityId) {
    let id = AuthorityId {
        name: authority_name(&authority.subject),
        anchor: anchor.as_issuer.id,
        also_under: Vec::new(),
    };
    (authority.as_issuer.clone(), id)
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
