//! Switches the cluster to a newer version of the rules for applying entries, once every node
//! supports it.

use domain::Command;
use domain::topology::cluster;

use crate::cluster::Node;
use crate::replication::line::Error;
use crate::replication::{Line, Proposal};

/// Raises the version of the rules for applying entries to the highest that all nodes support. Runs
/// on the leader.
pub(crate) async fn raise(node: &Node, main: &Line) -> Result<(), Error> {
    let state = main.state();
    let (now, own) = (state.header().rules_version, node.versions().rules);
    if own <= now || state.founding().is_none() {
        return Ok(());
    }
    let centres = node.centres();
    let others = centres.all().flat_map(|centre| &centre.nodes);
    let others = others.map(|member| member.id).filter(|id| *id != node.id());
    // A node with no recent status report may still run the old binary, so change nothing.
    let known = others
        .map(|id| Some(node.monitor().recent_report(id)?.rules))
        .collect::<Option<Vec<u32>>>();
    let Some(to) = known.map(|known| known.into_iter().fold(own, u32::min)) else {
        return Ok(());
    };
    if to <= now {
        return Ok(());
    }
    tracing::warn!(
        from = now,
        to,
        "all nodes support a newer rules version; raising it"
    );
    main.propose(Proposal::by_node(
        node.id(),
        Command::Cluster(cluster::Command::RaiseRules { to }),
    ))
    .await?;
    Ok(())
}
