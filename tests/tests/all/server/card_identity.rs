//! A node identifies cards according to its `card_identity` setting.

use credential::pki::card::CardIdentity;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::audit::v1::ListAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use tests::cluster::{Cluster, Shape};

use super::support::{
    EAST, advance, at, import_accounts, issue_card, log_in_with, reason, verifier,
};

const PASSWORD: &str = "ferry pier seven";

#[tokio::test(flavor = "multi_thread")]
async fn card_can_be_identified_by_certificate_issuer_and_serial_instead_of_its_subject() {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    cluster.configure("card_identity = \"issuer-and-serial\"", "");
    cluster.start_prepared().await;
    let (card, same_subject) = (issue_card(&cluster, "K1"), issue_card(&cluster, "K1"));
    let number = CardIdentity::IssuerAndSerial.extract(&card.chain()[0]);
    let row = AccountRow {
        line: 2,
        user_id: "KAY01".to_owned(),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: "Kay".to_owned(),
        card_number: number.unwrap().to_string(),
        card_verifier: verifier(PASSWORD),
        ..AccountRow::default()
    };
    import_accounts(&cluster, vec![row]).await.unwrap();
    advance(&cluster, at(18, 1)).await;

    log_in_with(&cluster, "KAY01", PASSWORD, &card)
        .await
        .unwrap();
    let stranger = issue_card(&Cluster::prepared(Shape::TwoCentres), "K1");
    let mut messages = Vec::new();
    for card in [same_subject, stranger] {
        let refused = log_in_with(&cluster, "KAY01", PASSWORD, &card)
            .await
            .unwrap_err();
        assert_eq!(reason(&refused), "CREDENTIALS_REJECTED");
        messages.push(refused.message().to_owned());
    }
    assert_eq!(messages[0], messages[1]);
    let mut audit = AuditServiceClient::new(cluster.dial_operator(1, EAST));
    let listed = audit
        .list_audit_events(ListAuditEventsRequest {
            line: "main".to_owned(),
            ..Default::default()
        })
        .await;
    let listed = format!("{:?}", listed.unwrap().into_inner());
    for reason in [
        "the card is not registered",
        "a certificate's signature is invalid",
    ] {
        assert!(
            listed.contains(&format!("card rejected: {reason}")),
            "{listed}"
        );
    }
    cluster.end().await;
}
