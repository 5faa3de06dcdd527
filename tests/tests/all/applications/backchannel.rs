//! Tests the delivery of back-channel logouts to mock clients, and their place in a drill's evidence.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Endpoint, rpc};
use credential::jose::Jwt;
use domain::UnixMs;
use domain::access::approval::Act;
use domain::sso::application::Settings;
use domain::sso::client::{Algorithm, Authentication, Client};
use domain::sso::{logout, signing_key};
use drill::report::{Subject, publish};
use evidence::run::RunRecord;
use proto::health::Code;
use proto::oidc::v1::authorize_response::Next;
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use proto::oidc::v1::{self as oidc, AuthorizeRequest, BrowserLogins, CallEndpointRequest};
use proto::operator::v1::application_service_client::ApplicationServiceClient;
use proto::operator::v1::{
    Answer, ApplicationSettings, ClientSettings, Loss, PromotionTerms, RegisterApplicationRequest,
};
use tests::calls::send;
use tests::cast::{CARD, CCMS_CARD, CHAN, LAU, NG, TAM, WONG};
use tests::cluster::{S2, WEST, until};
use tests::{By, Cluster, Token};
use tidemark::args::Connection;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::failover::centres::{assess, promote, switch, wait_until_protected};
use crate::failover::promotion::accepting;
use crate::monitoring::metrics::scrape;

const ISSUER: &str = "https://login.example";
const REDIRECT: &str = "https://app.example/callback";

/// One request that the mock received.
#[derive(Clone)]
struct Received {
    path: String,
    token: String,
    is_confirmed: bool,
}

impl Received {
    fn claim(&self, name: &str) -> String {
        let token = Jwt::parse(&self.token).unwrap();
        token.text(name).unwrap().to_owned()
    }
}

/// The logout endpoints of all clients. `/slow` never responds, and `/moved` redirects.
#[derive(Clone)]
struct Mock {
    address: SocketAddr,
    is_down: Arc<AtomicBool>,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Mock {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self {
            address: listener.local_addr().unwrap(),
            is_down: Arc::default(),
            received: Arc::default(),
        };
        let server = mock.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(server.clone().respond(socket));
            }
        });
        mock
    }

    /// Returns `None` if the node hangs up.
    async fn respond(self, socket: TcpStream) -> Option<()> {
        let (mut socket, mut head) = (BufReader::new(socket), String::new());
        while !head.ends_with("\r\n\r\n") {
            if socket.read_line(&mut head).await.ok()? == 0 {
                return None;
            }
        }
        let path = head.strip_prefix("POST ")?.split(' ').next()?.to_owned();
        let length = head.split_once("content-length: ")?.1.lines().next()?;
        let mut body = vec![0; length.parse().ok()?];
        socket.read_exact(&mut body).await.ok()?;
        let body = String::from_utf8(body).ok()?;
        let is_form = head.contains("content-type: application/x-www-form-urlencoded\r\n");
        let status = match path.as_str() {
            _ if !is_form => "415 Unsupported Media Type",
            "/slow" => "",
            "/moved" => "307 Temporary Redirect\r\nLocation: /elsewhere",
            _ if self.is_down.load(Ordering::SeqCst) => "503 Service Unavailable",
            _ => "204 No Content",
        };
        let token = body.strip_prefix("logout_token=")?.to_owned();
        self.received.lock().unwrap().push(Received {
            path,
            token,
            is_confirmed: status.starts_with("204"),
        });
        if status.is_empty() {
            return socket.read_u8().await.ok().map(drop);
        }
        let response = format!("HTTP/1.1 {status}\r\n\r\n");
        socket.write_all(response.as_bytes()).await.ok()
    }

    fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    fn received(&self) -> Vec<Received> {
        self.received.lock().unwrap().clone()
    }

    fn sids(&self) -> BTreeSet<String> {
        self.received().iter().map(|one| one.claim("sid")).collect()
    }

    /// Waits for this many requests about a login, and returns them.
    async fn attempts(&self, sid: &str, count: usize) -> Vec<Received> {
        until("the client gets the logout", async || {
            let mut received = self.received();
            received.retain(|one| one.claim("sid") == sid);
            (received.len() >= count).then_some(received)
        })
        .await
    }

    async fn confirmed(&self, sid: &str) -> Received {
        until("the client confirms the logout", async || {
            let mut received = self.received().into_iter();
            received.find(|one| one.is_confirmed && one.claim("sid") == sid)
        })
        .await
    }
}

/// A registered client.
struct App {
    id: &'static str,
    secret: String,
}

impl App {
    /// Registers a client whose logouts go to `/ID` at the mock, if there is one.
    async fn register(cluster: &Cluster, id: &'static str, mock: Option<&Mock>) -> Self {
        let uri = mock.map(|mock| format!("http://{}/{id}", mock.address));
        let settings = Settings {
            id: id.parse().unwrap(),
            label: id.to_owned(),
            portal: domain::auth::portal::Portal::Ccms,
            roles: BTreeSet::new(),
            require_role: false,
            participants: BTreeSet::new(),
            single_sign_on: false,
            method: None,
            max_login_age_s: None,
            phishing_resistant: false,
            client: Some(Client {
                issuer: ISSUER.to_owned(),
                authentication: Authentication::Secret,
                redirect_uris: vec![REDIRECT.to_owned()],
                post_logout_uris: Vec::new(),
                backchannel_logout_uri: uri.clone(),
                url: None,
                waive_pkce: true,
                algorithm: Algorithm::Rs256,
                allow_drills: true,
                options: domain::sso::options::ClientOptions::default(),
            }),
        };
        let act = Act::Application(Box::new(settings), false);
        let settings = ApplicationSettings {
            application: id.to_owned(),
            label: id.to_owned(),
            portal: proto::account::v1::Portal::Ccms.into(),
            client: Some(ClientSettings {
                issuer: ISSUER.to_owned(),
                redirect_uris: vec![REDIRECT.to_owned()],
                backchannel_logout_uri: uri.unwrap_or_default(),
                waive_pkce: true,
                allow_drills: true,
                ..ClientSettings::default()
            }),
            ..ApplicationSettings::default()
        };
        let mut secret = String::new();
        for operator in [1, 2] {
            let message = RegisterApplicationRequest {
                request_id: cluster.id(),
                settings: Some(settings.clone()),
                reason: "a test".to_owned(),
                approval: Some(cluster.signed(operator, &act).await),
                ..RegisterApplicationRequest::default()
            };
            let register = rpc!(ApplicationServiceClient::register_application);
            let response = send(cluster.operators(operator), &message, register).await;
            secret = response.unwrap().client_secret;
        }
        until("every node has the client and a signing key", async || {
            let is_ready = cluster.running().all(|node| {
                let state = cluster.node(node).lines().main().state();
                state.sso().application(&id.parse().unwrap()).is_some()
                    && signing_key::current(&state, UnixMs(0)).is_some()
            });
            is_ready.then_some(())
        })
        .await;
        Self { id, secret }
    }

    /// Runs the code flow, and returns the ID token.
    async fn id_token(&self, front: &[Endpoint], login: &Token) -> Jwt {
        let common = format!("client_id={}&redirect_uri={REDIRECT}", self.id);
        let message = AuthorizeRequest {
            origin: ISSUER.to_owned(),
            parameters: format!("{common}&response_type=code&scope=openid"),
            logins: Some(BrowserLogins {
                user_token: login.text.clone(),
                administrator_token: String::new(),
            }),
            ..AuthorizeRequest::default()
        };
        let response = send(front, &message, rpc!(ProviderServiceClient::authorize)).await;
        let Some(Next::RedirectUrl(url)) = response.unwrap().next else {
            panic!("{} did not admit the login", self.id);
        };
        let url = url::Url::parse(&url).unwrap();
        let code = url.query_pairs().find(|(name, _)| name == "code");
        let (code, secret) = (code.unwrap().1.into_owned(), &self.secret);
        let message = CallEndpointRequest {
            origin: ISSUER.to_owned(),
            endpoint: oidc::Endpoint::Token.into(),
            authorization: String::new(),
            parameters: format!(
                "{common}&grant_type=authorization_code&code={code}&client_secret={secret}"
            ),
            retry_key: Vec::new(),
        };
        let response = send(front, &message, rpc!(ProviderServiceClient::call_endpoint)).await;
        let body: serde_json::Value = serde_json::from_str(&response.unwrap().json_body).unwrap();
        Jwt::parse(body["id_token"].as_str().unwrap()).unwrap()
    }

    async fn sid(&self, front: &[Endpoint], login: &Token) -> String {
        let token = self.id_token(front, login).await;
        token.text("sid").unwrap().to_owned()
    }
}

/// Starts a serving cluster with the client `wiki`.
async fn start() -> (Cluster, Mock, App) {
    let (cluster, mock) = (Box::pin(Cluster::start()).await, Mock::start().await);
    cluster.serves_at("2023-06-10 18:00").await;
    let wiki = Box::pin(App::register(&cluster, "wiki", Some(&mock))).await;
    (cluster, mock, wiki)
}

async fn wait_until_queued(cluster: &Cluster, count: usize) {
    until("the main line has recorded the results", async || {
        let queued = |node| logout::queued_count(&cluster.node(node).lines().main().state());
        let mut running = cluster.running();
        running.all(|node| queued(node) == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_suspension_and_idle_expiry_each_send_a_signed_logout_token() {
    let (cluster, mock, wiki) = Box::pin(start()).await;
    let login = cluster.with_card(&CHAN).await;
    let id_token = wiki.id_token(&cluster.front(), &login).await;
    cluster.log_out(&login).await.unwrap();
    let received = mock.confirmed(id_token.text("sid").unwrap()).await;
    let token = Jwt::parse(&received.token).unwrap();
    let (state, now) = (cluster.node(1).lines().main().state(), cluster.now().await);
    assert!(token.is_signed_by(&signing_key::current(&state, now).unwrap().rsa_public));
    assert_eq!(token.typ(), Some("logout+jwt"));
    let claims = token.claims();
    let names: BTreeSet<&str> = claims.keys().map(String::as_str).collect();
    let expected = ["aud", "events", "exp", "iat", "iss", "jti", "sid", "sub"];
    assert_eq!(names, BTreeSet::from(expected));
    for name in ["iss", "sub", "aud"] {
        assert_eq!(token.text(name), id_token.text(name), "{name}");
    }
    let event = serde_json::json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
    assert_eq!(claims["events"], event);
    let [issued, expires] = ["iat", "exp"].map(|name| claims[name].as_u64().unwrap());
    assert!(issued.abs_diff(now.0 / 1_000) < 60 && expires == issued + 120);

    let login = cluster.with_card(&NG).await;
    let sid = wiki.sid(&cluster.front(), &login).await;
    cluster.suspend_serving(&NG).await.unwrap();
    mock.confirmed(&sid).await;

    // The login expires after the clock's entry, and nothing else writes to the line.
    let before = cluster.now().await;
    let login = cluster.with_card(&TAM).await;
    let sid = wiki.sid(&cluster.front(), &login).await;
    let idle_ms = cluster.policy().await.token_idle_ms;
    cluster.until(before.plus(idle_ms - 3_000)).await;
    mock.confirmed(&sid).await;
    wait_until_queued(&cluster, 0).await;
    assert_eq!(mock.sids().len(), 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_logout_is_reported_until_the_application_is_repaired() {
    let (cluster, mock, wiki) = Box::pin(start()).await;
    let login = cluster.with_card(&CHAN).await;
    let sid = wiki.sid(&cluster.front(), &login).await;
    mock.set_down(true);
    cluster.log_out(&login).await.unwrap();
    mock.attempts(&sid, 1).await;
    cluster.at("2023-06-10 18:10").await;
    until("status reports the logout", async || {
        reports_logouts(&cluster).await.then_some(())
    })
    .await;

    mock.set_down(false);
    mock.confirmed(&sid).await;
    until("the finding has gone", async || {
        (!reports_logouts(&cluster).await).then_some(())
    })
    .await;
    cluster.end().await;
}

async fn reports_logouts(cluster: &Cluster) -> bool {
    let findings = cluster.status(1).await.assessment.unwrap().findings;
    findings.iter().any(|one| one.is(Code::LogoutsUnconfirmed))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_redirecting_clients_delay_no_other_and_are_reported_then_given_up() {
    let (cluster, mock, wiki) = Box::pin(start()).await;
    let slow = Box::pin(App::register(&cluster, "slow", Some(&mock))).await;
    let moved = Box::pin(App::register(&cluster, "moved", Some(&mock))).await;
    let (first, second) = (
        cluster.with_card(&CHAN).await,
        cluster.with_card(&LAU).await,
    );
    let stuck = slow.sid(&cluster.front(), &first).await;
    let redirected = moved.sid(&cluster.front(), &first).await;
    let fast = wiki.sid(&cluster.front(), &second).await;
    cluster.log_out(&first).await.unwrap();
    mock.attempts(&stuck, 1).await;
    cluster.log_out(&second).await.unwrap();
    mock.confirmed(&fast).await;
    assert_eq!(mock.attempts(&stuck, 1).await.len(), 1, "it has timed out");

    let attempts = mock.attempts(&redirected, 2).await;
    assert!(attempts.iter().all(|one| one.path == "/moved"));
    assert_ne!(attempts[0].claim("jti"), attempts[1].claim("jti"));
    wait_until_queued(&cluster, 2).await;

    cluster.at("2023-06-10 18:10").await;
    until("status names the slow client", async || {
        let warnings = cluster.warnings().await;
        let start = "application slow has not confirmed 1 back-channel logout ";
        warnings.into_iter().find(|text| text.contains(start))
    })
    .await;
    let samples = scrape(&cluster, cluster.main_leader().await).await;
    let queued = |client: &str| {
        samples[&format!("tidemark_backchannel_logouts_queued{{client=\"{client}\"}}")]
    };
    assert_eq!((queued("slow"), queued("wiki")), (1.0, 0.0));
    assert!(samples["tidemark_backchannel_logout_wait_seconds"] > 60.0);

    cluster.at("2023-06-10 19:10").await;
    wait_until_queued(&cluster, 0).await;
    let (mut delivered, mut failed) = (0.0, 0.0);
    for node in 1..=3 {
        let samples = scrape(&cluster, node).await;
        let value = |name: &str| samples.get(name).copied().unwrap_or(0.0);
        delivered += value("tidemark_backchannel_logouts_delivered_total{client=\"wiki\"}");
        failed += value("tidemark_backchannel_logouts_failed_total{client=\"moved\"}");
    }
    assert!(delivered >= 1.0 && failed >= 1.0, "{delivered} {failed}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_survives_a_change_of_leader_and_a_promotion_with_possible_loss_sends_one() {
    let (mut cluster, mock, wiki) = Box::pin(start()).await;
    let (first, second) = (
        cluster.with_card(&CHAN).await,
        cluster.with_card(&LAU).await,
    );
    let ended = wiki.sid(&cluster.front(), &first).await;
    let live = wiki.sid(&cluster.front(), &second).await;
    mock.set_down(true);
    cluster.log_out(&first).await.unwrap();
    mock.attempts(&ended, 1).await;
    let leader = cluster.main_leader().await;
    cluster.stop(leader).await;
    mock.set_down(false);
    mock.confirmed(&ended).await;
    wait_until_queued(&cluster, 0).await;
    assert_eq!(mock.sids(), BTreeSet::from([ended]));

    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    cluster.stop_together(&others).await;
    let terms = PromotionTerms {
        accept_split_brain: true,
        ..accepting(&assess(&cluster, 4).await.unwrap(), Loss::Unknown, 0)
    };
    for operator in [1, 2] {
        promote(&cluster, operator, 4, &terms).await.unwrap();
    }
    mock.confirmed(&live).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_branch_delivers_without_a_leader_and_the_evidence_has_the_results() {
    let (mut cluster, mock, wiki) = Box::pin(start()).await;
    let mute = Box::pin(App::register(&cluster, "mute", None)).await;
    cluster.serves_at("2023-06-10 19:55").await;
    let login = cluster.with_card(&CHAN).await;
    let before_boundary = wiki.sid(&cluster.front(), &login).await;
    cluster.session_2().await;
    mock.confirmed(&before_boundary).await;

    let (first, second) = (
        cluster.with_card(&CHAN).await,
        cluster.with_card(&LAU).await,
    );
    let early = wiki.sid(&cluster.front(), &first).await;
    let at_close = wiki.sid(&cluster.front(), &second).await;
    mute.sid(&cluster.front(), &second).await;
    cluster.log_out(&first).await.unwrap();
    mock.confirmed(&early).await;

    mock.set_down(true);
    cluster.closed().await;
    mock.attempts(&at_close, 1).await;
    until("every node has closed the branch", async || {
        let is_closed = |node| {
            let branch = cluster.node(node).lines().branch();
            branch.is_some_and(|branch| branch.state().header().ended)
        };
        (4..=6).all(is_closed).then_some(())
    })
    .await;
    let leader = cluster.branch_leader().await;
    let stopped = [leader, if leader == 4 { 5 } else { 4 }];
    cluster.stop_together(&stopped).await;
    mock.set_down(false);
    mock.confirmed(&at_close).await;
    for node in stopped {
        cluster.restart(node).await;
    }

    cluster.rolled_over(Answer::Waive).await;
    let connection = Connection {
        profile: cluster.profile_path(),
        operator: None,
        node: None,
        timeout: Duration::from_secs(30),
    };
    let (subject, run) = (Subject::Session(S2.to_owned()), RunRecord::default());
    let folder = tempfile::tempdir().unwrap();
    let published = Box::pin(publish(&connection, &subject, &run, folder.path())).await;
    let contents = published.unwrap().contents;
    let rows = contents.logouts.iter().map(|row| row.cells().join(" "));
    assert_eq!(Vec::from_iter(rows), ["mute 1 0 0 0 1", "wiki 2 2 0 0 0"]);
    let warning = "Not every logout was confirmed by: mute.";
    assert!(contents.notes.iter().any(|note| note.starts_with(warning)));
    let clients = cluster.evidence().await.logouts;
    let confirmed = clients.iter().map(|client| client.confirmed_count);
    assert_eq!(Vec::from_iter(confirmed), [0, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_drill_and_switchover_log_nobody_out_of_production() {
    const DRILL: &str = "shadow-1";
    let (cluster, mock, wiki) = Box::pin(start()).await;
    let callers = Box::pin(cluster.prepare_shadow(&[WONG.participant])).await;
    let (kept, last) = (
        cluster.with_card(&CHAN).await,
        cluster.with_card(&LAU).await,
    );
    wiki.sid(&cluster.front(), &kept).await;
    let marker = wiki.sid(&cluster.front(), &last).await;

    cluster.open_shadow(&callers, DRILL, true).await;
    let front = cluster.at_secondary(&callers.front);
    let login = Box::pin(cluster.log_in_at(&front, &WONG, CCMS_CARD, CARD, By::Card)).await;
    let in_drill = wiki.sid(&front, &login.unwrap()).await;
    cluster.close_shadow(&callers, DRILL).await;
    let received = mock.confirmed(&in_drill).await;
    assert_eq!(received.claim("iss"), format!("{ISSUER}/shadow"));
    cluster.roll_over_shadow(&callers, DRILL).await;
    cluster.wait_until_branch_is_deleted(DRILL).await;

    wait_until_protected(&cluster).await;
    until("the switchover's checks pass", async || {
        switch(&cluster, 3, WEST).await.ok()
    })
    .await;
    cluster.send_to(WEST);
    cluster.serves_at("2023-06-10 18:10").await;
    // Any logout from the drill or the switchover would have been queued before this one.
    cluster.log_out(&last).await.unwrap();
    mock.confirmed(&marker).await;
    wait_until_queued(&cluster, 0).await;
    assert_eq!(mock.sids(), BTreeSet::from([in_drill, marker]));
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_drill_logs_people_out_at_a_suspension_and_when_it_is_cancelled() {
    const DRILL: &str = "shadow-1";
    let (cluster, mock, wiki) = Box::pin(start()).await;
    let callers = Box::pin(cluster.prepare_shadow(&[WONG.participant])).await;
    let kept = cluster.with_card(&CHAN).await;
    wiki.sid(&cluster.front(), &kept).await;
    cluster.open_shadow(&callers, DRILL, true).await;
    let front = cluster.at_secondary(&callers.front);
    let login = Box::pin(cluster.log_in_at(&front, &WONG, CCMS_CARD, CARD, By::Card)).await;
    let in_drill = wiki.sid(&front, &login.unwrap()).await;

    let login = Box::pin(cluster.log_in_at(&front, &NG, CCMS_CARD, CARD, By::Card)).await;
    let suspended = wiki.sid(&front, &login.unwrap()).await;
    cluster.suspend_main(&NG).await.unwrap();
    mock.confirmed(&suspended).await;
    assert!(!mock.sids().contains(&in_drill));

    // The switchover cancels the drill.
    wait_until_protected(&cluster).await;
    until("the switchover's checks pass", async || {
        switch(&cluster, 3, WEST).await.ok()
    })
    .await;
    mock.confirmed(&in_drill).await;
    cluster.wait_until_branch_is_deleted(DRILL).await;
    assert_eq!(mock.sids(), BTreeSet::from([in_drill, suspended]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Tinyproxy: scripts/proxy test"]
async fn real_proxy_carries_a_logout_token() {
    let (mut cluster, mock, wiki) = Box::pin(start()).await;
    let proxy = tests::proxy::Tinyproxy::start().await;
    cluster.configure("", &proxy.table());
    for node in cluster.running().collect::<Vec<_>>() {
        cluster.stop_node(node).await;
        cluster.start_node(node).await.unwrap();
    }
    let login = cluster.with_card(&CHAN).await;
    let sid = wiki.sid(&cluster.front(), &login).await;
    cluster.log_out(&login).await.unwrap();
    mock.confirmed(&sid).await;
    assert!(proxy.has_seen(&format!("POST http://{}/wiki", mock.address)));
    cluster.end().await;
}
