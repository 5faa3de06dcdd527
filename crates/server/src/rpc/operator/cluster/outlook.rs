//! Estimates how much data a promotion would lose if the primary failed now.
//!
//! The estimate uses the peers' latest reports. A real promotion first freezes the nodes, so that
//! their logs stop changing.

use domain::topology::centre::Centres;
use domain::topology::promotion::{FencedPrimaryReport, Loss, LossEvidence};
use domain::topology::protection;
use domain::{CentreName, State};
use proto::operator::v1 as operator;

use crate::edge::monitor::views::NodeView;

/// Estimates the loss from a promotion. `None` if the secondary has no nodes, or during a
/// switchover. `would_grant` is whether the witness would grant the promotion.
pub(super) fn estimate(
    centres: &Centres,
    state: &State,
    views: &[NodeView],
    is_contested: bool,
    would_grant: bool,
    degraded: bool,
) -> Option<operator::PromotionOutlook> {
    if centres.switch.is_some() {
        return None;
    }
    let primary = &centres.primary.name;
    let other = centres.all().find(|centre| centre.name != *primary)?;
    let (nodes, reachable) = count_nodes(views, &other.name);
    let (voters, responding) = count_nodes(views, primary);
    if nodes == 0 {
        return None;
    }
    let loss_evidence = LossEvidence {
        nodes,
        frozen: reachable,
        mode: state.policy().protection,
        degraded,
        stopped: None,
        contested: is_contested,
        claimed: would_grant,
        behind: false,
    };
    let (claim, reason) = loss_evidence.claim();
    // Frozen nodes acknowledge nothing, and do not learn that the primary has degraded.
    let is_frozen = (views.iter()).any(|node| node.centre == other.name && node.is_frozen());
    let (fenced, _) = LossEvidence {
        // The primary can acknowledge fencing only if a majority of its nodes is reachable.
        stopped: (responding > voters / 2 && !is_frozen).then_some(FencedPrimaryReport {
            had_degraded: false,
            extra_entries: None,
        }),
        ..loss_evidence
    }
    .claim();
    // The text from `claim` assumes that the primary has failed. It is still running, so reword it.
    let reason = match (claim, fenced) {
        (Loss::None, _) if would_grant => {
            "the witness confirms that the secondary is in sync, so no fence is needed".to_owned()
        }
        (Loss::Unknown, Loss::None) => format!(
            "replication is synchronous; fencing {primary} during a promotion confirms that \
             nothing is lost"
        ),
        (Loss::Unknown, _) if is_frozen => format!(
            "nodes of {} are frozen, so {primary} may be acknowledging writes without them",
            other.name
        ),
        _ => reason.to_owned(),
    };
    let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
    Some(operator::PromotionOutlook {
        primary: primary.to_string(),
        centre: other.name.to_string(),
        node_count: count(nodes),
        reachable_count: count(reachable),
        ready: reachable >= protection::quorum(nodes),
        loses_nothing: claim == Loss::None,
        loses_nothing_if_fenced: fenced == Loss::None,
        reason,
    })
}

/// Returns the number of a centre's nodes, and the number of reachable ones that are not fenced.
fn count_nodes(views: &[NodeView], centre: &CentreName) -> (usize, usize) {
    let members = || views.iter().filter(|node| node.centre == *centre);
    let reachable = members().filter(|node| node.is_reachable() && !node.is_fenced);
    (members().count(), reachable.count())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::collections::BTreeMap;

    use domain::NodeId;
    use domain::topology::cluster::Centre;

    use super::*;

    fn node(id: u64, centre: &str, last_contact_ms: Option<u64>) -> NodeView {
        NodeView {
            last_contact_ms,
            ..NodeView::without_report(NodeId(id), &CentreName::parse(centre).unwrap())
        }
    }

    #[test]
    fn fenced_node_is_not_ready_for_a_promotion() {
        let mut views = [4, 5].map(|id| node(id, "west", Some(0)));
        views[1].is_fenced = true;
        assert_eq!(count_nodes(&views, &views[0].centre), (2, 1));
    }

    #[test]
    fn status_promises_a_lossless_promotion_only_if_a_primary_majority_can_be_reached_to_fence() {
        let centre = |name: &str| Centre {
            name: CentreName::parse(name).unwrap(),
            nodes: Vec::new(),
        };
        let centres = Centres {
            primary: centre("east"),
            secondary: Some(centre("west")),
            switch: None,
            retired: BTreeMap::new(),
            former: None,
            changed_at: None,
            timetable_of: None,
        };
        let if_fenced = |last_contact: [Option<u64>; 3]| {
            let east = (1..)
                .zip(last_contact)
                .map(|(id, last_contact)| node(id, "east", last_contact));
            let west = (4..=6).map(|id| node(id, "west", Some(0)));
            let views: Vec<NodeView> = east.chain(west).collect();
            let outlook =
                estimate(&centres, &State::default(), &views, false, false, false).unwrap();
            let witnessed =
                estimate(&centres, &State::default(), &views, false, true, false).unwrap();
            assert!(witnessed.loses_nothing && witnessed.loses_nothing_if_fenced);
            assert!(witnessed.reason.ends_with("no fence is needed"));
            assert!(outlook.ready && !outlook.loses_nothing);
            let reads_healthy = outlook.reason.starts_with("replication is synchronous");
            assert_eq!(reads_healthy, outlook.loses_nothing_if_fenced);
            outlook.loses_nothing_if_fenced
        };
        assert!(if_fenced([Some(0), Some(0), None]));
        assert!(!if_fenced([Some(0), None, None]));
        assert!(!if_fenced([Some(60_000); 3]));
    }
}
