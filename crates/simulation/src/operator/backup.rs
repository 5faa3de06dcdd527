//! Takes backups in the same steps as the operator service: a log entry, then a read.
//!
//! The file's encryption is not simulated, because no cluster fault affects it.

use std::path::Path;

use consensus::Node;
use consensus::simulated::dice;
use consensus::storage::image;
use domain::topology::backup::{Backup, BackupId, Taken};
use domain::topology::cluster;
use domain::{Command, OperatorId, State};

use super::{Acted, ask, text};
use crate::client::{Mark, Told};
use crate::edge;
use crate::world::Shared;

/// A backup, with the clients' knowledge at the time it was taken.
#[derive(Clone)]
pub(crate) struct Kept {
    pub(crate) backup: Backup,
    /// The state as decoded from the backup's bytes.
    pub(crate) state: State,
    /// The marks that the line had acknowledged before the backup was requested.
    pub(crate) acknowledged: Vec<Mark>,
    pub(crate) asked_ms: u64,
    pub(crate) taken_ms: u64,
}

pub(super) async fn take(node: &Node, shared: &Shared) -> Acted {
    let (main, asked_ms) = (node.main(), shared.now_ms());
    let acknowledged = shared.record().told(&main.reference(), Told::Done);
    let id = BackupId(u128::from(dice::draw()).to_be_bytes());
    let reason = "chance".to_owned();
    let note = Command::Cluster(cluster::Command::BackUp { id, reason });
    ask(node, "op1", note).await?;
    let state = main.read_state().await.map_err(text)?;
    let taken = Taken {
        id,
        at: node.time(),
        node: node.id(),
        by: OperatorId::parse("op1").map_err(text)?,
    };
    let backup = Backup::of(&state, taken, edge::keyring()?.sealing_key());
    let backup = backup.ok_or("no cluster was founded")?;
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
    let read = read.inspect_err(|why| shared.wrong(why.clone()))?;
    shared.desk().backups.push(Kept {
        backup,
        state: read.state,
        acknowledged,
        asked_ms,
        taken_ms: shared.now_ms(),
    });
    Ok(Some("took a backup"))
}
