//! Breaks the way to a healthy cluster, and checks `status`, `doctor`, the status page and the gauges.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;

use serde_json::Value;
use tidemark::profile::Profile;

use super::http::{Server, connect, exchange};
use super::status::{CONFIG, register, wait_for_page};
use crate::cluster::{Cluster, repository, until_ok};
use crate::exit::{DONE, LOSS, PRE_CHECK};

/// Stands in for a balancer or a proxy. Without a target it accepts connections and closes them.
struct Relay {
    port: u16,
    target: Arc<AtomicU16>,
}

impl Relay {
    fn start(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self {
            port: listener.local_addr().unwrap().port(),
            target: Arc::new(target.into()),
        };
        let target = Arc::clone(&relay.target);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let port = target.load(Ordering::Relaxed);
                if let Some(Ok(server)) =
                    (port != 0).then(|| TcpStream::connect(("127.0.0.1", port)))
                {
                    copy(client.try_clone().unwrap(), server.try_clone().unwrap());
                    copy(server, client);
                }
            }
        });
        relay
    }

    fn lead_to(&self, port: u16) {
        self.target.store(port, Ordering::Relaxed);
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _closed = io::copy(&mut from, &mut to);
        let _closed = to.shutdown(Shutdown::Write);
    });
}

/// Starts a web server that knows only these paths, and returns its port.
fn web_server(pages: &'static [(&str, &str)]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut request = [0; 2048];
            let _closed = client.read(&mut request);
            let is_wanted = |path| request.starts_with(format!("GET {path} ").as_bytes());
            let page = pages.iter().find(|(path, _)| is_wanted(path));
            let (status, body) = page.map_or((404, ""), |(_, body)| (200, *body));
            let _closed = write!(client, "HTTP/1.0 {status} -\r\n\r\n{body}");
        }
    });
    port
}

/// Starts a proxy that changes each request before it passes it on, and returns its port.
fn rewriting_proxy(portal: u16, from: &'static str, to: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut request = [0; 2048];
            let length = client.read(&mut request).unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..length]).replace(from, to);
            let mut server = connect(portal);
            server.write_all(request.as_bytes()).unwrap();
            copy(server, client);
        }
    });
    port
}

fn start_cluster() -> Cluster {
    let timetable = repository("deploy/london/timetable.toml");
    let initialise = || Cluster::initialise_with(&timetable, &["--nodes", "1"]);
    let cluster = Cluster::start_nodes(&[1, 2], initialise);
    cluster.wait_until_protected();
    cluster
}

pub(crate) fn front_port(cluster: &Cluster, node: usize) -> u16 {
    let profile = Profile::read(&cluster.path("profile.toml")).unwrap();
    let (_, port) = profile.nodes()[node - 1].front.rsplit_once(':').unwrap();
    port.parse().unwrap()
}

/// Replaces the profile's `[public]` table.
fn set_public(cluster: &Cluster, table: &str) {
    let text = fs::read_to_string(cluster.profile()).unwrap();
    let rest = text.split("\n[public]\n").next().unwrap();
    fs::write(cluster.profile(), format!("{rest}\n[public]\n{table}\n")).unwrap();
}

fn wait_for_answer(cluster: &Cluster, exit: i32, answer: &str) -> Value {
    let mut document = Value::Null;
    until_ok(answer, || {
        let output = cluster.status(1, &["--output", "json"]);
        document = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let text = document["answers"]["login"]["text"].as_str();
        let matches = output.status.code() == Some(exit) && text == Some(answer);
        matches.then_some(()).ok_or_else(|| document.to_string())
    });
    document
}

#[test]
fn a_balancer_must_lead_to_a_serving_node_of_this_cluster() {
    let cluster = start_cluster();
    let unnamed = "Yes, at east. Not checked: public addresses (none in the profile).";
    wait_for_answer(&cluster, DONE, unnamed);
    let balancer = Relay::start(front_port(&cluster, 1));
    let address = format!("127.0.0.1:{}", balancer.port);
    let table = format!("portals = []\nbalancers = [\"{address}\"]");
    set_public(&cluster, &table);
    wait_for_answer(&cluster, DONE, "Yes, at east.");

    let other = start_cluster();
    // A restored cluster may have the same CA.
    let anchors = [&cluster, &other].map(|it| fs::read_to_string(it.path("ca/peer.pem")).unwrap());
    fs::write(cluster.path("ca/peer.pem"), anchors.concat()).unwrap();
    for (target, problem) in [
        (front_port(&cluster, 2), "leads to west, but east serves"),
        (
            front_port(&other, 1),
            "leads to a server that is no node of this cluster",
        ),
        (0, "accepts connections, but leads to no node"),
    ] {
        balancer.lead_to(target);
        let answer = format!("No: the balancer {address} {problem}.");
        let document = wait_for_answer(&cluster, LOSS, &answer);
        assert_eq!(document["verdict"], "ERROR");
        assert_eq!(document["findings"][0]["code"], "ADDRESS_UNREACHABLE");
    }
    let doctor = cluster.expect(&["doctor"], LOSS, &["leads to no node"]);
    assert!(doctor.starts_with("WARNING"), "{doctor}");
    for node in [1, 2] {
        let log = cluster.log(node);
        assert!(!log.contains("handshake failed"), "{log}");
    }

    set_public(&cluster, &format!("{table}\noutside = true"));
    let outside = "Yes, at east. Not checked: public addresses (this machine is outside).";
    wait_for_answer(&cluster, DONE, outside);
    set_public(&cluster, "balancers = [\"127.0.0.1\"]");
    cluster.expect(&["status"], PRE_CHECK, &["as HOST:PORT"]);
    set_public(&cluster, &format!("{table}\nca = \"profile.toml\""));
    let (code, text) = cluster.operator(&["status"]);
    assert_eq!(code, PRE_CHECK, "{text}");
    assert!(
        text.contains("`public.ca`: expected PEM certificates"),
        "{text}"
    );
    assert!(!text.contains("no node responds"), "{text}");
}

#[test]
fn an_address_is_not_blamed_for_a_centre_that_has_just_failed() {
    let mut cluster = start_cluster();
    // A balancer sends people to the secondary once the primary stops responding.
    let balancer = Relay::start(front_port(&cluster, 2));
    let table = format!("balancers = [\"127.0.0.1:{}\"]", balancer.port);
    set_public(&cluster, &table);
    cluster.kill(&[1]);
    let output = cluster.status(2, &["--output", "json"]);
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        document["findings"][0]["code"], "SERVICE_DOWN",
        "{document}"
    );
    assert!(!document.to_string().contains("but east serves"));
}

#[test]
fn the_status_page_probes_the_portal_unviewed_and_without_any_node() {
    let mut cluster = start_cluster();
    let proxy = Relay::start(0);
    let url = format!("http://127.0.0.1:{}", proxy.port);
    set_public(&cluster, &format!("portals = [\"{url}\"]\nbalancers = []"));
    register(&cluster, "script", "status");
    let config = format!("{CONFIG}\n[metrics]\nlisten = \"127.0.0.1:0\"\n");
    fs::write(cluster.parent().join("portal.toml"), config).unwrap();
    fs::write(cluster.parent().join("portal.key"), "ab".repeat(32)).unwrap();
    let portal = Server::start(cluster.parent(), &["portal", "--config", "portal.toml"]);
    let pages = portal.port("portal listening on 127.0.0.1:", ";");
    let page = portal.port("status page listening on 127.0.0.1:", "\n");
    let metrics = portal.port("metrics listening on 127.0.0.1:", "\n");
    let wait_for_gauge = |value: u8| {
        let line =
            format!("tidemark_address_reachable{{kind=\"portal\",address=\"{url}\"}} {value}\n");
        until_ok(&line, || {
            let text = exchange(connect(metrics), "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
            text.contains(&line).then_some(()).ok_or(text)
        });
    };
    wait_for_gauge(0);
    let no = format!("No: the portal {url} sends no valid HTTP response.");
    wait_for_page(&cluster, page, "operators/alice", "200", &[&no]);
    proxy.lead_to(pages);
    wait_for_gauge(1);
    wait_for_answer(&cluster, DONE, "Yes, at east.");

    // A proxy's own page is no portal, whatever its status.
    proxy.lead_to(web_server(&[("/serving", "Welcome")]));
    let no = format!("No: the portal {url} leads to no working portal (HTTP status 200).");
    wait_for_answer(&cluster, LOSS, &no);
    proxy.lead_to(web_server(&[("/serving", "ready\n")]));
    let no = format!("No: the portal {url} is behind a proxy that drops its cookies.");
    wait_for_answer(&cluster, LOSS, &no);
    // This proxy hides the liveness probe, which no login needs.
    proxy.lead_to(rewriting_proxy(pages, "/livez", "/hidden"));
    wait_for_answer(&cluster, DONE, "Yes, at east.");
    proxy.lead_to(rewriting_proxy(pages, "cookie:", "dropped:"));
    let step = wait_for_answer(&cluster, LOSS, &no)["answers"]["next"].to_string();
    assert!(step.contains("make the proxy pass on"), "{step}");
    proxy.lead_to(rewriting_proxy(pages, "POST /livez", "GET /refused"));
    let no = format!(
        "No: the portal {url} is behind a proxy that refuses POST requests (HTTP status 404)."
    );
    wait_for_answer(&cluster, LOSS, &no);
    // This proxy hides the readiness probe, so nobody can tell whether the portal works.
    proxy.lead_to(web_server(&[("/livez", "alive\n"), ("/", "Log in")]));
    let no = format!("No: the portal {url} leads to no working portal (HTTP status 404).");
    wait_for_answer(&cluster, LOSS, &no);

    proxy.lead_to(pages);
    wait_for_gauge(1);
    cluster.kill(&[1, 2]);
    wait_for_gauge(0);
}
