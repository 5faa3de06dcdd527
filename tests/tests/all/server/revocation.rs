//! Revocation lists of two card CAs in use at once. The newer CA issues through an intermediate
//! (S36).

use credential::pki::authority::{Authority, Validity};
use credential::pki::card::{self, Anchors, Challenge};
use credential::pki::software_card::SoftwareCard;
use domain::auth::portal::Portal;
use domain::auth::revocation::Serial;
use domain::{CardNumber, ClusterId, LineId, LineRef};
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::operator::v1::revocation_list_service_client::RevocationListServiceClient;
use proto::operator::v1::{GetRevocationListRequest, SetRevocationListRequest};
use tests::cluster::{BEGINS, Cluster, Shape};

use super::support::{
    EAST, VALID, advance, at, import_accounts, issue_card, log_in_with, reason, verifier,
};

const PASSWORD: &str = "ferry pier seven";
/// The holder of a card from the older CA, and the holder of a card from the newer CA.
const PEOPLE: [(&str, &str); 2] = [("KAY01", "CARD-1"), ("LEE01", "CARD-2")];

fn row((user, card): (&str, &str)) -> AccountRow {
    AccountRow {
        line: 2,
        user_id: user.to_owned(),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: "somebody".to_owned(),
        card_number: card.to_owned(),
        card_verifier: verifier(PASSWORD),
        ..AccountRow::default()
    }
}

/// The serial numbers of a card's certificate and of its intermediate CAs.
fn serials(card: &SoftwareCard, anchor: &Authority) -> Vec<Serial> {
    let challenge = Challenge {
        line: LineRef {
            cluster: ClusterId([0; 16]),
            line: LineId::Main,
            epoch: 1,
        },
        portal: Portal::Ccms,
        option: "test".to_owned(),
        user_id: "LEE01".to_owned(),
        nonce: [0; 16],
        expires_at: BEGINS.plus(1),
    };
    let signature = card.sign(&challenge).unwrap();
    let anchors = Anchors::from_pem(anchor.certificate_pem()).unwrap();
    let proved = card::verify(&anchors, card.chain(), &challenge, &signature, BEGINS).unwrap();
    proved.chain.into_iter().map(|one| one.serial).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn crl_revokes_only_the_cards_and_intermediate_cas_that_its_own_ca_issued_s36() {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    let root = Authority::create_root("later card CA", VALID).unwrap();
    let issuing = root.create_intermediate("later issuing CA", VALID).unwrap();
    let both = format!(
        "{}{}",
        cluster.card_authority().certificate_pem(),
        root.certificate_pem()
    );
    cluster.write_node_files("anchors/cards.pem", &both);
    cluster.start_prepared().await;
    import_accounts(&cluster, Vec::from(PEOPLE.map(row)))
        .await
        .unwrap();
    advance(&cluster, at(18, 1)).await;

    let number = CardNumber::parse(PEOPLE[1].1).unwrap();
    let later = SoftwareCard::issue(&issuing, &number, PEOPLE[1].0, VALID).unwrap();
    let [own, intermediate]: [Serial; 2] = serials(&later, &root).try_into().unwrap();
    let cards = [issue_card(&cluster, PEOPLE[0].1), later];
    let try_logins = async || {
        let mut succeeded = Vec::new();
        for ((user, _), card) in PEOPLE.iter().zip(&cards) {
            let login = log_in_with(&cluster, user, PASSWORD, card).await;
            if let Err(refused) = &login {
                assert_eq!(reason(refused), "CREDENTIALS_REJECTED");
            }
            succeeded.push(login.is_ok());
        }
        succeeded
    };
    let lists = RevocationListServiceClient::new(cluster.dial_operator(1, EAST));
    let set = async |list: String| {
        let message = SetRevocationListRequest {
            request_id: cluster.id(),
            list: list.into_bytes(),
            dry_run: false,
        };
        lists.clone().set_revocation_list(message).await.unwrap();
    };
    let day = Validity {
        not_before: BEGINS,
        not_after: BEGINS.plus(24 * 3_600_000),
    };

    let uncovered = async || cluster.status(EAST).await.uncovered_card_issuers.len();
    assert_eq!(try_logins().await, [true, true]);
    assert_eq!(uncovered().await, 3);
    set(cluster.card_authority().revoke(7, &[], day).unwrap()).await;
    // The newer root's first list revokes its intermediate, despite having a lower list number.
    set(root.revoke(1, &[intermediate], day).unwrap()).await;
    assert_eq!(try_logins().await, [true, false]);
    set(root.revoke(2, &[], day).unwrap()).await;
    assert_eq!(try_logins().await, [true, true]);
    assert_eq!(uncovered().await, 1);
    // The intermediate has changed its key since it issued the card.
    let rekeyed = root.create_intermediate("later issuing CA", VALID).unwrap();
    let list = rekeyed.revoke(1, &[own], day).unwrap();
    set(format!("{list}{}", rekeyed.chain_pem())).await;
    assert_eq!(try_logins().await, [true, false]);
    assert_eq!(uncovered().await, 0);

    let stored = lists
        .clone()
        .get_revocation_list(GetRevocationListRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(stored.revocation_lists.len(), 3);
    assert!(stored.revocation_lists.iter().all(|list| list.anchored));
    assert!(stored.issuers_without.is_empty(), "{stored:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crl_warns_that_it_misses_an_unlinked_anchor_with_the_same_name() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let [old, new] = ["card CA"; 2].map(|name| Authority::create(name, VALID).unwrap());
    let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
    cluster.write_node_files("anchors/cards.pem", &both);
    cluster.start_prepared().await;
    let mut lists = RevocationListServiceClient::new(cluster.dial_operator(1, EAST));
    let list = new.revoke(1, &[Serial(vec![5])], VALID).unwrap();
    let message = SetRevocationListRequest {
        request_id: cluster.id(),
        list: list.into_bytes(),
        dry_run: false,
    };
    let set = lists.set_revocation_list(message).await.unwrap();
    let warnings = set.into_inner().revocation_list.unwrap().warnings;
    assert!(warnings[0].problem.contains("covers no card of CN=card CA"));
    let stored = lists.get_revocation_list(GetRevocationListRequest {}).await;
    let stored = stored.unwrap().into_inner();
    assert_eq!(stored.revocation_lists[0].warnings, warnings);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn intermediates_crl_from_an_earlier_release_has_a_warning_until_it_is_set_again() {
    let mut cluster = Cluster::prepared(Shape::OneNode);
    let root = Authority::create_root("root", VALID).unwrap();
    let issuing = root.create_intermediate("issuing", VALID).unwrap();
    cluster.write_node_files("anchors/cards.pem", root.certificate_pem());
    cluster.start_prepared().await;
    let file = issuing.revoke(1, &[Serial(vec![5])], VALID).unwrap() + issuing.chain_pem();
    let mut list =
        credential::pki::revocation::read(file.as_bytes(), root.certificate_pem()).unwrap();
    list.signer = None;
    let proposal = consensus::Proposal {
        actor: domain::Actor::Node(domain::NodeId(1)),
        request: None,
        command: domain::Command::SetRevocationList(Box::new(list)),
        address: None,
    };
    cluster
        .node(1)
        .lines()
        .main()
        .propose(proposal)
        .await
        .unwrap();
    let mut lists = RevocationListServiceClient::new(cluster.dial_operator(1, EAST));
    let stored = lists.get_revocation_list(GetRevocationListRequest {}).await;
    let warning = &stored.unwrap().into_inner().revocation_lists[0].warnings[0];
    assert!(warning.problem.contains("an earlier release stored it"));

    let message = SetRevocationListRequest {
        request_id: cluster.id(),
        list: file.into_bytes(),
        dry_run: false,
    };
    lists.set_revocation_list(message).await.unwrap();
    let stored = lists.get_revocation_list(GetRevocationListRequest {}).await;
    assert_eq!(
        stored.unwrap().into_inner().revocation_lists[0].warnings,
        []
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crl_revokes_under_a_root_of_the_same_name_even_if_an_earlier_release_stored_it() {
    let mut cluster = Cluster::prepared(Shape::TwoCentres);
    let roots = ["root", "root", "other"].map(|name| Authority::create_root(name, VALID).unwrap());
    let anchors: String = roots.iter().map(Authority::certificate_pem).collect();
    cluster.write_node_files("anchors/cards.pem", &anchors);
    cluster.start_prepared().await;
    let (user, number) = PEOPLE[1];
    import_accounts(&cluster, vec![row(PEOPLE[1])])
        .await
        .unwrap();
    advance(&cluster, at(18, 1)).await;
    let issuing = roots[0].create_intermediate("issuing", VALID).unwrap();
    let number = CardNumber::parse(number).unwrap();
    let main = cluster.node(1).lines().main();
    for is_legacy in [false, true] {
        for (root, name, revokes) in [
            (0, "issuing", true),
            (0, "staff", false),
            (1, "issuing", true),
            (2, "issuing", false),
        ] {
            let card = SoftwareCard::issue(&issuing, &number, user, VALID).unwrap();
            let signer = roots[root].create_intermediate(name, VALID).unwrap();
            let file = signer.revoke(1, &serials(&card, &roots[0])[..1], VALID);
            let file = file.unwrap() + signer.chain_pem();
            let mut list = credential::pki::revocation::read(file.as_bytes(), &anchors).unwrap();
            list.signer.take_if(|_| is_legacy);
            let command = domain::Command::SetRevocationList(Box::new(list));
            let proposal = consensus::Proposal {
                actor: domain::Actor::Node(domain::NodeId(1)),
                request: None,
                command,
                address: None,
            };
            main.propose(proposal).await.unwrap();
            let login = log_in_with(&cluster, user, PASSWORD, &card).await;
            assert_eq!(login.is_err(), revokes, "{is_legacy} {root} {name}");
        }
    }
    drop(main);
    cluster.end().await;
}
