//! Rules versions. Each line stores a version number that selects how `apply` behaves, and each
//! command needs a minimum version.
//!
//! During an upgrade, nodes of two releases replicate one log, and old entries must replay to the
//! same digests. So `apply` follows the version in the state. If an older node could not decode a
//! command, or would apply it differently, the command is refused until the version is raised.

use crate::auth::factor::{CardProof, CodeProof};
use crate::directory::account::Imported;

/// The rules of release 0.1.0.
pub const V1: u32 = 1;
/// Adds timetable changes for open sessions, weekend rules, early TOTP codes and the clock repair.
pub const V2: u32 = 2;
/// Adds canary accounts, drill records, and the settings that adapt a cluster to an institution.
pub const V3: u32 = 3;
/// At the limit on deduplication records, evicts a caller's oldest instead of refusing its new
/// requests.
pub const V4: u32 = 4;
/// Adds structured data in audit records, drills that leave the primary serving, and script grants
/// that name no session. The primary can resume before a secondary session ends. When logins move
/// between lines, only TOTP codes that may have been used are refused. Adds applications, roles,
/// OpenID Connect, several authenticators, passkeys, recovery codes, the witness and nodes' own
/// signing keys.
pub const V5: u32 = 5;
/// Records exactly what each command removes, and keeps it removed across a rollover, a promotion
/// and a restore (I13).
pub const V6: u32 = 6;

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
    needed_if(card.is_some_and(|(number, _)| number.needs_rules_v2()), V2)
        .max(needed_if(!account.roles.is_empty(), V5))
        .max(needed_if(account.leaves_on.is_some(), V6))
        .max(needed_if(account.transfer.is_some(), V6))
}
