//! A cluster of nodes in this process, each of which can be stopped and started again.

mod bootstrap;
mod small;
mod wait;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use client::{Endpoint, request};
use consensus::runtime::clock::OffsetClock;
use credential::password::phc::Params;
use credential::pki::authority::Authority;
use domain::access::approval::Act;
use domain::schedule::calendar::Day;
use domain::{CentreName, UnixMs};
use drill::scenario::{Clock, Connections, at, seen};
use proto::Rpc as _;
use proto::approval::v1::Approval;
use proto::auth::v1::BeginLoginRequest;
use server::node::Node;
use tidemark::operator::approval::Signer;
use tidemark::operator::mailbox::Mailbox;
use tidemark::profile::{self, Identity, Profile};
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

pub use self::bootstrap::{balancer, cheap, found, start_all};
pub use self::small::Shape;
pub use self::wait::{WAIT_TIMEOUT, refused, settled, until, until_ok};
use crate::audit::AuditedFolder;
use crate::cast::{self, Authenticators};

/// The initial primary centre.
pub const EAST: &str = "east";
/// The initial secondary centre.
pub const WEST: &str = "west";
/// The session at the primary.
pub const S1: &str = "S1-2023-06-10";
/// The session at the secondary.
pub const S2: &str = "S2-2023-06-10";
/// The demo timetable: the annex's test sessions and ordinary business days.
pub const TIMETABLE: &str = include_str!("../../../deploy/demo/timetable.toml");
/// The name that clients expect in every node's certificate.
pub const SERVER_NAME: &str = "www.ccass.com";
/// The start of the simulated clock: 17:55 on Saturday 10 June 2023 in Hong Kong.
pub const BEGINS: UnixMs = UnixMs(1_686_390_900_000);

/// Nodes and their clients. Unless it has a small [`Shape`], nodes 1 to 3 are in the east, and 4 to
/// 6 in the west.
pub struct Cluster {
    params: Params,
    profile: Profile,
    nodes: Vec<Option<Node>>,
    /// Empty unless the cluster is small.
    machine_clocks: BTreeMap<u64, OffsetClock>,
    connections: Connections,
    clock: Clock,
    centre: Mutex<CentreName>,
    pub(crate) mailbox: tokio::sync::Mutex<Mailbox>,
    pub(crate) authenticators: Mutex<Authenticators>,
    /// Declared last, so that its audit trails are verified after the nodes are dropped.
    pub folder: AuditedFolder,
}

/// Parses a local time such as `2023-06-10 18:00`.
#[must_use]
pub fn local(text: &str) -> UnixMs {
    let (day, time) = text.split_once(' ').unwrap();
    let day: Day = day.parse().unwrap();
    day.at(time.parse().unwrap()).unwrap()
}

impl Cluster {
    /// Starts six nodes with the demo timetable and all test accounts, on Saturday at 17:55.
    pub async fn start() -> Self {
        Self::with_timetable(TIMETABLE).await
    }

    /// Like `start`, with another timetable.
    pub async fn with_timetable(timetable: &str) -> Self {
        Self::with_cost(timetable, cheap()).await
    }

    /// Like `with_timetable`, with the given password-hashing parameters.
    pub async fn with_cost(timetable: &str, params: Params) -> Self {
        Box::pin(Self::with_size(timetable, params, 3)).await
    }

    /// Like `start`, with one node in each centre. Use it unless the test needs followers or failover.
    pub async fn pair() -> Self {
        Box::pin(Self::with_size(TIMETABLE, cheap(), 1)).await
    }

    async fn with_size(timetable: &str, params: Params, nodes_per_centre: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let profile = bootstrap::found_with(folder.path(), timetable, nodes_per_centre);
        let nodes = start_all(folder.path(), params).await;
        let authenticators = Authenticators::with_cards(&profile, BEGINS);
        let cluster = Self::from_parts(nodes, (folder, profile), authenticators, params);
        cluster.clock.now().await.unwrap();
        let (participants, accounts) = cast::rows(params);
        cluster.imports(participants, accounts).await;
        cluster
    }

    fn from_parts(
        nodes: Vec<Node>,
        (folder, profile): (tempfile::TempDir, Profile),
        authenticators: Authenticators,
        params: Params,
    ) -> Self {
        let connections = Connections::from_profile(&profile).unwrap();
        Self {
            nodes: nodes.into_iter().map(Some).collect(),
            machine_clocks: BTreeMap::new(),
            clock: Clock::new(connections.operator(None).unwrap().to_vec()),
            centre: Mutex::new(CentreName::parse(EAST).unwrap()),
            mailbox: tokio::sync::Mutex::new(Mailbox::open(&profile)),
            authenticators: Mutex::new(authenticators),
            connections,
            params,
            folder: folder.into(),
            profile,
        }
    }

    /// Starts the cluster in a prepared folder, such as a restored one, with cheap hashing.
    pub(crate) async fn in_folder(
        folder: tempfile::TempDir,
        authenticators: Authenticators,
    ) -> Self {
        let profile = Profile::read(&folder.path().join("profile.toml")).unwrap();
        let nodes = start_all(folder.path(), cheap()).await;
        Self::from_parts(nodes, (folder, profile), authenticators, cheap())
    }

    /// Attaches to the processes that `scripts/cluster` started, and imports the test accounts.
    /// This handle cannot stop those nodes.
    ///
    /// # Panics
    /// If the folder's cluster does not respond.
    pub async fn external(folder: &Path) -> Self {
        let cluster = Self::attach(folder).await;
        let (participants, accounts) = cast::rows(Params::STANDARD);
        cluster.imports(participants, accounts).await;
        cluster
    }

    /// Connects to a cluster that is already running. Imports nothing.
    ///
    /// # Panics
    /// If the folder's cluster does not respond.
    pub async fn attach(folder: &Path) -> Self {
        let profile = Profile::read(&folder.join("profile.toml")).unwrap();
        let authenticators = Authenticators::with_cards(&profile, BEGINS);
        let own = (tempfile::tempdir().unwrap(), profile);
        let cluster = Self::from_parts(Vec::new(), own, authenticators, cheap());
        cluster.clock.now().await.unwrap();
        cluster
    }

    /// The cluster's password-hashing parameters.
    #[must_use]
    pub fn params(&self) -> Params {
        self.params
    }

    /// Stops every node.
    pub async fn end(mut self) {
        for node in self.nodes.drain(..).flatten() {
            node.stop().await;
        }
    }

    /// The cluster's folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Locks the test users' cards and authenticator apps.
    ///
    /// # Panics
    /// If the mutex is poisoned.
    pub fn authenticators(&self) -> std::sync::MutexGuard<'_, Authenticators> {
        self.authenticators.lock().unwrap()
    }

    /// The path of the client profile.
    #[must_use]
    pub fn profile_path(&self) -> PathBuf {
        self.profile.path(Path::new("profile.toml"))
    }

    /// The client profile: node addresses and caller identities.
    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// Loads the cluster's CA with this name in `ca/`, such as `peer`.
    ///
    /// # Panics
    /// If its files cannot be read.
    #[must_use]
    pub fn authority(&self, name: &str) -> Authority {
        let read = |kind| {
            self.profile
                .text(format!("ca/{name}.{kind}").as_ref())
                .unwrap()
        };
        Authority::load(&read("pem"), &read("key")).unwrap()
    }

    /// A new request id. In a small cluster it has the exact time of the first running node,
    /// because a test may move that node's clock in either direction.
    #[must_use]
    pub fn id(&self) -> String {
        if self.machine_clocks.is_empty() {
            return self.clock.request_id();
        }
        let now = self.node(self.running().next().unwrap()).lines().time().0;
        let nanos = u32::try_from(now % 1_000 * 1_000_000).unwrap();
        let time = uuid::Timestamp::from_unix(uuid::NoContext, now / 1_000, nanos);
        uuid::Uuid::new_v7(time).to_string()
    }

    /// The running node with this id.
    ///
    /// # Panics
    /// If the node is stopped.
    #[must_use]
    pub fn node(&self, id: u64) -> &Node {
        self.nodes[usize::try_from(id - 1).unwrap()]
            .as_ref()
            .unwrap()
    }

    /// The ids of the running nodes. For an attached cluster, returns all ids.
    pub fn running(&self) -> impl Iterator<Item = u64> {
        let here = (1..).zip(&self.nodes).filter_map(|(id, node)| {
            let _running = node.as_ref()?;
            Some(id)
        });
        let external = self.profile.nodes().iter().map(|node| node.id);
        here.chain(external.filter(|_| self.nodes.is_empty()))
    }

    /// Starts a node from its files. Unlike `restart`, it calls no node afterwards.
    ///
    /// # Errors
    /// If the node refuses to start.
    pub async fn start_node(&mut self, id: u64) -> Result<(), server::Error> {
        let clock = self.machine_clocks.get(&id);
        let node = bootstrap::start_node(self.folder.path(), id, self.params, clock).await?;
        self.nodes[usize::try_from(id - 1).unwrap()] = Some(node);
        Ok(())
    }

    /// Stops a node. Unlike `stop`, it calls no node afterwards, so it can stop the last one.
    pub async fn stop_node(&mut self, id: u64) {
        let index = usize::try_from(id - 1).unwrap();
        self.nodes[index].take().unwrap().stop().await;
    }

    /// Stops a node, and keeps its data folder.
    pub async fn stop(&mut self, id: u64) {
        self.stop_node(id).await;
        self.reconnect_clock().await;
    }

    /// Stops these nodes together. If stopped one by one, the last would lead for a few seconds.
    pub async fn stop_together(&mut self, ids: &[u64]) {
        let take = |id: &u64| self.nodes[usize::try_from(id - 1).unwrap()].take().unwrap();
        Node::stop_cluster(ids.iter().map(take).collect()).await;
        self.reconnect_clock().await;
    }

    /// Starts a stopped node from its data folder.
    pub async fn restart(&mut self, id: u64) {
        self.start_node(id).await.unwrap();
        self.reconnect_clock().await;
    }

    /// Stops every node and then starts these, so that old and new nodes never communicate.
    pub async fn stop_all_and_start(&mut self, ids: &[u64]) {
        let known = self.clock.now().await.unwrap();
        for running in self.nodes.iter_mut().filter_map(Option::take) {
            running.stop().await;
        }
        for id in ids {
            self.start_node(*id).await.unwrap();
        }
        self.follow_clock_from(known).await;
    }

    /// Points the clock client at the running nodes, and waits until their time has caught up.
    async fn reconnect_clock(&mut self) {
        let known = self.clock.now().await.unwrap();
        self.follow_clock_from(known).await;
    }

    async fn follow_clock_from(&mut self, known: UnixMs) {
        let running: Vec<u64> = self.running().collect();
        let endpoints = self.operators(1).iter();
        let endpoints = endpoints.filter(|endpoint| running.contains(&endpoint.node));
        let clock = Clock::new(endpoints.cloned().collect());
        until("the clock is known again", async || {
            let now = clock.now().await.ok()?;
            (now >= known).then_some(())
        })
        .await;
        self.clock = clock;
    }

    /// Waits until every running node has registered its signing key.
    pub async fn wait_for_node_keys(&self) {
        bootstrap::wait_for_node_keys(self.nodes.iter().flatten().collect()).await;
    }

    /// Waits for the main line to have a leader, and returns its id.
    pub async fn main_leader(&self) -> u64 {
        until("the main line has a leader", async || {
            let mut running = self.running();
            running.find(|id| self.node(*id).lines().main().is_leader())
        })
        .await
    }

    /// Waits for the branch to have a leader, and returns its id.
    pub async fn branch_leader(&self) -> u64 {
        until("the branch has a leader", async || {
            let leads = |id: &u64| {
                let branch = self.node(*id).lines().branch();
                branch.is_some_and(|branch| branch.is_leader())
            };
            self.running().find(leads)
        })
        .await
    }

    /// The endpoints of every node, for operator 1, 2 or 3.
    #[must_use]
    pub fn operators(&self, number: usize) -> &[Endpoint] {
        self.connections.operator_number(number).unwrap()
    }

    /// Signs an approval of `act` as operator 1, 2 or 3, at the main line's current position.
    ///
    /// # Panics
    /// If no node responds.
    pub async fn signed(&self, operator: usize, act: &Act) -> Approval {
        let seen = seen(self.operators(operator)).await.unwrap();
        self.connections
            .pen(operator)
            .unwrap()
            .sign(act, &seen)
            .unwrap()
    }

    /// The approval signer of operator 1, 2 or 3.
    ///
    /// # Panics
    /// If there is no such operator.
    #[must_use]
    pub fn signer(&self, operator: usize) -> &Signer {
        self.connections.pen(operator).unwrap()
    }

    /// Operator 1's endpoints at one centre.
    #[must_use]
    pub fn operators_at(&self, centre: &str) -> Vec<Endpoint> {
        at(self.operators(1), &CentreName::parse(centre).unwrap())
    }

    /// The front-end endpoints of the centre that user calls go to.
    #[must_use]
    pub fn front(&self) -> Vec<Endpoint> {
        self.connections.front(&self.centre())
    }

    /// The front-end endpoints of a centre.
    #[must_use]
    pub fn front_at(&self, centre: &str) -> Vec<Endpoint> {
        self.connections.front(&CentreName::parse(centre).unwrap())
    }

    /// Opens a new connection to a node's front-end listener, as the given front end.
    ///
    /// # Panics
    /// If there is no such front end or node.
    #[must_use]
    pub fn dial_front(&self, front_end: &str, node: u64) -> Channel {
        let id = front_end.parse().unwrap();
        let identity = &self.profile.file().front_ends[&id];
        self.dial(identity, node, |node| &node.front)
    }

    /// Opens a new connection to a node's operator listener, as operator 1, 2 or 3.
    ///
    /// # Panics
    /// If there is no such operator or node.
    #[must_use]
    pub fn dial_operator(&self, operator: usize, node: u64) -> Channel {
        let identity = self.profile.file().operators.values().nth(operator - 1);
        self.dial(identity.unwrap(), node, |node| &node.operator)
    }

    /// Opens a new connection to one of a node's listeners, with any identity of the profile.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn dial(
        &self,
        identity: &Identity,
        node: u64,
        listener: fn(&profile::Node) -> &str,
    ) -> Channel {
        let nodes = self.profile.nodes();
        let node = nodes.iter().find(|found| found.id == node).unwrap();
        tidemark::operator::dial(&self.profile, identity, listener(node)).unwrap()
    }

    /// The back-end endpoints of every node.
    #[must_use]
    pub fn back(&self) -> &[Endpoint] {
        self.connections.back()
    }

    /// The centre that user calls go to.
    #[must_use]
    pub fn centre(&self) -> CentreName {
        let centre = self.centre.lock();
        centre.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Directs later user calls to this centre.
    pub fn send_to(&self, centre: &str) {
        let mut place = self.centre.lock().unwrap();
        *place = CentreName::parse(centre).unwrap();
    }

    /// Moves the clock to a local time, on every running node.
    pub async fn at(&self, time: &str) {
        self.until(local(time)).await;
    }

    /// The cluster's time.
    pub async fn now(&self) -> UnixMs {
        self.clock.now().await.unwrap()
    }

    /// Advances the simulated clock to `time`.
    pub async fn until(&self, time: UnixMs) {
        self.clock.until(time).await.unwrap();
    }

    /// Moves the clock, and returns once every running node of the centre serves.
    pub async fn serves_at(&self, time: &str) {
        self.at(time).await;
        self.wait_for_health(true).await;
    }

    /// Moves the clock, and returns once no running node of the centre serves.
    pub async fn shut_at(&self, time: &str) {
        self.at(time).await;
        self.wait_for_health(false).await;
    }

    /// Polls the health check, as a load balancer does. The landing page would not do: it shows the
    /// same session at every node, even at one that is not serving yet.
    async fn wait_for_health(&self, serves: bool) {
        let running: Vec<u64> = self.running().collect();
        let endpoints = self.front().into_iter();
        let endpoints: Vec<Endpoint> = endpoints
            .filter(|endpoint| running.contains(&endpoint.node))
            .collect();
        let what = if serves { "it serves" } else { "it is shut" };
        until(what, async || {
            for endpoint in &endpoints {
                let message = HealthCheckRequest {
                    service: BeginLoginRequest::METHOD.service.to_owned(),
                };
                let response = HealthClient::new(endpoint.channel.clone())
                    .check(request(message))
                    .await
                    .ok()?;
                let found = response.into_inner().status() == ServingStatus::Serving;
                if found != serves {
                    return None;
                }
            }
            Some(())
        })
        .await;
    }
}
