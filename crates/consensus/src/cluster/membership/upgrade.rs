//! Raises the main line's rules version after an upgrade.

use domain::Command;
use domain::apply::rules::{self, FLOOR};
use domain::topology::cluster;

use crate::cluster::Node;
use crate::replication::line::Error;
use crate::replication::{Line, Proposal};

/// Raises the rules version as far as the nodes allow. Runs on the leader.
pub(crate) async fn raise(node: &Node, main: &Line) -> Result<(), Error> {
    let state = main.state();
    let (from, own) = (state.header().rules_version, node.versions().rules);
    if own <= from || state.founding().is_none() {
        return Ok(());
    }
    let centres = node.centres();
    let others = centres.all().flat_map(|centre| &centre.nodes);
    let others = others.map(|member| member.id).filter(|id| *id != node.id());
    let supported = others.map(|id| Some(node.monitor().recent_report(id)?.rules));
    let to = target(own, supported, rules::is_below_floor(&state));
    let Some(to) = to.filter(|to| *to > from) else {
        return Ok(());
    };
    tracing::warn!(from, to, "raising the rules version");
    main.propose(Proposal::by_node(
        node.id(),
        Command::Cluster(cluster::Command::RaiseRules { to }),
    ))
    .await?;
    Ok(())
}

/// The version to raise to. `supported` has each other node's highest, or `None` without a recent report.
///
/// Such a node may still run the last release, so it holds an ordinary raise up. Below the floor, nobody
/// can log in meanwhile. The raise then waits for no node, and a binary that is too old stops by itself.
fn target(
    own: u32,
    mut supported: impl Iterator<Item = Option<u32>>,
    is_below_floor: bool,
) -> Option<u32> {
    if is_below_floor {
        let can_stay = supported.flatten().filter(|version| *version >= FLOOR);
        return Some(can_stay.fold(own, u32::min));
    }
    supported.try_fold(own, |lowest, version| Some(lowest.min(version?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEWEST: u32 = FLOOR + 1;

    #[test]
    fn ordinary_raise_waits_for_every_node() {
        let target = |others: [Option<u32>; 2]| target(NEWEST, others.into_iter(), false);
        assert_eq!(target([Some(NEWEST), Some(NEWEST)]), Some(NEWEST));
        assert_eq!(target([Some(NEWEST), Some(FLOOR)]), Some(FLOOR));
        assert_eq!(target([Some(NEWEST), None]), None);
    }

    #[test]
    fn raise_from_below_the_floor_spares_only_running_nodes_of_the_last_release() {
        let target = |others: [Option<u32>; 2]| target(NEWEST, others.into_iter(), true);
        assert_eq!(target([None, None]), Some(NEWEST));
        assert_eq!(target([Some(FLOOR - 1), None]), Some(NEWEST));
        assert_eq!(target([Some(FLOOR - 1), Some(FLOOR)]), Some(FLOOR));
    }
}
