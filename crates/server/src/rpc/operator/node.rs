//! `NodeService`: lists and changes the nodes of each centre, and reinstates an old primary.

use domain::topology::centre::nodes::{Change, DroppedTail};
use domain::topology::centre::{Centres, Command};
use domain::topology::cluster::Node;
use domain::{Answer, CentreName, NodeId, audit};
use proto::operator::v1 as operator;

use super::centre::read_centre;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge};
use crate::failover::membership;
use crate::identity::Caller;
use crate::rpc::service;

/// Maximum number of the old primary's dropped audit records in one response. The rest can be read
/// through the audit service.
const RECORDS_MAX: usize = 1_000;

service! {
    unary: [list, change, assess],
}

fn slot_message(
    centres: &Centres,
    id: NodeId,
    centre: &CentreName,
    address: &str,
) -> operator::NodePlace {
    operator::NodePlace {
        node_id: id.0,
        centre: centre.to_string(),
        address: address.to_owned(),
        next_node_id: centres.next_id_in_slot(id).0,
    }
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListNodesRequest>,
) -> Result<operator::ListNodesResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let centres = membership::centres(edge.node(), &state)?;
    let nodes = centres.all().flat_map(|centre| {
        let nodes = centre.nodes.iter();
        nodes.map(|node| slot_message(centres, node.id, &centre.name, &node.address))
    });
    let retired = centres.retired.iter();
    let retired =
        retired.map(|(id, former)| slot_message(centres, *id, &former.centre, &former.address));
    Ok(operator::ListNodesResponse {
        nodes: nodes.collect(),
        retired: retired.collect(),
        primary: centres.primary.name.to_string(),
        settings_toml: match matches!(call.caller, Caller::Operator(_)) {
            true => edge.parts().settings_toml.clone(),
            false => String::new(),
        },
    })
}

fn read_node(node: &operator::NodePlace) -> Node {
    Node {
        id: NodeId(node.node_id),
        address: node.address.clone(),
    }
}

fn read_change(change: &operator::NodesChange) -> Result<Change, Refusal> {
    Ok(Change {
        centre: read_centre(&change.centre)?,
        add: change.add.iter().map(read_node).collect(),
        moved: change.moved_node.as_ref().map(read_node),
        remove: change.remove_node_ids.iter().copied().map(NodeId).collect(),
        tail: match &change.tail {
            Some(tail) => Some(Box::new(read_tail(tail)?)),
            None => None,
        },
    })
}

fn read_tail(tail: &operator::DroppedTail) -> Result<DroppedTail, Refusal> {
    let entry = |log_id: Option<proto::line::v1::LogId>, field| {
        log_id
            .map(convert::read_log_id)
            .ok_or_else(|| Refusal::malformed(Field::Required(field), "a log id"))
    };
    Ok(DroppedTail {
        epoch: tail.epoch,
        node: NodeId(tail.node_id),
        read: tail.read_node_ids.iter().copied().map(NodeId).collect(),
        applied: entry(tail.applied_log_id, "applied_log_id")?,
        last: entry(tail.last_log_id, "last_log_id")?,
        from: tail.from_sequence,
        head: audit::Head {
            sequence: tail.end_sequence,
            hash: convert::read_digest(&tail.head_hash, "head_hash")?,
        },
        lost: tail.lost_node_ids.iter().copied().map(NodeId).collect(),
    })
}

fn tail_message(tail: &DroppedTail) -> operator::DroppedTail {
    operator::DroppedTail {
        epoch: tail.epoch,
        node_id: tail.node.0,
        read_node_ids: tail.read.iter().map(|node| node.0).collect(),
        applied_log_id: Some(convert::log_id(tail.applied)),
        last_log_id: Some(convert::log_id(tail.last)),
        from_sequence: tail.from,
        end_sequence: tail.head.sequence,
        head_hash: tail.head.hash.to_string(),
        lost_node_ids: tail.lost.iter().map(|node| node.0).collect(),
    }
}

async fn change(
    edge: &Edge,
    call: RpcCall<operator::ChangeNodesRequest>,
) -> Result<operator::ChangeNodesResponse, Refusal> {
    let body = &call.body;
    let unsigned = operator::ChangeNodesRequest {
        approval: None,
        ..body.clone()
    };
    let key = call.key_of(
        &body.request_id,
        proto::Wire::to_wire(&unsigned),
        edge.keyring(),
    )?;
    let requested = body.change.as_ref();
    let change = read_change(
        requested.ok_or_else(|| Refusal::malformed(Field::Required("change"), "set"))?,
    )?;
    let reason = call.reason(&body.reason)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    membership::check_quorum(edge.node(), &state, &change)?;
    membership::check_new_address(edge.node(), &state, &change).await?;
    membership::check_returning(edge.node(), &state, &change)?;
    if body.dry_run {
        let validated = domain::topology::centre::may_change_nodes(&state, &change);
        validated.map_err(|rejection| Refusal::rejected(rejection, edge.now(&state)))?;
        return Ok(operator::ChangeNodesResponse {
            approval_count: 0,
            needed_count: state.policy().approvals,
        });
    }
    if let Some(tail) = &change.tail {
        membership::preserve_tail(edge.node(), &state, tail).await?;
    }
    membership::hold_removals(edge.node(), &state, &change).await?;
    let command = domain::Command::Centre(Command::ChangeNodes {
        change: Box::new(change),
        reason,
    });
    let command = approvals::attach_approval(edge, &call, &state, body.approval.as_ref(), command)?;
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::Approved { have, need } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(operator::ChangeNodesResponse {
        approval_count: have,
        needed_count: need,
    })
}

async fn assess(
    edge: &Edge,
    call: RpcCall<operator::AssessReinstatementRequest>,
) -> Result<operator::AssessReinstatementResponse, Refusal> {
    let name = read_centre(&call.body.centre)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let dead = call
        .body
        .dead_node_ids
        .iter()
        .copied()
        .map(NodeId)
        .collect();
    let plan = membership::assess_reinstatement(edge.node(), &state, &name, &dead, RECORDS_MAX);
    let plan = plan.await?;
    let (found, records) = (plan.found, plan.records);
    let centres = membership::centres(edge.node(), &state)?;
    let add = plan.add.iter();
    let add = add.map(|node| slot_message(centres, node.id, &name, &node.address));
    let about = format!("reinstatement of {name}");
    edge.reads().record(&call, &state, &about, records.len())?;
    let next = records.last().map(|row| row.sequence.saturating_add(1));
    let next = next.filter(|next| *next < found.tail.head.sequence);
    Ok(operator::AssessReinstatementResponse {
        change: Some(operator::NodesChange {
            centre: name.to_string(),
            add: add.collect(),
            remove_node_ids: Vec::new(),
            tail: Some(tail_message(&found.tail)),
            moved_node: None,
        }),
        records: records.iter().map(crate::rpc::audit::event).collect(),
        record_count: found.tail.records(),
        acknowledged: plan.acknowledged,
        removed_node_ids: plan.removed.iter().map(|node| node.0).collect(),
        uncommitted_from: found.uncommitted_from,
        kept_node_ids: plan.kept_at.iter().map(|node| node.0).collect(),
        problems: found
            .problems
            .into_iter()
            .map(|(node, why)| (node.0, why))
            .collect(),
        line: consensus::storage::layout::dropped_name(&found.tail),
        next_page_token: next.map(|at| at.to_string()).unwrap_or_default(),
    })
}
