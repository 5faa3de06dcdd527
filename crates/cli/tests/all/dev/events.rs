//! Takes one service through every event twice. Somebody logs in after each.

use std::io::Write as _;

use serde_json::{Value, json};

use super::harness::{Dev, http, port, text};
use crate::cluster::until;
use crate::portal::http::connect;

/// Causes the event, checks the state, and returns a new token.
fn step(dev: &Dev, path: &str, primary: &str, serving: &str, lost: &[&str]) -> String {
    let mut state = dev.post(path);
    state.as_object_mut().unwrap().remove("time");
    let drill = primary != serving;
    let expected = json!({ "primary": primary, "serving": serving, "drill": drill, "lost": lost });
    assert_eq!(state, expected, "{path}");
    let token = dev.log_in(&dev.person("ALICE"));
    assert!(dev.is_active(&token), "{path}");
    token
}

fn expect_conflicts(dev: &Dev, paths: &[&str]) {
    let roles = || {
        let state = dev.expect("GET /state", 200);
        ["primary", "serving", "drill", "lost"].map(|key| state[key].clone())
    };
    let before = roles();
    for path in paths {
        dev.expect(&format!("POST {path}"), 409);
    }
    assert_eq!(roles(), before);
}

/// The provider's keys, and its verdict on a made-up code from a client with this secret.
fn provider(dev: &Dev, secret: &str) -> (String, Value) {
    let id = text(&dev.document["openid_connect"]["client_id"]);
    let (_, keys) = http(port(&dev.document["portal"]), "GET /oauth2/keys", &[], "");
    (keys, dev.client_verdict(id, secret))
}

#[test]
fn every_event_works_twice_and_a_reset_keeps_the_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let secret = text(&dev.document["openid_connect"]["client_secret"]);
    let first = provider(&dev, secret);
    assert_eq!(first.1, "invalid_grant");
    assert_eq!(provider(&dev, "wrong").1, "invalid_client");

    for (old, new) in [("east", "west"), ("west", "east")] {
        expect_conflicts(&dev, &["/drill/end", "/centres/east/return"]);
        let before = step(&dev, "/leader/restart", old, old, &[]);
        let in_drill = step(&dev, "/drill/begin", old, new, &[]);
        assert!(!dev.is_active(&before));
        expect_conflicts(&dev, &["/drill/begin", "/switchover"]);
        step(&dev, "/leader/restart", old, new, &[]);
        let kept = step(&dev, "/drill/end", old, old, &[]);
        assert!(!dev.is_active(&in_drill));

        step(&dev, "/switchover", new, new, &[]);
        let [lose, back] = ["lose", "return"].map(|verb| format!("/centres/{new}/{verb}"));
        step(&dev, &lose, old, old, &[new]);
        let lose_both = format!("/centres/{old}/lose");
        expect_conflicts(&dev, &[&lose, &lose_both, "/drill/begin", "/switchover"]);
        step(&dev, &back, old, old, &[]);
        step(&dev, "/switchover", new, new, &[]);
        assert!(dev.is_active(&kept));
        // The second round has dates that the machine's clock has never shown.
        step(&dev, "/clock/advance?seconds=15000000", new, new, &[]);
    }
    for event in ["/drill/begin", "/centres/east/lose"] {
        dev.post(event);
        let before = dev.log_in(&dev.person("BOB"));
        step(&dev, "/reset", "east", "east", &[]);
        assert!(!dev.is_active(&before));
        assert_eq!(provider(&dev, secret), first);
        dev.log_in(&dev.person("IVAN"));
    }
}

#[test]
fn a_drill_survives_neither_a_lost_centre_nor_its_own_end_but_the_service_does() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    // The control finishes although its client has gone.
    let request = b"POST /drill/begin HTTP/1.0\r\nHost: localhost\r\n\r\n";
    connect(dev.controls_port()).write_all(request).unwrap();
    until("the drill", || {
        dev.expect("GET /state", 200)["drill"] == true
    });

    step(&dev, "/centres/west/lose", "east", "east", &["west"]);
    step(&dev, "/centres/west/return", "east", "east", &[]);
    step(&dev, "/drill/begin", "east", "west", &[]);
    step(&dev, "/centres/east/lose", "west", "west", &["east"]);
    step(
        &dev,
        "/clock/advance?seconds=3600",
        "west",
        "west",
        &["east"],
    );
    step(&dev, "/centres/east/return", "west", "west", &[]);
    step(&dev, "/drill/begin", "west", "east", &[]);
    step(&dev, "/clock/advance?seconds=3600", "west", "east", &[]);
    step(&dev, "/clock/advance?seconds=86400", "west", "west", &[]);
}
