//! Joins the nodes' views, for a reader that calls them all.
//!
//! A node may be an old primary that has not learnt of a promotion, or may be cut off from the nodes
//! that serve. So the reader chooses the most current one. If that node misses nodes that responded,
//! the reader calls it again with their reports, and the node assesses the cluster with both views.

use std::cmp::Reverse;

use super::{Code, has_quorum};
use crate::operator::v1::{GetStatusRequest, GetStatusResponse, NodeStatus};

fn itself(status: &GetStatusResponse) -> Option<&NodeStatus> {
    status
        .nodes
        .iter()
        .find(|node| node.node_id == status.node_id)
}

/// Orders the nodes' views, the most current first.
#[must_use]
pub fn staleness(status: &GetStatusResponse) -> impl Ord + use<> {
    let main = status.lines.first().and_then(|main| main.line.as_ref());
    let mut findings = status.assessment.iter().flat_map(|own| &own.findings);
    let is_outdated = findings.any(|finding| finding.is(Code::NodeOutdated));
    let serving = status.centres.iter().find(|centre| centre.serving);
    (
        !status.promoted_centre.is_empty() || status.node_centre.is_empty() || is_outdated,
        Reverse(main.map(|line| line.epoch)),
        itself(status).is_some_and(|node| !node.stalls.is_empty()),
        serving.is_none(),
        !has_quorum(&status.nodes, &status.node_centre),
        serving.is_none_or(|centre| centre.centre != status.node_centre),
    )
}

/// The request that tells `chosen` of the nodes that responded, if it misses one of them.
#[must_use]
pub fn joined_request<'a>(
    chosen: &GetStatusResponse,
    all: impl IntoIterator<Item = &'a GetStatusResponse>,
) -> Option<GetStatusRequest> {
    let reaches = |id: u64| {
        chosen
            .nodes
            .iter()
            .any(|node| node.node_id == id && node.reachable)
    };
    let same_cluster = all
        .into_iter()
        .filter(|other| other.cluster == chosen.cluster);
    let missed = same_cluster
        .filter_map(itself)
        .filter(|node| !reaches(node.node_id));
    let responding_nodes = Vec::from_iter(missed.map(|node| NodeStatus {
        node_id: node.node_id,
        witness_problem: node.witness_problem.clone(),
        ..NodeStatus::default()
    }));
    (!responding_nodes.is_empty()).then_some(GetStatusRequest {
        responding_nodes,
        name_accounts: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::v1::LineReference;
    use crate::operator::v1::{CentreStatus, LineStatus};

    fn view(epoch: u64, serving: bool) -> GetStatusResponse {
        GetStatusResponse {
            node_centre: "east".to_owned(),
            lines: vec![LineStatus {
                line: Some(LineReference {
                    epoch,
                    ..LineReference::default()
                }),
                ..LineStatus::default()
            }],
            centres: vec![CentreStatus {
                serving,
                ..CentreStatus::default()
            }],
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn a_later_epoch_wins_and_then_a_node_that_sees_the_service() {
        let fenced = GetStatusResponse {
            promoted_centre: "west".to_owned(),
            ..view(2, true)
        };
        let views = [view(2, true), view(2, false), view(1, true), fenced];
        assert!(
            views
                .iter()
                .map(staleness)
                .is_sorted_by(|one, next| one < next)
        );
    }
}
