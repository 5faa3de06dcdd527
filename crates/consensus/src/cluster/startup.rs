//! Opens a node's log store, and the main line's log, audit trail and state machine.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use domain::apply::rules;
use domain::state::State;
use domain::{ClusterId, LineId, LineRef, NodeId, UnixMs};
use openraft::EntryPayload;

use super::events;
use crate::cluster::session::boundary;
use crate::cluster::{Error, blocking};
use crate::replication::{Machine, machine};
use crate::storage::audit::Trails;
use crate::storage::store::{Disk, Log};
use crate::storage::{FIRST_EPOCH, identity};

/// How far from a log's end a command is looked for. The entries of elections have no time.
const TAIL_ENTRIES: u64 = 64;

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

/// Returns the time of the last entry on any line, if the main line's rules are below the floor.
/// Call it before this process can have written an entry.
pub(super) async fn last_old_entry(disk: &Disk, main: &State) -> Result<Option<UnixMs>, Error> {
    if !rules::is_below_floor(main) {
        return Ok(None);
    }
    let disk = disk.clone();
    blocking(move || {
        let mut last = None;
        for line in disk.lines() {
            let log = disk.log(&line)?;
            let (_, end) = log.range();
            let tail = log.entries(end.saturating_sub(TAIL_ENTRIES), end);
            for entry in tail.map_err(machine::Error::from)? {
                if let EntryPayload::Normal(proposed) = entry.payload {
                    last = last.max(Some(proposed.0.at));
                }
            }
        }
        Ok(last)
    })
    .await
}
