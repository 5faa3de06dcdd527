//! Links a revocation list to the other keys of its authority (RFC 5280 §6.3.3 f).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Certificate, IssuerId};
use crate::primitives::digest::Digest;
use crate::primitives::time::UnixMs;

/// Maximum number of trust anchors of one list, and of certificates in its signer's chain.
pub const SIGNER_ITEMS_MAX: usize = 32;

/// Identifies a certificate authority across changes of its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityId {
    /// The digest of the authority's normalised name.
    pub name: Digest,
    /// The trust anchor. The same name under another anchor is another authority.
    pub anchor: IssuerId,
    /// The other keys under which the authority is valid: further trust anchors, and the keys on its
    /// paths. One of those may have been the anchor when a list was set.
    pub also_under: Vec<IssuerId>,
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
        let mut anchors = authority.also_under.iter().chain([&authority.anchor]);
        self.name == authority.name && anchors.any(|anchor| self.anchors.contains(anchor))
    }

    /// Adds the trust anchors of the same key's previous list, if they fit. A change of anchors then
    /// never separates a list from cards that it revoked.
    pub(super) fn inherit_anchors(&mut self, previous: &Self) {
        let union = |one: &[IssuerId], other: &[IssuerId]| {
            Vec::from_iter(one.iter().chain(other).copied().collect::<BTreeSet<_>>())
        };
        let anchors = union(&self.anchors, &previous.anchors);
        if anchors.len() <= SIGNER_ITEMS_MAX {
            self.anchors = anchors;
            self.own_anchors = union(&self.own_anchors, &previous.own_anchors);
        }
    }

    /// Whether storing this would add a trust anchor to those of `previous`.
    pub(super) fn adds_anchor_to(&self, previous: &Self) -> bool {
        let mut merged = previous.clone();
        merged.inherit_anchors(self);
        merged.anchors.len() > previous.anchors.len()
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_size(&self) -> usize {
        const FIXED_FIELDS: usize = 192;
        const ANCHOR: usize = 66;
        const CERTIFICATE: usize = 384;
        const POINT: usize = 96;
        let coverages = self.chain.iter().filter_map(|one| one.coverage.as_ref());
        let points: usize = coverages.map(|coverage| coverage.points.len()).sum();
        let authorities = self.chain.iter().filter_map(|one| one.authority.as_ref());
        let keys: usize = authorities.map(|one| one.also_under.len()).sum();
        FIXED_FIELDS
            + (self.anchors.len() + self.own_anchors.len() + keys) * ANCHOR
            + self.chain.len() * CERTIFICATE
            + points * POINT
    }
}
