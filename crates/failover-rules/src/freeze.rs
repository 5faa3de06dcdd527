//! Decides which frozen nodes of a centre count, and what their logs show.

use domain::NodeId;
use domain::topology::promotion::FreezeId;

use crate::report::{self, FreezeReport};

/// Replaces one unusable report with an error, and returns its node and freeze id. A report is
/// unusable if the machine answered under an unexpected node id. The report with the newest log is
/// also unusable if that log does not list the reporting node as a member.
pub fn exclude_unusable_report<E>(
    reports: &mut [(NodeId, Result<FreezeReport, E>)],
    to_error: impl Fn(String) -> E,
) -> Option<(NodeId, FreezeId)> {
    let best = report::best(reports.iter().flat_map(|(_, report)| report))?.node;
    reports.iter_mut().find_map(|(target, response)| {
        let report = response.as_ref().ok()?;
        let (node, freeze, last) = (report.node, report.seal.id, report.last);
        let why = if node != *target {
            format!("its host is running as node {node}")
        } else if node == best && !report.nodes.contains(&node) {
            "its own log does not list it in any centre".to_owned()
        } else {
            return None;
        };
        *response = Err(to_error(format!(
            "node {target}: {why}, with entries to {last}"
        )));
        Some((*target, freeze))
    })
}
