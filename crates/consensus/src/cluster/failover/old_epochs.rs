//! Deletes the snapshots, initial states and logs of the main line's earlier epochs.
//!
//! A node starts only from the newest epoch in its log store. Every step can be repeated, so the
//! next pass deletes any file that a power cut brings back.

use domain::LineRef;
use domain::audit::retention::{PruneLimits, Retention};
use domain::state::State;

use super::dropped::removals;
use crate::cluster::{Error, Node, blocking};
use crate::storage::{FIRST_EPOCH, layout};

/// Deletes nothing unless audit records may be archived. That excludes a legal hold, an open branch
/// or gap, and a pending reinstatement.
pub(crate) async fn delete_files(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let (current, state) = (main.reference(), main.state());
    if state.header().epoch != current.epoch || PruneLimits::from_state(&state).is_err() {
        return Ok(());
    }
    for epoch in FIRST_EPOCH..current.epoch {
        // The current epoch must be in the store's manifest first.
        main.inner.shared.log().barrier().await?;
        let line = LineRef {
            epoch,
            ..current.clone()
        };
        if is_archived(&state, epoch) && node.disk.lines().contains(&line) {
            node.disk.remove_line(&line).await?;
            tracing::info!(epoch, "deleted the log of an archived epoch");
        }
        // An epoch's initial state is needed to read the records that its promotion dropped.
        let needs_genesis = removals::unread(&state).any(|(_, ended)| ended + 1 == epoch);
        let data = node.data().to_owned();
        blocking(move || {
            if !needs_genesis {
                layout::remove_file(&layout::epoch_genesis(&data, &line))?;
            }
            Ok(layout::remove_folder(&layout::snapshots(&data, &line))?)
        })
        .await?;
    }
    Ok(())
}

/// Whether all of the epoch's audit records are archived.
fn is_archived(state: &State, epoch: u64) -> bool {
    let mut archived = Retention::from_state(state).archived.keys();
    archived.any(|later| *later > epoch)
}
