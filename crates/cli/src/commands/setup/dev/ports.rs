//! The ports of `dev`. Each is a TCP relay to a listener that may move or be lost.
//!
//! No port is ever released, so no other process can take one while a centre is lost.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use listen::Acceptor;
use server::transport::listener::Addresses;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::balancer::Balancer;
use super::https::Https;
use crate::commands::setup::demo::cluster::NODES;
use crate::exit::Failure;

pub(super) const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Any free port of the loopback interface.
pub(super) const PRIVATE: SocketAddr = SocketAddr::new(LOOPBACK, 0);
/// The connections of one port. Further ones wait.
const CONNECTIONS_MAX: usize = 1_024;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection hangs. Linux gives up on unacknowledged data after about as long.
const SILENCE_MAX: Duration = Duration::from_secs(15 * 60);

/// The distance of each advertised port from `--port`.
const PORTAL: u16 = 0;
const CONTROLS: u16 = 1;
const FRONT_BALANCER: u16 = 2;
const BACK_BALANCER: u16 = 3;
const FIRST_FRONT: u16 = 11;
const FIRST_BACK: u16 = 21;
const FIRST_HEALTH: u16 = 31;

/// How the callers of a lost node experience its loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// Connections are reset, as after a crash.
    Reset,
    /// Connections stay open and get no response, as after a power cut.
    Silent,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Destination {
    #[default]
    Closed,
    Silent,
    Listener(SocketAddr),
}

impl Destination {
    fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Listener(address) => Some(address),
            Self::Closed | Self::Silent => None,
        }
    }
}

/// The present address of a listener, or none while it is lost.
#[derive(Clone, Default)]
pub(super) struct Target(watch::Sender<Destination>);

impl Target {
    /// Also cuts every connection to the former address.
    pub(super) fn set(&self, address: Option<SocketAddr>) {
        let destination = address.map_or(Destination::Closed, Destination::Listener);
        self.0.send_replace(destination);
    }

    pub(super) fn get(&self) -> Option<SocketAddr> {
        self.0.borrow().address()
    }

    /// Copies bytes both ways. Returns false if the listener is lost or `cut` completes first.
    /// After a silent loss, it first holds the connection for as long as the silence lasts.
    pub(super) async fn carry(
        &self,
        client: &mut (impl AsyncRead + AsyncWrite + Unpin),
        cut: impl Future<Output = ()>,
    ) -> bool {
        let mut changes = self.0.subscribe();
        let address = changes.borrow_and_update().address();
        let copy = async {
            let mut server = TcpStream::connect(address?).await.ok()?;
            server.set_nodelay(true).ok()?;
            let copied = tokio::io::copy_bidirectional(client, &mut server);
            copied.await.ok()
        };
        let is_complete = tokio::select! {
            biased;
            _ = changes.changed() => false,
            () = cut => false,
            copied = copy => copied.is_some(),
        };
        if !is_complete && *changes.borrow_and_update() == Destination::Silent {
            // Reading frees the connection's permit as soon as the client gives up.
            let mut nowhere = tokio::io::sink();
            let discard = tokio::io::copy(client, &mut nowhere);
            tokio::select! {
                _ = changes.changed() => {}
                _ = tokio::time::timeout(SILENCE_MAX, discard) => {}
            }
        }
        is_complete
    }

    /// Carries a connection, and resets it if the listener is lost.
    pub(super) async fn relay(self, mut client: TcpStream) {
        if !self.carry(&mut client, pending()).await {
            let _already_closed = client.set_zero_linger();
        }
    }
}

/// A port, and the listener behind it.
#[derive(Clone)]
pub(super) struct Relay {
    /// How a client on this machine reaches the port.
    pub(super) address: SocketAddr,
    pub(super) target: Target,
}

/// The ways to one node.
#[derive(Clone)]
pub(super) struct NodePorts {
    pub(super) front: Relay,
    pub(super) back: Relay,
    operator: Relay,
    peer: Relay,
    pub(super) health: Relay,
}

impl NodePorts {
    /// In the order of `PlannedNode::listen`.
    pub(super) fn relays(&self) -> [&Relay; 4] {
        [&self.front, &self.back, &self.operator, &self.peer]
    }

    /// Leads to these listeners from now on, and cuts all earlier connections.
    pub(super) fn lead_to(&self, node: Option<Addresses>) {
        self.front.target.set(node.map(|at| at.front));
        self.back.target.set(node.map(|at| at.back));
        self.operator.target.set(node.map(|at| at.operator));
        self.peer.target.set(node.map(|at| at.peer));
        self.health.target.set(node.and_then(|at| at.health));
    }

    /// Leads nowhere from now on.
    pub(super) fn lose(&self, loss: Loss) {
        match loss {
            Loss::Reset => self.lead_to(None),
            Loss::Silent => {
                for relay in [&self.front, &self.back, &self.peer, &self.health] {
                    relay.target.0.send_replace(Destination::Silent);
                }
                // The controls are operators, and must not wait for a lost node.
                self.operator.target.set(None);
            }
        }
    }
}

/// All ports. They close when this is dropped.
pub(super) struct Ports {
    pub(super) listen: IpAddr,
    pub(super) portal: Relay,
    pub(super) https: Https,
    pub(super) controls: SocketAddr,
    pub(super) front: SocketAddr,
    pub(super) back: SocketAddr,
    pub(super) nodes: Vec<NodePorts>,
    pub(super) witness: Relay,
    pub(super) balancer: Arc<Balancer>,
    _tasks: JoinSet<()>,
}

impl Ports {
    /// Binds every port. The controls' socket is returned, to be served once the service is ready.
    pub(super) async fn bind(listen: IpAddr, base: u16) -> Result<(Self, TcpListener), Failure> {
        let public = |distance: u16| {
            let port = base.checked_add(if base == 0 { 0 } else { distance });
            let too_high = || Failure::usage("the ports would exceed 65535").next("lower --port");
            Ok::<_, Failure>(SocketAddr::new(listen, port.ok_or_else(too_high)?))
        };
        let mut tasks = JoinSet::new();
        let (socket, address) = bind(public(PORTAL)?).await?;
        // The portal is at `localhost` too, whatever address the other ports have.
        let portal = Relay {
            address: SocketAddr::new(LOOPBACK, address.port()),
            target: Target::default(),
        };
        let mut sockets = vec![socket];
        if listen != LOOPBACK && !listen.is_unspecified() {
            sockets.push(bind(portal.address).await?.0);
        }
        let https = Https::default();
        for socket in sockets {
            let (https, target) = (https.clone(), portal.target.clone());
            tasks.spawn(accept(socket, move |client| {
                https.clone().carry(client, target.clone())
            }));
        }
        let (controls_socket, controls) = bind(public(CONTROLS)?).await?;
        let (front_socket, front) = bind(public(FRONT_BALANCER)?).await?;
        let (back_socket, back) = bind(public(BACK_BALANCER)?).await?;
        let mut nodes = Vec::new();
        for index in (0..).take(2 * NODES) {
            nodes.push(NodePorts {
                front: relay(public(FIRST_FRONT + index)?, &mut tasks).await?,
                back: relay(public(FIRST_BACK + index)?, &mut tasks).await?,
                operator: relay(PRIVATE, &mut tasks).await?,
                peer: relay(PRIVATE, &mut tasks).await?,
                health: relay(public(FIRST_HEALTH + index)?, &mut tasks).await?,
            });
        }
        let witness = relay(PRIVATE, &mut tasks).await?;

        let probes = nodes.iter().map(|node| node.health.target.clone());
        let balancer = Arc::new(Balancer::new(probes));
        tasks.spawn(Arc::clone(&balancer).keep_checking());
        let fronts: Arc<[Target]> = nodes.iter().map(|it| it.front.target.clone()).collect();
        let backs: Arc<[Target]> = nodes.iter().map(|it| it.back.target.clone()).collect();
        for (socket, targets) in [(front_socket, fronts), (back_socket, backs)] {
            let balancer = Arc::clone(&balancer);
            tasks.spawn(accept(socket, move |client| {
                Arc::clone(&balancer).carry(client, Arc::clone(&targets))
            }));
        }
        let ports = Self {
            listen,
            portal,
            https,
            controls,
            front,
            back,
            nodes,
            witness,
            balancer,
            _tasks: tasks,
        };
        Ok((ports, controls_socket))
    }

    /// The ports of the portal, the controls and both balancers.
    pub(super) fn essential(&self) -> [u16; 4] {
        [self.portal.address, self.controls, self.front, self.back].map(|at| at.port())
    }

    /// Every port that callers use.
    pub(super) fn advertised(&self) -> impl Iterator<Item = u16> {
        let nodes = self.nodes.iter();
        let relays = nodes.flat_map(|node| [&node.front, &node.back, &node.health]);
        let others = relays.map(|relay| relay.address.port());
        self.essential().into_iter().chain(others)
    }
}

/// Returns the socket, and the address at which this machine reaches it.
pub(super) async fn bind(wanted: SocketAddr) -> Result<(TcpListener, SocketAddr), Failure> {
    let failed = |error: std::io::Error| {
        let next = if error.kind() == std::io::ErrorKind::AddrNotAvailable {
            "give --listen an address of this machine"
        } else {
            "choose other ports with --port; 0 selects free ones"
        };
        Failure::pre_check(format!("cannot listen on {wanted}: {error}")).next(next)
    };
    let socket = TcpListener::bind(wanted).await.map_err(failed)?;
    let mut address = socket.local_addr().map_err(failed)?;
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(LOOPBACK),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(_) | IpAddr::V6(_) => {}
    }
    Ok((socket, address))
}

async fn relay(at: SocketAddr, tasks: &mut JoinSet<()>) -> Result<Relay, Failure> {
    let (socket, address) = bind(at).await?;
    let target = Target::default();
    let shared = target.clone();
    tasks.spawn(accept(socket, move |client| shared.clone().relay(client)));
    Ok(Relay { address, target })
}

async fn accept<F>(socket: TcpListener, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let acceptor = Acceptor::new(socket, "dev", CONNECTIONS_MAX).queueing(ACCEPT_PAUSE);
    let set_up = move |client: TcpStream, _, permit| {
        let _already_closed = client.set_nodelay(true);
        let served = serve(client);
        async move {
            let _permit = permit;
            served.await;
        }
    };
    drop(acceptor.run(pending::<()>(), set_up).await);
}
