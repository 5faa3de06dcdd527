//! Links a revocation list to the other keys of its authority (RFC 5280 §6.3.3 f).

use serde::{Deserialize, Serialize};

use super::{Certificate, IssuerId};
use crate::primitives::digest::Digest;
use crate::primitives::time::UnixMs;

/// Maximum number of trust anchors of one list, and of certificates in its signer's chain.
pub const SIGNER_ITEMS_MAX: usize = 32;

/// Identifies a certificate authority across changes of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityId {
    /// The digest of the authority's normalised name.
    pub name: Digest,
    /// The trust anchor. The same name under another anchor is another authority.
    pub anchor: IssuerId,
}

/// The validated key that signed a list. With it, the list applies to the certificates that the
/// authority issued with any key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signer {
    /// The digest of the authority's normalised name.
    pub name: Digest,
    /// The trust anchors under which the list applies, sorted. An authority has several if its
    /// root has changed its key, or if an intermediate is an anchor too.
    pub anchors: Vec<IssuerId>,
    /// Those of `anchors` that are keys of this authority itself.
    pub own_anchors: Vec<IssuerId>,
    /// The signer's certificate and the intermediates above it. Empty for a trust anchor.
    pub chain: Vec<Certificate>,
    /// When the first certificate of `chain` expires.
    pub expires_at: Option<UnixMs>,
}

impl Signer {
    pub(super) fn signs_for(&self, authority: &AuthorityId) -> bool {
        self.name == authority.name && self.anchors.contains(&authority.anchor)
    }

    /// Whether the key signs lists only, and has issued no certificate.
    pub(super) fn is_for_lists_only(&self) -> bool {
        let own = self.chain.first().and_then(|own| own.coverage.as_ref());
        own.is_some_and(|coverage| !coverage.is_authority)
    }

    /// Whether this applies under all of `other`'s trust anchors, and under at least one more.
    pub(super) fn has_more_anchors_than(&self, other: &Self) -> bool {
        self.anchors.len() > other.anchors.len()
            && other.anchors.iter().all(|one| self.anchors.contains(one))
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_size(&self) -> usize {
        const FIXED_FIELDS: usize = 192;
        const ANCHOR: usize = 66;
        const CERTIFICATE: usize = 384;
        const POINT: usize = 96;
        let coverages = self.chain.iter().filter_map(|one| one.coverage.as_ref());
        let points: usize = coverages.map(|coverage| coverage.points.len()).sum();
        FIXED_FIELDS
            + (self.anchors.len() + self.own_anchors.len()) * ANCHOR
            + self.chain.len() * CERTIFICATE
            + points * POINT
    }
}
