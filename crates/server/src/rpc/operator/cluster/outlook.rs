//! The promotion outlook: what a failover would lose if the primary failed now.
//!
//! It is an estimate from the latest peer status. A real promotion freezes the nodes first.

use domain::topology::centre::Centres;
use domain::topology::promotion::{Loss, LossEvidence, Stopped};
use domain::topology::protection;
use domain::{CentreName, State};
use proto::operator::v1 as operator;

use crate::edge::monitor::heard::Known;

/// Estimates the outlook. `None` without secondary nodes, or during a switchover.
pub(super) fn of(
    centres: &Centres,
    state: &State,
    known: &[Known],
    is_contested: bool,
) -> Option<operator::PromotionOutlook> {
    if centres.switch.is_some() {
        return None;
    }
    let primary = &centres.primary.name;
    let other = centres.all().find(|centre| centre.name != *primary)?;
    let (nodes, reachable) = heard(known, &other.name);
    let (voters, answering) = heard(known, primary);
    if nodes == 0 {
        return None;
    }
    let found = LossEvidence {
        nodes,
        sealed: reachable,
        mode: state.policy().protection,
        degraded: state.header().protection.degraded_since.is_some(),
        stopped: None,
        contested: is_contested,
    };
    let (claim, reason) = found.claim();
    let (fenced, _) = LossEvidence {
        // The primary can acknowledge fencing only if a majority of its nodes is reachable.
        stopped: (answering > voters / 2).then_some(Stopped {
            gave_up: false,
            beyond: None,
        }),
        ..found
    }
    .claim();
    // The reason from `claim` assumes a failed primary, but this primary is still running.
    let reason = match (claim, fenced) {
        (Loss::Unknown, Loss::None) => format!(
            "replication is synchronous; fencing {primary} during a promotion confirms that \
             nothing is lost"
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

/// Returns the number of a centre's nodes, and the number of reachable ones.
fn heard(known: &[Known], centre: &CentreName) -> (usize, usize) {
    let there = || known.iter().filter(|node| node.centre == *centre);
    let reachable = there().filter(|node| node.is_reachable());
    (there().count(), reachable.count())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::collections::BTreeMap;

    use domain::NodeId;
    use domain::topology::cluster::Centre;

    use super::*;

    fn node(id: u64, centre: &str, heard_ms: Option<u64>) -> Known {
        Known {
            heard_ms,
            ..Known::unheard(NodeId(id), &CentreName::parse(centre).unwrap())
        }
    }

    #[test]
    fn fencing_rules_out_loss_only_if_the_primary_majority_is_reachable() {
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
        let if_fenced = |heard: [Option<u64>; 3]| {
            let east = (1..).zip(heard).map(|(id, heard)| node(id, "east", heard));
            let west = (4..=6).map(|id| node(id, "west", Some(0)));
            let known: Vec<Known> = east.chain(west).collect();
            let told = of(&centres, &State::default(), &known, false).unwrap();
            assert!(told.ready && !told.loses_nothing);
            let reads_healthy = told.reason.starts_with("replication is synchronous");
            assert_eq!(reads_healthy, told.loses_nothing_if_fenced);
            told.loses_nothing_if_fenced
        };
        assert!(if_fenced([Some(0), Some(0), None]));
        assert!(!if_fenced([Some(0), None, None]));
        assert!(!if_fenced([Some(60_000); 3]));
    }
}
