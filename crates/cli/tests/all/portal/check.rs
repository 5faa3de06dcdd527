//! `tidemark portal --check` names the settings that cannot work, and a portal still starts with them.

use std::fs;

use super::http::{Server, connect, exchange};
use crate::cluster::{Cluster, code_and_text, tidemark, until_ok, with};
use crate::exit::{DONE, PRE_CHECK};

const SETTINGS: &str = "listen = '127.0.0.1:0'\npublic_url = 'http://localhost'\n\
    profile = 'cluster/profile.toml'\ncookie_key = 'portal.key'\n";
const BAD_LOGO: &str = "[brand]\nlogo = 'logo.svg'\n";
const BAD_SCOPE: &str = "[[application]]\nid = 'reports'\nname = { en = 'Reports' }\n\
    url = 'http://localhost:8443/'\nscope = 'online-function'\n";

fn check(cluster: &Cluster, more: &str, flags: &[&str]) -> (i32, String) {
    let path = cluster.parent().join("portal.toml");
    fs::write(&path, format!("{SETTINGS}{more}")).unwrap();
    fs::write(path.with_file_name("portal.key"), "ab".repeat(32)).unwrap();
    fs::write(path.with_file_name("logo.svg"), "<svg><rect/></svg>").unwrap();
    let command = ["portal", "--check", "--config", path.to_str().unwrap()];
    code_and_text(&tidemark(&with(&command, flags)))
}

#[test]
fn check_names_every_mistake_and_the_portal_logs_them_and_serves() {
    let cluster = Cluster::start();
    let (code, text) = check(&cluster, "", &[]);
    // This cluster offers smartcards, but has no card listener.
    assert!(code == DONE && text.contains("return_urls"), "{text}");
    assert_eq!(text.matches("warning").count(), 1, "{text}");
    assert_eq!(check(&cluster, BAD_SCOPE, &["--offline"]).0, DONE);

    let (code, text) = check(&cluster, &format!("{BAD_LOGO}{BAD_SCOPE}"), &[]);
    assert_eq!(code, PRE_CHECK, "{text}");
    let mistakes = [
        "brand.logo: no browser can show it",
        "no scope \"online-function\"",
    ];
    assert!(mistakes.iter().all(|one| text.contains(one)), "{text}");

    let server = Server::start(cluster.parent(), &["portal", "--config", "portal.toml"]);
    let port = server.port("portal listening on 127.0.0.1:", ";");
    let logo = exchange(connect(port), "GET /assets/logo HTTP/1.0\r\n\r\n").unwrap();
    assert!(
        logo.contains("style-src 'unsafe-inline'") && logo.contains("sandbox"),
        "{logo}"
    );
    until_ok("the log names both mistakes", || {
        let log = server.output();
        (log.contains("brand.logo") && log.contains("no scope"))
            .then_some(())
            .ok_or(log)
    });
}

#[test]
fn check_without_a_cluster_passes_with_a_warning_but_finds_a_swapped_certificate() {
    let cluster = Cluster::initialise();
    let (code, text) = check(&cluster, BAD_SCOPE, &[]);
    assert!(code == DONE && text.contains("were not compared"), "{text}");

    for extension in ["pem", "key"] {
        let file = |name| cluster.path(&format!("{name}.{extension}"));
        fs::copy(file("back-ends/ccms-1"), file("front-ends/web-1")).unwrap();
    }
    let (code, text) = check(&cluster, "", &["--offline"]);
    assert_eq!(code, PRE_CHECK, "{text}");
    assert!(text.contains("not a front-end certificate"), "{text}");
}
