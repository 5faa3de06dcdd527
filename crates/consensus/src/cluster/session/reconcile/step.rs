//! Proposes one command that moves a session on, such as its start or close.

use domain::Command;
use domain::apply::outcome;
use domain::schedule::session;

use crate::cluster::{Node, events, node};
use crate::replication::line::propose;
use crate::replication::{Line, Proposal};

/// Proposes a session command in this node's own name.
pub(crate) async fn step(
    node: &Node,
    line: &Line,
    command: session::Command,
) -> Result<(), node::Error> {
    let step = events::session_event(&command).map_or("other", |(_, event)| event);
    let outcome = line
        .propose(Proposal::by_node(node.id(), Command::Session(command)))
        .await?;
    tracing::debug!(line = %line.reference().line, step, result = %propose::outcome_name(&outcome), "proposed a session step");
    match outcome.result {
        // Return an error to delay the retry, because every rejection adds an audit record.
        outcome::Result::Rejected(rejection) => Err(node::Error::StepRejected(format!(
            "the step \"{step}\" was rejected: {rejection:?}"
        ))),
        outcome::Result::Done(_) | outcome::Result::FailedAttempt(_) => Ok(()),
    }
}
