//! Partitioned revocation lists: which certificates a list covers (RFC 5280 §5.2.5, §6.3.3).

use serde::{Deserialize, Serialize};

use crate::primitives::digest::Digest;
use crate::primitives::encoding;

/// Maximum number of distribution point names in one list, and in one certificate.
pub const POINT_NAMES_MAX: usize = 32;

/// A set of revocation reasons. Bit `n` is bit `n` of RFC 5280's `ReasonFlags`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReasonSet(pub u16);

impl ReasonSet {
    /// No reason.
    pub const NONE: Self = Self(0);
    /// Every reason. Bit 0 is unused.
    pub const ALL: Self = Self(0x1fe);

    pub(super) fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The kind of certificate that a list covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateScope {
    /// Both cards and intermediate authorities.
    All,
    /// Cards only.
    EndEntities,
    /// Intermediate authorities only.
    Authorities,
}

/// The part of an issuer's certificates that a list covers: its `issuingDistributionPoint`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// Digests of the distribution point's names, sorted. Empty means every distribution point.
    pub names: Vec<Digest>,
    /// The kind of certificate that the list covers.
    pub scope: CertificateScope,
    /// The revocation reasons that the list covers.
    pub reasons: ReasonSet,
    /// A description for operators. It is not part of the partition's identity.
    pub label: String,
}

/// One name in a certificate's `cRLDistributionPoints`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistributionPoint {
    /// The digest of the name.
    pub name: Digest,
    /// The revocation reasons that the certificate assigns to this distribution point.
    pub reasons: ReasonSet,
}

/// The certificate's attributes that decide which partitions cover it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// Whether the certificate belongs to a certificate authority.
    pub is_authority: bool,
    /// The certificate's distribution points, including the implicit one derived from its issuer's
    /// name.
    pub points: Vec<DistributionPoint>,
}

impl Partition {
    /// Returns a digest that distinguishes this partition from the issuer's other partitions.
    pub(super) fn id(&self) -> Digest {
        let identity = encoding::encode(&self.identity());
        Digest::of("tidemark revocation partition", &[&identity])
    }

    /// Returns the fields that distinguish this partition from the issuer's other partitions.
    pub(super) fn identity(&self) -> (&[Digest], CertificateScope, ReasonSet) {
        (self.names.as_slice(), self.scope, self.reasons)
    }

    /// Returns the revocation reasons for which this partition covers the certificate.
    pub(super) fn reasons_for(&self, certificate: &Coverage) -> ReasonSet {
        let in_scope = match self.scope {
            CertificateScope::All => true,
            CertificateScope::EndEntities => !certificate.is_authority,
            CertificateScope::Authorities => certificate.is_authority,
        };
        if !in_scope {
            return ReasonSet::NONE;
        }
        if self.names.is_empty() {
            return self.reasons;
        }
        let points = certificate.points.iter();
        let named = points.filter(|point| self.names.contains(&point.name));
        let referred = named.fold(ReasonSet::NONE, |all, point| all.union(point.reasons));
        ReasonSet(referred.0 & self.reasons.0)
    }

    /// Whether this partition replaces `other`, where `None` means the issuer's unpartitioned list.
    /// This happens when the authority adds a name to a distribution point, or splits that list.
    pub(super) fn continues(&self, other: Option<&Self>) -> bool {
        let Some(other) = other else {
            return self.scope != CertificateScope::Authorities && self.reasons == ReasonSet::ALL;
        };
        (self.scope == CertificateScope::All || self.scope == other.scope)
            && self.reasons.contains(other.reasons)
            && (self.names.is_empty() || other.names.iter().any(|name| self.names.contains(name)))
    }
}
