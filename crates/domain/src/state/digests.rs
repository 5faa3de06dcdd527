//! Computes a state's two digests: one of the account data, and one of the whole state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Header, ShortLived, State};
use crate::directory::notice::Counts;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::encoding;

/// The two digests of a state (replication.md, "Digests").
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// The digest of the account data: participants, accounts with their credentials, and change
    /// requests.
    pub account: Digest,
    /// The digest of everything except the audit records.
    pub full: Digest,
}

/// The values from which a state's digests are computed. Capturing them after every log entry is
/// cheap, and lets the digests be computed later, on demand.
#[derive(Debug, Clone)]
pub struct DigestInputs {
    account: [SetHash; 4],
    requests: [SetHash; 2],
    /// Shared with the previous entry's inputs, unless one of these tables has changed.
    rest: Arc<[SetHash]>,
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

impl DigestInputs {
    pub(super) fn from_state(state: &State, previous: Option<&Self>) -> Self {
        // No `..` in these patterns: a new field must be hashed, or ignored with a reason.
        let State {
            header,
            founding,
            centres,
            promotion_order,
            policy,
            calendar,
            participants,
            erasing: _, // Derived from participants and accounts.
            accounts,
            by_participant: _,    // An index of `accounts`.
            admins: _,            // An index of `accounts`.
            by_card: _,           // An index of `accounts`.
            leavers: _,           // An index of `accounts`.
            machines: _,          // An index of `accounts`.
            review_index: _,      // An index of `accounts`.
            by_name: _,           // An index of `accounts`.
            subjects: _,          // An index of `accounts`.
            imported_passkeys: _, // A count of `accounts`.
            written_accounts: _,  // Unset between entries.
            by_passkey: _,        // An index of `accounts`.
            change_requests,
            reviews,
            migration,
            terms,
            proposals,
            pending,
            registrations,
            grants,
            revocations,
            keys,
            node_keys,
            plans,
            approvals,
            holds,
            dropped,
            items,
            lasting,
            lost,
            drills,
            unknown,
            used_steps,
            requests,
            outbox,
            sso,
            short_lived,
        } = state;
        let ShortLived {
            tokens,
            logins,
            activations,
            procedures,
            mailed,
            challenges,
        } = short_lived;
        let [notices, notified] = outbox.hashes();
        let account = [
            participants.hash(),
            accounts.hash(),
            change_requests.hash(),
            terms.hash(),
        ];
        let rest = [
            notices,
            notified,
            reviews.hash(),
            plans.hash(),
            keys.hash(),
            node_keys.hash(),
            approvals.hash(),
            proposals.hash(),
            pending.hash(),
            registrations.hash(),
            grants.hash(),
            holds.hash(),
            dropped.hash(),
            items.hash(),
            lasting.hash(),
            lost.hash(),
            drills.hash(),
            unknown.hash(),
            used_steps.hash(),
            tokens.live().hash(),
            tokens.machines.hash(),
            logins.hash(),
            activations.hash(),
            procedures.hash(),
            mailed.hash(),
            challenges.hash(),
        ];
        let rest = rest.into_iter().chain(sso.hashes());
        let unchanged = previous.map(|previous| &previous.rest).filter(|previous| {
            rest.clone()
                .zip(previous.iter())
                .all(|(new, old)| new.is_clone_of(old))
        });
        let founding = founding.as_ref().map(|held| held.digest);
        let centres = centres.as_ref().map(|held| held.digest);
        let promotion_order = promotion_order.as_ref().map(|held| held.digest);
        Self {
            account: account.map(Clone::clone),
            requests: requests.hashes().map(Clone::clone),
            rest: unchanged
                .cloned()
                .unwrap_or_else(|| rest.cloned().collect()),
            header: header.clone(),
            founding: founding.unwrap_or(Digest::ZERO),
            centres: centres.unwrap_or(Digest::ZERO),
            promotion_order: promotion_order.unwrap_or(Digest::ZERO),
            policy: policy.digest,
            calendar: calendar.digest,
            migration: migration.digest,
            revocations: (!revocations.is_empty()).then(|| revocations.hash().clone()),
            tokens_ended: tokens.ended(),
            endings: tokens.endings_hash(),
            notices: outbox.counts(),
        }
    }

    /// Computes the digests.
    #[must_use]
    pub fn digests(&self) -> Digests {
        let Self {
            account,
            requests,
            rest,
            header,
            founding,
            centres,
            promotion_order,
            policy,
            calendar,
            migration,
            revocations,
            tokens_ended,
            endings,
            notices,
        } = self;
        let account = Digest(SetHash::digest_of_union(&mut account.iter()));
        let revocations = revocations
            .as_ref()
            .map_or(Digest::ZERO, |hash| Digest(hash.digest()));
        let full = Digest::of(
            "tidemark full",
            &[
                &account.0,
                &SetHash::digest_of_union(&mut rest.iter().chain(requests)),
                &encoding::encode(header),
                &founding.0,
                &centres.0,
                &promotion_order.0,
                &policy.0,
                &calendar.0,
                &migration.0,
                &revocations.0,
                &tokens_ended.to_le_bytes(),
                &endings.0,
                &encoding::encode(notices),
            ],
        );
        Digests { account, full }
    }
}
