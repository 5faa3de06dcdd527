//! Tests the `application` commands, in sequence on one cluster of two processes.

use serde_json::{Value, json};

use crate::cluster::{Cluster, code_and_text, repository, tidemark, with};
use crate::exit::{ALREADY, PRE_CHECK, USAGE};

const BOB: &[&str] = &["--as", "bob"];
const ISSUER: &str = "https://login.example";

fn command<'a>(verb: &'a str, id: &'a str, flags: &[&'a str]) -> Vec<&'a str> {
    with(&["application", verb, id, "--reason", "a test"], flags)
}

/// Runs a command that must succeed, and returns its stdout and stderr.
fn streams(cluster: &Cluster, args: &[&str]) -> (String, String) {
    let output = tidemark(&with(args, &["--profile", &cluster.profile()]));
    assert!(output.status.success(), "{}", code_and_text(&output).1);
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(output.stdout), text(output.stderr))
}

fn shown(cluster: &Cluster, id: &str) -> Value {
    let (stdout, _) = streams(cluster, &["application", "show", id, "--output", "json"]);
    serde_json::from_str(&stdout).unwrap()
}

#[test]
fn applications_are_registered_updated_and_retired() {
    let cluster = Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&repository("deploy/demo/timetable.toml"), &["--nodes", "1"])
    });
    register(&cluster);
    update(&cluster);
    other_kinds(&cluster);
    confirmation(&cluster);
    api_and_real_days(&cluster);
    retire(&cluster);
}

fn register(cluster: &Cluster) {
    let bare = command(
        "register",
        "trading",
        &["--redirect-uri", "https://trading.example/back"],
    );
    cluster.expect(&bare, USAGE, &["--issuer URL"]);
    let base = with(&bare, &["--issuer", "https://login.example/"]);
    cluster.expect(
        &with(&base, &["--role", "a b"]),
        PRE_CHECK,
        &["\"a b\"", "role name"],
    );
    cluster.expect(
        &with(&base, &["--max-login-age", "500ms"]),
        PRE_CHECK,
        &["60 seconds"],
    );
    let full = with(&base, &["--role", "viewer,dealer", "--timeout", "2m"]);
    let warnings = [
        "without --backchannel-logout-uri",
        "without --allow-drills",
        "--idle-timeout",
        "--keep-alive=false",
        "would approve",
    ];
    cluster.expect(&with(&full, &["--dry-run"]), 0, &warnings);
    cluster.expect(
        &["application", "show", "trading"],
        PRE_CHECK,
        &["application list"],
    );

    // An operator may correct their own approval, but not discard another's by mistake.
    cluster.expect(&with(&base, &["--timeout", "2m"]), 0, &["1 of 2"]);
    let next = "tidemark approval sign ";
    cluster.expect(&full, 0, &["starts again", "1 of 2", next]);
    cluster.expect(
        &with(&base, BOB),
        PRE_CHECK,
        &["alice approved", "- roles", "--start-over"],
    );
    cluster.expect(
        &["application", "list"],
        0,
        &["dealer viewer", "waits for another"],
    );

    let second = with(
        &base,
        &["--role", "dealer", "--role", "viewer", "--as", "bob"],
    );
    let (stdout, stderr) = streams(cluster, &with(&second, &["--output", "json"]));
    let done: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(done["approval_count"], 2);
    assert_eq!(done["client_id"], "trading");
    assert_eq!(
        done["discovery_url"],
        format!("{ISSUER}/.well-known/openid-configuration")
    );
    let secret = done["client_secret"].as_str().unwrap();
    let audit = cluster.expect(&["audit", "list"], 0, &["ApplicationRegistered"]);
    for text in [
        stderr,
        audit,
        cluster.log(1),
        shown(cluster, "trading").to_string(),
    ] {
        assert!(!text.contains(secret), "{text}");
    }
    cluster.expect(&second, ALREADY, &["update trading --new-secret"]);
    cluster.expect(&base, PRE_CHECK, &["- roles", "application update trading"]);
}

fn update(cluster: &Cluster) {
    let narrow = command(
        "update",
        "trading",
        &[
            "--role",
            "dealer",
            "--require-role",
            "--allow-drills",
            "--phishing-resistant",
        ],
    );
    cluster.expect(
        &narrow,
        0,
        &[
            "trading/viewer will be removed",
            "locked out",
            "+ allow drills",
            "+ phishing resistant",
            "without a passkey or a card",
        ],
    );
    cluster.expect(
        &["application", "show", "trading"],
        0,
        &["change approved by alice"],
    );
    cluster.expect(&with(&narrow, BOB), 0, &["done, 2 of 2", "(unchanged)"]);
    assert_eq!(shown(cluster, "trading")["phishing_resistant"], true);
    let open = command(
        "update",
        "trading",
        &[
            "--clear",
            "roles",
            "--require-role=false",
            "--phishing-resistant=false",
        ],
    );
    cluster.expect_two_approvals(&open, 0, "done, 2 of 2");
    let now = shown(cluster, "trading");
    assert_eq!(now["roles"], json!([]));
    assert_eq!(now["require_role"], false);
    assert_eq!(now["phishing_resistant"], false);
    assert_eq!(now["client"]["allow_drills"], true);
    cluster.expect(&open, ALREADY, &[]);

    let renew = command(
        "update",
        "trading",
        &["--new-secret", "--print", "oauth2-proxy"],
    );
    assert_eq!(streams(cluster, &renew).0, "");
    let (stdout, stderr) = streams(cluster, &with(&renew, BOB));
    let config: toml::Table = toml::from_str(&stdout).unwrap();
    assert_eq!(config["oidc_issuer_url"].as_str(), Some(ISSUER));
    let secret = config["client_secret"].as_str().unwrap();
    assert!(secret.chars().all(char::is_alphanumeric) && !stderr.contains(secret));
    for (program, line) in [
        ("apache", "OIDCRemoteUserClaim sub"),
        ("spring", "user-name-attribute=sub"),
    ] {
        let show = ["application", "show", "trading", "--print", program];
        cluster.expect(&show, 0, &[line, "PASTE_THE_CLIENT_SECRET"]);
    }
}

fn other_kinds(cluster: &Cluster) {
    let mobile = command(
        "register",
        "mobile",
        &["--public", "--redirect-uri", "com.example.app:/back"],
    );
    cluster.expect(
        &with(&mobile, &["--print", "apache"]),
        USAGE,
        &["with a secret"],
    );
    cluster.expect_two_approvals(&mobile, 0, "a public client");
    assert_eq!(shown(cluster, "mobile")["client"]["issuer"], ISSUER);

    let certificate = cluster.path("operators/alice.pem");
    let flags = [
        "--redirect-uri",
        "https://batch.example/back",
        "--public-key",
    ];
    let batch = command("register", "batch", &flags);
    let notes = cluster.path("notes.txt");
    std::fs::write(&notes, "no key").unwrap();
    cluster.expect(
        &with(&batch, &[notes.to_str().unwrap()]),
        PRE_CHECK,
        &["notes.txt", "JWK"],
    );
    cluster.expect_two_approvals(
        &with(&batch, &[certificate.to_str().unwrap()]),
        0,
        "private_key_jwt",
    );

    cluster.expect_two_approvals(
        &command("register", "ccms", &["--single-sign-on"]),
        0,
        "done, 2 of 2",
    );
    assert_eq!(shown(cluster, "ccms")["client"], Value::Null);
    cluster.expect(
        &command("register", "wiki", &[]),
        PRE_CHECK,
        &["redirect URI"],
    );
}

fn confirmation(cluster: &Cluster) {
    let confirms = |id: &str| shown(cluster, id)["client"]["confirm_logins"] == true;
    let fix = "application update mobile --confirm-logins";
    let is_named = || cluster.operator(&["doctor"]).1.contains(fix);
    assert!(confirms("mobile") && !confirms("batch") && !is_named());

    let off = command("update", "mobile", &["--confirm-logins=false"]);
    let warnings = ["lowers protection", "do not confirm logins to mobile"];
    cluster.expect(&with(&off, &["--dry-run"]), 0, &warnings);
    cluster.expect_two_approvals(&off, 0, "done, 2 of 2");
    let relabel = command("update", "mobile", &["--label", "Mobile"]);
    cluster.expect_two_approvals(&relabel, 0, "without --confirm-logins");
    assert!(!confirms("mobile") && is_named());

    let on = command("update", "mobile", &["--confirm-logins"]);
    cluster.expect_two_approvals(&on, 0, "done, 2 of 2");
    assert!(confirms("mobile") && !is_named());
}

fn api_and_real_days(cluster: &Cluster) {
    assert_eq!(shown(cluster, "mobile")["client"]["real_days"], true);
    let flags = [
        "--audience=orders",
        "--idle-timeout=4h",
        "--keep-alive=false",
        "--real-days=false",
    ];
    let change = command("update", "mobile", &flags);
    cluster.expect(&change, PRE_CHECK, &["register it first", "real unplanned"]);
    cluster.expect_two_approvals(
        &command("register", "orders", &["--api"]),
        0,
        "/oauth2/introspect",
    );
    cluster.expect_two_approvals(&change, 0, "done, 2 of 2");
    let client = &shown(cluster, "mobile")["client"];
    assert_eq!(client["audiences"], json!(["orders"]));
    assert_eq!(client["idle_timeout_seconds"], 14_400);
    assert_eq!(client["keep_alive"], false);
    let (_, report) = cluster.operator(&["doctor"]);
    assert!(
        report.contains("nobody can use mobile on a real"),
        "{report}"
    );
}

fn retire(cluster: &Cluster) {
    let retire = command("retire", "trading", &[]);
    cluster.expect(&with(&retire, &["--dry-run"]), 0, &["would retire"]);
    assert_eq!(shown(cluster, "trading")["retired"], false);
    cluster.expect(&retire, 0, &["is retired"]);
    cluster.expect(&retire, ALREADY, &[]);
    let relabel = command("update", "trading", &["--label", "Trading"]);
    cluster.expect(&relabel, PRE_CHECK, &["application register trading"]);
    let again = command(
        "register",
        "trading",
        &["--redirect-uri", "https://new.example/back"],
    );
    cluster.expect_two_approvals(&again, 0, "shown only this once");
}

#[test]
fn protos_are_written_with_the_error_details() {
    let folder = tempfile::tempdir().unwrap();
    let output = tidemark(&["protos", "--dir", folder.path().to_str().unwrap()]);
    assert!(output.status.success(), "{output:?}");
    for (root, name) in [
        ("proto", "tidemark/auth/v1/auth_service.proto"),
        ("proto", "service-config.json"),
        ("crates/proto/details", "google/rpc/error_details.proto"),
    ] {
        let [written, source] = [folder.path(), &repository(root)]
            .map(|base| std::fs::read_to_string(base.join(name)).unwrap());
        assert_eq!(written, source);
    }
}
