//! Writes a test cluster's files as `tidemark init` does, and starts nodes from them.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use consensus::runtime::clock::{Clock as _, OffsetClock, WallClock};
use credential::password::phc::Params;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::{CentreName, NodeId, UnixMs};
use server::mail::post::RetryPace;
use server::node::{Environment, Node};
use tidemark::bootstrap::{self, Plan, PlannedNode};
use tidemark::profile::Profile;

use super::{BEGINS, EAST, SERVER_NAME, WEST, until, until_ok};

const HOLIDAYS: &str = include_str!("../../../deploy/demo/holidays.txt");

/// The retry delays for failed mail.
const MAIL_PACE: RetryPace = RetryPace {
    first: Duration::from_millis(50),
    max: Duration::from_millis(500),
};
/// The first port, below the operating system's ephemeral range.
const PORT_BASE: u16 = 10_000;

static CLUSTERS: AtomicU16 = AtomicU16::new(0);

/// Each centre has its own address, and both use the same ports, as in production (R4).
fn loopback(centre: &str) -> IpAddr {
    let [east, west] = testkit::ports::loopbacks();
    if centre == EAST { east } else { west }
}

/// A free address for the centre's load balancer.
#[must_use]
pub fn balancer(centre: &str) -> SocketAddr {
    SocketAddr::new(loopback(centre), PORT_BASE + 99)
}

/// Bootstraps a cluster with this many nodes in the east and in the west. `simulated` is the
/// starting time of a simulated clock.
pub(super) fn write_files(
    folder: &Path,
    (east, west): (u64, u64),
    calendar: Calendar,
    simulated: Option<UnixMs>,
) -> Profile {
    let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
    let name = |text: &str| CentreName::parse(text).unwrap();
    let node = |id, centre, first: u16| PlannedNode {
        id: NodeId(id),
        centre: name(centre),
        listen: [0, 1, 2, 3].map(|kind| SocketAddr::new(loopback(centre), first + kind).into()),
        health: Some(SocketAddr::new(loopback(centre), first + 4).into()),
        metrics: Some(SocketAddr::new(loopback(centre), first + 5).into()),
    };
    let ports = (PORT_BASE + 100 * cluster..).step_by(6);
    let east_nodes = (1..=east).zip(ports.clone());
    let west_nodes = (east + 1..=east + west).zip(ports);
    let nodes = east_nodes
        .map(|(id, first)| node(id, EAST, first))
        .chain(west_nodes.map(|(id, first)| node(id, WEST, first)))
        .collect();
    let plan = Plan {
        title: "test".to_owned(),
        institution: None,
        passkeys: None,
        kubernetes: None,
        two_operator_waivers: false,
        primary: name(EAST),
        secondary: (west > 0).then(|| name(WEST)),
        nodes,
        server_name: SERVER_NAME.to_owned(),
        witness: None,
        sources: Default::default(),
        operators: ["alice", "bob", "carol"]
            .map(|id| id.parse().unwrap())
            .to_vec(),
        front_ends: vec!["web-1".parse().unwrap(), "web-2".parse().unwrap()],
        back_ends: vec!["ccms-1".parse().unwrap()],
        calendar,
        now: WallClock.now(),
        simulated,
    };
    bootstrap::found(&plan, folder).unwrap();
    Profile::read(&folder.join("profile.toml")).unwrap()
}

/// Bootstraps the files of a six-node cluster in a folder, without starting any node.
///
/// # Panics
/// If bootstrapping fails.
#[must_use]
pub fn found(folder: &Path, timetable: &str) -> Profile {
    found_with(folder, timetable, 3)
}

pub(super) fn found_with(folder: &Path, timetable: &str, nodes_per_centre: u64) -> Profile {
    let holidays = holidays::parse(HOLIDAYS).unwrap();
    let calendar = Calendar::new(Timetable::parse(timetable).unwrap(), holidays);
    write_files(
        folder,
        (nodes_per_centre, nodes_per_centre),
        calendar,
        Some(BEGINS),
    )
}

/// Minimal password-hashing parameters, for tests that are not about hashing cost.
///
/// # Panics
/// Never: the values are valid.
#[must_use]
pub fn cheap() -> Params {
    Params::new(64, 1, 1).unwrap()
}

/// Starts a node from its files. If `clock` is given, it replaces the machine's clock.
pub(super) async fn start_node(
    folder: &Path,
    id: u64,
    params: Params,
    clock: Option<&OffsetClock>,
) -> Result<Node, server::Error> {
    let path = folder.join(format!("nodes/{id}/node.toml"));
    let config = server::Config::read(&path).unwrap();
    until_ok(&format!("node {id} starts"), async || {
        let mut environment = Environment {
            params,
            mail_pace: MAIL_PACE,
            ..Environment::default()
        };
        if let Some(clock) = clock {
            environment.clock = Arc::new(clock.clone());
        }
        match Box::pin(Node::start_in(config.clone(), environment)).await {
            // The stopped node's remaining tasks may hold the folder's lock for a moment.
            Err(server::Error::Node(error)) => Err(format!("{error:?}")),
            started => Ok(started),
        }
    })
    .await
}

/// Starts the nodes of a cluster folder, and waits until they have registered their keys.
pub async fn start_all(folder: &Path, params: Params) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in (1..=6).filter(|id| folder.join(format!("nodes/{id}")).exists()) {
        nodes.push(start_node(folder, id, params, None).await.unwrap());
    }
    wait_for_node_keys(nodes.iter().collect()).await;
    nodes
}

/// Waits until each of these nodes has the initial state and all their signing keys, so that no
/// registration is logged in the middle of a test.
pub(super) async fn wait_for_node_keys(nodes: Vec<&Node>) {
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.lines().id()).collect();
    until("every node has registered its signing key", async || {
        let mut states = nodes.iter().map(|node| node.lines().main().state());
        let is_done = states.all(|state| {
            let has_keys = ids.iter().all(|id| state.node_key(*id).is_some());
            state.founding().is_some() && has_keys
        });
        is_done.then_some(())
    })
    .await;
}
