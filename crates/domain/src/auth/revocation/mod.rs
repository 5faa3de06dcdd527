//! Smartcard revocation lists (S36). An issuer has one list, or one per partition (a subset of its
//! certificates). The server has already verified their signatures against the trust anchors.
//!
//! Any list from an issuer can revoke any of its certificates. Partitions decide only which lists
//! must be up to date for a certificate to be accepted. A list is kept after its authority is
//! removed from the trust anchors, so that its cards stay revoked if the authority is added again.

mod partition;
mod update;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use partition::{
    CertificateScope, Coverage, DistributionPoint, POINT_NAMES_MAX, Partition, ReasonSet,
};
pub use update::check_update;
pub(crate) use update::set;

use crate::access::policy::Policy;
use crate::apply::envelope::Command;
use crate::apply::outcome::Rejection;
use crate::auth::card::CardRejection;
use crate::auth::factor::CardProof;
use crate::line::Carry;
pub use crate::primitives::card_number::SERIAL_BYTES_MAX;
use crate::primitives::digest::Digest;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::schedule::session::{self, AccessTarget};
use crate::state::State;

/// Maximum number of lists on a line, including lists from authorities that are no longer trusted.
pub const LISTS_MAX: usize = 4_096;
/// Maximum number of entries in one list.
pub const REVOKED_MAX: usize = 250_000;
/// Maximum number of entries in all of a line's lists. Every node keeps them in memory.
pub const LINE_REVOKED_MAX: usize = 2_000_000;
/// Maximum encoded size of one list, and the maximum total for all lists set on a branch. Rollover
/// records a branch's lists as evidence, so they must fit into one log entry.
pub const BRANCH_BYTES_MAX: usize = 6_000_000;
/// Maximum number of lists on a line that still follows the rules of release 0.1.0.
pub const LISTS_MAX_V1: usize = 64;
/// Maximum number of entries in one list, or in all of a branch's lists together, under the rules
/// of release 0.1.0.
pub const REVOKED_MAX_V1: usize = 20_000;
/// Maximum number of characters in an authority's name or a partition's label.
pub const NAME_LETTERS_MAX: usize = 120;

/// A certificate's serial number, big endian, without leading zeros.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial(#[serde(with = "serde_bytes")] pub Vec<u8>);

impl Serial {
    /// Creates a serial number from big-endian bytes. Returns `None` if it is too long.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        let bytes = bytes.get(zeros..)?;
        (bytes.len() <= SERIAL_BYTES_MAX).then(|| Self(bytes.to_vec()))
    }

    /// The bytes, big endian, without leading zeros.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Identifies a certificate authority by the digest of its subject and key. An authority that
/// changes its key gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IssuerId(pub Digest);

/// A certificate authority that issues cards or intermediate certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The authority's id.
    pub id: IssuerId,
    /// The authority's subject name, for display.
    pub name: String,
}

impl fmt::Display for Issuer {
    /// Includes the short id, to distinguish two keys with the same name: `CN=card CA (9f3c…88)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.id.0.short())
    }
}

/// An X.509 certificate in a card's chain: the card's own, or an intermediate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The authority that issued the certificate.
    pub issuer: IssuerId,
    /// The certificate's serial number.
    pub serial: Serial,
    /// The attributes that decide which partitioned lists cover the certificate. `None` under the
    /// rules of release 0.1.0, which has no partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
}

impl Certificate {
    /// Checks that the issuer's current `lists` cover this certificate for every revocation reason.
    ///
    /// # Errors
    /// `RevocationsOverdue` if the current lists leave a gap, and either a list that would fill it
    /// is past the policy's grace period or the policy requires lists.
    pub fn check_lists_current<'a>(
        &self,
        lists: impl Iterator<Item = &'a List>,
        policy: &Policy,
        now: UnixMs,
    ) -> Result<(), Rejection> {
        let (current, overdue): (Vec<_>, Vec<_>) =
            lists.partition(|list| now < list.usable_until(policy));
        let reasons = current.iter().map(|list| list.reasons_for(self));
        let covered = reasons.fold(ReasonSet::NONE, ReasonSet::union);
        let missed = overdue
            .iter()
            .filter(|list| !covered.contains(list.reasons_for(self)));
        let since = missed.map(|list| list.next_update).max();
        if since.is_some() || (policy.revocation_list_required && covered != ReasonSet::ALL) {
            return Err(Rejection::RevocationsOverdue { since });
        }
        Ok(())
    }
}

/// A certificate revocation list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The authority whose certificates the list covers.
    pub issuer: Issuer,
    /// The trust anchor of the issuer, which is usually the issuer itself.
    pub anchor: IssuerId,
    /// The CRL number, or `u64::MAX` if the number is too large and is stored in `long_number`.
    pub number: u64,
    /// When the list was issued.
    pub this_update: UnixMs,
    /// When the next list is due.
    pub next_update: UnixMs,
    /// The revoked serial numbers, sorted.
    pub serials: Vec<Serial>,
    /// The list's CRL number, if it does not fit into 64 bits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_number: Option<Serial>,
    /// The certificates that the list covers; `None` for all of its issuer's certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<Partition>,
}

/// The issuer and partition, which stay the same when a list is renewed.
type ListKey = (IssuerId, Option<Digest>);

impl List {
    /// Returns the end of the list's grace period. After it, the certificates that the list covers
    /// are rejected until a newer list is set.
    #[must_use]
    pub fn usable_until(&self, policy: &Policy) -> UnixMs {
        self.next_update.plus(policy.revocation_grace_ms)
    }

    /// Whether the list revokes the certificate.
    #[must_use]
    pub fn revokes(&self, certificate: &Certificate) -> bool {
        self.issuer.id == certificate.issuer
            && self.serials.binary_search(&certificate.serial).is_ok()
    }

    /// Formats the issuer and partition for display.
    #[must_use]
    pub fn title(&self) -> String {
        match &self.partition {
            Some(partition) => format!("{} [{}]", self.issuer, partition.label),
            None => self.issuer.to_string(),
        }
    }

    /// Returns the list's CRL number in decimal.
    #[must_use]
    pub fn number_text(&self) -> String {
        let Some(Serial(bytes)) = &self.long_number else {
            return self.number.to_string();
        };
        // Least significant digit first.
        let mut digits: Vec<u32> = Vec::new();
        for byte in bytes {
            let mut carry = u32::from(*byte);
            for digit in &mut digits {
                carry += *digit * 256;
                *digit = carry % 10;
                carry /= 10;
            }
            while carry > 0 {
                digits.push(carry % 10);
                carry /= 10;
            }
        }
        digits.iter().rev().map(u32::to_string).collect()
    }

    /// Whether the list is overdue only because its authority now divides its certificates among
    /// different lists. The old list still revokes certificates, but operators cannot renew it, so
    /// they need no warning.
    #[must_use]
    pub fn is_superseded(&self, state: &State, now: UnixMs) -> bool {
        self.next_update <= now
            && issuer_lists(state, self.issuer.id).any(|other| {
                let partition = other.partition.as_ref();
                now < other.next_update
                    && other.this_update > self.this_update
                    && partition.is_none_or(|new| new.continues(self.partition.as_ref()))
            })
    }

    /// Returns the stored list with the same issuer and partition, if any.
    #[must_use]
    pub fn counterpart<'a>(&self, state: &'a State) -> Option<&'a Self> {
        state
            .revocations
            .get(&self.key())
            .map(|stored| &stored.list)
    }

    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        fn order(list: &List) -> (u64, usize, &[u8]) {
            let long = list.long_number.as_ref().map_or(&[][..], Serial::as_bytes);
            (list.number, long.len(), long)
        }
        order(self) > order(other)
    }

    pub(crate) fn needs_rules_v2(&self) -> bool {
        self.partition.is_some()
            || self.long_number.is_some()
            || self.serials.len() > REVOKED_MAX_V1
    }

    fn key(&self) -> ListKey {
        (self.issuer.id, self.partition.as_ref().map(Partition::id))
    }

    fn reasons_for(&self, certificate: &Certificate) -> ReasonSet {
        match (&self.partition, &certificate.coverage) {
            (None, _) => ReasonSet::ALL,
            (Some(partition), Some(coverage)) => partition.reasons_for(coverage),
            (Some(_), None) => ReasonSet::NONE,
        }
    }

    /// Returns an upper bound on the list's encoded size.
    fn encoded_size(&self) -> usize {
        const FIXED_FIELDS: usize = 384;
        const BYTES_HEADER: usize = 2;
        let serials = self.serials.iter();
        let serials: usize = serials.map(|serial| BYTES_HEADER + serial.0.len()).sum();
        let partition = self.partition.as_ref().map_or(0, |partition| {
            partition.label.len() + partition.names.len() * (BYTES_HEADER + size_of::<Digest>())
        });
        FIXED_FIELDS + self.issuer.name.len() + partition + serials
    }
}

/// A revocation list as stored in a line's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredList {
    /// The revocation list.
    pub list: List,
    /// Whether the list survives rollover. Only a list that was set on a branch does not.
    pub carry: Carry,
}

impl Record for StoredList {
    type Key = (IssuerId, Option<Digest>);
    const TABLE: &'static str = "revocations";
    fn key(&self) -> ListKey {
        self.list.key()
    }
}

/// Returns the size in bytes of the revocation lists in the command. They may take a command over
/// the usual size limit.
#[must_use]
pub fn bytes_in(command: &Command) -> usize {
    let bytes = if let Command::Signed(signed) = command {
        bytes_in(&signed.command)
    } else if let Command::SetRevocationList(list) = command {
        list.encoded_size()
    } else if let Command::Session(session::Command::RollOver { evidence, .. }) = command {
        evidence.revocations.iter().map(List::encoded_size).sum()
    } else {
        0
    };
    bytes.min(BRANCH_BYTES_MAX)
}

/// Returns one issuer's revocation lists. The list that covers all its certificates, if any, comes
/// first.
pub fn issuer_lists(state: &State, issuer: IssuerId) -> impl Iterator<Item = &List> {
    let from = state.revocations.iter_from(&(issuer, None));
    from.map(|stored| &stored.list)
        .take_while(move |list| list.issuer.id == issuer)
}

/// Checks that missing or overdue revocation lists do not block all of the issuer's certificates at
/// `now`.
///
/// # Errors
/// `RevocationsOverdue` if the issuer has no current list, and either its unpartitioned list is
/// overdue or the policy requires lists.
pub fn admit(state: &State, issuer: &IssuerId, now: UnixMs) -> Result<(), Rejection> {
    let policy = state.policy();
    if issuer_lists(state, *issuer).any(|list| now < list.usable_until(policy)) {
        return Ok(());
    }
    let first = state.revocation_list(issuer);
    if policy.revocation_list_required || first.is_some_and(|list| list.partition.is_none()) {
        let since = first.map(|list| list.next_update);
        return Err(Rejection::RevocationsOverdue { since });
    }
    Ok(())
}

/// Checks that no certificate in a card's chain is revoked. A list that was set on a discarded
/// branch counts too, until an operator repeats or waives it.
///
/// # Errors
/// `Revoked` or `AuthorityRevoked`.
pub fn check_chain(state: &State, chain: &[Certificate]) -> Result<(), CardRejection> {
    let revoked = chain.iter().position(|certificate| {
        let mut lists = issuer_lists(state, certificate.issuer).chain(lists_on_hold(state));
        lists.any(|list| list.revokes(certificate))
    });
    match revoked {
        None => Ok(()),
        Some(0) => Err(CardRejection::Revoked),
        Some(_) => Err(CardRejection::AuthorityRevoked),
    }
}

/// Returns a rejection if a certificate in the card's chain lacks current revocation lists.
pub(crate) fn overdue(state: &State, card: Option<&CardProof>, now: UnixMs) -> Option<Rejection> {
    let mut chain = card.into_iter().flat_map(|card| &card.chain);
    chain.find_map(|certificate| {
        let lists = issuer_lists(state, certificate.issuer);
        certificate
            .check_lists_current(lists, state.policy(), now)
            .err()
    })
}

/// Returns the lists that were set on discarded branches and that no operator has repeated or
/// waived yet. An automatic rollover keeps them in force.
fn lists_on_hold(state: &State) -> impl Iterator<Item = &List> {
    let hold = state.holds.get(&AccessTarget::Cards);
    let sessions = hold.into_iter().flat_map(|hold| &hold.items);
    sessions
        .filter_map(|(session, _)| state.plan(session)?.sealed.as_ref()?.evidence.as_ref())
        .flat_map(|evidence| &evidence.revocations)
}

/// Returns the lists that were set on this branch. Empty on the main line.
pub fn branch_lists(state: &State) -> impl Iterator<Item = &List> {
    let stored = state.revocations.iter();
    let own = stored.filter(|stored| stored.carry == Carry::DiscardedAtRollover);
    own.map(|stored| &stored.list)
}
