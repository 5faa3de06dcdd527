//! Finds the removals of a dropped history in archives, audit exports and the feed's files.
//!
//! Every record that counts must link to the known chain. Anybody can compute such links, so only
//! a checkpoint's signature shows that the cluster wrote a record.

use std::collections::BTreeSet;

use domain::audit::Head;
use domain::removal::MustRepeat;
use domain::removal::ledger::{self, Cause};
use domain::removal::lost::LostChanges;
use domain::{ClusterId, Digest, State, UnixMs};

pub use self::reader::TrailReader;
use super::joined::MAIN;
pub use super::joined::TrailError;

mod chain;
mod changes;
mod feed;
mod reader;
mod settlement;

/// The end of the history that was kept.
#[derive(Debug, Clone)]
pub struct KnownChain {
    /// The reason why the records were dropped.
    pub cause: Cause,
    /// The cluster that wrote the dropped records.
    pub cluster: ClusterId,
    /// The last record that was kept.
    pub head: Head,
    /// The hashes of the records just before it, from which the old primary may have continued.
    pub earlier: BTreeSet<Digest>,
    /// The backup's time. A later promotion may have continued from before the backup's head.
    pub backup_clock: Option<UnixMs>,
    /// The sessions whose branches count, although they began before the head.
    pub branches: BTreeSet<String>,
}

/// Returns the sessions whose branches may have removals that this state lacks.
#[must_use]
pub fn unsettled_branches(state: &State) -> BTreeSet<String> {
    let gaps =
        ledger::histories(state).filter(|one| one.cause == Cause::Branch && one.gap.is_some());
    let open = state.active_branch().map(|id| id.to_string());
    gaps.map(|one| one.id.to_string()).chain(open).collect()
}

/// The verified content of the files.
#[derive(Debug, Default)]
pub struct DroppedRemovals {
    /// The items whose records a checkpoint signs.
    pub signed: Vec<MustRepeat>,
    /// The other items. Whoever supplied the file may have made them up.
    pub unsigned: Vec<MustRepeat>,
    /// The newest changes to accounts, signed or not.
    pub changes: LostChanges,
    /// The time up to which signed records show every removal; zero if there is none.
    pub covered_until: UnixMs,
    /// The number of dropped records.
    pub records: u64,
    /// Describes what the files lack.
    pub warnings: Vec<String>,
}
