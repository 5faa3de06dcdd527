//! Imported password hashes: which are accepted, and how the first login rehashes them.

use crate::world::{Shape, World, at, prepared, request_at, until, verifier, world};
use domain::auth::portal::LandingOption;
use domain::directory::account::Account;
use domain::primitives::id::AccountId;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::AdvanceClockRequest;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use tonic::Status;
use tonic_types::StatusExt;

const EAST: usize = 0;
/// A hash of "password" at far below our cost, from the Argon2 reference implementation's tests.
const CHEAP: &str =
    "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";
/// "abc", as an LDAP directory stores it.
const SALTED_SHA: &str = "{SSHA}nY3XciKCG/gkt6gc1cJg5fs8Uo8nxDgH";

fn now(world: &World) -> String {
    request_at(world.nodes[EAST].lines().time())
}

async fn import(world: &World, verifiers: &[&str]) -> Result<(), Status> {
    let row = |(line, hash): (u32, &&str)| AccountRow {
        line,
        user_id: format!("U{line}"),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: "somebody".to_owned(),
        card_number: format!("CARD-{line}"),
        card_verifier: (*hash).to_owned(),
        ..AccountRow::default()
    };
    let rows = (1..).zip(verifiers).map(row).collect();
    world.import(rows).await.map(drop)
}

/// Advances the clock to 18:01, and waits until session 1 is open.
async fn open_session_1(world: &World) {
    let to = at(18, 1);
    let time = prost_types::Timestamp {
        seconds: i64::try_from(to.0 / 1_000).unwrap(),
        nanos: 0,
    };
    ClockServiceClient::new(world.operator(EAST, &world.kay).await)
        .advance_clock(AdvanceClockRequest {
            request_id: now(world),
            clock_time: Some(time),
        })
        .await
        .unwrap();
    until("session 1 is open", async || {
        let state = world.nodes[EAST].lines().main().state();
        state.header().current.as_ref().map(|_| ())
    })
    .await;
}

async fn begin(world: &World, user_id: &str, password: &str) {
    let front = world.nodes[EAST].addresses().front;
    let channel = world.channel(front, &world.front).await.unwrap();
    AuthServiceClient::new(channel)
        .begin_login(BeginLoginRequest {
            request_id: now(world),
            user_id: user_id.to_owned(),
            option: LandingOption::SmartcardOnlineAndReports.id().to_owned(),
            password: password.to_owned(),
            client_address: "192.0.2.1".to_owned(),
        })
        .await
        .unwrap();
}

fn account(world: &World, user_id: &str) -> Account {
    let state = world.nodes[EAST].lines().main().state();
    let id = AccountId::parse(user_id).unwrap();
    state.account(&id).cloned().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn low_cost_hash_is_rehashed_after_a_correct_password_s21() {
    let world = world(Shape::TwoCentres).await;
    let ours = verifier("a password of our own");
    import(&world, &[CHEAP, &ours]).await.unwrap();
    open_session_1(&world).await;
    let [imported, ours] = ["U1", "U2"].map(|id| account(&world, id));
    begin(&world, "U1", "not the password").await;
    let failed = account(&world, "U1").attempts;
    begin(&world, "U2", "a password of our own").await;
    begin(&world, "U1", "password").await;
    let after = until("the verifier is another", async || {
        let now = account(&world, "U1");
        let hash = now.card.as_ref()?.password.verifier.clone();
        (hash != imported.card.as_ref()?.password.verifier).then_some(now)
    })
    .await;
    let [before, password] = [imported, after].map(|account| account.card.unwrap().password);
    assert_eq!(password.version, before.version);
    assert_eq!(password.set_at, before.set_at);
    // The password still works, and is not rehashed a second time.
    begin(&world, "U1", "password").await;
    let attempts = account(&world, "U1").attempts;
    assert_eq!(attempts, failed, "the wrong one alone has failed");
    assert_eq!(account(&world, "U1").card.unwrap().password, password);
    assert_eq!(account(&world, "U2").card, ours.card);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_above_the_cost_limit_or_of_an_unknown_kind_is_refused() {
    let world = world(Shape::TwoCentres).await;
    let costly = CHEAP.replace("m=256", "m=1048576");
    let refused = import(&world, &[CHEAP, &costly, "$1$salt$hash"])
        .await
        .unwrap_err();
    let problems = refused.get_details_bad_request().unwrap().field_violations;
    let fields: Vec<&str> = problems
        .iter()
        .map(|violation| violation.field.as_str())
        .collect();
    assert_eq!(fields, ["line 2 card_verifier", "line 3 card_verifier"]);
    assert!(problems[0].description.contains("above the limit"));
    assert!(problems[1].description.contains("bcrypt"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_with_foreign_hashes_work_before_and_after_the_rehash_s21() {
    let long = "long ".repeat(80);
    let cases = [
        (SALTED_SHA, "abc"),
        ("{SSHA}da5Mf1EIrk3H2GhfFlSSBx6r1ddLCaF0", long.as_str()),
        (
            "$2b$10$xSDIVyl2UIBLPNzDqJoIHeUnx4fREdQ8GHbNTrM06vzYT6kqUiOIy",
            "correct harbour staple",
        ),
        // Hashed with our own parameters, but without Unicode normalisation.
        (
            "$argon2id$v=19$m=19456,t=2,p=1$7Nsy+TgMye2AjyZBudNwzw$13e0TQHy1tRxrkmIIxWGuDJaXE6sv3eALRb9os4pknU",
            "測試密碼，１２３４",
        ),
    ];
    let world = world(Shape::TwoCentres).await;
    import(&world, &cases.map(|(hash, _)| hash)).await.unwrap();
    open_session_1(&world).await;
    for (number, (hash, password)) in (1..).zip(cases) {
        let (user, card) = (format!("U{number}"), world.card(&format!("CARD-{number}")));
        let stored = || account(&world, &user).card.unwrap().password.verifier;
        let imported = stored();
        let (_, wrong) = world.log_in_with(&user, "wrong", &card).await;
        assert!(wrong.is_err(), "{hash}");
        assert_eq!(stored(), imported, "{hash}");
        world.log_in_with(&user, password, &card).await.1.unwrap();
        until("the hash is replaced", async || {
            (stored() != imported).then_some(())
        })
        .await;
        world.log_in_with(&user, password, &card).await.1.unwrap();
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_hash_is_refused_until_the_rules_are_raised() {
    let mut world = prepared(Shape::TwoCentres);
    let path = world.folder().join("founding.json");
    let mut founding: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    founding
        .as_object_mut()
        .unwrap()
        .remove("rules_version")
        .unwrap();
    std::fs::write(&path, founding.to_string()).unwrap();
    // The other node never starts, so its version stays unknown and the rules stay at 1.
    let node = world.start(EAST).await.unwrap();
    world.nodes.push(node);
    world.wait_bootstrapped().await;
    let refused = import(&world, &[SALTED_SHA]).await.unwrap_err();
    let reason = refused.get_details_error_info().unwrap().reason;
    assert_eq!(reason, "UPGRADE_INCOMPLETE");
    assert_eq!(
        world.nodes[EAST].lines().main().state().accounts().count(),
        0
    );
    import(&world, &[CHEAP]).await.unwrap();
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_with_too_many_rows_is_rejected_before_row_validation() {
    let world = world(Shape::TwoCentres).await;
    let wrong = vec!["$argon2"; 600];
    let refused = import(&world, &wrong).await.unwrap_err();
    let problems = refused.get_details_bad_request().unwrap().field_violations;
    assert_eq!(problems.len(), 1);
    assert!(problems[0].description.contains("at most 500"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_password_in_an_import_is_rejected_and_not_echoed_s25() {
    let world = world(Shape::TwoCentres).await;
    let clear = "harbour-lantern-18";
    let refused = import(&world, &[CHEAP, clear]).await.unwrap_err();
    assert!(!format!("{refused:?}").contains(clear), "{refused:?}");
    let problems = refused.get_details_bad_request().unwrap().field_violations;
    let fields: Vec<&str> = problems
        .iter()
        .map(|violation| violation.field.as_str())
        .collect();
    assert_eq!(fields, ["line 2 card_verifier"]);
    assert!(
        world.nodes[EAST]
            .lines()
            .main()
            .state()
            .accounts()
            .next()
            .is_none()
    );
    world.stop().await;
}
