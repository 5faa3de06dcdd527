//! Combines revocation lists into a certificate's status (RFC 5280 §6.3.3).
//!
//! A list signed with a new key does not replace the old key's list. Some authorities publish one
//! list for each key, and the lists do not show whether they do. So the entries of both count.

use super::{Certificate, List, ReasonSet};
use crate::access::policy::Policy;
use crate::apply::outcome::Rejection;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// How many levels of signers are checked for revocation. Two keys can revoke each other, so the
/// check needs a limit.
const SIGNER_DEPTH: u8 = 2;

/// Revocation lists that are evaluated together.
#[derive(Debug)]
pub struct ListSet<'a> {
    lists: Vec<&'a List>,
}

impl<'a> ListSet<'a> {
    /// Collects lists of any authorities, in any order.
    pub fn new(lists: impl Iterator<Item = &'a List>) -> Self {
        Self {
            lists: lists.collect(),
        }
    }

    /// Collects the lists that a line stores.
    #[must_use]
    pub fn stored(state: &'a State) -> Self {
        Self::new(state.revocations())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'a List> {
        self.lists.iter().copied()
    }

    /// Whether the certificate is revoked.
    #[must_use]
    pub fn revokes(&self, certificate: &Certificate) -> bool {
        self.revokes_within(certificate, SIGNER_DEPTH)
    }

    /// Checks that the certificate's lists are current.
    ///
    /// # Errors
    /// As [`Certificate::check_lists_current`].
    pub fn check_current(
        &self,
        certificate: &Certificate,
        policy: &Policy,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        certificate.check_lists_current(self.covering(certificate, policy, now), policy, now)
    }

    /// Whether lists, current or overdue, cover the certificate for every revocation reason. If
    /// not, its revocation would go unnoticed.
    #[must_use]
    pub fn covers(&self, certificate: &Certificate, policy: &Policy, now: UnixMs) -> bool {
        let lists = self.covering(certificate, policy, now);
        let reasons = lists.map(|list| list.reasons_for(certificate));
        reasons.fold(ReasonSet::NONE, ReasonSet::union) == ReasonSet::ALL
    }

    /// Returns when the certificates that `list` covers start to be rejected. That can be after its
    /// own grace period, because of its base, its delta, or a list signed with another key.
    #[must_use]
    pub fn covered_until(&self, list: &List, policy: &Policy, now: UnixMs) -> UnixMs {
        let others = self.lists.iter().filter(|other| {
            other.has_partition_of(list)
                && (other.issuer.id != list.issuer.id
                    || other.delta.is_some() != list.delta.is_some())
                && self.stands_in_for(other, list, now)
        });
        let ends = others.map(|other| other.usable_until(policy));
        ends.fold(list.usable_until(policy), Ord::max)
    }

    /// Returns the delta list that updates `base`.
    #[must_use]
    pub fn delta_for(&self, base: &List) -> Option<&'a List> {
        self.lists.iter().copied().find(|one| one.updates(base))
    }

    /// Whether the certificates of the list's signer have neither expired nor been revoked.
    #[must_use]
    pub fn is_signer_valid(&self, list: &List, now: UnixMs) -> bool {
        let expires_at = list.signer.as_ref().and_then(|signer| signer.expires_at);
        expires_at.is_none_or(|end| now < end) && !self.is_signer_revoked(list, SIGNER_DEPTH)
    }

    /// Whether a later list that is not overdue has taken over from `list`.
    pub(super) fn has_successor(&self, list: &List, now: UnixMs) -> bool {
        self.lists.iter().any(|other| {
            let is_later = other.this_update > list.this_update
                || (other.this_update == list.this_update && other.issuer.id != list.issuer.id);
            let partition = other.partition.as_ref();
            now < other.next_update
                && is_later
                && self.stands_in_for(other, list, now)
                && partition.is_none_or(|new| new.continues(list.partition.as_ref()))
        })
    }

    /// Adds the trust anchors under which the certificate's issuer has signed a list. They still
    /// link it to the authority's other keys after a new root has certified them all again.
    fn with_former_anchors(&self, certificate: &Certificate) -> Certificate {
        let mut certificate = certificate.clone();
        if let Some(authority) = &mut certificate.authority {
            let lists = self.lists.iter();
            for own in lists.filter(|list| list.issuer.id == certificate.issuer) {
                let anchors = own.signer.iter().flat_map(|signer| &signer.anchors);
                authority.also_under.extend(anchors.chain([&own.anchor]));
            }
        }
        certificate
    }

    /// Whether `other` applies to the certificates that the key of `list` issued.
    fn stands_in_for(&self, other: &List, list: &List, now: UnixMs) -> bool {
        other.issuer.id == list.issuer.id
            || (other.has_authority_of(list) && self.is_signer_valid(other, now))
    }

    /// Returns the lists that count as evidence for the certificate, or that did until they became
    /// overdue. The key that issued the certificate was validated with the certificate's own chain.
    fn covering(
        &self,
        certificate: &Certificate,
        policy: &Policy,
        now: UnixMs,
    ) -> std::vec::IntoIter<&'a List> {
        let certificate = &self.with_former_anchors(certificate);
        let lists = self.lists.iter().copied().filter(|list| {
            list.applies_to(certificate)
                && (list.delta.is_none() || self.lists.iter().any(|base| list.updates(base)))
                && (list.issuer.id == certificate.issuer
                    || list.usable_until(policy) <= now
                    || self.is_signer_valid(list, now))
        });
        let lists: Vec<&'a List> = lists.collect();
        lists.into_iter()
    }

    fn revokes_within(&self, certificate: &Certificate, depth: u8) -> bool {
        let certificate = &self.with_former_anchors(certificate);
        self.lists.iter().any(|list| {
            list.revokes(certificate)
                && !self.is_removed_by_delta(list, certificate)
                && !self.is_overruled(list, certificate, depth)
        })
    }

    pub(super) fn is_removed_by_delta(&self, base: &List, certificate: &Certificate) -> bool {
        let delta = self.delta_for(base).and_then(|list| list.delta.as_ref());
        delta.is_some_and(|delta| delta.removed.binary_search(&certificate.serial).is_ok())
    }

    /// Whether a later full list, signed with another key, cancels the entry that `list` has for
    /// the certificate. It does if the signer of `list` was revoked, or if the entry is a temporary
    /// hold and `list` was no longer renewed.
    fn is_overruled(&self, list: &List, certificate: &Certificate, depth: u8) -> bool {
        let is_discredited =
            list.issuer.id != certificate.issuer && self.is_signer_revoked(list, depth);
        let since = if is_discredited {
            list.this_update
        } else if list.holds.binary_search(&certificate.serial).is_ok() {
            list.next_update
        } else {
            return false;
        };
        self.lists.iter().any(|other| {
            other.issuer.id != list.issuer.id
                && other.delta.is_none()
                && other.this_update >= since
                && other.applies_to(certificate)
                && other.has_partition_of(list)
                && !self.is_signer_revoked(other, depth)
        })
    }

    fn is_signer_revoked(&self, list: &List, depth: u8) -> bool {
        let mut chain = list.signer.iter().flat_map(|signer| &signer.chain);
        depth > 0 && chain.any(|certificate| self.revokes_within(certificate, depth - 1))
    }
}
