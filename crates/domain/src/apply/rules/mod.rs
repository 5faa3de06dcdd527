//! Rules versions. Each line stores a version number that selects how `apply` behaves, and each
//! command needs a minimum version.
//!
//! During an upgrade, nodes of two releases replicate one log, and old entries must replay to the
//! same digests. So `apply` follows the version in the state. If an older node could not decode a
//! command, or would apply it differently, the command is refused until the version is raised.
//!
//! A command's descriptor names its version. [`Rules`] names every other difference.

mod behaviours;

pub use self::behaviours::Rules;
use crate::auth::factor::{CardProof, CodeProof};
use crate::directory::account::transfer::TransferDetails;
use crate::directory::account::{Class, Imported};

/// The rules of release 0.1.0.
pub const V1: u32 = 1;
/// The rules of stored format 2, between releases 0.1.0 and 0.2.0.
pub const V2: u32 = 2;
/// The rules of stored format 3, between releases 0.1.0 and 0.2.0.
pub const V3: u32 = 3;
/// The rules of release 0.2.0.
pub const V4: u32 = 4;
/// The rules of release 0.3.0.
pub const V5: u32 = 5;
/// The rules of release 0.4.0.
pub const V6: u32 = 6;
/// The rules of release 0.5.0.
pub const V7: u32 = 7;
/// The rules of release 0.6.0.
pub const V8: u32 = 8;
/// The rules of release 0.7.0.
pub const V9: u32 = 9;

pub(crate) fn needed_if(is_needed: bool, version: u32) -> u32 {
    if is_needed { version } else { V1 }
}

pub(crate) fn for_code(proof: &CodeProof) -> u32 {
    needed_if(matches!(proof, CodeProof::AppStep { .. }), V5)
}

/// Some smartcard data needs version 2, because release 0.1.0 would ignore it or fail to decode it.
pub(crate) fn for_card(card: Option<&CardProof>) -> u32 {
    let needs_v2 = card.is_some_and(|card| {
        card.number.needs_rules_v2() || card.chain.iter().any(|one| one.coverage.is_some())
    });
    let needs_v5 = card.is_some_and(|card| card.chain.iter().any(|one| one.authority.is_some()));
    needed_if(needs_v2, V2).max(needed_if(needs_v5, V5))
}

pub(crate) fn for_new_account(account: &Imported) -> u32 {
    let card = account.card.as_ref();
    let details = account.transfer.as_ref().map(|one| &one.details);
    needed_if(card.is_some_and(|(number, _)| number.needs_rules_v2()), V2)
        .max(needed_if(!account.roles.is_empty(), V5))
        .max(needed_if(account.leaves_on.is_some(), V6))
        .max(needed_if(details.is_some(), V6))
        .max(needed_if(
            account.class == Class::Machine || account.key.is_some(),
            V8,
        ))
        .max(needed_if(
            details.is_some_and(TransferDetails::needs_rules_v7),
            V7,
        ))
}
