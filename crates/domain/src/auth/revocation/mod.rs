//! Smartcard revocation lists (S36). Each key of an authority has one full list, or one per
//! partition (a subset of its certificates). A delta list can update each full list. The server has
//! already verified their signatures against the trust anchors.
//!
//! Any list of an authority can revoke any of its certificates. Partitions decide only which lists
//! must be up to date for a certificate to be accepted. A list is kept after its authority is
//! removed from the trust anchors, so that its cards stay revoked if the authority is added again.

mod list_set;
mod namesake;
mod partition;
mod signer;
mod update;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use list_set::ListSet;
pub use namesake::check_legacy_lists;
pub use partition::{
    CertificateScope, Coverage, DistributionPoint, POINT_NAMES_MAX, Partition, ReasonSet,
};
pub use signer::{AuthorityId, SIGNER_ITEMS_MAX, Signer};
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
use crate::removal::{AccessTarget, hold};
use crate::schedule::session;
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

    /// Compares by value. `Ord` compares byte by byte, which is the order of stored entries.
    fn is_at_most(&self, other: &Self) -> bool {
        (self.0.len(), &self.0) <= (other.0.len(), &other.0)
    }

    fn to_decimal(&self) -> String {
        // Least significant digit first.
        let mut digits: Vec<u32> = vec![0];
        for byte in &self.0 {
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
}

/// Identifies one key of a certificate authority, by the digest of its subject and that key. See
/// [`AuthorityId`] for the identity that survives a change of key.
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
    /// The issuer's identity across its keys. `None` below rules version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<AuthorityId>,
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
    /// The authority whose certificates the list covers, and the key that signed the list.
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
    /// The signer's path to the trust anchors. `None` below rules version 5, where a list covers
    /// only the certificates that its own key issued. See [`check_legacy_lists`] for its entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<Signer>,
    /// Present if this is a delta list. `serials` then holds the entries that it adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<Delta>,
    /// Those of `serials` that are revoked temporarily (`certificateHold`), sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Serial>,
    /// Whether the authority publishes delta lists for this one (`freshestCRL`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub announces_deltas: bool,
}

/// The fields that only a delta list has (RFC 5280 §5.2.4).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The CRL number of the oldest full list that the delta list can update.
    pub base: Serial,
    /// The serial numbers that it removes from the full list (`removeFromCRL`), sorted.
    pub removed: Vec<Serial>,
}

/// The key, the partition and whether it is a delta list. These stay the same when a list is
/// renewed. A full list sorts before its delta, so a rollover repeats them in a valid order.
type ListKey = (IssuerId, Option<Digest>, bool);

impl List {
    /// Returns the end of the list's grace period. After it, the certificates that the list covers
    /// are rejected until a newer list is set.
    #[must_use]
    pub fn usable_until(&self, policy: &Policy) -> UnixMs {
        self.next_update.plus(policy.revocation_grace_ms)
    }

    /// Whether the list has an entry for the certificate. [`ListSet::revokes`] also considers the
    /// lists that can cancel the entry.
    #[must_use]
    pub fn revokes(&self, certificate: &Certificate) -> bool {
        self.applies_to(certificate) && self.serials.binary_search(&certificate.serial).is_ok()
    }

    /// Whether the list applies to the certificates that this key of this authority issued.
    #[must_use]
    pub fn is_for(&self, issuer: IssuerId, authority: Option<&AuthorityId>) -> bool {
        let mut both = self.signer.iter().zip(authority);
        self.issuer.id == issuer || both.any(|(signer, authority)| signer.signs_for(authority))
    }

    /// Formats the issuer and partition for display.
    #[must_use]
    pub fn title(&self) -> String {
        let kind = if self.delta.is_some() { " (delta)" } else { "" };
        match &self.partition {
            Some(partition) => format!("{} [{}]{kind}", self.issuer, partition.label),
            None => format!("{}{kind}", self.issuer),
        }
    }

    /// Returns the list's CRL number in decimal.
    #[must_use]
    pub fn number_text(&self) -> String {
        self.full_number().to_decimal()
    }

    /// Returns the CRL number of a delta list's base in decimal.
    #[must_use]
    pub fn base_number_text(&self) -> Option<String> {
        self.delta.as_ref().map(|delta| delta.base.to_decimal())
    }

    /// Returns the serial numbers that a delta list removes from its base.
    #[must_use]
    pub fn removed(&self) -> &[Serial] {
        let removed = self.delta.as_ref().map(|delta| delta.removed.as_slice());
        removed.unwrap_or_default()
    }

    /// Whether the list is overdue only because its authority has changed its key or its
    /// partitions, or has issued a delta list since. The old list still revokes certificates, but
    /// operators need no warning.
    #[must_use]
    pub fn is_superseded(&self, state: &State, now: UnixMs) -> bool {
        self.next_update <= now && ListSet::stored(state).has_successor(self, now)
    }

    /// Returns the stored list that this one must be newer than: the one with the same key and
    /// partition. For a delta list, that is the stored delta list, or else the full list.
    #[must_use]
    pub fn counterpart<'a>(&self, state: &'a State) -> Option<&'a Self> {
        let same_kind = self.stored(state, self.delta.is_some());
        same_kind.or_else(|| self.stored(state, false))
    }

    /// Whether this is a delta list whose base the line lacks, or has only in an older version.
    #[must_use]
    pub fn lacks_base(&self, state: &State) -> bool {
        self.delta.as_ref().is_some_and(|delta| {
            let base = self.stored(state, false);
            base.is_none_or(|base| !delta.base.is_at_most(&base.full_number()))
        })
    }

    /// Whether the line lacks the full list of this key and partition, or that list or its delta
    /// list is overdue.
    #[must_use]
    pub fn is_due(&self, state: &State, now: UnixMs) -> bool {
        let is_overdue = |list: &Self| list.next_update <= now;
        self.stored(state, false).is_none_or(is_overdue)
            || self.stored(state, true).is_some_and(is_overdue)
    }

    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        fn order(list: &List) -> (u64, usize, &[u8]) {
            let long = list.long_number.as_ref().map_or(&[][..], Serial::as_bytes);
            (list.number, long.len(), long)
        }
        order(self) > order(other)
    }

    fn key(&self) -> ListKey {
        let partition = self.partition.as_ref().map(Partition::id);
        (self.issuer.id, partition, self.delta.is_some())
    }

    /// Returns the stored delta list or full list with the same key and partition.
    fn stored<'a>(&self, state: &'a State, is_delta: bool) -> Option<&'a Self> {
        let (issuer, partition, _) = self.key();
        let stored = state.revocations.get(&(issuer, partition, is_delta));
        stored.map(|stored| &stored.list)
    }

    fn full_number(&self) -> Serial {
        self.long_number.clone().unwrap_or_else(|| {
            let bytes = self.number.to_be_bytes().into_iter();
            Serial(bytes.skip_while(|byte| *byte == 0).collect())
        })
    }

    fn applies_to(&self, certificate: &Certificate) -> bool {
        self.is_for(certificate.issuer, certificate.authority.as_ref())
    }

    /// Whether this list also applies to the certificates that the key of `other` issued.
    fn has_authority_of(&self, other: &Self) -> bool {
        self.signer.as_ref().is_some_and(|signer| {
            // A list that an earlier release stored has only its issuer's display name.
            let has_name = match &other.signer {
                Some(other) => other.name == signer.name,
                None => other.issuer.name == self.issuer.name,
            };
            has_name && signer.anchors.contains(&other.anchor)
        })
    }

    fn has_partition_of(&self, other: &Self) -> bool {
        let (own, other) = (self.partition.as_ref(), other.partition.as_ref());
        own.map(Partition::identity) == other.map(Partition::identity)
    }

    /// Whether this is a delta list that can be combined with the full list `base`. Authorities
    /// give both the same number if they issue them together.
    fn updates(&self, base: &Self) -> bool {
        self.delta.as_ref().is_some_and(|delta| {
            base.delta.is_none()
                && base.issuer.id == self.issuer.id
                && base.has_partition_of(self)
                && delta.base.is_at_most(&base.full_number())
                && !base.is_newer_than(self)
        })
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
        const DELTA_FIELDS: usize = 64;
        let serials = self.serials.iter().chain(&self.holds).chain(self.removed());
        let serials: usize = serials.map(|serial| BYTES_HEADER + serial.0.len()).sum();
        let partition = self.partition.as_ref().map_or(0, |partition| {
            partition.label.len() + partition.names.len() * (BYTES_HEADER + size_of::<Digest>())
        });
        let signer = self.signer.as_ref().map_or(0, Signer::encoded_size);
        let delta = usize::from(self.delta.is_some()) * DELTA_FIELDS;
        FIXED_FIELDS + self.issuer.name.len() + partition + serials + signer + delta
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
    type Key = (IssuerId, Option<Digest>, bool);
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

/// Returns the revocation lists that one key signed. The list that covers all its certificates, if
/// any, comes first. For a trust anchor, the lists signed with its authority's other keys follow.
pub fn issuer_lists(state: &State, issuer: IssuerId) -> impl Iterator<Item = &List> {
    let from = state.revocations.iter_from(&(issuer, None, false));
    let own = from
        .map(|stored| &stored.list)
        .take_while(move |list| list.issuer.id == issuer);
    let others = state.revocations().filter(move |list| {
        let signer = list.signer.as_ref();
        list.issuer.id != issuer && signer.is_some_and(|one| one.own_anchors.contains(&issuer))
    });
    own.chain(others)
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
    let mut truncated = hold::lists(state).filter(|(_, is_truncated)| *is_truncated);
    if truncated.any(|(list, _)| chain.iter().any(|one| list.applies_to(one))) {
        return Err(CardRejection::OnHold);
    }
    let sets = lists_in_force(state);
    verdict(chain.iter().position(|certificate| {
        sets.iter().any(|lists| {
            lists.revokes(certificate)
                || (state.rules().revokes_by_issuer_name()
                    && namesake::revokes(lists, certificate, chain))
        })
    }))
}

fn lists_in_force(state: &State) -> [ListSet<'_>; 2] {
    [ListSet::stored(state), ListSet::new(lists_on_hold(state))]
}

/// Converts the position of a chain's first revoked certificate.
fn verdict(revoked: Option<usize>) -> Result<(), CardRejection> {
    match revoked {
        None => Ok(()),
        Some(0) => Err(CardRejection::Revoked),
        Some(_) => Err(CardRejection::AuthorityRevoked),
    }
}

/// Returns a rejection if a certificate in the card's chain lacks current revocation lists.
pub(crate) fn overdue(state: &State, card: Option<&CardProof>, now: UnixMs) -> Option<Rejection> {
    let mut chain = card.into_iter().flat_map(|card| &card.chain);
    let lists = ListSet::stored(state);
    chain.find_map(|certificate| lists.check_current(certificate, state.policy(), now).err())
}

/// Returns the lists that were set on discarded branches and that no operator has repeated or
/// waived yet. An automatic rollover keeps them in force.
fn lists_on_hold(state: &State) -> impl Iterator<Item = &List> {
    // Before rules version 6, only the session's evidence has the lists.
    let older = state
        .holds
        .get(&AccessTarget::Cards)
        .filter(|_| !state.rules().holds_removals());
    let sessions = older.into_iter().flat_map(|hold| &hold.items);
    sessions
        .filter_map(|(session, _)| {
            state
                .plan(session)?
                .final_record
                .as_ref()?
                .evidence
                .as_ref()
        })
        .flat_map(|evidence| &evidence.revocations)
        .chain(hold::lists(state).map(|(list, _)| list))
}

/// Returns the lists that were set on this branch. Empty on the main line.
pub fn branch_lists(state: &State) -> impl Iterator<Item = &List> {
    let stored = state.revocations.iter();
    let own = stored.filter(|stored| stored.carry == Carry::DiscardedAtRollover);
    own.map(|stored| &stored.list)
}
