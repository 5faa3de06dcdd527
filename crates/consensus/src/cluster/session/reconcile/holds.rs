//! Copies the main line's new holds to the branch that this node leads (I13).

use domain::apply::outcome;
use domain::removal::mirror;
use domain::{LineId, State};

use super::{PAUSE, POLL_EVERY};
use crate::cluster::{Error, Node};
use crate::replication::line::propose::outcome_name;
use crate::replication::{Line, Proposal};

/// Background task. It compares the lines only after the main line's items have changed.
pub(super) async fn follow(node: &Node) {
    let mut copied = None;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let has_begun = |branch: &Line| branch.state().header().line != LineId::Main;
        let Some(branch) = node
            .branch()
            .filter(|one| one.is_leader() && has_begun(one))
        else {
            continue;
        };
        let main = node.main().state();
        let current = Some((branch.reference(), mirror::fingerprint(&main)));
        if copied == current {
            continue;
        }
        match Box::pin(copy(node, &main, &branch)).await {
            Ok(()) => copied = current,
            Err(error) => {
                tracing::warn!(%error, "cannot place the main line's holds on the branch yet; retrying");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

async fn copy(node: &Node, main: &State, branch: &Line) -> Result<(), Error> {
    for command in mirror::commands(main, &branch.state()) {
        let outcome = branch
            .propose(Proposal::by_node(node.id(), command))
            .await?;
        if !matches!(outcome.result, outcome::Result::Done(_)) {
            let why = outcome_name(&outcome);
            return Err(Error::Branch(format!(
                "the branch did not store the items: {why}"
            )));
        }
    }
    Ok(())
}
