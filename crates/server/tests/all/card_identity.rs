//! A node identifies cards according to its `card_identity` setting.

use credential::pki::card::CardIdentity;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::audit::v1::ListAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;

use crate::world::drill::{EAST, advance, reason};
use crate::world::{Shape, at, prepared, verifier};

const PASSWORD: &str = "ferry pier seven";

#[tokio::test(flavor = "multi_thread")]
async fn a_card_logs_in_by_issuer_and_serial_and_the_audit_explains_a_rejection() {
    let mut world = prepared(Shape::TwoCentres);
    for node in 0..2 {
        let config = world.folder().join(format!("node-{}.toml", node + 1));
        let text = std::fs::read_to_string(&config).unwrap();
        std::fs::write(
            &config,
            format!("card_identity = \"issuer-and-serial\"\n{text}"),
        )
        .unwrap();
        let started = world.start(node).await.unwrap();
        world.nodes.push(started);
    }
    world.wait_bootstrapped().await;
    let (card, same_subject) = (world.card("K1"), world.card("K1"));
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
    world.import(vec![row]).await.unwrap();
    advance(&world, at(18, 1)).await;

    world.log_in_with("KAY01", PASSWORD, &card).await.1.unwrap();
    let stranger = prepared(Shape::TwoCentres).card("K1");
    let mut messages = Vec::new();
    for card in [same_subject, stranger] {
        let refused = world
            .log_in_with("KAY01", PASSWORD, &card)
            .await
            .1
            .unwrap_err();
        assert_eq!(reason(&refused), "CREDENTIALS_REJECTED");
        messages.push(refused.message().to_owned());
    }
    assert_eq!(messages[0], messages[1]);
    let mut audit = AuditServiceClient::new(world.operator(EAST, &world.kay).await);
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
    world.stop().await;
}
