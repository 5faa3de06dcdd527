//! Remembers the issuers of cards that no revocation list covers, for metrics and `doctor`.
//!
//! Only a presented card shows such a gap: it can come from an intermediate that is not configured,
//! or name a partition that is not loaded. The record is in memory, and starts empty.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use credential::pki::card::{Anchors, VerifiedCard};
use domain::auth::revocation::{Certificate, Issuer, ListSet};
use domain::{State, UnixMs};

/// The maximum number of remembered certificates. The oldest is evicted first.
const EXAMPLES_MAX: usize = 64;

/// One uncovered certificate for each issuer and set of distribution points.
#[derive(Debug, Default)]
pub(crate) struct UncoveredCards {
    examples: Mutex<Vec<(Issuer, Certificate)>>,
}

impl UncoveredCards {
    /// Records each certificate in a valid card's chain that the line's lists do not cover.
    pub(crate) fn observe(&self, card: &VerifiedCard, state: &State, now: UnixMs) {
        let lists = ListSet::stored(state);
        for (issuer, certificate) in card.issuers.iter().zip(&card.chain) {
            if lists.covers(certificate, state.policy(), now) {
                continue;
            }
            let mut examples = self.examples.lock().unwrap_or_else(PoisonError::into_inner);
            let is_known = examples.iter().any(|(_, known)| {
                (known.issuer, &known.authority, &known.coverage)
                    == (
                        certificate.issuer,
                        &certificate.authority,
                        &certificate.coverage,
                    )
            });
            if is_known {
                continue;
            }
            if examples.len() == EXAMPLES_MAX {
                examples.remove(0);
            }
            examples.push((issuer.clone(), certificate.clone()));
        }
    }

    /// Returns the names of the recorded issuers that are still trusted and still lack a list.
    pub(crate) fn issuers(&self, anchors: &Anchors, state: &State, now: UnixMs) -> Vec<String> {
        let lists = ListSet::stored(state);
        let examples = self.examples.lock().unwrap_or_else(PoisonError::into_inner);
        let open = examples.iter().filter(|(_, certificate)| {
            let authority = certificate.authority.as_ref();
            authority.is_some_and(|authority| anchors.has(authority.anchor))
                && !lists.covers(certificate, state.policy(), now)
        });
        let names: BTreeSet<String> = open.map(|(issuer, _)| issuer.to_string()).collect();
        names.into_iter().collect()
    }
}
