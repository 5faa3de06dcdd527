//! The last entry that both centres have. The witness refuses a secondary whose log ends before it.
//!
//! A leader that cannot reach the witness stores the entry itself. A reinstatement then finds out
//! whether a promotion has lost it.

use std::path::Path;

use domain::LogId;

use crate::cluster::{Error, blocking};
use crate::replication::Line;
use crate::storage::identity;

const FILE: &str = "protected";

/// Returns the last committed entry that a majority of the secondary has acknowledged to this leader.
pub(super) fn latest(main: &Line) -> Option<LogId> {
    let state = main.state();
    state.secondary_nodes().next()?;
    // Read it first: `persisted` belongs to a term, and a later leader may replace its entries.
    let applied = (*main.applied().borrow())?;
    let persisted = main.persisted_by_secondary()?;
    if state.header().protection.degraded_since.is_some() || state.centres()?.switch.is_some() {
        return None;
    }
    // The entry must be both committed and on the secondary's disks, so take the lower of the two.
    if applied.index <= persisted {
        return Some(applied);
    }
    let mut acknowledged = main.group().replication().into_values().flatten();
    acknowledged.find(|at| at.index == persisted)
}

pub(super) async fn store(data: &Path, epoch: u64, at: LogId) -> Result<(), Error> {
    let file = data.join(FILE);
    blocking(move || {
        Ok(identity::write_record(
            &file,
            FILE.as_bytes(),
            &(epoch, at),
        )?)
    })
    .await
}

/// Returns the entry that this node has stored for the main line of `epoch`.
pub(crate) async fn read(data: &Path, epoch: u64) -> Result<Option<LogId>, Error> {
    let file = data.join(FILE);
    let stored: Option<(u64, LogId)> =
        blocking(move || Ok(identity::read_record(&file, FILE.as_bytes())?)).await?;
    Ok(stored.filter(|(own, _)| *own == epoch).map(|(_, at)| at))
}
