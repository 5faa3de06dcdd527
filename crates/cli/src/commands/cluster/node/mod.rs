//! `node`: lists, adds, moves, removes and replaces nodes.

use proto::operator::v1::{ListNodesRequest, ListNodesResponse, NodePlace, NodesChange};
use server::config::address::HostPort;

use self::args::{Add, Move, Node, Remove, Replace};
use crate::args::Connection;
use crate::commands::setup::certificate::removed;
use crate::commands::{already, confirmed};
use crate::exit::Failure;
use crate::operator::{Operator, read_response, slot};
use crate::render::{Output, Table};

pub mod args;
pub(in crate::commands) mod change;
mod prepare;

/// Lists or changes nodes.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Node, output: Output) -> Result<(), Failure> {
    match flags {
        Node::List(flags) => list(flags, output).await,
        Node::Prepare(flags) => prepare::run(flags, output),
        Node::Add(flags) => already(&flags.change, add(flags, output).await, output),
        Node::Move(flags) => already(&flags.change, move_node(flags, output).await, output),
        Node::Remove(flags) => already(&flags.change, remove(flags, output).await, output),
        Node::Replace(flags) => already(&flags.change, replace(flags, output).await, output),
    }
}

async fn fetch_nodes(node: &Operator) -> Result<ListNodesResponse, Failure> {
    let request = node.request(ListNodesRequest {}, None);
    read_response(node.nodes().list_nodes(request).await)
}

async fn list(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let found = fetch_nodes(&node).await?;
    let document = |entry: &NodePlace| {
        serde_json::json!({
            "node": entry.node_id, "centre": entry.centre, "address": entry.address, "next": entry.next_node_id,
        })
    };
    let document = serde_json::json!({
        "primary": found.primary,
        "nodes": found.nodes.iter().map(document).collect::<Vec<_>>(),
        "retired": found.retired.iter().map(document).collect::<Vec<_>>(),
    });
    output.list(&document, || {
        let mut table = Table::new(&["NODE", "CENTRE", "PEER ADDRESS", "STATE"]);
        let row = |entry: &NodePlace, state: &str| {
            let (centre, address) = (entry.centre.clone(), entry.address.clone());
            [entry.node_id.to_string(), centre, address, state.to_owned()]
        };
        for entry in &found.nodes {
            table.row(row(entry, "member"));
        }
        for entry in &found.retired {
            table.row(row(entry, "gone"));
        }
        table
    })
}

/// Finds the cluster member with this id.
async fn member(node: &Operator, id: u64) -> Result<NodePlace, Failure> {
    let found = fetch_nodes(node).await?;
    let member = found.nodes.into_iter().find(|entry| entry.node_id == id);
    member.ok_or_else(|| {
        Failure::pre_check(format!(
            "node {id} is not a cluster member; nothing was changed"
        ))
        .next("tidemark node list")
    })
}

/// Refuses an address that could be registered, but that no node could connect to.
fn validated(address: &str) -> Result<String, Failure> {
    let parsed = address.parse::<HostPort>();
    parsed.map_err(|problem| Failure::pre_check(format!("--address: {problem}")))?;
    Ok(address.to_owned())
}

async fn add(flags: &Add, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let wanted = NodesChange {
        centre: flags.centre.clone(),
        add: vec![NodePlace {
            node_id: flags.number,
            address: validated(&flags.address)?,
            ..NodePlace::default()
        }],
        ..NodesChange::default()
    };
    change::submit(&node, wanted, &flags.change, output)
        .await
        .map(drop)
}

async fn move_node(flags: &Move, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let moved = member(&node, flags.number).await?;
    let wanted = NodesChange {
        centre: moved.centre,
        moved_node: Some(NodePlace {
            node_id: moved.node_id,
            address: flags.address.to_string(),
            ..NodePlace::default()
        }),
        ..NodesChange::default()
    };
    if change::submit(&node, wanted, &flags.change, output).await? {
        output.note("next: update the node's addresses in profiles and load balancers");
    }
    Ok(())
}

/// A node that has not received the change still trusts the key, and a promotion can drop the change.
const STOLEN_KEY: &str = "if the node's key was stolen, this is not enough: also rotate the peer CA \
                          (docs/runbooks/rotate-ca.md)";

async fn remove(flags: &Remove, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let gone = member(&node, flags.number).await?;
    let wanted = NodesChange {
        centre: gone.centre.clone(),
        remove_node_ids: vec![gone.node_id],
        ..NodesChange::default()
    };
    if !flags.change.dry_run {
        let question = format!(
            "Node {} of {} will be removed permanently.",
            gone.node_id, gone.centre
        );
        confirmed(&flags.confirm, &gone.node_id.to_string(), &question, output)?;
    }
    if change::submit(&node, wanted, &flags.change, output).await? {
        output.note(STOLEN_KEY);
        // The profile is usually elsewhere, because each operator has their own.
        let dir = flags.connection.profile.parent();
        if !dir.is_some_and(|dir| removed::mark(dir, gone.node_id).unwrap_or(false)) {
            output.note(&format!(
                "next: delete nodes/{} from the cluster folder, or pass --profile to the next \
                 `tidemark certificate renew --all`",
                slot(gone.node_id)
            ));
        }
    }
    Ok(())
}

async fn replace(flags: &Replace, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let gone = member(&node, flags.number).await?;
    let wanted = NodesChange {
        centre: gone.centre.clone(),
        add: vec![NodePlace {
            node_id: gone.next_node_id,
            address: flags
                .address
                .as_deref()
                .map_or(Ok(gone.address), validated)?,
            ..NodePlace::default()
        }],
        remove_node_ids: vec![gone.node_id],
        ..NodesChange::default()
    };
    if !flags.change.dry_run {
        let question = format!(
            "Node {} of {} will rejoin as node {}. Its data will be wiped, except its audit \
                 trails.",
            gone.node_id, gone.centre, gone.next_node_id
        );
        confirmed(&flags.confirm, &gone.node_id.to_string(), &question, output)?;
    }
    if change::submit(&node, wanted, &flags.change, output).await? {
        output.note(STOLEN_KEY);
    }
    Ok(())
}
