//! Imported people use their login names over gRPC, before and after a key rotation.

use client::rpc;
use credential::keys::key_file::Purpose;
use credential::otp::app::App;
use prost_reflect::prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, Value};
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{AccountRow, SearchAccountsRequest};
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AuditFilter, ExplainLoginRequest, ListAuditEventsRequest};
use proto::auth::v1::begin_initiation_request::Proof;
use tests::administration::Admin;
use tests::calls::{reason_of, send, send_as};
use tests::cast::{APP, CARD, CHEUNG, MAK, OTP, Person, YIP};
use tests::cluster::{refused, settled};
use tests::import::verifier;
use tests::{By, Cluster, Token};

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
/// Logs in with a second login name, and an app with SHA-256 and eight digits.
const KIM: Person = Person {
    id: "kim@firm.example",
    email: Some("kim@firm.example"),
    ..YIP
};
/// The user id and both login names of `KIM`.
const KIMS_NAMES: [&str; 3] = ["N3", "kim+1", KIM.id];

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

fn resource(user: &str) -> String {
    format!("participants/{}/users/{user}", KIM.participant)
}

async fn assert_kims_code_works_whole_and_once(cluster: &Cluster) {
    let step = domain::auth::totp::step(cluster.now().await) + 1;
    cluster.until(domain::UnixMs(step * 30_000)).await;
    let app = App::parse(&format!("sha256:8:{SECRET}")).unwrap();
    let code = app.code(step).unwrap().text().to_owned();
    let log_in =
        |code: &str| cluster.log_in(&KIM, KIM.otp_option(), OTP, By::Code(code.to_owned()));
    assert_eq!(refused(log_in(&code[2..]).await), "CREDENTIALS_REJECTED");
    let token = settled(|| log_in(&code)).await.unwrap();
    assert_eq!(token.response.account, resource("N3"));
    assert_eq!(refused(log_in(&code).await), "CREDENTIALS_REJECTED");
}

/// Validates a call about this user as an operator, and returns the error reason, if any.
async fn outcome(cluster: &Cluster, method: &MethodDescriptor, user: &str) -> Option<String> {
    let mut message = DynamicMessage::new(method.input());
    for (field, value) in [
        ("name", Value::String(resource(user))),
        ("request_id", Value::String(cluster.id())),
        ("reason", Value::String("test".to_owned())),
        ("method", Value::EnumNumber(1)),
        ("validate_only", Value::Bool(true)),
    ] {
        if method.input().get_field_by_name(field).is_some() {
            message.set_field_by_name(field, value);
        }
    }
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let endpoints = Admin::Operator(1).endpoints(cluster);
    let sent = tests::raw::send(&endpoints[0], &path, message.encode_to_vec()).await;
    sent.err().map(|status| reason_of(&status).unwrap())
}

/// Every method of the two services that act on an account by its resource name.
fn account_methods() -> Vec<MethodDescriptor> {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let services = pool
        .services()
        .filter(|one| ["AccountService", "EmergencyService"].contains(&one.name()));
    let mut methods: Vec<_> = services
        .flat_map(|one| one.methods().collect::<Vec<_>>())
        .collect();
    methods.retain(|one| one.input().get_field_by_name("name").is_some());
    methods
}

async fn assert_resource_names_take_login_names(cluster: &Cluster) {
    let mut looked_up = 0;
    for method in &account_methods() {
        let known = outcome(cluster, method, "N3").await;
        for name in &KIMS_NAMES[1..] {
            assert_eq!(
                outcome(cluster, method, name).await,
                known,
                "{}",
                method.name()
            );
        }
        let unknown = outcome(cluster, method, "N9").await;
        assert_eq!(
            outcome(cluster, method, "no@firm.example").await,
            unknown,
            "{}",
            method.name()
        );
        looked_up += usize::from(known != unknown);
    }
    assert!(looked_up >= 7, "{looked_up}");
}

/// Counts the accounts that an administrator's search finds, and the audit events about the user.
async fn found_by(cluster: &Cluster, admin: &Token, user: &str) -> (usize, usize) {
    let front = cluster.front();
    let search = SearchAccountsRequest {
        parent: format!("participants/{}", admin.person.participant),
        query: user.to_owned(),
        ..Default::default()
    };
    let found = send_as(
        &front,
        &admin.text,
        &search,
        rpc!(AccountServiceClient::search_accounts),
    );
    let accounts = found.await.unwrap().accounts.len();
    let list = ListAuditEventsRequest {
        line: "main".to_owned(),
        filter: Some(AuditFilter {
            account: user.to_owned(),
            kinds: vec!["LoginBegun".to_owned()],
            ..Default::default()
        }),
        ..Default::default()
    };
    let listed = send_as(
        &front,
        &admin.text,
        &list,
        rpc!(AuditServiceClient::list_audit_events),
    );
    (accounts, listed.await.unwrap().events.len())
}

async fn assert_only_the_own_firm_knows_the_names(cluster: &Cluster) {
    let (own, other) = (
        cluster.with_card(&MAK).await,
        cluster.with_card(&CHEUNG).await,
    );
    for name in KIMS_NAMES {
        let (accounts, events) = found_by(cluster, &own, name).await;
        assert!(accounts == 1 && events > 0, "{name}: {accounts}, {events}");
        assert_eq!(found_by(cluster, &other, name).await, (0, 0), "{name}");
    }
    assert_eq!(found_by(cluster, &own, "no@firm.example").await, (0, 0));
    let set_email = || Act::SetEmail("new@firm.example".to_owned());
    for name in [KIM.id, "no@firm.example", "N9"] {
        let name = format!("participants/{}/users/{name}", CHEUNG.participant);
        let made = cluster.make(Admin::Token(&other), &name, set_email()).await;
        assert_eq!(refused(made), "OTHER_PARTICIPANT");
    }
    let in_batch = cluster.request_roles(&other, &[(&KIM, "ccms/clerk")]).await;
    assert_eq!(refused(in_batch), "OTHER_PARTICIPANT");

    cluster.upload_leaver(&own, &KIM).await;
    let by = Admin::Token(&own);
    cluster
        .make(by, &resource("kim+1"), set_email())
        .await
        .unwrap();
    let made = cluster.change_requests(by, KIM.participant).await.unwrap();
    let about: Vec<_> = made.into_iter().map(|one| one.account).collect();
    assert_eq!(about, [resource("N3"), resource("N3")]);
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
    let with_two_names = AccountRow {
        login_name: KIMS_NAMES[1].to_owned(),
        second_login_name: KIM.id.to_owned(),
        ..row("N3", &KIM, &hash, &format!("sha256:8:{SECRET}"))
    };
    let rows = vec![with_card, row("N2", &PAT, &hash, ""), with_two_names];
    cluster.imports(Vec::new(), rows).await;
    let cards = tests::cast::Authenticators::with_cards_for(
        &[&ANN, &MAK, &CHEUNG],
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
        match_names: false,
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
    Box::pin(assert_kims_code_works_whole_and_once(&cluster)).await;
    Box::pin(assert_resource_names_take_login_names(&cluster)).await;
    Box::pin(assert_only_the_own_firm_knows_the_names(&cluster)).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn login_name_that_is_a_colleagues_address_is_refused_except_at_login() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let hash = verifier(OTP, cluster.params());
    let moved_on = AccountRow {
        email: "kim@elsewhere.example".to_owned(),
        ..row("N3", &KIM, &hash, SECRET)
    };
    let successor = AccountRow {
        login_name: String::new(),
        ..row("N4", &KIM, &hash, "")
    };
    cluster.imports(Vec::new(), vec![moved_on, successor]).await;

    let mut looked_up = 0;
    for method in &account_methods() {
        if outcome(&cluster, method, "N3").await != outcome(&cluster, method, "N9").await {
            let refusal = outcome(&cluster, method, KIM.id).await;
            assert_eq!(
                refusal.as_deref(),
                Some("AMBIGUOUS_NAME"),
                "{}",
                method.name()
            );
            looked_up += 1;
        }
    }
    assert!(looked_up >= 7, "{looked_up}");

    let (own, other) = (
        cluster.with_card(&MAK).await,
        cluster.with_card(&CHEUNG).await,
    );
    let made = cluster
        .make(
            Admin::Token(&own),
            &resource(KIM.id),
            Act::ResetBoth(Default::default()),
        )
        .await;
    let message = made.unwrap_err().message().to_owned();
    assert!(
        message.contains("N3") && message.contains("N4"),
        "{message}"
    );
    let in_batch = cluster.request_roles(&own, &[(&KIM, "ccms/clerk")]).await;
    assert_eq!(refused(in_batch), "AMBIGUOUS_NAME");
    let in_batch = cluster.request_roles(&other, &[(&KIM, "ccms/clerk")]).await;
    assert_eq!(refused(in_batch), "OTHER_PARTICIPANT");
    let list = ListAuditEventsRequest {
        line: "main".to_owned(),
        filter: Some(AuditFilter {
            account: KIM.id.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let listed = send(
        cluster.operators(1),
        &list,
        rpc!(AuditServiceClient::list_audit_events),
    );
    assert_eq!(refused(listed.await), "AMBIGUOUS_NAME");

    cluster.authenticators().enrol_app(&KIM, APP, SECRET);
    assert_eq!(
        cluster.with_app(&KIM).await.response.account,
        resource("N3")
    );
    cluster.end().await;
}

#[test]
fn approval_covers_every_secret() {
    let terms =
        |hash: &str, secret: &str| tests::import::terms(&[], &[row("N1", &ANN, hash, secret)]);
    let [one, other] =
        [OTP, CARD].map(|password| verifier(password, credential::password::phc::Params::STANDARD));
    assert_ne!(terms(&one, SECRET), terms(&other, SECRET));
    assert_ne!(
        terms(&one, SECRET),
        terms(&one, &format!("sha1:8:{SECRET}"))
    );
    assert_ne!(terms(&one, SECRET), terms(&one, &SECRET.replace('M', "N")));
}
