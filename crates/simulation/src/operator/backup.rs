//! Takes backups as the real operator service does: logs the backup, and then reads the state.
//!
//! The backup file's encryption is not simulated, because no cluster fault affects it.

use std::path::Path;

use consensus::Node;
use consensus::simulated::dice;
use consensus::storage::image;
use domain::topology::backup::{Backup, BackupId, BackupOrigin};
use domain::topology::cluster;
use domain::{Command, State};

use super::{ActionResult, propose_as, text};
use crate::client::{Mark, MarkStatus};
use crate::edge;
use crate::world::Shared;

/// A backup, with the facts needed to check its contents: its timing, and the writes it must have.
#[derive(Clone)]
pub(crate) struct StoredBackup {
    pub(crate) backup: Backup,
    /// The state as decoded from the backup's bytes.
    pub(crate) state: State,
    /// The test writes that the main line had acknowledged before the backup was requested.
    pub(crate) acknowledged: Vec<Mark>,
    pub(crate) requested_ms: u64,
    pub(crate) taken_ms: u64,
}

pub(super) async fn take(node: &Node, shared: &Shared) -> ActionResult {
    let (main, requested_ms) = (node.main(), shared.now_ms());
    let acknowledged = shared.record().status(&main.reference(), MarkStatus::Done);
    let id = BackupId(u128::from(dice::draw()).to_be_bytes());
    let reason = "chance".to_owned();
    let note = Command::Cluster(cluster::Command::BackUp { id, reason });
    propose_as(node, "op1", note).await?;
    let state = main.read_state().await.map_err(text)?;
    let origin = BackupOrigin {
        id,
        at: node.time(),
        node: node.id(),
        by: "op1".to_owned(),
    };
    let backup = Backup::from_state(&state, origin, edge::keyring()?.encryption_key_id());
    let backup = backup.ok_or("the cluster is not initialised")?;
    let header = image::Header {
        format: image::FORMAT,
        kind: image::Kind::Backup,
        reference: main.reference(),
        last: Some(backup.log),
        members: Default::default(),
        members_at: None,
    };
    let mut bytes = Vec::new();
    image::write_to(&mut bytes, &header, &state, backup.digests).map_err(text)?;
    let read = image::read_from(Path::new("a backup"), bytes.as_slice()).map_err(text);
    let read = read.inspect_err(|why| shared.report_violation(why.clone()))?;
    shared.operators().backups.push(StoredBackup {
        backup,
        state: read.state,
        acknowledged,
        requested_ms,
        taken_ms: shared.now_ms(),
    });
    Ok(Some("took a backup"))
}
