//! Invariants of backups, and of clusters restored from them (docs/decisions, number 15).

use domain::auth::totp;

use crate::client::MarkStatus;
use crate::world::World;

/// Checks that each backup has every client write that was acknowledged before the backup was
/// requested (I11). It must have no write that was reported as not executed or was sent to a branch
/// (I2).
///
/// # Errors
/// The violated invariant.
pub(crate) fn backups(world: &World) -> Result<(), String> {
    let record = world.shared.record();
    for stored in &world.shared.operators().backups {
        let (at, state) = (stored.backup.log, &stored.state);
        if let Some(mark) = stored.acknowledged.iter().find(|mark| !mark.is_in(state)) {
            return Err(format!(
                "I11: {mark:?} was acknowledged before the backup at {at}, which lacks it"
            ));
        }
        let not_executed = record
            .on_main()
            .filter(|(.., status)| *status == MarkStatus::NotExecuted);
        let mut forbidden = not_executed.chain(record.on_branches());
        if let Some((line, mark, status)) = forbidden.find(|(_, mark, _)| mark.is_in(state)) {
            return Err(format!(
                "I2: the backup at {at} has {mark:?}, {status:?} on {line}"
            ));
        }
    }
    Ok(())
}

/// Checks that a freshly restored cluster has the backup's accounts, and rejects every TOTP code
/// that the lost cluster may have accepted (I6). The simulated people also test this, by resending
/// their last codes.
///
/// # Errors
/// The violated invariant.
pub(crate) fn restored(world: &World) -> Result<(), String> {
    let restored = world
        .shared
        .founding()
        .restored
        .ok_or("the cluster was not restored from a backup")?;
    for (id, node) in world.shared.nodes() {
        let state = node.main().state();
        if state.digests().account != restored.backup.digests.account {
            return Err(format!(
                "digests: the accounts of node {id} differ from the backup's"
            ));
        }
        if state.header().totp_floor < totp::step(restored.at) {
            return Err(format!(
                "I6: node {id} accepts codes from before the restore"
            ));
        }
    }
    Ok(())
}
