//! What holds of backups, and of a cluster that begins with one (decision 15).

use domain::auth::totp;

use crate::client::Told;
use crate::world::World;

/// Each has what its line had acknowledged before it was asked for (I11); and nothing that was not
/// executed, or was asked of a branch (I2).
///
/// # Errors
/// What does not hold.
pub(crate) fn backups(world: &World) -> Result<(), String> {
    let record = world.shared.record();
    for kept in &world.shared.desk().backups {
        let (at, state) = (kept.backup.log, &kept.state);
        if let Some(mark) = kept.acknowledged.iter().find(|mark| !mark.is_in(state)) {
            return Err(format!(
                "I11: {mark:?} was acknowledged before the backup at {at}, which lacks it"
            ));
        }
        let refused = record
            .on_main()
            .filter(|(.., told)| *told == Told::NotExecuted);
        let mut never = refused.chain(record.on_branches());
        if let Some((line, mark, told)) = never.find(|(_, mark, _)| mark.is_in(state)) {
            return Err(format!(
                "I2: the backup at {at} has {mark:?}, {told:?} on {line}"
            ));
        }
    }
    Ok(())
}

/// A cluster that was restored and that nobody has asked for anything has the backup's accounts, and
/// takes no code that the lost one may have taken (I6).
///
/// # Errors
/// What does not hold.
pub(crate) fn restored(world: &World) -> Result<(), String> {
    let restored = world
        .shared
        .founding()
        .restored
        .ok_or("nothing was restored")?;
    for (id, node) in world.shared.nodes() {
        let state = node.main().state();
        if state.digests().account != restored.backup.digests.account {
            return Err(format!(
                "digests: node {id} has other accounts than its backup"
            ));
        }
        if state.header().totp_floor < totp::step(restored.at) {
            return Err(format!("I6: node {id} takes codes from before the restore"));
        }
    }
    Ok(())
}
