//! Opens a node's log store, and the main line's log, audit trail and state machine.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use domain::state::State;
use domain::{ClusterId, LineId, LineRef, NodeId};

use super::events;
use crate::cluster::session::boundary;
use crate::cluster::{Error, blocking};
use crate::replication::{Machine, machine};
use crate::storage::audit::Trails;
use crate::storage::store::{Disk, Log};
use crate::storage::{FIRST_EPOCH, identity};

/// Opens the log, the audit trail and the state machine of a main line.
pub(super) async fn open_main(
    disk: &Disk,
    trails: &Trails,
    boundaries: &boundary::Sender,
    reference: &LineRef,
    base: State,
) -> Result<(Log, Machine), Error> {
    let (disk, trails, reference) = (disk.clone(), trails.clone(), reference.clone());
    let line = Arc::new(OnceLock::new());
    let on_boundary = boundary::hook(boundaries.clone(), Arc::clone(&line));
    blocking(move || {
        let log = disk.log(&reference)?;
        let trail = trails.for_line(&reference).map_err(machine::Error::from)?;
        let log_event = events::hook(&log);
        let hook: machine::Hook = Arc::new(move |at, envelope, outcome, state| {
            on_boundary(at, envelope, outcome, state);
            log_event(at, envelope, outcome, state);
        });
        let machine = Machine::open(log.clone(), trail, base, hook)?;
        line.get_or_init(|| machine.shared());
        Ok((log, machine))
    })
    .await
}

/// Opens the store, and finds the latest main line in it.
pub(super) async fn open_disk(
    data: PathBuf,
    cluster: ClusterId,
    node: NodeId,
) -> Result<(Disk, LineRef), Error> {
    blocking(move || {
        // Opening the store may convert it to a newer format, so first reject another node's
        // folder.
        if identity::owner(&data)?.is_some() {
            identity::claim(&data, cluster, node)?;
        }
        let disk = Disk::open(&data)?;
        identity::claim(&data, cluster, node)?;
        let epoch = disk
            .lines()
            .into_iter()
            .filter(|line| line.line == LineId::Main && line.cluster == cluster)
            .map(|line| line.epoch)
            .max();
        let reference = LineRef {
            cluster,
            line: LineId::Main,
            epoch: epoch.unwrap_or(FIRST_EPOCH),
        };
        Ok((disk, reference))
    })
    .await
}
