//! Plans and starts the demo's six nodes.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use domain::schedule::calendar::{Calendar, Timetable};
use domain::{CentreName, NodeId};
use server::config::address::HostPort;
use server::node::Node;

use crate::bootstrap::{Plan, PlannedNode};
use crate::commands::setup::{init, serve};
use crate::exit::{Failure, file_failure};
use drill::scenario::Drill;

pub(crate) const PRIMARY: &str = "east";
pub(crate) const SECONDARY: &str = "west";
/// Nodes in each centre.
pub(crate) const NODES: usize = 3;

/// Starts the first node, which the others join, then the secondary, then the rest of the primary.
/// A primary that has a quorum while the secondary is still starting degrades to asynchronous
/// replication, and warns.
pub(super) async fn start_all(
    plan: &Plan,
    folder: &Path,
    nodes: &mut Vec<Node>,
) -> Result<(), Failure> {
    let mut order: Vec<&PlannedNode> = plan.nodes.iter().collect();
    if let Some((_first, rest)) = order.split_first_mut() {
        rest.sort_by_key(|node| node.centre == plan.primary);
    }
    for node in order {
        let config = folder.join(format!("nodes/{}/node.toml", node.id));
        nodes.push(serve::start(&config).await?);
    }
    Ok(())
}

/// Returns a free loopback address that no node of the plan uses.
pub(super) fn spare_address(plan: &Plan) -> Result<HostPort, Failure> {
    // The nodes' ports are not bound yet, so the system may offer them again.
    let taken: Vec<&HostPort> = plan.nodes.iter().flat_map(|node| &node.listen).collect();
    let offers = (0..=taken.len()).filter_map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok());
    let mut offers = offers.filter_map(|offer| offer.local_addr().ok());
    let free = offers.find(|offer| taken.iter().all(|used| used.port() != offer.port()));
    let free = free.map(HostPort::from);
    free.ok_or_else(|| Failure::pre_check("no port of 127.0.0.1 is free"))
}

pub(super) fn plan(drill: &Drill, file: &Path) -> Result<Plan, Failure> {
    let mut addresses = Vec::new();
    // Keep each port bound until all are chosen, so that no two nodes get the same one.
    let mut held = Vec::new();
    for _ in 0..2 * NODES {
        let mut free = || -> Result<HostPort, Failure> {
            let failed = |error: std::io::Error| {
                file_failure("listen on", &PathBuf::from("127.0.0.1"), &error)
            };
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            held.push(listener);
            Ok(address.into())
        };
        addresses.push([free()?, free()?, free()?, free()?]);
    }
    drop(held);
    let beside = file.parent().unwrap_or_else(|| Path::new(""));
    let holidays = beside.join(&drill.data.holidays);
    let holidays = init::holidays(Some(&holidays), &Default::default())?;
    Ok(Plan {
        // The drill sets the timetable itself.
        calendar: Calendar::new(Timetable::default(), holidays),
        simulated: Some(drill.begins.0),
        ..plan_at(addresses)?
    })
}

/// Plans a cluster on the real clock, without sessions, from each node's four addresses.
pub(crate) fn plan_at(addresses: Vec<[HostPort; 4]>) -> Result<Plan, Failure> {
    let name =
        |text: &str| CentreName::parse(text).map_err(|error| Failure::internal(error.to_string()));
    let (primary, secondary) = (name(PRIMARY)?, name(SECONDARY)?);
    let mut nodes = Vec::new();
    for (id, listen) in (1..).zip(addresses) {
        nodes.push(PlannedNode {
            id: NodeId(id),
            centre: if nodes.len() < NODES {
                primary.clone()
            } else {
                secondary.clone()
            },
            listen,
            health: None,
            metrics: None,
        });
    }
    let parsed = |error: domain::primitives::id::Malformed| Failure::internal(error.to_string());
    Ok(Plan {
        title: "demo".to_owned(),
        institution: None,
        passkeys: None,
        kubernetes: None,
        two_operator_waivers: false,
        primary,
        secondary: Some(secondary),
        nodes,
        server_name: init::DEFAULT_SERVER_NAME.to_owned(),
        witness: None,
        sources: Default::default(),
        operators: vec![
            "alice".parse().map_err(parsed)?,
            "bob".parse().map_err(parsed)?,
        ],
        front_ends: vec!["web-1".parse().map_err(parsed)?],
        back_ends: vec!["ccms-1".parse().map_err(parsed)?],
        calendar: Calendar::new(Timetable::default(), Default::default()),
        now: init::now()?,
        simulated: None,
    })
}
