//! `tidemark portal` reloads on SIGHUP, and keeps its settings if the new ones are unusable.

use std::fs;

use super::http::{Server, connect, exchange};
use crate::cluster::{Cluster, until_ok};

fn config(listen: &str, scheme: &str) -> String {
    format!(
        "listen = '{listen}'\npublic_url = '{scheme}://localhost'\n\
         profile = 'cluster/profile.toml'\ncookie_key = 'portal.key'\n\
         trusted_proxies = ['127.0.0.1']\n"
    )
}

#[test]
fn sighup_applies_valid_settings_and_ignores_unusable_ones() {
    let cluster = Cluster::initialise();
    let path = cluster.parent().join("portal.toml");
    fs::write(&path, config("127.0.0.1:0", "http")).unwrap();
    fs::write(cluster.parent().join("portal.key"), "ab".repeat(32)).unwrap();
    let server = Server::start(cluster.parent(), &["portal", "--config", "portal.toml"]);
    let port = server.port("portal listening on 127.0.0.1:", ";");
    let demands_https = || {
        let response = exchange(connect(port), "GET /healthz HTTP/1.0\r\n\r\n").unwrap();
        assert!(response.ends_with("ok\n"), "{response}");
        response.contains("strict-transport-security")
    };
    let reload = |text: &str, logged: &str| {
        fs::write(&path, text).unwrap();
        server.hang_up();
        until_ok(logged, || {
            let output = server.output();
            output.contains(logged).then_some(()).ok_or(output)
        });
    };

    reload("listen = ", "reload failed");
    reload(&config("127.0.0.2:0", "https"), "needs a restart");
    assert!(!demands_https());
    reload(&config("127.0.0.1:0", "https"), "reloaded portal.toml");
    // The previous server may still accept a connection while it stops.
    until_ok("the new settings", || {
        demands_https()
            .then_some(())
            .ok_or("no HSTS header".to_owned())
    });
}

#[test]
fn readiness_and_metrics_keep_their_listeners_across_a_reload() {
    let cluster = Cluster::initialise();
    let settings = config("127.0.0.1:0", "http")
        + "[health]\nlisten = '127.0.0.1:0'\n[metrics]\nlisten = '127.0.0.1:0'\n";
    fs::write(cluster.parent().join("portal.toml"), settings).unwrap();
    fs::write(cluster.parent().join("portal.key"), "ab".repeat(32)).unwrap();
    let server = Server::start(cluster.parent(), &["portal", "--config", "portal.toml"]);
    let health = server.port("health probes listening on 127.0.0.1:", "\n");
    let metrics = server.port("metrics listening on 127.0.0.1:", "\n");
    server.hang_up();
    until_ok("the reload", || {
        let output = server.output();
        output.contains("reloaded").then_some(()).ok_or(output)
    });

    // No node runs.
    let probe = exchange(connect(health), "GET /readyz HTTP/1.0\r\n\r\n").unwrap();
    assert!(probe.starts_with("HTTP/1.0 503"), "{probe}");
    let page = exchange(connect(metrics), "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    assert!(page.contains("tidemark_portal_ready 0\n"), "{page}");
}
