//! Marks removed nodes in the cluster folder, so that the offline commands leave them out.
//!
//! A removed node's key may be stolen. A new peer CA locks the thief out only if it never certifies
//! that key.

use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::operator::v1::{ListNodesRequest, ListNodesResponse};

use crate::args::Connection;
use crate::bootstrap::certificates::read_folder_profile;
use crate::bootstrap::create;
use crate::exit::Failure;
use crate::operator::{Operator, read_response, slot};
use crate::profile::Profile;

/// The file that marks a node's folder.
const MARKER: &str = "removed";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The marker of a node's folder, whether or not it exists.
pub(super) fn marker(folder: &Path) -> PathBuf {
    folder.join(MARKER)
}

/// Marks the node as removed, if `dir` is a cluster folder that has its certificate. Returns whether
/// it is.
pub(crate) fn mark(dir: &Path, node: u64) -> Result<bool, Failure> {
    let folder = dir.join(format!("nodes/{}", slot(node)));
    let is_here = folder.join("node.pem").exists();
    if is_here && !marker(&folder).exists() {
        let text = "This node was removed. `tidemark certificate renew --all` skips its folder.\n";
        create(&marker(&folder), text, 0o644)?;
    }
    Ok(is_here)
}

/// Reads the slots of the removed nodes from the running cluster whose folder is `dir`.
pub(super) async fn fetch(profile: &Path, dir: &Path) -> Result<Vec<u64>, Failure> {
    if Profile::read(profile)?.cluster() != read_folder_profile(dir)?.cluster() {
        return Err(Failure::pre_check(
            "--profile and --dir belong to different clusters",
        ));
    }
    let connection = Connection {
        profile: profile.to_owned(),
        operator: None,
        node: None,
        timeout: TIMEOUT,
    };
    let node = Operator::connect(&connection).await?;
    let request = node.request(ListNodesRequest {}, None);
    Ok(removed_slots(&read_response(
        node.nodes().list_nodes(request).await,
    )?))
}

/// A retired node still needs its certificate if it was replaced in its slot, or if its centre has
/// no members and so awaits reinstatement.
fn removed_slots(listed: &ListNodesResponse) -> Vec<u64> {
    let members = || listed.nodes.iter();
    let removed = listed.retired.iter().filter(|old| {
        members().any(|one| one.centre == old.centre)
            && members().all(|one| slot(one.node_id) != slot(old.node_id))
    });
    removed.map(|old| slot(old.node_id)).collect()
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::NodePlace;

    use super::*;

    #[test]
    fn replaced_nodes_and_those_that_await_reinstatement_are_not_removed() {
        let place = |node_id, centre: &str| NodePlace {
            node_id,
            centre: centre.to_owned(),
            ..NodePlace::default()
        };
        let listed = ListNodesResponse {
            nodes: vec![place(4, "west"), place(1_005, "west")],
            retired: vec![place(1, "east"), place(5, "west"), place(1_006, "west")],
            ..ListNodesResponse::default()
        };
        assert_eq!(removed_slots(&listed), [6]);
    }
}
