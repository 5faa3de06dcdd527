//! Moves a node to another network address. The node keeps its id, its data and its vote.

use std::net::SocketAddr;

use super::Centres;
use super::nodes::{ADDRESS_BYTES_MAX, Change};
use crate::apply::outcome::Rejection;
use crate::topology::cluster::Node;

/// Validates a membership change that gives the node `moved` a new address.
pub(super) fn check(centres: &Centres, change: &Change, moved: &Node) -> Result<(), Rejection> {
    let (id, address) = (moved.id, &moved.address);
    let mut members = centres.all().flat_map(|centre| &centre.nodes);
    let problem = if !change.add.is_empty() || !change.remove.is_empty() || change.tail.is_some() {
        "a move cannot be combined with another change".to_owned()
    } else if centres.of_node(id).map(|centre| &centre.name) != Some(&change.centre) {
        format!("{} has no node {id}", change.centre)
    } else if !can_be_dialled(address) {
        format!("\"{address}\" is not a host and port that peers can connect to")
    } else {
        match members.find(|node| node.address == *address) {
            Some(node) if node.id == id => return Err(Rejection::AlreadySo),
            Some(node) => format!("{address} is the address of node {}", node.id),
            None => return Ok(()),
        }
    };
    Err(Rejection::BadValues(vec![problem]))
}

pub(crate) fn can_be_dialled(address: &str) -> bool {
    if let Ok(socket) = address.parse::<SocketAddr>() {
        return socket.port() != 0 && !socket.ip().is_unspecified();
    }
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    address.len() <= ADDRESS_BYTES_MAX
        && address.split_once(':').is_some_and(|(name, port)| {
            !name.is_empty() && name.bytes().all(is_plain) && matches!(port.parse(), Ok(1u16..))
        })
}

/// Returns the centres with the node's new address. The set of node ids is unchanged, so writes
/// need not wait for both an old and a new set of members.
pub(super) fn apply(centres: &Centres, moved: &Node) -> Centres {
    let mut centres = centres.clone();
    let all = std::iter::once(&mut centres.primary).chain(&mut centres.secondary);
    for node in all.flat_map(|centre| &mut centre.nodes) {
        if node.id == moved.id {
            node.address.clone_from(&moved.address);
        }
    }
    centres
}
