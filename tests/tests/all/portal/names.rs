//! Tests that people are shown the name that they know, and that the hotline finds them by name.

use proto::account::v1::{AccountClass, Channel};
use proto::admin::v1::AccountRow;
use proto::admin::v1::change_act::Act;
use proto::auth::v1::begin_initiation_request::Proof;
use tests::Person;
use tests::cast::{APP, CHEUNG, MAK, OTP};

use super::{Page, Site};

const NAME: &str = "Ann.Lee@Harbour.example";
const ANN: Person = Person {
    id: "U7F3A",
    participant: CHEUNG.participant,
    class: AccountClass::User,
    email: Some("ann@harbour.example"),
    card: None,
};

fn row(line: u32, id: &str, firm: &str, title: &str) -> AccountRow {
    AccountRow {
        line,
        user_id: id.to_owned(),
        participant_id: firm.to_owned(),
        account_class: AccountClass::User.into(),
        title: title.to_owned(),
        ..Default::default()
    }
}

#[track_caller]
fn assert_named(page: &Page, name: &str) {
    page.assert_has(&format!(">{name}<"));
    assert!(
        !page.body.contains(ANN.id) && !page.body.contains(&NAME.to_uppercase()),
        "{page:#?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_person_sees_the_login_name_in_its_own_case_on_pages_in_mail_and_in_the_app() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    let ann = AccountRow {
        email: ANN.email.unwrap().to_owned(),
        login_name: NAME.to_owned(),
        ..row(2, ANN.id, ANN.participant, "Ann Lee")
    };
    cluster.imports(Vec::new(), vec![ann]).await;
    Box::pin(crate::authentication::passkeys::front_end::enable(cluster)).await;
    let admin = cluster.with_card(&CHEUNG).await;
    let begin = async |channel| {
        let spoken = cluster.issue_half(&admin, &ANN).await.unwrap().second_half;
        cluster.request_activation(&ANN).await.unwrap();
        let (mailed, proof) = (
            cluster.mailed(&ANN, "activation-code").await,
            Proof::SecondHalf(spoken),
        );
        cluster
            .begin_initiation(&ANN, &mailed, proof, channel)
            .await
            .unwrap()
    };
    let passkey = Box::pin(begin(Channel::Passkey)).await.passkey_creation;
    assert_eq!(passkey.unwrap().user_name, NAME);
    let begun = Box::pin(begin(Channel::Authenticator)).await;
    let app = begun.authenticator.unwrap();
    assert!(app.otpauth_uri.contains(":Ann.Lee%40Harbour.example?"));
    let code = cluster.channel_code(&ANN, APP, Some(&app)).await;
    cluster
        .confirm_initiation(&begun.initiation_id, &code, OTP)
        .await
        .unwrap();
    cluster.notice(&ANN, &format!("Account {NAME},")).await;

    // Before a login, the stored form would reveal that the account exists.
    let (browser, typed) = (site.browser(), NAME.to_lowercase());
    for page in ["/setup", "/forgot"] {
        let form = browser.get(page).await;
        assert_named(&browser.submit(&form, &[("user_id", &typed)]).await, &typed);
    }
    let form = browser
        .get(&format!("/login?option={}", ANN.otp_option()))
        .await;
    let form = browser
        .submit(&form, &[("user_id", &typed), ("password", OTP)])
        .await;
    assert_named(&form, &typed);
    let account = site.finish_login(&browser, &form, &ANN).await;
    account.assert_has(&format!("<dt>Login name</dt><dd>{NAME}</dd>"));
    for url in [
        "/",
        "/logout",
        "/account/password",
        "/account/authenticators",
    ] {
        assert_named(&browser.get(url).await, NAME);
    }
    let username = format!("value=\"{NAME}\" autocomplete=\"username\"");
    browser.get("/account/password").await.assert_has(&username);
    browser.get("/setup").await.assert_has(&username);
    site.end().await;
}

fn matches(page: &Page) -> Vec<&str> {
    let list = page.body.split("id=\"matches\"").nth(1).unwrap_or_default();
    let links = list
        .split("</section>")
        .next()
        .unwrap()
        .split("?q=")
        .skip(1);
    links.map(|rest| rest.split('"').next().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn hotline_finds_people_of_every_firm_by_name_and_an_administrator_only_their_own() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    let mut rows = vec![
        row(2, "Z1", "C00001", "Zoë O’Brien"),
        row(3, "Z2", "C00003", "Zoe Obrien-Smith"),
        row(4, "ZOE", "C00003", "陳大文"),
    ];
    rows.extend((0..21).map(|number| row(5 + number, &format!("M{number}"), "C00003", "Member")));
    cluster.imports(Vec::new(), rows).await;
    for person in [&MAK, &CHEUNG] {
        cluster.sets_up_app(person).await;
    }
    let role = Act::GrantRole("tidemark/help-desk".to_owned());
    cluster
        .apply_change_as_operators(&MAK.resource(), role)
        .await;
    let (hotline, admin) = (site.logged_in(&MAK).await, site.logged_in(&CHEUNG).await);
    assert_eq!(hotline.get("/dms/home").await.url, "/dms/help");
    for (reader, query, expected) in [
        (&hotline, "o%27brien,+zoe", &["Z1", "Z2"][..]),
        (&hotline, "zoe+c00003", &["Z2"]),
        (&hotline, "%E9%99%B3", &["ZOE"]),
        // It is also somebody's user id.
        (&hotline, "zoe", &["Z1", "Z2"]),
        (&hotline, "firm", &[]),
        (&admin, "zoe", &["Z1"]),
        (&admin, "smith", &[]),
    ] {
        let page = reader.get(&format!("/dms/help?q={query}")).await;
        assert_eq!(matches(&page), expected, "{query}");
        assert_eq!(
            page.body.contains("id=\"unknown\""),
            expected.is_empty(),
            "{query}"
        );
    }
    let many = hotline.get("/dms/help?q=member").await;
    many.assert_has("id=\"more-matches\"");
    assert_eq!(matches(&many).len(), 20);
    site.end().await;
}
