//! Applies a list's entries to an authority that has the same name as its signer, where no
//! certificate links the two keys.
//!
//! A name is weak evidence, so it can only refuse a card. Such a list never counts as the card's
//! current list, and never cancels an entry of its own authority.

use super::{Certificate, Issuer, List, ListSet, lists_in_force, verdict};
use crate::auth::card::CardRejection;
use crate::primitives::digest::Digest;
use crate::state::State;

/// Returns the name of the trust anchor at which the chain ends.
fn anchor_name(chain: &[Certificate]) -> Option<Digest> {
    Some(chain.last()?.authority.as_ref()?.name)
}

/// Whether a certificate of `chain` is revoked under another trust anchor of the same name.
pub(super) fn revokes(
    lists: &ListSet<'_>,
    certificate: &Certificate,
    chain: &[Certificate],
) -> bool {
    let Some(authority) = &certificate.authority else {
        return false;
    };
    lists.iter().any(|list| {
        let is_namesake = list.signer.as_ref().is_some_and(|signer| {
            signer.name == authority.name
                && anchor_name(&signer.chain).or(Some(signer.name)) == anchor_name(chain)
        });
        is_namesake && list.serials.binary_search(&certificate.serial).is_ok() && {
            let mut linked = certificate.clone();
            if let Some(authority) = &mut linked.authority {
                authority.also_under.push(list.anchor);
            }
            lists.revokes(&linked)
        }
    })
}

/// Compares display names, ignoring case and spacing as X.509 does.
fn has_same_name(one: &Issuer, other: &Issuer) -> bool {
    let [one, other] = [one, other].map(|issuer| issuer.name.to_lowercase());
    one.split_whitespace().eq(other.split_whitespace())
}

/// Checks a card against the lists that were stored below rules version 5. Those have only their
/// issuer's display name, which no command carries, so the server calls this before it proposes.
/// `issuers` has the issuer of each certificate, and `anchors` the configured trust anchors.
///
/// # Errors
/// `Revoked` or `AuthorityRevoked`.
pub fn check_legacy_lists(
    state: &State,
    chain: &[Certificate],
    issuers: &[Issuer],
    anchors: &[Issuer],
) -> Result<(), CardRejection> {
    // A list counts unless its anchor is known to be unrelated. A removed anchor has no known name.
    let is_related = |list: &List, certificate: &Certificate| {
        let anchor = anchors.iter().find(|anchor| anchor.id == list.anchor);
        let authority = certificate.authority.as_ref();
        authority.is_some_and(|authority| authority.also_under.contains(&list.anchor))
            || anchor.is_none_or(|anchor| issuers.iter().any(|one| has_same_name(one, anchor)))
    };
    let sets = lists_in_force(state);
    verdict(chain.iter().zip(issuers).position(|(certificate, issuer)| {
        sets.iter().any(|lists| {
            lists.iter().any(|list| {
                list.signer.is_none()
                    && list.serials.binary_search(&certificate.serial).is_ok()
                    && has_same_name(&list.issuer, issuer)
                    && is_related(list, certificate)
                    && !lists.is_removed_by_delta(list, certificate)
            })
        })
    }))
}
