//! Rules versions: the behaviour of `apply` on a line, and the version that each command needs.
//!
//! Nodes of two releases replicate one log during an upgrade, and old entries must replay to the
//! same digests. So `apply` follows the version in the state, and a command that an older node
//! could not decode, or would apply differently, is refused until the version has been raised.

use crate::apply::envelope::Command;
use crate::topology::cluster;

/// The rules of release 0.1.0.
pub const V1: u32 = 1;
/// Adds timetable changes for open sessions, weekend rules, early TOTP codes and the clock repair.
pub const V2: u32 = 2;
/// Adds canary accounts, drill records, and the settings that adapt a cluster to an institution.
pub const V3: u32 = 3;
/// Evicts a caller's oldest request records at a limit, instead of refusing its new requests.
pub const V4: u32 = 4;

/// One predicate per feature, which is true for commands that need [`V3`].
const NEEDS_V3: &[fn(&Command) -> bool] = &[
    crate::access::canary::needs_rules_v3,
    crate::schedule::calendar::needs_rules_v3,
    crate::auth::institution::needs_rules_v3,
    crate::topology::centre::address::needs_rules_v3,
    crate::drill::needs_rules_v3,
];

impl Command {
    /// The lowest rules version under which this command may enter a log.
    #[must_use]
    pub fn rules_needed(&self) -> u32 {
        if NEEDS_V3.iter().any(|needs| needs(self)) {
            return V3;
        }
        let needs_v2 = match self {
            Self::Signed(signed) => return signed.command.rules_needed(),
            Self::Cluster(command) => matches!(command, cluster::Command::RepairClock(_)),
            Self::SetCalendar(calendar) => calendar.needs_rules_v2(),
            Self::SetPolicy { policy, .. } => policy.totp_early_ms > 0,
            Self::Session(_)
            | Self::Account(_)
            | Self::Participant(_)
            | Self::ChangeRequest(_)
            | Self::Migration(_)
            | Self::SetRevocationList(_)
            | Self::Login(_)
            | Self::Token(_)
            | Self::Initiation(_)
            | Self::Change(_)
            | Self::Notice(_)
            | Self::Registration(_)
            | Self::Script(_)
            | Self::Keys(_)
            | Self::Protection(_)
            | Self::Centre(_)
            | Self::Promote(_) => false,
        };
        let needs_v2 = needs_v2 || crate::auth::card::needs_rules_v2(self);
        if needs_v2 { V2 } else { V1 }
    }
}
