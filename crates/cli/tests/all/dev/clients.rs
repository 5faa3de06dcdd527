//! The first client is as strict as a new one in production, and the released one stays lenient.

use serde_json::json;

use super::harness::{Dev, text};
use crate::portal::http::{Browser, between};

const CALLBACK: &str = "http://localhost:4180/oauth2/callback";
const PKCE: &str =
    "&code_challenge_method=S256&code_challenge=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

fn gets_code(browser: &mut Browser, client: &str, pkce: &str) -> bool {
    let query = format!("response_type=code&scope=openid&redirect_uri={CALLBACK}{pkce}");
    let path = format!("/oauth2/authorize?client_id={client}&{query}");
    browser.send("GET", &path, &[], "");
    let location = between(&browser.page, "\r\nlocation: ", "\r\n");
    location.is_some_and(|url| url.starts_with(CALLBACK) && url.contains("code="))
}

#[test]
fn the_first_client_has_productions_defaults_and_the_released_one_names_its_waivers() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let (first, released) = (&dev.document["clients"][0], &dev.document["openid_connect"]);
    assert_eq!(first["client_id"], "standard-app");
    assert_eq!(first["waivers"], json!([]));
    assert_eq!(released["client_id"], "demo-app");
    let waivers = json!(["--waive-pkce", "--allow-drills"]);
    assert_eq!(released["waivers"], waivers);
    let secret = text(&first["client_secret"]);
    assert_eq!(dev.client_verdict("standard-app", secret), "invalid_grant");

    // A client that operators register without any switch has the same settings.
    let uris = first["redirect_uris"].as_array().unwrap().iter();
    let uris: Vec<_> = uris
        .map(|uri| format!("--redirect-uri {}", text(uri)))
        .collect();
    dev.approve(&format!(
        "application register own-app --role approver --role viewer --reason test {}",
        uris.join(" ")
    ));
    assert_eq!(dev.settings("standard-app"), dev.settings("own-app"));
    assert_ne!(dev.settings("demo-app"), dev.settings("own-app"));

    let mut browser = dev.browser(&dev.person("ALICE"));
    assert!(gets_code(&mut browser, "standard-app", PKCE));
    assert!(!gets_code(&mut browser, "standard-app", ""));
    assert!(gets_code(&mut browser, "demo-app", ""));

    dev.post("/drill/begin");
    let mut browser = dev.browser(&dev.person("BOB"));
    assert!(!gets_code(&mut browser, "standard-app", PKCE));
    assert!(gets_code(&mut browser, "demo-app", PKCE));
}
