//! Imported people use their login names over gRPC, before and after a key rotation.

use client::rpc;
use credential::keys::key_file::Purpose;
use proto::admin::v1::AccountRow;
use proto::audit::v1::ExplainLoginRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use tests::Cluster;
use tests::calls::send;
use tests::cast::{APP, CARD, OTP, Person, YIP};
use tests::import::verifier;

const SECRET: &str = "MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U";
/// Their `id` is the text that they type.
const ANN: Person = Person {
    id: "Ann.Lee@firm.example",
    email: Some("ann@firm.example"),
    card: Some("K99"),
    ..YIP
};
const PAT: Person = Person {
    id: "pat@firm.example",
    email: Some("pat@firm.example"),
    ..YIP
};

fn row(id: &str, person: &Person, password_hash: &str, totp_secret: &str) -> AccountRow {
    AccountRow {
        user_id: id.to_owned(),
        participant_id: person.participant.to_owned(),
        account_class: person.class.into(),
        title: "New".to_owned(),
        email: person.email.unwrap().to_owned(),
        login_name: person.id.to_lowercase(),
        password_hash: password_hash.to_owned(),
        totp_secret: totp_secret.to_owned(),
        ..AccountRow::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn login_name_works_everywhere_and_no_secret_reaches_the_disk() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let hash = verifier(OTP, cluster.params());
    let with_card = AccountRow {
        card_number: "K99".to_owned(),
        card_verifier: verifier(CARD, cluster.params()),
        ..row("N1", &ANN, &hash, SECRET)
    };
    cluster
        .imports(Vec::new(), vec![with_card, row("N2", &PAT, &hash, "")])
        .await;
    let cards = tests::cast::Authenticators::with_cards_for(
        &[&ANN],
        cluster.profile(),
        cluster.now().await,
    );
    *cluster.authenticators() = cards;
    cluster.authenticators().enrol_app(&ANN, APP, SECRET);
    assert!(
        cluster
            .with_app(&ANN)
            .await
            .response
            .account
            .ends_with("/N1")
    );
    cluster.notice(&ANN, "moved here").await;
    cluster.with_card(&ANN).await;

    let proof = Proof::CurrentPassword(OTP.to_owned());
    cluster
        .initiate(&PAT, proof, proto::account::v1::Channel::Authenticator, "")
        .await
        .unwrap();
    cluster.with_app(&PAT).await;

    let message = ExplainLoginRequest {
        query: ANN.id.to_owned(),
    };
    let found = send(
        cluster.operators(1),
        &message,
        rpc!(AuditServiceClient::explain_login),
    )
    .await;
    assert!(!found.unwrap().attempts.is_empty());

    let file = cluster.with_new_key(3, Purpose::Seal);
    cluster.install_key_file(&file, cluster.running());
    cluster.announced(1, 3).await;
    cluster.put_to_use(3).await;
    cluster.wait_for_re_encryption().await;
    cluster.retire_key(1).await.unwrap();
    cluster.with_app(&ANN).await;
    for path in tests::search::files(cluster.folder()) {
        let bytes = std::fs::read(&path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        for secret in [SECRET, "abcdefghijklmnopqrst", &hash] {
            assert!(!text.contains(secret), "{}", path.display());
        }
    }

    let open = cluster.policy().await;
    let mut closed = open.clone();
    closed.credential_import_closed = true;
    cluster.apply_policy(&closed).await;
    assert!(cluster.set_policy(1, &open).await.is_err());
    assert_eq!(cluster.policy().await, closed);
    cluster.end().await;
}

#[test]
fn approval_covers_every_secret() {
    let terms =
        |hash: &str, secret: &str| tests::import::terms(&[], &[row("N1", &ANN, hash, secret)]);
    let [one, other] =
        [OTP, CARD].map(|password| verifier(password, credential::password::phc::Params::STANDARD));
    assert_ne!(terms(&one, SECRET), terms(&other, SECRET));
    assert_ne!(terms(&one, SECRET), terms(&one, &SECRET.replace('M', "N")));
}
