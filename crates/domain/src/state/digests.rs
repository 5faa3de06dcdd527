//! Computes the state's account digest and full digest.

use serde::{Deserialize, Serialize};

use super::{Header, State};
use crate::directory::notice::Counts;
use crate::primitives::digest::{Digest, SetHash};
use crate::primitives::encoding;

/// The two digests of a state (LINES.md, "Digests").
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Over participants, accounts, factors and change requests.
    pub account: Digest,
    /// Over everything but audit records.
    pub full: Digest,
}

/// What the digests of a state are counted from, without the state: cheap to take after each entry,
/// so that they are counted only where somebody asks.
#[derive(Debug, Clone)]
pub struct Undigested {
    account: [SetHash; 4],
    rest: [SetHash; 18],
    header: Header,
    founding: Digest,
    centres: Digest,
    certificate: Digest,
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

impl Undigested {
    /// The digests.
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
                &self.certificate.0,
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

impl State {
    /// The digests of the state.
    #[must_use]
    pub fn digests(&self) -> Digests {
        self.undigested().digests()
    }

    /// What its digests are counted from.
    #[must_use]
    pub fn undigested(&self) -> Undigested {
        let [notices, told] = self.outbox.hashes();
        let account = [
            self.participants.hash(),
            self.accounts.hash(),
            self.change_requests.hash(),
            self.terms.hash(),
        ];
        let rest = [
            notices,
            told,
            self.reviews.hash(),
            self.plans.hash(),
            self.keys.hash(),
            self.approvals.hash(),
            self.proposals.hash(),
            self.pending.hash(),
            self.registrations.hash(),
            self.grants.hash(),
            self.holds.hash(),
            self.unknown.hash(),
            self.requests.records().hash(),
            self.short.tokens.live().hash(),
            self.short.logins.hash(),
            self.short.activations.hash(),
            self.short.procedures.hash(),
            self.short.mailed.hash(),
        ];
        let founding = self.founding.as_ref().map(|held| held.digest);
        let centres = self.centres.as_ref().map(|held| held.digest);
        let certificate = self.certificate.as_ref().map(|held| held.digest);
        Undigested {
            account: account.map(Clone::clone),
            rest: rest.map(Clone::clone),
            header: self.header.clone(),
            founding: founding.unwrap_or(Digest::ZERO),
            centres: centres.unwrap_or(Digest::ZERO),
            certificate: certificate.unwrap_or(Digest::ZERO),
            policy: self.policy.digest,
            calendar: self.calendar.digest,
            migration: self.migration.digest,
            revocations: (!self.revocations.is_empty()).then(|| self.revocations.hash().clone()),
            tokens_ended: self.short.tokens.ended(),
            endings: self.short.tokens.endings_hash(),
            notices: self.outbox.counts(),
        }
    }
}
