//! Checks that every node stores every audit trail: all epochs of the main line, finished branches
//! and dropped records.

use std::collections::BTreeMap;

use futures::future::join_all;
use proto::audit::v1::{AuditGapKind, AuditTrail, ListAuditTrailsRequest};

use super::{Check, Level, NodeProbe, counted};
use crate::commands::cluster::format::listed;
use crate::operator::read_response;

const NAME: &str = "audit-trails";
/// Most trails that the check names.
const NAMED_MAX: usize = 5;

/// The trails of each node.
type Inventories = BTreeMap<u64, Vec<AuditTrail>>;

pub(super) async fn check(found: &[NodeProbe<'_>]) -> Check {
    // A fenced node is wiped before it returns.
    let members = found.iter().filter(|found| {
        let status = found.answer.as_ref();
        status.is_ok_and(|status| status.promoted_centre.is_empty())
    });
    let requests = members.map(|found| async move {
        let request = found.client.request(ListAuditTrailsRequest {}, None);
        let response = found.client.audit().list_audit_trails(request).await;
        (found.node.id, response)
    });
    let mut inventories = Inventories::new();
    for (node, response) in join_all(requests).await {
        match read_response(response) {
            Ok(response) => drop(inventories.insert(node, response.trails)),
            Err(failure) => return Check::not_run(NAME, &failure),
        }
    }
    compare(&inventories)
}

/// The nodes that lack records of a trail, given the longest copy of it.
fn lacking(inventories: &Inventories, longest: &AuditTrail) -> Vec<u64> {
    let is_complete = |trail: &AuditTrail| {
        let mut gaps = trail.gaps.iter();
        // The main line grows while the nodes are asked.
        (trail.name == "main" || trail.event_count >= longest.event_count)
            && gaps.all(|gap| gap.kind() != AuditGapKind::Missing)
    };
    let lacks = |trails: &[AuditTrail]| {
        let own = trails.iter().find(|trail| trail.name == longest.name);
        !own.is_some_and(is_complete)
    };
    let nodes = inventories.iter().filter(|(_, trails)| lacks(trails));
    nodes.map(|(node, _)| *node).collect()
}

fn compare(inventories: &Inventories) -> Check {
    let mut longest: BTreeMap<&str, &AuditTrail> = BTreeMap::new();
    for trail in inventories.values().flatten() {
        let known = longest.entry(&trail.name).or_insert(trail);
        if trail.event_count > known.event_count {
            *known = trail;
        }
    }
    // An empty folder holds nothing to copy.
    longest.retain(|_, trail| trail.event_count > 0 || !trail.gaps.is_empty());
    let (mut problems, mut accepted) = (Vec::new(), Vec::new());
    for trail in longest.values() {
        let nodes = lacking(inventories, trail);
        match nodes.len() {
            0 => {}
            all if all == inventories.len() && trail.gap_accepted => accepted.push(&trail.line),
            _ => problems.push(format!("{} at node {}", trail.line, listed(&nodes))),
        }
    }
    if problems.is_empty() {
        let trails = counted(longest.len() - accepted.len(), "trail");
        let mut found = format!(
            "{trails} complete at {}",
            counted(inventories.len(), "node")
        );
        for line in accepted {
            found += &format!("; {line} is incomplete, as accepted at its rollover");
        }
        return Check::ok(NAME, found);
    }
    let more = problems.split_off(problems.len().min(NAMED_MAX)).len();
    problems.extend((more > 0).then(|| format!("and {more} more")));
    Check::problem(
        Level::Warning,
        NAME,
        format!("records are missing: {}", problems.join("; ")),
        "nodes copy missing records automatically; if this persists, start any stopped nodes. \
         If a node's log calls the trail damaged, stop that node, move the trail's folder out of \
         data/audit, and start it",
    )
}

#[cfg(test)]
mod tests {
    use proto::audit::v1::AuditGap;

    use super::*;

    fn trail(name: &str, event_count: u64) -> AuditTrail {
        AuditTrail {
            name: name.to_owned(),
            line: name.to_owned(),
            event_count,
            ..AuditTrail::default()
        }
    }

    fn with_gap(mut trail: AuditTrail, kind: AuditGapKind) -> AuditTrail {
        trail.gaps.push(AuditGap {
            kind: kind.into(),
            ..AuditGap::default()
        });
        trail
    }

    #[test]
    fn absent_short_and_gapped_trails_are_named_with_their_nodes() {
        let gapped = with_gap(trail("main", 2), AuditGapKind::Missing);
        let check = compare(&Inventories::from([
            (1, vec![trail("main", 9), trail("S2", 4)]),
            (2, vec![trail("main", 8), trail("S2", 3)]),
            (3, vec![gapped]),
        ]));
        assert_eq!(check.level, Level::Warning);
        let expected = "records are missing: S2 at node 2, 3; main at node 3";
        assert_eq!(check.found, expected);
    }

    #[test]
    fn records_from_before_a_restore_and_an_accepted_loss_are_no_warning() {
        let lost = AuditTrail {
            gap_accepted: true,
            ..with_gap(trail("S2", 0), AuditGapKind::Missing)
        };
        let main = with_gap(trail("main", 9), AuditGapKind::BeforeRestore);
        let trails = vec![main, lost];
        let check = compare(&Inventories::from([(1, trails.clone()), (2, trails)]));
        assert_eq!(check.level, Level::Ok);
        assert!(check.found.contains("S2 is incomplete"), "{}", check.found);
    }
}
