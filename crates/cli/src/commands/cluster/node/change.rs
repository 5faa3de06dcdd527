//! Signs and submits a membership change.

use domain::NodeId;
use domain::access::approval::Act;
use domain::audit::Head;
use domain::topology::centre::nodes::{self, Change};
use domain::topology::cluster;
use proto::line::v1 as line;
use proto::operator::v1::{ChangeNodesRequest, DroppedTail, NodePlace, NodesChange};

use crate::args;
use crate::commands::signing::progress;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;
use crate::render::refusal::malformed;

pub(in crate::commands) fn read(change: &NodesChange) -> Result<Change, Failure> {
    let centre = domain::CentreName::parse(&change.centre);
    Ok(Change {
        centre: centre.map_err(|error| {
            Failure::usage(format!(
                "invalid centre name \"{}\": {error}; see tidemark node list",
                change.centre
            ))
        })?,
        add: change.add.iter().map(read_node).collect(),
        moved: change.moved_node.as_ref().map(read_node),
        remove: change.remove_node_ids.iter().copied().map(NodeId).collect(),
        tail: match &change.tail {
            Some(tail) => Some(Box::new(read_tail(tail)?)),
            None => None,
        },
    })
}

fn read_node(node: &NodePlace) -> cluster::Node {
    cluster::Node {
        id: NodeId(node.node_id),
        address: node.address.clone(),
    }
}

fn read_tail(tail: &DroppedTail) -> Result<nodes::DroppedTail, Failure> {
    let invalid = || malformed("list of dropped records");
    let entry = |log_id: Option<line::LogId>| {
        let log_id = log_id.map(server::convert::read_log_id);
        log_id.ok_or_else(invalid)
    };
    Ok(nodes::DroppedTail {
        epoch: tail.epoch,
        node: NodeId(tail.node_id),
        read: tail.read_node_ids.iter().copied().map(NodeId).collect(),
        applied: entry(tail.applied_log_id)?,
        last: entry(tail.last_log_id)?,
        from: tail.from_sequence,
        head: Head {
            sequence: tail.end_sequence,
            hash: tail.head_hash.parse().map_err(|_| invalid())?,
        },
        lost: tail.lost_node_ids.iter().copied().map(NodeId).collect(),
    })
}

/// Signs and submits a change, and prints the approval count. Returns whether it took effect.
pub(in crate::commands) async fn submit(
    node: &Operator,
    wanted: NodesChange,
    flags: &args::Change,
    output: Output,
) -> Result<bool, Failure> {
    let seen = node.seen().await?;
    let act = Act::Nodes(Box::new(read(&wanted)?));
    let message = ChangeNodesRequest {
        change: Some(wanted),
        reason: flags.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let answer = node.approve(message, (&act, &seen), flags, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approvals(&act, count, flags, output)
}

/// Prints the approval count. Returns whether the change took effect.
pub(in crate::commands) fn report_approvals(
    act: &Act,
    (have, need): (u32, u32),
    flags: &args::Change,
    output: Output,
) -> Result<bool, Failure> {
    let done = !flags.dry_run && have >= need;
    let document = serde_json::json!({
        "dry_run": flags.dry_run, "approvals": have, "needed": need, "done": done,
        "approval_id": act.id(),
    });
    output.data(&document, || {
        if flags.dry_run {
            "dry run: the change is valid; nothing was changed".to_owned()
        } else {
            progress(act, (have, need), &[])
        }
    })?;
    Ok(done)
}
