//! Checks the witness: that each node can use it, its standing order, and that it has its own host.

use std::net::IpAddr;

use proto::health;
use proto::operator::v1::{GetStatusResponse, NodeStatus, WitnessMode};

use super::{Check, Level};
use crate::commands::cluster::format::listed;

/// `nodes` holds each responding node's report of itself. Without a witness there is no check.
pub(super) fn check(status: &GetStatusResponse, nodes: &[&NodeStatus]) -> Vec<Check> {
    const NAME: &str = "witness";
    let Some(witness) = &status.witness else {
        return Vec::new();
    };
    let settings = witness.settings.clone().unwrap_or_default();
    let faults = health::witness_faults(nodes.iter().copied()).into_iter();
    let mut checks: Vec<Check> = faults.map(|fault| Check::from_fault(NAME, fault)).collect();
    let users = nodes
        .iter()
        .filter(|node| node.witness_problem.as_deref() == Some(""));
    let users = listed(users.map(|node| node.node_id));
    if checks.is_empty() && !users.is_empty() {
        let found = format!("node {users} can use the witness at {}", settings.address);
        checks.push(Check::ok(NAME, found));
    }
    if settings.mode() == WitnessMode::Automatic {
        let is_outdated = !settings.unattended && status.rules_version >= domain::apply::rules::V6;
        checks.push(standing_order(&witness.standing_order_signers, is_outdated));
    }
    checks.extend(shared_host(&settings.address, &status.nodes));
    checks
}

fn standing_order(signers: &[String], is_outdated: bool) -> Check {
    const NAME: &str = "standing order";
    if !signers.is_empty() && !is_outdated {
        return Check::ok(NAME, format!("signed by {}", listed(signers)));
    }
    let found = match signers.is_empty() {
        true => "none is valid, so the secondary does not promote itself",
        false => "it covers neither a disaster in a drill or a switchover, nor reinstatement",
    };
    let next = "two operators run tidemark witness mode automatic --reason TEXT";
    Check::problem(Level::Warning, NAME, found, next)
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn is_loopback(address: &str) -> bool {
    let host = host(address);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Compares the addresses as they are written. A cluster on loopback is a trial, and is exempt.
fn shared_host(address: &str, nodes: &[NodeStatus]) -> Option<Check> {
    if nodes.iter().all(|node| is_loopback(&node.peer_address)) {
        return None;
    }
    let shares = |node: &&NodeStatus| host(&node.peer_address).eq_ignore_ascii_case(host(address));
    let found = match nodes.iter().find(shares) {
        Some(node) => format!(
            "the witness shares a host with node {}, so it is lost together with {}",
            node.node_id, node.centre
        ),
        None if is_loopback(address) => {
            format!("the witness has the loopback address {address}, but the nodes do not")
        }
        None => return None,
    };
    let next = "move it to a third site with tidemark witness replace";
    Some(Check::problem(Level::Warning, "witness site", found, next))
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{WitnessSettings, WitnessStatus};

    use super::*;

    fn node(address: &str, problem: &str) -> NodeStatus {
        NodeStatus {
            reachable: true,
            peer_address: address.to_owned(),
            witness_problem: Some(problem.to_owned()),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn witness_on_a_nodes_host_is_a_warning_except_on_loopback() {
        for (witness, peer, warns) in [
            ("10.3.0.1:7450", "10.1.0.1:7446", false),
            ("10.1.0.1:7450", "10.1.0.1:7446", true),
            ("EAST-1:7450", "east-1:7446", true),
            ("[::1]:7450", "10.1.0.1:7446", true),
            ("127.0.0.1:7450", "127.0.0.1:7446", false),
        ] {
            let check = shared_host(witness, &[node(peer, "")]);
            assert_eq!(check.is_some(), warns, "{witness}");
        }
    }

    #[test]
    fn unusable_witness_and_missing_standing_order_are_warnings() {
        let levels = |problem: &str, signers: &[&str]| -> Vec<Level> {
            let witness = WitnessStatus {
                settings: Some(WitnessSettings {
                    mode: WitnessMode::Automatic.into(),
                    ..WitnessSettings::default()
                }),
                standing_order_signers: signers.iter().map(ToString::to_string).collect(),
                ..WitnessStatus::default()
            };
            let status = GetStatusResponse {
                witness: Some(witness),
                ..GetStatusResponse::default()
            };
            let checks = check(&status, &[&node("", ""), &node("", problem)]);
            checks.iter().map(|check| check.level).collect()
        };
        assert_eq!(levels("", &["alice", "bob"]), [Level::Ok; 2]);
        assert_eq!(levels("timed out", &[]), [Level::Warning; 2]);
        assert_eq!(check(&GetStatusResponse::default(), &[]), []);
    }
}
