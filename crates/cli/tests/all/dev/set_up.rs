//! The newcomer's first set-up, with a spoken code.

use client::rpc;
use credential::otp::totp::{self, Parameters};
use credential::secret::Seed;
use proto::account::v1::{Channel, Portal};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::{BeginInitiationRequest, ConfirmInitiationRequest, RequestActivationRequest};
use serde_json::json;

use super::harness::{Dev, port, request_id, text};
use crate::portal::http::Browser;

const PASSWORD: &str = "a kettle on the mainland";

fn code(dev: &Dev, kind: &str) -> String {
    text(&dev.post(&format!("/people/NEWCOMER/{kind}"))["code"]).to_owned()
}

fn set_up_an_app_by_api(dev: &Dev) {
    let (front, spoken) = (dev.pool("front_end"), code(dev, "spoken-code"));
    let message = RequestActivationRequest {
        request_id: request_id(),
        user_id: "NEWCOMER".to_owned(),
        portal: Portal::Ccms.into(),
        ..RequestActivationRequest::default()
    };
    let requested = front.send(message, rpc!(AuthServiceClient::request_activation));
    dev.runtime.block_on(requested).unwrap();
    let mailed = code(dev, "code");
    let begin = |spoken: &str| {
        let message = BeginInitiationRequest {
            request_id: request_id(),
            user_id: "NEWCOMER".to_owned(),
            portal: Portal::Ccms.into(),
            activation_code: mailed.clone(),
            proof: Some(Proof::SecondHalf(spoken.to_owned())),
            channel: Channel::Authenticator.into(),
            ..BeginInitiationRequest::default()
        };
        let begun = front.send(message, rpc!(AuthServiceClient::begin_initiation));
        dev.runtime.block_on(begun)
    };
    let refused = begin("83ANJ-QM43B").err().unwrap();
    assert_eq!(refused.reason(), Some("CREDENTIALS_REJECTED"));
    let begun = begin(&spoken).unwrap();

    let seed = Seed::parse(&begun.authenticator.unwrap().secret_base32).unwrap();
    let now: jiff::Timestamp = text(&dev.expect("GET /state", 200)["time"])
        .parse()
        .unwrap();
    let step = u64::try_from(now.as_second() / 30).unwrap();
    let first = totp::code(&seed, Parameters::default(), step).unwrap();
    let message = ConfirmInitiationRequest {
        request_id: request_id(),
        initiation_id: begun.initiation_id,
        code: first.text().to_owned(),
        new_password: PASSWORD.to_owned(),
        ..ConfirmInitiationRequest::default()
    };
    let confirmed = front.send(message, rpc!(AuthServiceClient::confirm_initiation));
    dev.runtime.block_on(confirmed).unwrap();
}

fn set_up_mailed_codes_at_the_portal(dev: &Dev) {
    let mut browser = Browser::new(port(&dev.document["portal"]));
    browser.open("/setup");
    browser.submit(&[("user_id", "NEWCOMER")]);
    browser.submit(&[
        ("step", "activation"),
        ("activation_code", &code(dev, "code")),
    ]);
    browser.submit(&[("step", "channel"), ("channel", "email")]);
    browser.submit(&[
        ("step", "proof"),
        ("second_half", &code(dev, "spoken-code")),
    ]);
    browser.submit(&[
        ("step", "password"),
        ("new_password", PASSWORD),
        ("repeat_password", PASSWORD),
    ]);
    browser.submit(&[("step", "enrol"), ("code", &code(dev, "code"))]);
}

#[test]
fn the_newcomer_sets_up_by_api_and_after_a_reset_at_the_portal_in_a_drill() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path(), &[]);
    let mut person = dev.document["newcomer"].clone();
    assert!(person["password"].is_null() && person["totp_secret"].is_null());
    person["password"] = json!(PASSWORD);

    // A code from the start would have expired by now.
    dev.post("/clock/advance?seconds=7200");
    set_up_an_app_by_api(&dev);
    assert!(dev.is_active(&dev.log_in(&person)));
    for id in ["NEWCOMER", "ALICE"] {
        dev.expect(&format!("POST /people/{id}/spoken-code"), 409);
    }
    dev.expect("POST /people/NOBODY/spoken-code", 404);

    dev.post("/reset");
    dev.post("/drill/begin");
    set_up_mailed_codes_at_the_portal(&dev);
    assert!(dev.is_active(&dev.log_in(&person)));
}
