//! Imported password hashes: which are accepted, and how the first login rehashes them.

use domain::auth::portal::LandingOption;
use domain::directory::account::Account;
use domain::primitives::id::AccountId;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::cluster::{Cluster, Shape, until};
use tonic::Status;
use tonic_types::StatusExt;

use super::support::{EAST, advance, at, import_accounts, issue_card, log_in_with, verifier};

/// A hash of "password" at far below our cost, from the Argon2 reference implementation's tests.
const CHEAP: &str =
    "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";
/// "abc", as an LDAP directory stores it.
const SALTED_SHA: &str = "{SSHA}nY3XciKCG/gkt6gc1cJg5fs8Uo8nxDgH";

async fn import(cluster: &Cluster, verifiers: &[&str]) -> Result<(), Status> {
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
    import_accounts(cluster, rows).await.map(drop)
}

/// Advances the clock to 18:01, and waits until session 1 is open.
async fn open_session_1(cluster: &Cluster) {
    advance(cluster, at(18, 1)).await;
    until("session 1 is open", async || {
        let state = cluster.node(EAST).lines().main().state();
        state.header().current.as_ref().map(|_| ())
    })
    .await;
}

async fn begin(cluster: &Cluster, user_id: &str, password: &str) {
    let channel = cluster.dial_front("web-1", EAST);
    AuthServiceClient::new(channel)
        .begin_login(BeginLoginRequest {
            request_id: cluster.id(),
            user_id: user_id.to_owned(),
            option: LandingOption::SmartcardOnlineAndReports.id().to_owned(),
            password: password.to_owned(),
            client_address: "192.0.2.1".to_owned(),
        })
        .await
        .unwrap();
}

fn account(cluster: &Cluster, user_id: &str) -> Account {
    let state = cluster.node(EAST).lines().main().state();
    let id = AccountId::parse(user_id).unwrap();
    state.account(&id).cloned().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn low_cost_hash_is_rehashed_after_a_correct_password_s21() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let ours = verifier("a password of our own");
    import(&cluster, &[CHEAP, &ours]).await.unwrap();
    open_session_1(&cluster).await;
    let [imported, ours] = ["U1", "U2"].map(|id| account(&cluster, id));
    begin(&cluster, "U1", "not the password").await;
    let failed = account(&cluster, "U1").attempts;
    begin(&cluster, "U2", "a password of our own").await;
    begin(&cluster, "U1", "password").await;
    let after = until("the verifier is replaced", async || {
        let now = account(&cluster, "U1");
        let hash = now.card.as_ref()?.password.verifier.clone();
        (hash != imported.card.as_ref()?.password.verifier).then_some(now)
    })
    .await;
    let [before, password] = [imported, after].map(|account| account.card.unwrap().password);
    assert_eq!(password.version, before.version);
    assert_eq!(password.set_at, before.set_at);
    // The password still works, and is not rehashed a second time.
    begin(&cluster, "U1", "password").await;
    let attempts = account(&cluster, "U1").attempts;
    assert_eq!(
        attempts, failed,
        "only the wrong password counts as a failure"
    );
    assert_eq!(account(&cluster, "U1").card.unwrap().password, password);
    assert_eq!(account(&cluster, "U2").card, ours.card);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_above_the_cost_limit_or_of_an_unknown_kind_is_refused() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let costly = CHEAP.replace("m=256", "m=1048576");
    let refused = import(&cluster, &[CHEAP, &costly, "$1$salt$hash"])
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
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_password_hashes_of_other_algorithms_work_before_and_after_rehashing_s21() {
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
    let cluster = Cluster::small(Shape::TwoCentres).await;
    import(&cluster, &cases.map(|(hash, _)| hash))
        .await
        .unwrap();
    open_session_1(&cluster).await;
    for (number, (hash, password)) in (1..).zip(cases) {
        let (user, card) = (
            format!("U{number}"),
            issue_card(&cluster, &format!("CARD-{number}")),
        );
        let stored = || account(&cluster, &user).card.unwrap().password.verifier;
        let imported = stored();
        let wrong = log_in_with(&cluster, &user, "wrong", &card).await;
        assert!(wrong.is_err(), "{hash}");
        assert_eq!(stored(), imported, "{hash}");
        log_in_with(&cluster, &user, password, &card).await.unwrap();
        until("the hash is replaced", async || {
            (stored() != imported).then_some(())
        })
        .await;
        log_in_with(&cluster, &user, password, &card).await.unwrap();
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_with_too_many_rows_is_rejected_before_row_validation() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let wrong = vec!["$argon2"; 600];
    let refused = import(&cluster, &wrong).await.unwrap_err();
    let problems = refused.get_details_bad_request().unwrap().field_violations;
    assert_eq!(problems.len(), 1);
    assert!(problems[0].description.contains("at most 500"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_password_in_an_import_is_rejected_and_not_echoed_s25() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let clear = "harbour-lantern-18";
    let refused = import(&cluster, &[CHEAP, clear]).await.unwrap_err();
    assert!(!format!("{refused:?}").contains(clear), "{refused:?}");
    let problems = refused.get_details_bad_request().unwrap().field_violations;
    let fields: Vec<&str> = problems
        .iter()
        .map(|violation| violation.field.as_str())
        .collect();
    assert_eq!(fields, ["line 2 card_verifier"]);
    assert!(
        cluster
            .node(EAST)
            .lines()
            .main()
            .state()
            .accounts()
            .next()
            .is_none()
    );
    cluster.end().await;
}
