//! Finds and validates the key that signed a revocation list (RFC 5280 §6.3.3 f and g).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use domain::UnixMs;
use domain::auth::revocation::{Issuer, IssuerId, Signer};

use super::Error;
use crate::pki::x509::certificate::{
    AUTHORITY_KEY_ID, DistinguishedName, KeyUsage, ParsedCertificate,
};
use crate::pki::x509::distribution_point::authority_name;
use crate::pki::x509::path::{CertificatePath, PathBuilder};
use crate::pki::x509::signature::{SignatureError, SignedData};

/// The key that signed a list.
pub(super) struct ValidSigner {
    pub(super) issuer: Issuer,
    /// The nearest trust anchor.
    pub(super) anchor: IssuerId,
    pub(super) signer: Signer,
}

/// The certificates among which a list's signer is searched.
pub(super) struct SignerSearch<'a> {
    pub(super) anchors: &'a [ParsedCertificate],
    /// The anchors' certificates, followed by the untrusted ones. An anchor can be an intermediate
    /// under another anchor.
    pub(super) pool: &'a [ParsedCertificate],
    pub(super) now: UnixMs,
}

impl<'a> SignerSearch<'a> {
    /// Returns the signer of a list whose issuer is `name`.
    pub(super) fn find(
        &self,
        signed: &SignedData<'_>,
        name: &DistinguishedName,
    ) -> Result<ValidSigner, Error> {
        let candidates = self.pool.iter().enumerate();
        let mut named: Vec<_> = candidates
            .filter(|(_, one)| one.subject.matches(name))
            .map(|(index, one)| (one, index < self.anchors.len()))
            .collect();
        // Prefer a signer whose name matches byte for byte. A card's chain is built the same way,
        // so the list and the card get the same issuer. Then prefer an anchor, then a renewal.
        named.sort_by_key(|&(one, is_anchor)| {
            (
                one.subject.raw != name.raw,
                !is_anchor,
                Reverse(one.validity.0),
            )
        });
        let mut error = Error::Signature;
        let mut paths = Vec::new();
        for (candidate, is_anchor) in named {
            match self.validate(signed, candidate, is_anchor) {
                Ok(path) => paths.push(path),
                Err(Error::Signature) => continue,
                Err(cause) => {
                    error = cause;
                    continue;
                }
            }
            let others = self.anchors.iter();
            let others = others.filter(|anchor| anchor.as_issuer.id != candidate.as_issuer.id);
            paths.extend(others.filter_map(|anchor| self.path_under(anchor, candidate)));
        }
        let nearest = paths.first().ok_or(error)?;
        self.describe(nearest, &paths)
    }

    /// Checks that `candidate` signed the list and may do so. Returns its shortest valid path.
    fn validate(
        &self,
        signed: &SignedData<'_>,
        candidate: &'a ParsedCertificate,
        is_anchor: bool,
    ) -> Result<CertificatePath<'a>, Error> {
        let builder = PathBuilder {
            anchors: self.anchors,
            intermediates: self.pool,
        };
        // Verify no signature with a key that no anchor has certified.
        if !is_anchor && builder.find(candidate, |_| Ok(())).is_err() {
            return Err(Error::Signature);
        }
        signed
            .verify_list(&candidate.key)
            .map_err(|error| match error {
                SignatureError::Unsupported => Error::UnsupportedAlgorithm,
                SignatureError::Invalid => Error::Signature,
            })?;
        let usage = candidate.key_usage(KeyUsage::ListSigning);
        if !usage.unwrap_or(is_anchor || candidate.is_authority()) {
            return Err(Error::KeyUsage);
        }
        if is_anchor {
            return Ok(CertificatePath {
                anchor: candidate,
                certificates: Vec::new(),
            });
        }
        let path = builder.find(candidate, |path| path.validate_signer(self.now));
        path.map_err(Error::InvalidSigner)
    }

    fn path_under(
        &self,
        anchor: &'a ParsedCertificate,
        target: &'a ParsedCertificate,
    ) -> Option<CertificatePath<'a>> {
        let builder = PathBuilder {
            anchors: std::slice::from_ref(anchor),
            intermediates: self.pool,
        };
        let path = builder.find(target, |path| path.validate_signer(self.now));
        path.ok()
    }

    fn describe(
        &self,
        nearest: &CertificatePath<'a>,
        paths: &[CertificatePath<'a>],
    ) -> Result<ValidSigner, Error> {
        let own = nearest.target();
        let (mut anchors, mut own_anchors) = (BTreeSet::new(), BTreeSet::new());
        for anchor in self.anchors {
            if paths.iter().any(|path| self.is_linked(anchor, path)) {
                anchors.insert(anchor.as_issuer.id);
                if anchor.subject.matches(&own.subject) {
                    own_anchors.insert(anchor.as_issuer.id);
                }
            }
        }
        let last_second = nearest.certificates.iter().map(|one| one.validity.1).min();
        let last_second = last_second.map(|second| u64::try_from(second).unwrap_or(0));
        Ok(ValidSigner {
            issuer: own.as_issuer.clone(),
            anchor: nearest.anchor.as_issuer.id,
            signer: Signer {
                name: authority_name(&own.subject),
                anchors: anchors.into_iter().collect(),
                own_anchors: own_anchors.into_iter().collect(),
                chain: nearest.for_revocation().map_err(Error::InvalidSigner)?,
                expires_at: last_second
                    .map(|second| UnixMs(second.saturating_mul(1_000)).plus(1_000)),
            },
        })
    }

    /// Whether `anchor` is the path's anchor, or a key of one of the authorities on the path. A
    /// card's chain ends at the nearest anchor, which must not hide the card from the list.
    fn is_linked(&self, anchor: &'a ParsedCertificate, path: &CertificatePath<'a>) -> bool {
        if anchor.as_issuer.id == path.anchor.as_issuer.id || are_siblings(anchor, path.anchor) {
            return true;
        }
        let mut on_path = path.certificates.iter().chain([&path.anchor]);
        on_path.any(|one| one.subject.matches(&anchor.subject))
            && self.pool.iter().any(|link| {
                link.as_issuer.id == anchor.as_issuer.id
                    && link.is_authority()
                    && self.path_under(path.anchor, link).is_some()
            })
    }
}

/// Whether one key of one root certified both anchors under the same name. That root need not be
/// configured: the anchors' contents are trusted.
fn are_siblings(one: &ParsedCertificate, other: &ParsedCertificate) -> bool {
    let root_key = one.extension(AUTHORITY_KEY_ID);
    root_key.is_some()
        && root_key == other.extension(AUTHORITY_KEY_ID)
        && !one.is_self_issued()
        && one.subject.matches(&other.subject)
        && one.issuer.matches(&other.issuer)
}
