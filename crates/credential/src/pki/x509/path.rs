//! Builds a path from a trust anchor to a certificate, and validates it (RFC 5280 §6.1).
//!
//! The `pkix-path` library checks basic constraints, policies and name constraints. However, it
//! re-encodes certificates before it verifies their signatures, and it cannot decode some real
//! ones. So signatures and dates are checked here, on the original bytes. The library gets only a
//! copy of each certificate's names and the extensions that it needs.

use std::collections::VecDeque;
use std::time::Duration;

use pkix_path::{SignatureVerifier, TrustAnchor, ValidationPolicy};
use x509_cert::der::Encode;
use x509_cert::der::asn1::{BitString, ObjectIdentifier, OctetString, UtcTime};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::spki::{
    AlgorithmIdentifierOwned, AlgorithmIdentifierRef, SubjectPublicKeyInfoOwned,
    SubjectPublicKeyInfoRef,
};
use x509_cert::time::Validity;
use x509_cert::{Certificate, TbsCertificate, Version};

use domain::UnixMs;
use domain::auth::card::CardRejection;
use domain::auth::revocation::{self, AuthorityId, IssuerId, Serial};

use super::certificate::{
    BASIC_CONSTRAINTS, DISTRIBUTION_POINTS, EXTENDED_KEY_USAGE, KEY_USAGE, KeyUsage,
    NAME_CONSTRAINTS, POLICY_EXTENSIONS, ParsedCertificate, SUBJECT_ALT_NAME,
};
use super::name_constraints::IssuerConstraints;
use super::signature::SignatureError;
use super::{der, distribution_point};

/// The maximum number of signatures that one path search verifies.
const SIGNATURE_CHECKS_MAX: usize = 64;

/// A certificate chain in which every issuer name and signature has been checked.
#[derive(Debug, Clone)]
pub(crate) struct CertificatePath<'a> {
    pub(crate) anchor: &'a ParsedCertificate,
    /// The chain without the anchor. The certificate being validated comes first, and each issuer
    /// follows the certificate that it signed.
    pub(crate) certificates: Vec<&'a ParsedCertificate>,
}

/// The certificates from which a path is built.
pub(crate) struct PathBuilder<'a> {
    pub(crate) anchors: &'a [ParsedCertificate],
    /// Untrusted intermediates, in any order. Unneeded ones are ignored.
    pub(crate) intermediates: &'a [ParsedCertificate],
}

impl<'a> PathBuilder<'a> {
    /// Finds the shortest chain from a trust anchor to `target` that passes the `accept` check.
    pub(crate) fn find(
        &self,
        target: &'a ParsedCertificate,
        accept: impl Fn(&CertificatePath<'a>) -> Result<(), CardRejection>,
    ) -> Result<CertificatePath<'a>, CardRejection> {
        let intermediates = self.possible_issuers(target);
        // Prefer issuer names that match byte for byte. A CA may have two certificates that encode
        // its name differently, and choosing the other one would miss its revocation lists, which
        // are stored under the encoded name.
        let identical = self.search(target, &intermediates, &accept, |issuer, subject| {
            issuer.subject.raw == subject.issuer.raw
        });
        identical.or_else(|_| {
            self.search(target, &intermediates, &accept, |issuer, subject| {
                issuer.subject.matches(&subject.issuer)
            })
        })
    }

    /// Returns the intermediates whose names can lead to `target`. The others would use up the
    /// search's signature checks.
    fn possible_issuers(&self, target: &'a ParsedCertificate) -> Vec<&'a ParsedCertificate> {
        let mut rest: Vec<&'a ParsedCertificate> = self.intermediates.iter().collect();
        let (mut found, mut pending) = (Vec::new(), vec![target]);
        while let Some(below) = pending.pop() {
            let (issuers, others): (Vec<_>, Vec<_>) = rest
                .into_iter()
                .partition(|one| one.subject.matches(&below.issuer));
            rest = others;
            found.extend_from_slice(&issuers);
            pending.extend(issuers);
        }
        found
    }

    /// Searches from the trust anchors downwards, so that no signature is verified with an
    /// untrusted key.
    fn search(
        &self,
        target: &'a ParsedCertificate,
        intermediates: &[&'a ParsedCertificate],
        accept: &impl Fn(&CertificatePath<'a>) -> Result<(), CardRejection>,
        names_link: fn(&ParsedCertificate, &ParsedCertificate) -> bool,
    ) -> Result<CertificatePath<'a>, CardRejection> {
        let anchors = self.anchors.iter().map(|anchor| CertificatePath {
            anchor,
            certificates: Vec::new(),
        });
        let mut partial: VecDeque<_> = anchors.collect();
        let (mut invalid_path, mut invalid_link) = (None, None);
        let mut checks = 0;
        while let Some(above) = partial.pop_front() {
            let issuer = above.certificates.first().copied().unwrap_or(above.anchor);
            let unused = intermediates.iter().copied();
            let unused = unused.filter(|one| !above.contains(one));
            let candidates = unused.map(|one| (one, false));
            for (candidate, is_target) in std::iter::once((target, true)).chain(candidates) {
                if checks == SIGNATURE_CHECKS_MAX || !names_link(issuer, candidate) {
                    continue;
                }
                checks += 1;
                if let Err(error) = candidate.verify_signed_by(issuer) {
                    invalid_link = Some(match error {
                        SignatureError::Unsupported => CardRejection::UnsupportedAlgorithm,
                        SignatureError::Invalid => CardRejection::CertificateSignature,
                    });
                    continue;
                }
                let mut path = above.clone();
                path.certificates.insert(0, candidate);
                if !is_target {
                    partial.push_back(path);
                    continue;
                }
                match accept(&path) {
                    Ok(()) => return Ok(path),
                    Err(reason) => invalid_path = invalid_path.or(Some(reason)),
                }
            }
        }
        let reason = invalid_path.or(invalid_link);
        Err(reason.unwrap_or(CardRejection::UnknownIssuer))
    }
}

impl CertificatePath<'_> {
    /// The certificate being validated, or the anchor if the path has no other.
    pub(crate) fn target(&self) -> &ParsedCertificate {
        self.certificates.first().copied().unwrap_or(self.anchor)
    }

    fn contains(&self, other: &ParsedCertificate) -> bool {
        let mut all = self.certificates.iter().chain([&self.anchor]);
        all.any(|one| one.as_issuer.id == other.as_issuer.id)
    }

    /// Each certificate's issuer, in the order of `certificates`.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &ParsedCertificate> {
        let intermediates = self.certificates.iter().skip(1).copied();
        intermediates.chain([self.anchor])
    }

    /// Validates everything except revocation. Any certificate policy is accepted, unless a
    /// certificate in the chain requires an explicit one. The trust anchor contributes only its
    /// name, key and name constraints.
    pub(crate) fn validate(&self, now: UnixMs) -> Result<(), CardRejection> {
        let now = i64::try_from(now.0 / 1_000).unwrap_or(i64::MAX);
        let mut copies = Vec::new();
        for (index, certificate) in (0_u32..).zip(&self.certificates) {
            check_certificate(certificate, index == 0, now)?;
            copies.push(library_copy(certificate, index).ok_or(CardRejection::Malformed)?);
        }
        run_library(&copies, self.anchor, None)?;
        // Run `pkix-path` once per issuer, with that issuer as the trust anchor. In a single run,
        // it would combine two issuers' e-mail and URI constraints incorrectly.
        for (count, issuer) in (1..).zip(self.issuers()) {
            let Some(constraints) = IssuerConstraints::from_certificate(issuer)? else {
                continue;
            };
            for (index, below) in self.certificates.iter().take(count).enumerate() {
                if index == 0 || !below.is_self_issued() {
                    constraints.check_remaining_forms(below)?;
                }
            }
            let below = copies.get(..count).unwrap_or_default();
            run_library(below, issuer, Some(constraints.for_library()))?;
        }
        Ok(())
    }

    /// As `validate`, for the signer of a revocation list. Name constraints do not apply to a CA's
    /// certificate for its own new key, just as they do not when it is in a card's chain.
    pub(crate) fn validate_signer(&self, now: UnixMs) -> Result<(), CardRejection> {
        let result = self.validate(now);
        match self.certificates.split_first() {
            Some((own, above))
                if result == Err(CardRejection::NameConstraint) && own.is_self_issued() =>
            {
                let issuer = CertificatePath {
                    anchor: self.anchor,
                    certificates: above.to_vec(),
                };
                match above.is_empty() {
                    true => Ok(()),
                    false => issuer.validate_signer(now),
                }
            }
            Some(_) | None => result,
        }
    }

    /// The issuers' keys, from `first` up to the anchor. Empty if `first` is not among them.
    pub(crate) fn keys_from(&self, first: IssuerId) -> impl Iterator<Item = IssuerId> {
        let keys = self.issuers().map(|one| one.as_issuer.id);
        keys.skip_while(move |key| *key != first)
    }

    /// Returns the data for the revocation check: each certificate's issuer, serial number and
    /// distribution points.
    pub(crate) fn for_revocation(&self) -> Result<Vec<revocation::Certificate>, CardRejection> {
        let pairs = self.certificates.iter().zip(self.issuers());
        pairs
            .map(|(certificate, issuer)| {
                Ok(revocation::Certificate {
                    issuer: issuer.as_issuer.id,
                    serial: Serial::from_bytes(&certificate.serial)
                        .ok_or(CardRejection::Malformed)?,
                    coverage: Some(distribution_point::coverage(certificate)),
                    authority: Some(AuthorityId {
                        name: distribution_point::authority_name(&issuer.subject),
                        anchor: self.anchor.as_issuer.id,
                        also_under: self.keys_from(issuer.as_issuer.id).collect(),
                    }),
                })
            })
            .collect()
    }
}

/// Checks one certificate's dates, critical extensions and key usage.
fn check_certificate(
    certificate: &ParsedCertificate,
    is_target: bool,
    now: i64,
) -> Result<(), CardRejection> {
    const PROCESSED: [ObjectIdentifier; 6] = [
        KEY_USAGE,
        SUBJECT_ALT_NAME,
        BASIC_CONSTRAINTS,
        NAME_CONSTRAINTS,
        DISTRIBUTION_POINTS,
        EXTENDED_KEY_USAGE,
    ];
    let (not_before, not_after) = certificate.validity;
    if !(not_before..=not_after).contains(&now) {
        return Err(match (is_target, now < not_before) {
            (true, true) => CardRejection::NotYetValid,
            (true, false) => CardRejection::Expired,
            (false, _) => CardRejection::AuthorityValidity,
        });
    }
    let mut critical = certificate.critical_extensions();
    if !critical.all(|id| PROCESSED.contains(id) || POLICY_EXTENSIONS.contains(id)) {
        return Err(CardRejection::CriticalExtension);
    }
    if !is_target && certificate.key_usage(KeyUsage::CertificateSigning) == Some(false) {
        return Err(CardRejection::NotAnAuthority);
    }
    Ok(())
}

/// A verifier for `pkix-path` that accepts every signature. This is safe because they were all
/// verified when the `CertificatePath` was built.
struct AlreadyVerified;

impl SignatureVerifier for AlreadyVerified {
    fn verify_signature(
        &self,
        _: AlgorithmIdentifierRef<'_>,
        _: SubjectPublicKeyInfoRef<'_>,
        _: &[u8],
        _: &[u8],
    ) -> Result<(), signature::Error> {
        Ok(())
    }
}

fn run_library(
    chain: &[Certificate],
    issuer: &ParsedCertificate,
    name_constraints: Option<NameConstraints>,
) -> Result<(), CardRejection> {
    use pkix_path::Error;
    let key = placeholder_key().ok_or(CardRejection::Malformed)?;
    let mut anchor = TrustAnchor::new(issuer.subject.parsed.clone(), key);
    anchor.name_constraints = name_constraints;
    let policy = ValidationPolicy::new(0);
    match pkix_path::validate_path(chain, &[anchor], &policy, &AlreadyVerified) {
        Ok(_) => Ok(()),
        Err(Error::NotCA { .. }) => Err(CardRejection::NotAnAuthority),
        Err(Error::PathTooLong) => Err(CardRejection::PathLength),
        Err(Error::NameConstraintViolation { .. }) => Err(CardRejection::NameConstraint),
        Err(Error::PolicyViolation { .. }) => Err(CardRejection::Policy),
        Err(_) => Err(CardRejection::Malformed),
    }
}

fn placeholder_key() -> Option<SubjectPublicKeyInfoOwned> {
    Some(SubjectPublicKeyInfoOwned {
        algorithm: AlgorithmIdentifierOwned {
            oid: ObjectIdentifier::new("1.3.101.112").ok()?,
            parameters: None,
        },
        subject_public_key: BitString::from_bytes(&[]).ok()?,
    })
}

/// Copies a certificate for `pkix-path`, with a placeholder serial, dates, key and signature.
fn library_copy(certificate: &ParsedCertificate, index: u32) -> Option<Certificate> {
    let mut values = vec![(
        SUBJECT_ALT_NAME,
        certificate.alternative_names().to_der().ok()?,
    )];
    for id in POLICY_EXTENSIONS.into_iter().chain([BASIC_CONSTRAINTS]) {
        if let Some(value) = certificate.extension(id) {
            values.push((id, der::adapt(value)?));
        }
    }
    let extensions = values.into_iter().map(|(extn_id, value)| {
        Some(Extension {
            extn_id,
            critical: false,
            extn_value: OctetString::new(value).ok()?,
        })
    });
    let key = placeholder_key()?;
    let epoch = UtcTime::from_unix_duration(Duration::ZERO).ok()?.into();
    Some(Certificate {
        signature_algorithm: key.algorithm.clone(),
        signature: key.subject_public_key.clone(),
        tbs_certificate: TbsCertificate {
            version: Version::V3,
            serial_number: index.into(),
            signature: key.algorithm.clone(),
            issuer: certificate.issuer.parsed.clone(),
            validity: Validity {
                not_before: epoch,
                not_after: epoch,
            },
            subject: certificate.subject.parsed.clone(),
            subject_public_key_info: key,
            issuer_unique_id: None,
            subject_unique_id: None,
            extensions: Some(extensions.collect::<Option<_>>()?),
        },
    })
}
