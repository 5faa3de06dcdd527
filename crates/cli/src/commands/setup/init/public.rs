//! Derives the profile's public addresses from the flags of `init` and `backup restore`.

use super::{DEFAULT_SERVER_NAME, NEUTRAL_SERVER_NAME};
use crate::bootstrap::{Plan, balancer};
use crate::profile::PublicAddresses;

/// Names only what is certain, because a wrong address makes `status` report an outage.
pub(super) fn addresses(plan: &Plan, portal_url: Option<&str>) -> PublicAddresses {
    let portal = portal_url.and_then(|url| url.to_owned().try_into().ok());
    PublicAddresses {
        portals: portal.map(|url| vec![url]),
        balancers: balancer_ports(plan).and_then(|ports| {
            let address = |port| format!("{}:{port}", plan.server_name).try_into().ok();
            ports.into_iter().map(address).collect()
        }),
        ..PublicAddresses::default()
    }
}

/// The front and back ports of `haproxy.cfg`, if the server name will lead to balancers that run it.
fn balancer_ports(plan: &Plan) -> Option<[u16; 2]> {
    // A default name belongs to somebody else, or to nobody. The chart's balancer is optional,
    // and a single node needs none.
    let is_default = [DEFAULT_SERVER_NAME, NEUTRAL_SERVER_NAME].contains(&&*plan.server_name);
    if is_default || plan.kubernetes.is_some() || plan.nodes.len() < 2 {
        return None;
    }
    balancer::shared_ports(&plan.nodes).map(|[front, back, _]| [front, back])
}
