//! Frees the disk space of archived audit records, and of those that a wiped node stores twice.

use std::collections::BTreeSet;
use std::path::Path;

use domain::audit::Head;
use domain::audit::retention::Retention;
use domain::{LineRef, NodeId};

use crate::cluster::audit::audit_error;
use crate::cluster::{Error, Node, blocking};
use crate::storage::audit::{self, Trails, prune};
use crate::storage::{FIRST_EPOCH, layout};

/// Goes through the main line's trails of all epochs, unless there is a legal hold. Tries every
/// trail even if one fails, and returns the first error.
pub(super) async fn run(node: &Node) -> Result<(), Error> {
    let (main, mut result) = (node.main(), Ok(()));
    for epoch in FIRST_EPOCH..=main.reference().epoch {
        let (state, line) = (
            main.state(),
            LineRef {
                epoch,
                ..main.reference()
            },
        );
        let retention = Retention::from_state(&state);
        let was_wiped = node.id() != node.id().slot();
        if retention.hold.is_some() || (retention.archived.is_empty() && !was_wiped) {
            break;
        }
        let trails = EpochTrails {
            trails: node.trails.clone(),
            name: layout::line_name(&line),
            archived: retention.archived.get(&epoch).copied(),
            is_running: line == main.reference(),
        };
        let data = node.data().to_owned();
        let reclaim = move || {
            let former = layout::former_node_ids(&data)?;
            trails.reclaim(&data, former).map_err(audit_error)
        };
        result = result.and(blocking(reclaim).await);
    }
    result
}

/// One epoch's trails, under this node's present and former ids.
struct EpochTrails {
    trails: Trails,
    name: String,
    archived: Option<Head>,
    is_running: bool,
}

impl EpochTrails {
    fn reclaim(&self, data: &Path, former: BTreeSet<NodeId>) -> Result<(), audit::Error> {
        let own = self
            .trails
            .existing(&layout::audit_root(data), &self.name)?;
        let mut bytes = 0;
        if let Some((own, end)) = own.as_ref().zip(self.archived) {
            bytes += prune::delete_archived(own, end, self.is_running)?;
        }
        for id in former {
            let Some(copy) = self
                .trails
                .existing(&layout::former_audit(data, id), &self.name)?
            else {
                continue;
            };
            if let Some(end) = self.archived {
                bytes += prune::delete_archived(&copy, end, false)?;
            }
            if let Some(own) = &own {
                bytes += prune::delete_duplicates(&copy, own)?;
            }
        }
        if bytes > 0 {
            tracing::info!(trail = %self.name, bytes, "deleted archived or duplicate audit segments");
        }
        Ok(())
    }
}
