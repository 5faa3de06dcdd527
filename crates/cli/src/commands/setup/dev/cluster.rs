//! Starts, stops and observes the nodes, the witness and the portal of `dev`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::Line;
use domain::{CentreName, NodeId, State, UnixMs};
use futures::future::{join_all, select_all};
use server::Config;
use server::node::witness::{WitnessConfig, WitnessProcess};
use server::node::{Environment, Fault, Node};
use server::transport::dev_hooks::DevHooks;
use tokio::task::JoinSet;

use super::balancer::Health;
use super::ports::{self, Loss, NodePorts, PRIVATE, Ports};
use super::site::Site;
use super::{folder, samples};
use crate::bootstrap::Plan;
use crate::commands::setup::stop;
use crate::exit::Failure;
use crate::poll::Poller;

/// How long one step of a control may take.
const WAIT_MAX: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// One node's place in the cluster.
pub(super) struct Slot {
    pub(super) id: NodeId,
    pub(super) centre: CentreName,
    home: PathBuf,
    ports: NodePorts,
    /// `None` while it is stopped.
    node: Option<Node>,
}

impl Slot {
    async fn start(&mut self, hooks: &DevHooks, site: &Site) -> Result<(), Failure> {
        let config = Config::read(&self.home.join("node.toml"));
        let mut config = config.map_err(|error| not_started("a node", &error))?;
        let listen = &mut config.listen;
        [listen.front, listen.back, listen.operator, listen.peer] = [PRIVATE; 4].map(Into::into);
        listen.health = Some(PRIVATE.into());
        config.hashing.threads = 1;
        config.texts.clone_from(&site.texts);
        let environment = Environment {
            params: samples::cheap_hashing()?,
            dev: Some(hooks.clone()),
            ..Environment::default()
        };
        let node = Box::pin(Node::start_in(config, environment)).await;
        let node = node.map_err(|error| not_started("a node", &error))?;
        self.ports.lead_to(Some(node.addresses()));
        self.node = Some(node);
        Ok(())
    }
}

/// The parts of the service that a reset replaces, behind the ports that it keeps.
pub(super) struct DevCluster {
    folder: PathBuf,
    ports: Ports,
    site: Site,
    slots: Vec<Slot>,
    witness: Option<WitnessProcess>,
    portal: JoinSet<()>,
    pub(super) hooks: DevHooks,
}

impl DevCluster {
    pub(super) fn new(plan: &Plan, folder: &Path, ports: Ports, site: Site) -> Self {
        let slots = plan.nodes.iter().zip(&ports.nodes);
        let slots = slots.map(|(node, ports)| Slot {
            id: node.id,
            centre: node.centre.clone(),
            home: folder.join(format!("nodes/{}", node.id)),
            ports: ports.clone(),
            node: None,
        });
        Self {
            folder: folder.to_owned(),
            slots: slots.collect(),
            ports,
            site,
            witness: None,
            portal: JoinSet::new(),
            hooks: DevHooks::default(),
        }
    }

    /// Starts the witness and the nodes with empty data folders. Nothing may be running.
    pub(super) async fn start_empty(&mut self) -> Result<(), Failure> {
        let witness = self.folder.join("witness");
        for home in self.slots.iter().map(|slot| &slot.home).chain([&witness]) {
            folder::remove(&home.join("data"))?;
        }
        self.hooks = DevHooks::default();
        let config = WitnessConfig::read(&witness.join("witness.toml"));
        let mut config = config.map_err(|error| not_started("the witness", &error))?;
        config.listen.peer = PRIVATE.into();
        let witness = WitnessProcess::start(config).await;
        let witness = witness.map_err(|error| not_started("the witness", &error))?;
        self.ports.witness.target.set(Some(witness.address()));
        self.witness = Some(witness);
        // The others get their ids from the first node.
        self.start(|slot| slot.id == NodeId(1)).await?;
        self.start(|_| true).await
    }

    pub(super) async fn start_portal(&mut self) -> Result<(), Failure> {
        let (socket, address) = ports::bind(PRIVATE).await?;
        let state = self.main_state();
        let institution = state.policy().institution();
        let portal = self.site.portal(&self.folder, address, institution)?;
        self.portal
            .spawn(portal.serve(socket, std::future::pending()));
        self.ports.portal.target.set(Some(address));
        Ok(())
    }

    /// Starts those of the chosen nodes that are stopped.
    pub(super) async fn start(&mut self, is_chosen: impl Fn(&Slot) -> bool) -> Result<(), Failure> {
        let slots = self.slots.iter_mut();
        let stopped = slots.filter(|slot| slot.node.is_none() && is_chosen(slot));
        let started = join_all(stopped.map(|slot| slot.start(&self.hooks, &self.site))).await;
        started.into_iter().collect()
    }

    /// Resets the connections to the chosen nodes, and then stops them without a hand-over.
    pub(super) async fn kill(&mut self, is_chosen: impl Fn(&Slot) -> bool) {
        self.lose(is_chosen, Loss::Reset).await;
    }

    /// Cuts the chosen nodes off before they stop, so that no caller sees them close a connection.
    pub(super) async fn lose(&mut self, is_chosen: impl Fn(&Slot) -> bool, loss: Loss) {
        let mut nodes = Vec::new();
        for slot in self.slots.iter_mut().filter(|slot| is_chosen(slot)) {
            slot.ports.lose(loss);
            nodes.extend(slot.node.take());
        }
        Box::pin(stop::cluster(nodes)).await;
    }

    pub(super) async fn stop(&mut self) {
        self.ports.portal.target.set(None);
        self.portal.shutdown().await;
        self.kill(|_| true).await;
        self.ports.witness.target.set(None);
        if let Some(witness) = self.witness.take() {
            witness.stop().await;
        }
    }

    /// Waits until a node must stop, and returns its slot's id.
    pub(super) async fn fault(&self) -> (NodeId, Fault) {
        let running = self.slots.iter().filter_map(|slot| {
            let node = slot.node.as_ref()?;
            Some(Box::pin(async move { (slot.id, node.failed().await) }))
        });
        let running: Vec<_> = running.collect();
        if running.is_empty() {
            return std::future::pending().await;
        }
        select_all(running).await.0
    }

    /// Restarts a node that has got a new id, as `serve` does. Any other fault is an error.
    pub(super) async fn recover(&mut self, id: NodeId, fault: &Fault) -> Result<(), Failure> {
        if !matches!(fault, Fault::Replaced(_)) {
            return Err(Failure::internal(format!("node {id} failed: {fault}")));
        }
        self.kill(|slot| slot.id == id).await;
        self.start(|slot| slot.id == id).await
    }

    /// Polls the condition, and meanwhile restarts the nodes that need it.
    pub(super) async fn wait_until(
        &mut self,
        awaited: &str,
        holds: impl AsyncFn(&Self) -> bool,
    ) -> Result<(), Failure> {
        let mut poller = Poller::new(WAIT_MAX, Duration::ZERO);
        while poller.tick().await {
            if holds(self).await {
                return Ok(());
            }
            if let Ok((id, fault)) = tokio::time::timeout(POLL_INTERVAL, self.fault()).await {
                Box::pin(self.recover(id, &fault)).await?;
            }
        }
        let seconds = WAIT_MAX.as_secs();
        Err(Failure::internal(format!(
            "waited {seconds} s in vain until {awaited}"
        )))
    }

    /// Waits until every running node of the centre that should serve does so, and no other node.
    pub(super) async fn wait_until_serving(&mut self) -> Result<(), Failure> {
        let is_serving = async |cluster: &Self| {
            let health = cluster.ports.balancer.refresh().await;
            let due = cluster.due_centre();
            let mut nodes = cluster.slots.iter().zip(&health);
            health.contains(&Health::Serving)
                && nodes.all(|(slot, health)| {
                    let is_due = slot.node.is_some() && Some(&slot.centre) == due.as_ref();
                    is_due == (*health == Health::Serving)
                })
        };
        self.wait_until("the service serves", is_serving).await
    }

    /// The centre whose nodes pass the `/serving` probe.
    pub(super) async fn serving_centre(&self) -> Option<CentreName> {
        let health = self.ports.balancer.refresh().await;
        let mut nodes = self.slots.iter().zip(health);
        let (slot, _) = nodes.find(|(_, health)| *health == Health::Serving)?;
        Some(slot.centre.clone())
    }

    /// The secondary during a drill, and otherwise the primary.
    pub(super) fn due_centre(&self) -> Option<CentreName> {
        let state = self.main_state();
        let primary = &state.primary()?.name;
        let is_drill = state.header().paused_for.is_some();
        let mut centres = self.slots.iter().map(|slot| &slot.centre);
        centres
            .find(|centre| (*centre == primary) != is_drill)
            .cloned()
    }

    /// The centres whose nodes are all stopped.
    pub(super) fn lost(&self) -> Vec<&CentreName> {
        let centres = self.slots.chunk_by(|one, next| one.centre == next.centre);
        let lost = centres.filter(|slots| slots.iter().all(|slot| slot.node.is_none()));
        lost.filter_map(|slots| Some(&slots.first()?.centre))
            .collect()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (&Slot, &consensus::Node)> {
        let slots = self.slots.iter();
        slots.filter_map(|slot| Some((slot, slot.node.as_ref()?.lines())))
    }

    /// The latest state of the main line that any running node has.
    pub(super) fn main_state(&self) -> Arc<State> {
        let states = self.running().map(|(_, node)| node.main().state());
        let latest =
            states.max_by_key(|state| (state.header().epoch, state.header().applied.index));
        latest.unwrap_or_default()
    }

    /// The cluster's time.
    pub(super) fn time(&self) -> UnixMs {
        let times = self.running().map(|(_, node)| node.time());
        times.max().unwrap_or_default()
    }

    /// The line that serves logins, at the node that leads it.
    pub(super) fn leader(&self) -> Option<(NodeId, Line)> {
        let due = self.due_centre()?;
        let is_drill = self.main_state().header().paused_for.is_some();
        let mut nodes = self.running().filter(|(slot, _)| slot.centre == due);
        nodes.find_map(|(slot, node)| {
            let line = if is_drill {
                node.branch()?
            } else {
                node.main()
            };
            line.is_leader().then_some((slot.id, line))
        })
    }

    /// Waits until the serving line has a leader, and returns it.
    pub(super) async fn wait_for_leader(&mut self) -> Result<(NodeId, Line), Failure> {
        let found = std::cell::Cell::new(None);
        let has_leader = async |cluster: &Self| {
            let leader = cluster.leader();
            let is_found = leader.is_some();
            found.set(leader);
            is_found
        };
        self.wait_until("a node leads", has_leader).await?;
        let found = found.into_inner();
        found.ok_or_else(|| Failure::internal("no node leads"))
    }
}

fn not_started(part: &str, error: &dyn std::fmt::Display) -> Failure {
    Failure::internal(format!("cannot start {part}: {error}"))
}
