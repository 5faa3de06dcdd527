//! Fills the shipped HAProxy configuration with a cluster's nodes.

use std::net::IpAddr;

use super::PlannedNode;

const SHIPPED: &str = include_str!("../../../../deploy/steering/haproxy.cfg");

/// The front, back and health ports, if all nodes have the same.
pub(crate) fn shared_ports(nodes: &[PlannedNode]) -> Option<[u16; 3]> {
    let ports = |node: &PlannedNode| {
        let [front, back, ..] = &node.listen;
        Some([front.port(), back.port(), node.health.as_ref()?.port()])
    };
    let first = ports(nodes.first()?);
    first.filter(|_| nodes.iter().all(|node| ports(node) == first))
}

/// Returns the balancer's file. It forwards to the client's own port, so there is none unless all
/// nodes have the same ports, including a health port.
pub(super) fn configuration(nodes: &[PlannedNode]) -> Option<String> {
    let [front, back, health] = shared_ports(nodes)?;
    let has_metrics = nodes.iter().any(|node| node.metrics.is_some());
    let servers = nodes.iter().map(|node| {
        let host = node.listen[0].host();
        let address = match host.ip() {
            // HAProxy reads the text after the last colon as a port.
            Some(IpAddr::V6(ip)) => format!("{ip}:"),
            Some(IpAddr::V4(_)) | None => host.to_string(),
        };
        (format!("node-{}", node.id), address)
    });
    let mut lines = Vec::new();
    for line in SHIPPED.lines() {
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["#", "For", "Prometheus.", ..] if !has_metrics => break,
            ["global"] => lines.push("global\n    user haproxy\n    group haproxy".to_owned()),
            ["bind", ":7443"] => lines.push(format!("    bind :{front}")),
            ["bind", ":7444"] => lines.push(format!("    bind :{back}")),
            ["server", "east-1", ..] => {
                lines.extend(servers.clone().map(|(name, address)| {
                    format!("    server {name} {address} check port {health}")
                }))
            }
            ["server", "told-east-1", ..] => {
                lines.extend(servers.clone().map(|(name, address)| {
                    format!("    server told-{name} {address} backup track running/{name}")
                }))
            }
            ["server", ..] => {}
            _ => lines.push(line.to_owned()),
        }
    }
    Some(lines.join("\n") + "\n")
}
