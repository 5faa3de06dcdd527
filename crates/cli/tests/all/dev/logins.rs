//! People log in at once, with request ids that are dated by the machine's clock.

use std::fs;

use client::{Pool, rpc};
use credential::otp::totp::{self, Parameters};
use credential::secret::Seed;
use proto::account::v1::ChangeReason;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{ChangePasswordRequest, ListLandingOptionsRequest};
use serde_json::{Value, json};

use super::harness::{Dev, http, port, request_id, text};
use crate::cluster::{code_and_text, tidemark, until_ok};
use crate::portal::http::Browser;

fn seconds(state: &Value) -> i64 {
    let time: jiff::Timestamp = text(&state["time"]).parse().unwrap();
    time.as_second()
}

#[test]
fn everybody_logs_in_at_once_and_again_after_the_clock_has_moved() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    assert_eq!(dev.expect("GET /", 200), dev.document);
    let alice = dev.person("ALICE");

    // The profile names the portal and both balancers, so nothing is left unchecked.
    until_ok("every public address works", || {
        let status = tidemark(&["status", "--profile", text(&dev.document["profile"])]);
        let (_, shown) = code_and_text(&status);
        let is_yes = shown.contains("log in?      Yes, at east.\n");
        is_yes.then_some(()).ok_or(shown)
    });

    // The printed seed gives the same code as the control.
    let seed = Seed::parse(text(&alice["totp_secret"])).unwrap();
    let before = seconds(&dev.expect("GET /state", 200));
    let first = dev.post("/people/alice/code");
    let after = seconds(&dev.expect("GET /state", 200));
    let codes = [before, after].map(|time| {
        let step = u64::try_from(time / 30).unwrap();
        let code = totp::code(&seed, Parameters::default(), step).unwrap();
        json!({ "code": code.text(), "advanced_seconds": 0 })
    });
    assert!(codes.contains(&first), "{first}");

    for person in dev.document["people"].as_array().unwrap() {
        dev.log_in(person);
    }
    let mail = dev.expect("GET /people/IVAN/mail", 200);
    assert_eq!(mail["to"], "ivan@dev.example");
    assert!(text(&mail["subject"]).contains("驗證碼"), "{mail}");
    dev.expect("POST /people/NOBODY/code", 404);

    // Each login spends a code, so the clock must move.
    let tokens = [(); 3].map(|()| dev.log_in(&alice));
    assert!(dev.is_active(&tokens[2]));
    assert!(seconds(&dev.expect("GET /state", 200)) > before + 60);

    let later = dev.post("/clock/advance?seconds=86400");
    assert!(seconds(&later) >= before + 86_400, "{later}");
    assert!(!dev.is_active(&tokens[2]));
    assert!(dev.is_active(&dev.log_in(&alice)));
    let refused = dev.expect("POST /clock/advance?seconds=99999999", 400);
    assert!(text(&refused["error"]).contains("365 days"), "{refused}");
    assert!(seconds(&dev.expect("GET /state", 200)) < before + 2 * 86_400);

    let discovery = "GET /.well-known/openid-configuration";
    let (_, body) = http(port(&dev.document["portal"]), discovery, &[], "");
    let provider: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(provider["issuer"], dev.document["openid_connect"]["issuer"]);

    let files = text(&dev.document["profile"]).to_owned();
    dev.terminate();
    assert!(!fs::exists(files).unwrap());
}

#[test]
fn a_dropped_token_is_committed_and_never_issued_again() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    dev.post("/responses/drop-next?method=VerifyFactor");
    let message = dev.begin_login(&dev.person("BOB"));
    let channel = dev.pool("front_end").endpoints()[0].channel.clone();
    let send = || {
        let mut front = AuthServiceClient::new(channel.clone());
        let verified = front.verify_factor(client::request(message.clone()));
        client::Error::from(dev.runtime.block_on(verified).unwrap_err())
    };
    let lost = send();
    assert_eq!(lost.code(), tonic::Code::Unavailable);
    assert_eq!(lost.reason(), None);
    assert_eq!(send().reason(), Some("ALREADY_DONE"));
    assert!(dev.is_active(&dev.log_in(&dev.person("BOB"))));
}

#[test]
fn the_portal_leads_to_a_new_login_after_a_dropped_token() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let bob = dev.person("BOB");
    let mut browser = Browser::new(port(&dev.document["portal"]));
    browser.open("/login?option=ccms-otp-online");
    dev.post("/responses/drop-next?method=VerifyFactor");
    for (path, shown) in [("/login?", "Please log in again"), ("/account", "Log out")] {
        browser.submit(&[("user_id", "BOB"), ("password", text(&bob["password"]))]);
        let code = dev.post("/people/bob/code");
        browser.submit(&[("step", "login"), ("code", text(&code["code"]))]);
        assert!(
            browser.path.starts_with(path) && browser.page.contains(shown),
            "{}",
            browser.page
        );
    }
}

#[test]
fn a_change_with_a_lost_response_is_applied_once_and_never_leaves_its_drill() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let mut person = dev.person("CAROL");
    let send = |pool: &Pool, message: &ChangePasswordRequest| {
        let call = rpc!(AuthServiceClient::change_password);
        dev.runtime.block_on(pool.send(message.clone(), call))
    };
    let lose_change = |person: &Value, new_password: &str| {
        let pool = dev.pool("front_end").with_token(&dev.log_in(person));
        let message = ChangePasswordRequest {
            request_id: request_id(),
            current_password: text(&person["password"]).to_owned(),
            new_password: new_password.to_owned(),
            reason: ChangeReason::Routine.into(),
            ..ChangePasswordRequest::default()
        };
        dev.post("/responses/drop-next?method=ChangePassword");
        let lost = send(&pool.at_most_once(), &message).unwrap_err();
        assert_eq!(lost.reason(), None, "{lost}");
        (pool, message)
    };

    let (pool, message) = lose_change(&person, "a kettle on the mainland");
    // Executed again, it would fail, because the current password has changed.
    send(&pool, &message).unwrap();
    dev.post("/drill/begin");
    assert_eq!(
        send(&pool, &message).unwrap_err().reason(),
        Some("LINE_CHANGED")
    );
    person["password"] = json!(message.new_password);

    let (pool, message) = lose_change(&person, "a teapot on the island");
    dev.post("/drill/end");
    assert_eq!(
        send(&pool, &message).unwrap_err().reason(),
        Some("LINE_CHANGED")
    );
    assert!(dev.is_active(&dev.log_in(&person)));
}

#[test]
fn events_are_refused_while_an_operator_has_closed_the_session() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let front = dev.pool("front_end");
    let landing = || {
        let call = rpc!(AuthServiceClient::list_landing_options);
        let listed = front.send(ListLandingOptionsRequest::default(), call);
        dev.runtime.block_on(listed).unwrap().session
    };
    let (session, profile) = (landing().unwrap().session, text(&dev.document["profile"]));
    let close = ["session", "close", &session, "--confirm", &session];
    let closed = crate::cluster::tidemark(&[&close[..], &["--profile", profile]].concat());
    assert!(closed.status.success(), "{closed:?}");
    crate::cluster::until("no centre serves", || {
        dev.expect("GET /state", 200)["serving"].is_null()
    });
    let refused = dev.expect("POST /clock/advance?seconds=5", 409);
    assert!(text(&refused["error"]).contains("/reset"), "{refused}");
    assert!(!landing().is_some_and(|session| session.open));
}

#[test]
fn an_imported_person_logs_in_with_their_own_password_and_seed() {
    let folder = tempfile::tempdir().unwrap();
    // The password is "imported secret".
    let file = "participant,id,class,name,login_name,password_hash,totp_secret\n\
        ACME,ZOE,user,Zoe Zhang,zoe@acme.example,{SSHA}zLu+Sb/dOahiNvn4dYqxp35jssJzYWx0c2FsdA==,GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ\n";
    fs::write(folder.path().join("people.csv"), file).unwrap();
    let dev = Dev::start(folder.path(), &["--import", "people.csv"]);
    let mut zoe = dev.person("ZOE");
    assert_eq!(zoe["password"], Value::Null);
    zoe["password"] = json!("imported secret");
    assert!(dev.is_active(&dev.log_in(&zoe)));
    zoe["user_id"] = json!("zoe@acme.example");
    assert!(dev.is_active(&dev.log_in(&zoe)));
}
