//! Checks that clients behind the load balancers of `deploy/steering/` reach the serving centre
//! without reconfiguration, even with stale DNS (R4, R19).
//!
//! These tests need HAProxy, so `scripts/steering test` runs them.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::failover::centres::{switch, wait_until_protected};
use client::request;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::cast::{CARD, CCMS_CARD, CHAN, LAU, Person};
use tests::cluster::{EAST, S1, S2, WEST, balancer, refused, until};
use tests::front_end::{Client, Resolver, as_endpoints};
use tests::{By, Cluster};
use tidemark::render::refusal;
use tonic::transport::Channel;

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// One centre's HAProxy process. It is killed on drop.
struct Balancer {
    address: SocketAddr,
    process: Child,
}

impl Balancer {
    /// Starts HAProxy with the shipped configuration and this cluster's nodes.
    fn start(cluster: &Cluster, centre: &str) -> Self {
        let address = balancer(centre);
        let written = Command::new(repository("scripts/steering"))
            .args(["config", &address.to_string()])
            .env("TIDEMARK_CLUSTER", cluster.folder())
            .output()
            .unwrap();
        let stderr_text = String::from_utf8_lossy(&written.stderr);
        assert!(written.status.success(), "{stderr_text}");
        let path = cluster.folder().join(format!("haproxy-{centre}.cfg"));
        fs::write(&path, written.stdout).unwrap();
        let process = Command::new("haproxy")
            .args(["-db", "-f"])
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { address, process }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _gone_already = self.process.kill();
        let _status = self.process.wait();
    }
}

/// A client that keeps one configuration and one channel for the whole test.
struct SteeredClient {
    what: &'static str,
    name: Resolver,
    channel: Channel,
    person: &'static Person,
}

impl SteeredClient {
    fn new(what: &'static str, client: &Client, first: &Balancer, person: &'static Person) -> Self {
        let name = Resolver::new(first.address.ip());
        let channel = client.call(&name);
        Self {
            what,
            name,
            channel,
            person,
        }
    }

    /// The open session according to the landing RPC. `None` if none is open or the call fails.
    async fn open_session(&self) -> Option<String> {
        let response = AuthServiceClient::new(self.channel.clone())
            .list_landing_options(request(ListLandingOptionsRequest::default()))
            .await;
        let session = response.ok()?.into_inner().session?;
        session.open.then_some(session.session)
    }

    /// Waits until the client sees this session and its person has logged in.
    async fn wait_for_login(&self, cluster: &Cluster, session: &str, centre: &str) {
        let what = format!("{} reaches {session}", self.what);
        until(&what, async || {
            (self.open_session().await? == session).then_some(())
        })
        .await;
        let token = until(&what, async || {
            let endpoints = as_endpoints(self.channel.clone(), centre);
            let by = (CCMS_CARD, CARD);
            let logged_in = cluster.log_in_at(&endpoints, self.person, by.0, by.1, By::Card);
            logged_in.await.ok()
        })
        .await;
        assert_eq!(token.response.function_status, "Function not available");
    }

    /// Attempts a login that must fail, and returns the reason.
    async fn refused(&self, cluster: &Cluster) -> String {
        let endpoints = as_endpoints(self.channel.clone(), EAST);
        let logged_in = cluster.log_in_at(&endpoints, self.person, CCMS_CARD, CARD, By::Card);
        refused(logged_in.await)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs haproxy: scripts/steering test"]
async fn clients_with_fresh_or_stale_dns_follow_the_serving_centre_r4_r19() {
    let cluster = Box::pin(Cluster::start()).await;
    let east = Balancer::start(&cluster, EAST);
    let west = Balancer::start(&cluster, WEST);
    assert_eq!(east.address.port(), west.address.port());
    let client = Client::configured(&cluster, "www.ccass.com", east.address.port());
    let fresh = SteeredClient::new("the client", &client, &east, &CHAN);
    let stale = SteeredClient::new("the client with stale DNS", &client, &east, &LAU);

    // Before any session opens, clients get a clear rejection, not a dead connection.
    until("the balancers are up", async || {
        fresh.name.set(west.address.ip());
        let status = AuthServiceClient::new(client.call(&fresh.name))
            .list_landing_options(request(ListLandingOptionsRequest::default()))
            .await;
        fresh.name.set(east.address.ip());
        status.ok()?;
        AuthServiceClient::new(stale.channel.clone())
            .list_landing_options(request(ListLandingOptionsRequest::default()))
            .await
            .ok()
    })
    .await;
    assert_eq!(fresh.refused(&cluster).await, "SESSION_CLOSED");

    cluster.serves_at("2023-06-10 18:00").await;
    fresh.wait_for_login(&cluster, S1, EAST).await;
    stale.wait_for_login(&cluster, S1, EAST).await;

    cluster.session_2().await;
    // One client resolves the new address. The other keeps the old one.
    fresh.name.set(west.address.ip());
    fresh.wait_for_login(&cluster, S2, WEST).await;
    stale.wait_for_login(&cluster, S2, WEST).await;

    // Without a balancer, a stale address gets an error that names the serving centre.
    let node = cluster.profile().nodes().iter().find(|node| node.id == 1);
    let node: SocketAddr = node.unwrap().front.parse().unwrap();
    let direct = Client::configured(&cluster, "www.ccass.com", node.port());
    let direct = as_endpoints(direct.dial(node.ip()), EAST);
    let rejected = cluster.log_in_at(&direct, &CHAN, CCMS_CARD, CARD, By::Card);
    let rejected = rejected.await.unwrap_err();
    let reason = refusal::reason(&rejected).unwrap();
    assert_eq!(reason, "CENTRE_NOT_SERVING");
    assert_eq!(refusal::fact(&rejected, "centre").as_deref(), Some(WEST));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs haproxy: scripts/steering test"]
async fn clients_with_fresh_or_stale_dns_follow_switchovers_r19() {
    let cluster = Box::pin(Cluster::start()).await;
    let east = Balancer::start(&cluster, EAST);
    let west = Balancer::start(&cluster, WEST);
    let client = Client::configured(&cluster, "www.ccass.com", east.address.port());
    let fresh = SteeredClient::new("the client", &client, &east, &CHAN);
    let stale = SteeredClient::new("the client with stale DNS", &client, &east, &LAU);
    cluster.serves_at("2023-06-10 18:00").await;
    fresh.wait_for_login(&cluster, S1, EAST).await;
    stale.wait_for_login(&cluster, S1, EAST).await;

    for (to, balancer) in [(WEST, &west), (EAST, &east)] {
        wait_until_protected(&cluster).await;
        let moved = until("the switchover succeeds", async || {
            switch(&cluster, 2, to).await.ok()
        })
        .await;
        assert_eq!(moved.primary, to);
        fresh.name.set(balancer.address.ip());
        fresh.wait_for_login(&cluster, S1, to).await;
        stale.wait_for_login(&cluster, S1, to).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs haproxy: scripts/steering test"]
async fn while_no_node_serves_every_client_reaches_a_running_node() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.stop_together(&[1, 2, 3]).await;
    let west = Balancer::start(&cluster, WEST);
    let client = Client::configured(&cluster, "www.ccass.com", west.address.port());
    until("twelve clients connect in a row", async || {
        // The connections stay open, so that the dead nodes have the fewest.
        let mut connected = Vec::new();
        for _ in 0..12 {
            let mut auth = AuthServiceClient::new(client.dial(west.address.ip()));
            let message = request(ListLandingOptionsRequest::default());
            auth.list_landing_options(message).await.ok()?;
            connected.push(auth);
        }
        Some(connected)
    })
    .await;
    cluster.end().await;
}
