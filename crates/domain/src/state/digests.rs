//! Computes the state's account digest and full digest.

use serde::{Deserialize, Serialize};

use super::{Header, State};
use crate::directory::notice::Counts;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::encoding;

/// The two digests of a state (replication.md, "Digests").
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The digest of participants, accounts, factors and change requests.
    pub account: Digest,
    /// The digest of everything except the audit records.
    pub full: Digest,
}

/// The inputs of a state's digests. They are cheap to capture after every entry, so that the
/// digests are computed only on demand.
#[derive(Debug, Clone)]
pub struct DigestInputs {
    account: [SetHash; 4],
    rest: [SetHash; 20],
    header: Header,
    founding: Digest,
    centres: Digest,
    promotion_order: Digest,
    policy: Digest,
    calendar: Digest,
    migration: Digest,
    revocations: Option<SetHash>,
    tokens_ended: u64,
    endings: Digest,
    notices: Counts,
}

fn sum(hashes: &[SetHash]) -> Digest {
    let mut sum = SetHash::default();
    for hash in hashes {
        sum.add_all(hash);
    }
    sum.digest()
}

impl DigestInputs {
    pub(super) fn from_state(state: &State) -> Self {
        let [notices, notified] = state.outbox.hashes();
        let [requests, request_floors] = state.requests.hashes();
        let account = [
            state.participants.hash(),
            state.accounts.hash(),
            state.change_requests.hash(),
            state.terms.hash(),
        ];
        let rest = [
            notices,
            notified,
            state.reviews.hash(),
            state.plans.hash(),
            state.keys.hash(),
            state.approvals.hash(),
            state.proposals.hash(),
            state.pending.hash(),
            state.registrations.hash(),
            state.grants.hash(),
            state.holds.hash(),
            state.drills.hash(),
            state.unknown.hash(),
            requests,
            request_floors,
            state.short_lived.tokens.live().hash(),
            state.short_lived.logins.hash(),
            state.short_lived.activations.hash(),
            state.short_lived.procedures.hash(),
            state.short_lived.mailed.hash(),
        ];
        let founding = state.founding.as_ref().map(|held| held.digest);
        let centres = state.centres.as_ref().map(|held| held.digest);
        let promotion_order = state.promotion_order.as_ref().map(|held| held.digest);
        Self {
            account: account.map(Clone::clone),
            rest: rest.map(Clone::clone),
            header: state.header.clone(),
            founding: founding.unwrap_or(Digest::ZERO),
            centres: centres.unwrap_or(Digest::ZERO),
            promotion_order: promotion_order.unwrap_or(Digest::ZERO),
            policy: state.policy.digest,
            calendar: state.calendar.digest,
            migration: state.migration.digest,
            revocations: (!state.revocations.is_empty()).then(|| state.revocations.hash().clone()),
            tokens_ended: state.short_lived.tokens.ended(),
            endings: state.short_lived.tokens.endings_hash(),
            notices: state.outbox.counts(),
        }
    }

    /// Computes the digests.
    #[must_use]
    pub fn digests(&self) -> Digests {
        let account = sum(&self.account);
        let revocations = self
            .revocations
            .as_ref()
            .map_or(Digest::ZERO, SetHash::digest);
        let full = Digest::of(
            "tidemark full",
            &[
                &account.0,
                &sum(&self.rest).0,
                &encoding::encode(&self.header),
                &self.founding.0,
                &self.centres.0,
                &self.promotion_order.0,
                &self.policy.0,
                &self.calendar.0,
                &self.migration.0,
                &revocations.0,
                &self.tokens_ended.to_le_bytes(),
                &self.endings.0,
                &encoding::encode(&self.notices),
            ],
        );
        Digests { account, full }
    }
}
