//! Chooses the node whose status is shown.
//!
//! The first node that responds may be an old primary that has not learnt of a promotion, or may be
//! cut off from the nodes that serve. Unless it finds all well, the other nodes are compared with it.

use std::cmp::Reverse;
use std::time::Duration;

use futures::future::join_all;
use proto::health::{Code, has_quorum};
use proto::operator::v1::{GetStatusResponse, Verdict};

use crate::exit::Failure;
use crate::operator::{Operator, is_outside, is_stalled};

/// How long the comparison waits for a silent node.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the most current status of these nodes.
pub(super) async fn current_status(nodes: Vec<Operator>) -> Result<GetStatusResponse, Failure> {
    let first = Operator::first(nodes.clone()).await?;
    let status = first.status().await?;
    if status.verdict() == Verdict::Ok {
        return Ok(status);
    }
    let others = nodes.iter().filter(|node| node.node() != first.node());
    let calls = others.map(|node| tokio::time::timeout(COMPARISON_TIMEOUT, node.status()));
    let responses = join_all(calls).await.into_iter().flatten().flatten();
    Ok(responses.fold(status, |best, other| {
        if staleness(&other) < staleness(&best) {
            other
        } else {
            best
        }
    }))
}

/// Orders the nodes' views, the most current first.
pub(crate) fn staleness(status: &GetStatusResponse) -> impl Ord + use<> {
    let main = status.lines.first().and_then(|main| main.line.as_ref());
    let mut findings = status.assessment.iter().flat_map(|own| &own.findings);
    let is_outdated = findings.any(|finding| finding.is(Code::NodeOutdated));
    (
        is_outside(status) || is_outdated,
        Reverse(main.map(|line| line.epoch)),
        is_stalled(status),
        !status.centres.iter().any(|centre| centre.serving),
        !has_quorum(&status.nodes, &status.node_centre),
    )
}

#[cfg(test)]
mod tests {
    use proto::line::v1::LineReference;
    use proto::operator::v1::{CentreStatus, LineStatus};

    use super::*;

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
        for pair in views.windows(2) {
            assert!(staleness(&pair[0]) < staleness(&pair[1]));
        }
    }
}
