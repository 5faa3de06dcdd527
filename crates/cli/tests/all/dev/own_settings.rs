//! A team's own institution, portal settings, applications and callers.

use std::fs;

use serde_json::{Value, json};

use super::harness::{Dev, port, text};
use crate::cluster::{code_and_text, repository, tidemark};
use crate::exit::PRE_CHECK;
use crate::portal::http::{Browser, between, status_code};

fn shipped(path: &str) -> String {
    repository(path).to_str().unwrap().to_owned()
}

/// Returns the response to the proxy's call for this entry of `forward_auth`.
fn check<'a>(browser: &'a mut Browser, dev: &Dev, index: usize) -> &'a str {
    let url = text(&dev.document["forward_auth"][index]["check"]);
    let path = url.strip_prefix(text(&dev.document["portal"])).unwrap();
    browser.send("GET", path, &["Cookie: basket=7"], "");
    &browser.page
}

#[test]
fn forward_authentication_works_without_a_file_and_hides_the_login_cookie() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let mut stranger = Browser::new(port(&dev.document["portal"]));
    assert_eq!(status_code(check(&mut stranger, &dev, 0)), "401");
    let mut browser = dev.browser(&dev.person("DAVE"));
    let response = check(&mut browser, &dev, 0);
    assert!(response.contains("x-tidemark-user: DAVE\r\n"), "{response}");
    assert!(
        response.contains("x-tidemark-cookie: basket=7\r\n"),
        "{response}"
    );
}

#[test]
fn the_london_examples_files_work_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let files =
        ["institution", "portal"].map(|name| shipped(&format!("deploy/london/{name}.toml")));
    let flags = ["--institution", &files[0], "--portal-config", &files[1]];
    let dev = Dev::start(folder.path(), &flags);
    assert_eq!(dev.person("JUDY")["option"], "member-admin-otp");
    for round in ["start", "reset"] {
        for id in ["JUDY", "IVAN"] {
            dev.log_in(&dev.person(id));
        }
        let mut browser = dev.browser(&dev.person("ALICE"));
        assert!(browser.page.contains("Thames Clearing"), "{round}");
        let margin = check(&mut browser, &dev, 0);
        assert!(
            margin.contains("x-tidemark-scopes: margin-calls "),
            "{round}: {margin}"
        );
        assert_eq!(status_code(check(&mut browser, &dev, 1)), "401", "{round}");
        assert_eq!(dev.post("/reset")["warnings"], Value::Null);
    }
}

#[test]
fn a_production_portals_file_gives_its_brand_and_its_applications_move_to_this_host() {
    let folder = tempfile::tempdir().unwrap();
    let file = shipped("deploy/portal/portal.toml");
    let dev = Dev::start(folder.path(), &["--portal-config", &file]);
    assert_eq!(
        dev.document["forward_auth"][0]["url"],
        "http://localhost:8443/"
    );
    let mut person = dev.person("ERIN");
    person["option"] = json!("ccms-otp-reports");
    let mut browser = dev.browser(&person);
    assert!(browser.page.contains("Example Clearing"));
    assert_eq!(status_code(check(&mut browser, &dev, 0)), "200");
}

#[test]
fn a_file_that_cannot_work_is_refused_with_its_cause_before_anything_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let (data, file) = (folder.path().join("data"), folder.path().join("own.toml"));
    let read = |path: &str| fs::read_to_string(repository(path)).unwrap();
    let (portal, london) = (
        read("deploy/portal/portal.toml"),
        read("deploy/london/institution.toml"),
    );
    let base = crate::cluster::free_ports();
    let taken = format!(":{}/", base + 1);
    for (flag, contents, words) in [
        (
            "--portal-config",
            read("deploy/london/portal.toml"),
            "no scope \"margin-calls\"",
        ),
        (
            "--portal-config",
            portal.replace(":8443/", &taken),
            "itself has port",
        ),
        (
            "--portal-config",
            portal.replace(".com:8443", ".org"),
            "host of public_url",
        ),
        (
            "--portal-config",
            london.clone(),
            "is an institution's settings",
        ),
        (
            "--institution",
            london.replace("\"otp\"", "\"smartcard\""),
            "no smartcards",
        ),
        (
            "--institution",
            portal.clone(),
            "is a portal's configuration",
        ),
    ] {
        fs::write(&file, contents).unwrap();
        let [data_dir, file] = [&data, &file].map(|path| path.to_str().unwrap());
        let port = base.to_string();
        let run = tidemark(&["dev", "--port", &port, "--data-dir", data_dir, flag, file]);
        let (code, shown) = code_and_text(&run);
        assert_eq!(code, PRE_CHECK, "{shown}");
        assert!(
            shown.contains(words) && shown.contains("own.toml"),
            "{shown}"
        );
        assert!(!data.exists());
    }
}

#[test]
fn a_reset_keeps_what_operators_registered_and_restores_the_samples() {
    let folder = tempfile::tempdir().unwrap();
    // The password is "imported secret".
    let people = "participant,id,class,name,password_hash,totp_secret,roles\n\
        ACME,ZOE,user,Zoe Zhang,{SSHA}zLu+Sb/dOahiNvn4dYqxp35jssJzYWx0c2FsdA==,GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ,margin/dealer\n";
    fs::write(folder.path().join("people.csv"), people).unwrap();
    let dev = Dev::start(
        folder.path(),
        &["--import", "people.csv", "--data-dir", "data"],
    );
    let data = folder.path().join("data").display().to_string();

    dev.approve(&format!(
        "institution set {}",
        shipped("deploy/london/institution.toml")
    ));
    assert_eq!(dev.operator("participant create LATER Later").0, 0);
    let application = |words: &str| dev.approve(&format!("application {words} --reason test"));
    let callback = "--redirect-uri https://own.example/back";
    application("register margin --role dealer --require-role");
    application("register vault --api");
    let shown = application(&format!(
        "register trading {callback} --audience vault --participant LATER"
    ));
    let secret = between(&shown, "client secret  ", "\n").unwrap();
    application(&format!("register gone {callback}"));
    let standard = dev.settings("standard-app");
    application("update standard-app --waive-pkce");
    for id in ["gone", "demo-app"] {
        let (code, shown) = dev.operator(&format!("application retire {id} --reason test"));
        assert_eq!(code, 0, "{shown}");
    }
    let issued = tidemark(&["certificate", "issue", "back-end/own", "--dir", &data]);
    assert!(issued.status.success(), "{issued:?}");
    dev.approve(&format!(
        "caller register {data}/back-ends/own.pem --reason test"
    ));

    for _ in 0..2 {
        assert_eq!(dev.post("/reset")["warnings"], Value::Null);
    }
    assert_eq!(dev.client_verdict("trading", secret), "invalid_grant");
    let released = text(&dev.document["openid_connect"]["client_secret"]);
    assert_eq!(dev.client_verdict("demo-app", released), "invalid_grant");
    let show = |id: &str| dev.operator(&format!("application show {id}"));
    let (_, trading) = show("trading");
    assert!(
        trading.contains("vault") && trading.contains("LATER"),
        "{trading}"
    );
    assert_ne!(show("gone").0, 0);
    assert_eq!(dev.settings("standard-app"), standard);
    assert!(dev.operator("caller list").1.contains("back-end/own"));

    // The description follows the institution, and the imported role has its application now.
    let now = dev.expect("GET /", 200);
    let file = fs::read(format!("{data}/dev.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&file).unwrap(), now);
    let mut zoe = now["people"].as_array().unwrap().last().unwrap().clone();
    assert_eq!(zoe["option"], "margin-otp");
    zoe["password"] = json!("imported secret");
    let mut browser = dev.browser(&zoe);
    let response = check(&mut browser, &dev, 0);
    assert!(
        response.contains("x-tidemark-roles: dealer\r\n"),
        "{response}"
    );
}

#[test]
fn a_reset_reports_a_registration_that_it_cannot_repeat() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    dev.approve("application register vault --api --reason test");
    dev.approve("application register own --redirect-uri https://own.example/ --audience vault --reason test");
    let retired = dev.operator("application retire vault --reason test");
    assert_eq!(retired.0, 0, "{retired:?}");
    let state = dev.post("/reset");
    let warning = text(&state["warnings"][0]);
    assert!(
        warning.contains("of own") && warning.contains("vault"),
        "{warning}"
    );
    assert_eq!(dev.operator("application show own").0, 0);
}
