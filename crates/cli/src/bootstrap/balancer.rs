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
    let (system, dns) = (Server::by_system(nodes), Server::by_dns(nodes));
    let mut lines = Vec::new();
    let mut has_backups = false;
    for line in SHIPPED.lines() {
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["#", "For", "Prometheus.", ..] if !has_metrics => break,
            ["global"] => lines.push("global\n    user haproxy\n    group haproxy".to_owned()),
            ["bind", ":7443"] => lines.push(format!("    bind :{front}")),
            ["bind", ":7444"] => lines.push(format!("    bind :{back}")),
            ["listen" | "backend", name] => {
                has_backups = *name == "tidemark";
                lines.push(line.to_owned());
            }
            ["default-server", "resolvers", ..] => {
                let list = |servers: &[Server]| {
                    let checked = servers.iter().map(|it| it.checked_line(health));
                    let backups = servers.iter().filter(|_| has_backups);
                    checked
                        .chain(backups.map(Server::backup_line))
                        .collect::<Vec<_>>()
                };
                lines.extend(list(&system));
                if !dns.is_empty() {
                    lines
                        .push("    # The same names again, for HAProxy's own resolver.".to_owned());
                    lines.push(format!("{line} init-addr 255.255.255.255"));
                    lines.extend(list(&dns));
                }
            }
            ["server", ..] | ["#", "Servers", "with", ..] => {}
            _ => lines.push(line.to_owned()),
        }
    }
    Some(lines.join("\n") + "\n")
}

/// One way in which the balancer finds a node.
///
/// Only the gateway knows whether a name is in DNS, needs a search domain, or is in the hosts file.
/// HAProxy's own resolver eventually disables a server of the last two kinds, and the system's
/// resolver is used only at start. So a named node gets one server for each.
struct Server {
    name: String,
    address: String,
}

impl Server {
    fn by_system(nodes: &[PlannedNode]) -> Vec<Self> {
        let server = |node: &PlannedNode| {
            let host = node.listen[0].host();
            let address = match host.ip() {
                // HAProxy reads the text after the last colon as a port.
                Some(IpAddr::V6(ip)) => format!("{ip}:"),
                Some(IpAddr::V4(_)) | None => host.to_string(),
            };
            let name = format!("node-{}", node.id);
            Self { name, address }
        };
        nodes.iter().map(server).collect()
    }

    /// `deploy/steering/follow-names` recognises these servers by the ends of their names.
    fn by_dns(nodes: &[PlannedNode]) -> Vec<Self> {
        let server = |node: &PlannedNode| {
            let host = node.listen[0].host();
            host.ip().is_none().then(|| Self {
                name: format!("node-{}-dns", node.id),
                address: host.to_string(),
            })
        };
        nodes.iter().filter_map(server).collect()
    }

    fn checked_line(&self, health: u16) -> String {
        let Self { name, address } = self;
        format!("    server {name} {address} check port {health}")
    }

    fn backup_line(&self) -> String {
        let Self { name, address } = self;
        format!("    server told-{name} {address} backup track running/{name}")
    }
}
