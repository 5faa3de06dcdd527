//! Probes every IP address of every public address, and reduces the results to one for each name.

use std::net::SocketAddr;
use std::time::Duration;

use decode::{pem, text};
use futures::FutureExt as _;
use futures::future::{Either, join, join_all, select};
use outbound::http::HttpClient;
use proto::operator::v1::{AnswerState, GetStatusResponse};
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::time::{sleep, timeout};
use url::Host;

use crate::balancer::NodeVerifier;
use crate::portal;
use crate::report::{Outcome, Report};
use crate::settings::{PublicAddresses, Server};

/// A portal takes up to 2 s to find that no node serves it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Outlasts a portal's cached readiness (1 s), and a balancer's change of centre (0.6 s).
const RETRY_DELAY: Duration = Duration::from_millis(1200);
const SILENT: &str = "does not respond within 3 s";
/// Connections per attempt. With fewer, a balancer that takes turns among both centres' three nodes
/// could seem to use only one centre.
const CONNECTIONS: usize = 4;
const IP_ADDRESSES_MAX: usize = 8;
/// A node's id is its slot plus a multiple of this. Its certificate has only the slot.
const NODE_SLOTS: u64 = 1_000;
/// Where Debian, Red Hat and SUSE keep the system's CAs.
const SYSTEM_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// What the nodes' certificates must show, from the profile.
#[derive(Debug, Clone, Copy)]
pub struct ClusterIdentity<'a> {
    /// The cluster's UUID.
    pub id: &'a str,
    /// The name in every node's certificate.
    pub server_name: &'a str,
    /// The nodes' CA, as PEM text.
    pub ca: &'a str,
}

/// A setting of the profile gives nothing to verify a server with.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The file of this setting is damaged, or of another kind.
    #[error("cannot use the file in `{0}`: {1}")]
    Anchors(&'static str, String),
    /// The nodes' name is malformed.
    #[error("`server_name` is not a DNS name")]
    ServerName,
    /// The TLS library refuses the settings.
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// The result at each IP address of a name, or the reason that it has none.
type Responses<T> = Result<Vec<(SocketAddr, T)>, String>;

/// Probes one installation's public addresses.
#[derive(Clone)]
pub struct Prober {
    addresses: PublicAddresses,
    nodes: NodeVerifier,
    http: HttpClient,
}

impl std::fmt::Debug for Prober {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Prober").field(&self.addresses).finish()
    }
}

impl Prober {
    /// `portal_ca` is the text of the file in `addresses.ca`. The caller decides about `outside`.
    ///
    /// # Errors
    /// If a CA or the server name is unusable.
    pub fn new(
        addresses: &PublicAddresses,
        cluster: ClusterIdentity<'_>,
        portal_ca: Option<&str>,
    ) -> Result<Self, TrustError> {
        let name = ServerName::try_from(cluster.server_name.to_owned());
        let name = name.map_err(|_| TrustError::ServerName)?;
        let (roots, pinned) = match portal_ca {
            Some(pem) => anchors("public.ca", pem)?,
            None => (system_roots(), Vec::new()),
        };
        let tls = outbound::tls::tls_connector(roots, pinned)?;
        Ok(Self {
            addresses: addresses.clone(),
            nodes: NodeVerifier::new(cluster.id, name, anchors("ca", cluster.ca)?.0)?,
            http: HttpClient::new(tls, "public.ca in the profile", None),
        })
    }

    /// The addresses that it probes.
    #[must_use]
    pub fn addresses(&self) -> &PublicAddresses {
        &self.addresses
    }

    /// Probes all addresses while `status` is fetched. Without a status, any node of the cluster
    /// counts as serving.
    pub async fn probe_with<E>(
        &self,
        status: impl Future<Output = Result<GetStatusResponse, E>>,
    ) -> (Result<GetStatusResponse, E>, Report) {
        let portals = self.addresses.portals.iter().flatten().map(|url| {
            let attempt = move |ip| async move {
                // Erasing the type keeps the callers' futures within the compiler's recursion limit.
                let probe = portal::probe(&self.http, url, ip).boxed();
                let outcome = timeout(ATTEMPT_TIMEOUT, probe).await;
                outcome.unwrap_or_else(|_| Outcome::Unreachable(SILENT.to_owned()))
            };
            let probe = move |ip| with_retry(move || attempt(ip), |outcome| !outcome.is_down());
            at_each_ip(&url.server, probe)
        });
        let portals = Box::pin(join_all(portals));
        let ((status, balancers), portals) = join(Box::pin(self.balancers(status)), portals).await;
        let mut report = Report::skipped(&self.addresses);
        let outcomes = balancers
            .into_iter()
            .chain(portals.into_iter().map(reduce_portal));
        for (check, outcome) in report.checks.iter_mut().zip(outcomes) {
            check.outcome = outcome;
        }
        (status, report)
    }

    async fn balancers<E>(
        &self,
        status: impl Future<Output = Result<GetStatusResponse, E>>,
    ) -> (Result<GetStatusResponse, E>, Vec<Outcome>) {
        let balancers = self.addresses.balancers.iter().flatten();
        let identify = |ip| with_retry(move || self.identify(ip), Result::is_ok);
        let found = join_all(balancers.map(|address| at_each_ip(&address.0, identify)));
        let (status, found) = join(status, found).await;
        let known = status.as_ref().ok();
        let assess = |slots: &[u64]| worst(slots.iter().map(|slot| node_outcome(*slot, known)));
        let check = |(ip, slots): (SocketAddr, Result<Vec<u64>, String>)| async move {
            let outcome = match slots {
                Err(problem) => Outcome::Unreachable(problem),
                Ok(slots) if assess(&slots) == Outcome::Works => Outcome::Works,
                // The service may just have moved, and the balancer may be about to follow.
                Ok(_) => {
                    sleep(RETRY_DELAY).await;
                    let again = self.identify(ip).await;
                    again.map_or_else(Outcome::Unreachable, |slots| assess(&slots))
                }
            };
            (ip, outcome)
        };
        let outcomes = found.into_iter().map(|responses| async move {
            match responses {
                Ok(nodes) => reduce(Ok(join_all(nodes.into_iter().map(check)).await)),
                Err(problem) => Outcome::Unreachable(problem),
            }
        });
        let outcomes = join_all(outcomes).await;
        (status, outcomes)
    }

    /// Returns the slots of the nodes that it reaches. It fails only if every connection does, because
    /// a client repeats one that fails.
    async fn identify(&self, ip: SocketAddr) -> Result<Vec<u64>, String> {
        let connect = |_| timeout(ATTEMPT_TIMEOUT, self.nodes.identify(ip).boxed());
        let (mut slots, mut problem) = (Vec::new(), SILENT.to_owned());
        for result in join_all((0..CONNECTIONS).map(connect)).await {
            match result {
                Ok(Ok(slot)) => slots.push(slot),
                Ok(Err(cause)) => problem = cause,
                Err(_) => {}
            }
        }
        (!slots.is_empty()).then_some(slots).ok_or(problem)
    }
}

fn anchors(
    setting: &'static str,
    pem: &str,
) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), TrustError> {
    outbound::tls::read_anchors(pem).map_err(|cause| TrustError::Anchors(setting, cause))
}

/// The system's CAs, or the public ones where there are none, as in the container image.
fn system_roots() -> RootCertStore {
    let read = |path: &str| {
        let certificates = pem::certificates(&text::lossy(&std::fs::read(path).ok()?)).ok()?;
        // A system's bundle may hold authorities that are too old for this TLS library.
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        (!roots.is_empty()).then_some(roots)
    };
    let public = || webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    let system = SYSTEM_BUNDLES.into_iter().find_map(read);
    system.unwrap_or_else(public)
}

/// Returns the first good result of two attempts, or else the last one. The second starts even if the
/// first is still waiting, so that a lost packet costs little time.
async fn with_retry<T, F: Future<Output = T>>(
    attempt: impl Fn() -> F,
    is_good: impl Fn(&T) -> bool,
) -> T {
    let second = Box::pin(async {
        sleep(RETRY_DELAY).await;
        attempt().await
    });
    match select(Box::pin(attempt()), second).await {
        Either::Left((result, _)) | Either::Right((result, _)) if is_good(&result) => result,
        Either::Left((_, second)) => second.await,
        Either::Right((_, first)) => first.await,
    }
}

async fn at_each_ip<T, F: Future<Output = T>>(
    server: &Server,
    probe: impl Fn(SocketAddr) -> F,
) -> Responses<T> {
    let ips = with_retry(|| resolve(server), Option::is_some).await;
    let ips = ips.ok_or("is unreachable: its name does not resolve")?;
    let results = join_all(ips.iter().copied().map(probe)).await;
    Ok(ips.into_iter().zip(results).collect())
}

async fn resolve(server: &Server) -> Option<Vec<SocketAddr>> {
    let mut ips: Vec<SocketAddr> = match &server.host {
        Host::Ipv4(ip) => vec![(*ip, server.port).into()],
        Host::Ipv6(ip) => vec![(*ip, server.port).into()],
        Host::Domain(name) => {
            let lookup = tokio::net::lookup_host((name.as_str(), server.port));
            timeout(ATTEMPT_TIMEOUT, lookup).await.ok()?.ok()?.collect()
        }
    };
    ips.sort_unstable();
    ips.dedup();
    ips.truncate(IP_ADDRESSES_MAX);
    (!ips.is_empty()).then_some(ips)
}

/// Whether the node in `slot` serves. While none does, any node can tell people why.
fn node_outcome(slot: u64, status: Option<&GetStatusResponse>) -> Outcome {
    let serving = status.and_then(|status| {
        let assessment = status.assessment.as_ref()?;
        let centre = status.centres.iter().find(|centre| centre.serving)?;
        (assessment.login.as_ref()?.state() == AnswerState::Yes).then_some((status, &centre.centre))
    });
    let Some((status, serving)) = serving else {
        return Outcome::Works;
    };
    let in_slot = status.nodes.iter();
    let in_slot = in_slot.filter(|node| node.node_id % NODE_SLOTS == slot);
    match in_slot.max_by_key(|node| node.node_id) {
        None => Outcome::Unreachable(format!("leads to node {slot}, which was removed")),
        // A client stays on its connection, so it is locked out even if others are not.
        Some(node) if node.centre != *serving => {
            Outcome::Unreachable(format!("leads to {}, but {serving} serves", node.centre))
        }
        // The centre's other nodes probably get connections too.
        Some(node) if !node.reachable || node.clock_off || !node.stalls.is_empty() => {
            let id = node.node_id;
            Outcome::Impaired(format!("leads to node {id}, which may not serve"))
        }
        Some(_) => Outcome::Works,
    }
}

/// A browser tries another IP address only if it cannot connect. Any other fault at one of them locks
/// out the people who got that address.
fn reduce_portal(responses: Responses<Outcome>) -> Outcome {
    let mut all = responses.iter().flatten();
    let is_final = |outcome: &Outcome| match outcome {
        Outcome::Unreachable(problem) => {
            problem != SILENT && !problem.starts_with(portal::NO_CONNECTION)
        }
        Outcome::PortalNotReady => true,
        Outcome::Works | Outcome::Impaired(_) | Outcome::Skipped => false,
    };
    let has_several = all.clone().count() > 1;
    match all.find(|(_, outcome)| is_final(outcome)) {
        Some((ip, Outcome::Unreachable(problem))) if has_several => {
            Outcome::Unreachable(format!("{problem}, at {}", ip.ip()))
        }
        Some((_, outcome)) => outcome.clone(),
        None => reduce(responses),
    }
}

/// A name works in part if some of its IP addresses do, because clients try the others.
fn reduce(responses: Responses<Outcome>) -> Outcome {
    let mut results = match responses {
        Ok(results) => results,
        Err(problem) => return Outcome::Unreachable(problem),
    };
    let working = results.iter().filter(|(_, outcome)| !outcome.is_down());
    let families: Vec<bool> = working.map(|(ip, _)| ip.is_ipv6()).collect();
    if !families.is_empty() {
        // This machine may have no route for IPv6, or none for IPv4.
        results.retain(|(ip, _)| families.contains(&ip.is_ipv6()));
        if let Some((ip, outcome)) = results.iter().find(|(_, outcome)| outcome.is_down()) {
            return Outcome::Impaired(format!("works only in part: {} {outcome}", ip.ip()));
        }
    }
    worst(results.into_iter().map(|(_, outcome)| outcome))
}

fn worst(outcomes: impl Iterator<Item = Outcome>) -> Outcome {
    let rank = |it: &Outcome| (!it.is_down(), !it.is_fault(), *it == Outcome::Works);
    outcomes.min_by_key(rank).unwrap_or(Outcome::Skipped)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proto::operator::v1::{Assessment, CentreStatus, HealthAnswer, NodeStatus};

    use super::*;

    fn down() -> Outcome {
        Outcome::Unreachable("is silent".to_owned())
    }

    fn reduced(results: &[(&str, Outcome)]) -> Outcome {
        let parse = |(ip, outcome): &(&str, Outcome)| (ip.parse().unwrap(), outcome.clone());
        reduce(Ok(results.iter().map(parse).collect()))
    }

    #[test]
    fn one_dead_ip_address_of_two_impairs_a_name() {
        assert_eq!(
            reduced(&[("192.0.2.1:1", Outcome::Works), ("192.0.2.2:1", down())]),
            Outcome::Impaired("works only in part: 192.0.2.2 is silent".to_owned())
        );
        let dead = [("192.0.2.1:1", down()), ("192.0.2.2:1", down())];
        assert_eq!(reduced(&dead), down());
    }

    #[test]
    fn an_ip_version_that_never_works_is_ignored() {
        let results = [("192.0.2.1:1", Outcome::Works), ("[2001:db8::1]:1", down())];
        assert_eq!(reduced(&results), Outcome::Works);
    }

    #[test]
    fn a_balancer_must_lead_to_the_serving_centre_while_there_is_one() {
        let node = |node_id, centre: &str, reachable| NodeStatus {
            node_id,
            centre: centre.to_owned(),
            reachable,
            ..NodeStatus::default()
        };
        let mut status = GetStatusResponse {
            nodes: vec![
                node(2001, "east", true),
                node(2, "east", false),
                node(4, "west", true),
            ],
            centres: vec![CentreStatus {
                centre: "east".to_owned(),
                serving: true,
                ..CentreStatus::default()
            }],
            assessment: Some(Assessment {
                login: Some(HealthAnswer {
                    state: AnswerState::Yes.into(),
                    ..HealthAnswer::default()
                }),
                ..Assessment::default()
            }),
            ..GetStatusResponse::default()
        };
        let texts = [1, 2, 4, 9].map(|slot| node_outcome(slot, Some(&status)).to_string());
        assert_eq!(
            texts,
            [
                "works",
                "leads to node 2, which may not serve",
                "leads to west, but east serves",
                "leads to node 9, which was removed"
            ]
        );
        status.centres[0].serving = false;
        assert_eq!(node_outcome(4, Some(&status)), Outcome::Works);
        assert_eq!(node_outcome(4, None), Outcome::Works);
    }

    #[tokio::test(start_paused = true)]
    async fn one_failed_or_silent_attempt_is_no_failure() {
        for first_takes in [Duration::ZERO, ATTEMPT_TIMEOUT] {
            let (attempts, began) = (&Cell::new(0), tokio::time::Instant::now());
            let attempt = || async move {
                let is_first = attempts.replace(1) == 0;
                if is_first {
                    sleep(first_takes).await;
                }
                !is_first
            };
            assert!(with_retry(attempt, |is_good| *is_good).await);
            assert_eq!(began.elapsed(), RETRY_DELAY);
        }
        assert!(!with_retry(|| async { false }, |is_good| *is_good).await);
    }

    #[test]
    fn portal_with_a_bad_certificate_at_one_ip_address_is_down_but_a_dead_address_is_not() {
        let with = |problem: &str| {
            let (one, other) = ("10.0.0.1:443".parse(), "10.0.0.2:443".parse());
            let failing = Outcome::Unreachable(problem.to_owned());
            reduce_portal(Ok(vec![
                (one.unwrap(), Outcome::Works),
                (other.unwrap(), failing),
            ]))
        };
        assert_eq!(
            with("has an expired certificate").to_string(),
            "has an expired certificate, at 10.0.0.2"
        );
        assert!(matches!(
            with("is unreachable: connection refused"),
            Outcome::Impaired(_)
        ));
    }
}
