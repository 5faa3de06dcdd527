//! Frees the disk space of archived audit records, and of those that a wiped node stores twice.

use std::collections::BTreeSet;
use std::path::Path;

use domain::audit::Head;
use domain::audit::retention::Retention;
use domain::{LineRef, NodeId};

use super::catalog::{TrailCatalog, folder_names};
use crate::cluster::audit::audit_error;
use crate::cluster::{Error, Node, blocking};
use crate::storage::audit::{self, Trails, prune};
use crate::storage::{FIRST_EPOCH, layout};

/// Deletes nothing under a legal hold. Tries every trail even if one fails, and returns the first
/// error.
pub(super) async fn run(node: &Node) -> Result<(), Error> {
    let mut result = main_trails(node).await;
    let data = node.data().to_owned();
    for id in blocking(move || Ok(layout::former_node_ids(&data)?)).await? {
        result = result.and(finished_trails(node, id).await);
    }
    result
}

/// Deletes a former id's copies of branch trails and dropped records. Their checkpoints and
/// `entries.log` stay, because they are never copied.
async fn finished_trails(node: &Node, former: NodeId) -> Result<(), Error> {
    let root = layout::former_audit(node.data(), former);
    let listed = root.clone();
    let mut names = blocking(move || Ok(folder_names(&listed)?)).await?;
    names.retain(|name| TrailCatalog::new(node.audit()).is_finished(name));
    if Retention::from_state(&node.main().state()).hold.is_some() {
        return Ok(());
    }
    let (trails, own_root) = (node.trails.clone(), layout::audit_root(node.data()));
    let reclaim = move |name: &str| {
        if let Some(own) = trails.existing(&own_root, name)?
            && let Some(copy) = trails.existing(&root, name)?
        {
            prune::delete_copy(&copy, &own)?;
        }
        Ok(())
    };
    blocking(move || {
        let mut result = Ok(());
        for name in names {
            result = result.and(reclaim(&name));
        }
        result.map_err(audit_error)
    })
    .await
}

async fn main_trails(node: &Node) -> Result<(), Error> {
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
