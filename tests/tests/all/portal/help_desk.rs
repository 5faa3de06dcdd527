//! Tests the page that explains why a person cannot log in.

use client::rpc;
use domain::audit::help_desk::Cause;
use proto::account::v1::Method;
use proto::admin::v1::change_act::Act;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{ExplainLoginRequest, ExplainLoginResponse};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use tests::administration::Admin;
use tests::calls::send_as;
use tests::cast::{
    APP, CARD, CCMS_CARD, CCMS_OTP, CHAN, CHEUNG, DMS_CARD, HO, LAU, LEE, MAK, NG, OTP, TAM, WONG,
};
use tests::cluster::{refused, until};
use tests::{By, Cluster, Person, Token};
use tonic::Status;

use super::{Browser, Page, Site};

const ROLE: &str = "tidemark/help-desk";
const NOBODY: Person = Person {
    id: "NOBODY",
    ..CHAN
};

pub(crate) async fn explain(
    cluster: &Cluster,
    reader: &Token,
    query: &str,
) -> Result<ExplainLoginResponse, Status> {
    let (front, query) = (cluster.front(), query.to_owned());
    let call = rpc!(AuditServiceClient::explain_login);
    Box::pin(send_as(
        &front,
        &reader.text,
        &ExplainLoginRequest {
            query,
            match_names: false,
        },
        call,
    ))
    .await
}

fn reference<T>(result: Result<T, Status>) -> String {
    let error = client::Error::from(&result.err().unwrap());
    error.metadata("reference").unwrap().to_owned()
}

async fn fail(cluster: &Cluster, person: &'static Person, password: &str, by: By) -> String {
    let option = if matches!(by, By::Card) {
        CCMS_CARD
    } else {
        CCMS_OTP
    };
    reference(Box::pin(cluster.log_in(person, option, password, by)).await)
}

fn no_code() -> By {
    By::Code("00000000".to_owned())
}

async fn look_up(reader: &Browser, query: &str) -> Page {
    reader.get(&format!("/dms/help?q={query}")).await
}

fn causes<'a>(page: &'a Page, section: &str) -> Vec<&'a str> {
    let section = page.between(&format!("id=\"{section}\""), "</section>");
    let all = section.split("data-cause=\"").skip(1);
    all.map(|rest| rest.split('"').next().unwrap()).collect()
}

#[test]
fn every_cause_has_a_description_and_a_remedy() {
    for cause in Cause::ALL {
        let (why, fix) = portal::Languages::default()
            .fallback()
            .explain_cause(cause.name());
        assert!(why.ends_with('.') && fix.ends_with('.'), "{cause:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hotline_finds_each_cause_by_its_reference_and_can_do_nothing_else() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    for person in [&MAK, &WONG] {
        cluster.sets_up_app(person).await;
    }
    cluster
        .apply_change_as_operators(&MAK.resource(), Act::GrantRole(ROLE.to_owned()))
        .await;
    let hotline = site.logged_in(&MAK).await;
    let start = hotline.get("/dms/users").await;
    assert!(start.url == "/dms/help" && !start.body.contains("/dms/audit"));
    for url in ["/dms/audit", "/dms/requests", "/dms/users/C00002U2"] {
        assert_eq!(hotline.get(url).await.status, 400, "{url}");
    }

    let used = By::Code(site.code(&WONG).await);
    cluster
        .log_in(&WONG, CCMS_OTP, OTP, used.clone())
        .await
        .unwrap();
    let step = domain::auth::totp::step(cluster.now().await);
    let code = |step| By::Code(cluster.authenticators().code(&WONG, APP, step));
    cluster.suspend_serving(&NG).await.unwrap();
    cluster.suspend_firm(TAM.participant, false).await.unwrap();
    let admin = cluster.with_card(&CHEUNG).await;
    cluster.revoke_card(&admin, &HO).await.unwrap();
    cluster
        .disable_method(
            Admin::Token(&admin),
            &LEE.resource(),
            Method::Smartcard,
            false,
        )
        .await
        .unwrap();
    let other_portal = cluster.log_in(&CHAN, DMS_CARD, CARD, By::Card).await;
    let mut staged = vec![("WrongPortal", reference(other_portal))];
    for (cause, person, password, by) in [
        ("CodeReused", &WONG, OTP, used),
        ("SlowClock", &WONG, OTP, code(step - 10)),
        // A code that is going to work looks like any wrong one.
        ("WrongAppCode", &WONG, OTP, code(step + 10)),
        ("WrongPassword", &WONG, CARD, code(step - 10)),
        ("UnknownUser", &NOBODY, OTP, no_code()),
        ("NotSetUp", &CHAN, OTP, no_code()),
        ("NoEmail", &HO, OTP, no_code()),
        ("NoCard", &HO, CARD, By::Card),
        ("WrongCardPassword", &CHAN, OTP, By::Card),
        ("Suspended", &NG, CARD, By::Card),
        ("FirmSuspended", &TAM, CARD, By::Card),
        ("MethodOffForAccount", &LEE, CARD, By::Card),
    ] {
        staged.push((cause, fail(cluster, person, password, by).await));
    }
    for (cause, reference) in staged {
        let page = look_up(&hotline, &reference).await;
        assert_eq!(causes(&page, "happened"), [cause]);
        let confirms = ["CodeReused", "SlowClock", "WrongAppCode"].contains(&cause);
        assert_eq!(page.body.contains("id=\"notified\""), confirms, "{cause}");
    }
    cluster.notice(&WONG, MAK.id).await;
    let page = look_up(&hotline, &WONG.id.to_lowercase()).await;
    assert_eq!(
        causes(&page, "earlier"),
        [
            "WrongAppCode",
            "SlowClock",
            "CodeReused",
            "LoggedIn",
            "MailInFolder"
        ]
    );

    let removal = cluster.remove_role(Admin::Operator(1), &MAK, ROLE).await;
    assert_eq!(refused(removal), "ROLE_REFUSED");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_sees_mail_and_waits_but_only_of_their_own_firm() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    cluster.sets_up_app(&CHEUNG).await;
    cluster.sets_up_mail(&LEE).await;
    let (admin, user) = (site.logged_in(&CHEUNG).await, site.browser());
    let form = site.begin_login(&user, &LEE, OTP).await;
    let refusal = user
        .submit(&form, &[("step", "login"), ("code", "00000000")])
        .await;
    let shown = refusal.between("Reference: <code>", "<");
    let records = async |fate: &str, count: usize| {
        let events = cluster.audit(cluster.operators(1), "main").await;
        let own = events
            .iter()
            .filter(|one| one.account == LEE.id && one.detail_json.contains(fate));
        (own.count() == count).then_some(())
    };
    until("the mail's record", async || {
        records("MailInFolder", 2).await
    })
    .await;
    assert_eq!(
        causes(&look_up(&admin, shown).await, "happened"),
        ["WrongMailedCode", "MailInFolder"]
    );
    admin.get("/dms/audit").await.assert_has(shown);
    cluster.mail_is_down_at(1);
    site.begin_login(&user, &LEE, OTP).await;
    until("the mail's failure", async || {
        records("MailFailed", 1).await
    })
    .await;
    cluster.mail_is_up_at(1);
    assert_eq!(
        causes(&look_up(&admin, LEE.id).await, "happened"),
        ["MailFailed"]
    );

    let token = cluster.with_card(&CHEUNG).await;
    let (other, nobody) = (
        fail(cluster, &LAU, OTP, no_code()).await,
        fail(cluster, &NOBODY, OTP, no_code()).await,
    );
    for query in [&other, &nobody, "1234 5678 9012", LAU.id, NOBODY.id] {
        assert_eq!(
            explain(cluster, &token, query).await.unwrap(),
            ExplainLoginResponse::default()
        );
    }
    look_up(&admin, "%3C%3E").await.assert_has("id=\"q-error\"");
    assert_eq!(
        refused(explain(cluster, &cluster.with_card(&CHAN).await, CHAN.id).await),
        "NOT_ALLOWED"
    );

    for _ in 0..10 {
        fail(cluster, &LEE, CARD, no_code()).await;
    }
    let waiting = fail(cluster, &LEE, OTP, no_code()).await;
    assert_eq!(
        causes(&look_up(&admin, &waiting).await, "happened"),
        ["TooManyAttempts"]
    );
    assert_eq!(
        causes(&look_up(&admin, LEE.id).await, "obstacles"),
        ["Waiting"]
    );
    admin.get("/dms/users").await.assert_has("Must wait");
    admin
        .get(&format!("/dms/users/{}", LEE.id))
        .await
        .assert_has("must wait until");
    let page = admin.get(&format!("/dms/users/{}", LEE.id)).await;
    page.assert_has("/unlock");
    cluster.until(cluster.now().await.plus(62_000)).await;
    assert!(!admin.get("/dms/users").await.body.contains("Must wait"));
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reference_survives_a_retry_and_a_rollover_and_holds_and_discards_are_explained() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster
        .apply_change_as_operators(&MAK.resource(), Act::GrantRole(ROLE.to_owned()))
        .await;
    let front = cluster.front();
    let begun = cluster.begin(&front, &CHAN, CCMS_OTP, OTP).await.unwrap();
    let message = cluster.verification(&begun.login_id, Factor::Code("00000000".to_owned()));
    let verify = || tests::calls::send(&front, &message, rpc!(AuthServiceClient::verify_factor));
    for _ in 0..2 {
        verify().await.unwrap_err();
        cluster.until(cluster.now().await.plus(5_000)).await;
    }
    let on_main = reference(verify().await);

    cluster.session_2().await;
    let cause = async |reader: &Token, query: &str| {
        let mut found = explain(&cluster, reader, query).await.unwrap();
        Some(found.attempts.pop()?.result?.cause)
    };
    let admin = cluster.with_card(&CHEUNG).await;
    cluster.suspend(&admin, &NG).await.unwrap();
    let token = cluster.with_card(&LEE).await;
    cluster.change_password(&token, CARD, OTP).await.unwrap();
    let on_branch = fail(&cluster, &NG, CARD, By::Card).await;
    assert_eq!(cause(&admin, &on_main).await.unwrap(), "NotSetUp");
    assert_eq!(cause(&admin, &on_branch).await.unwrap(), "Suspended");
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    // Nobody answers the must-repeat items, so they become holds.
    cluster.send_to(tests::cluster::EAST);
    cluster.serves_at("2023-06-12 08:00").await;

    let admin = cluster.with_card(&CHEUNG).await;
    assert_eq!(
        until("the branch's trail", async || cause(&admin, &on_branch)
            .await)
        .await,
        "Suspended"
    );
    let discarded = fail(&cluster, &LEE, OTP, By::Card).await;
    let mut found = explain(&cluster, &admin, &discarded).await.unwrap();
    let result = found.attempts.remove(0).result.unwrap();
    assert_eq!(result.cause, "DiscardedCardPassword");
    assert!(result.change.unwrap().history.starts_with("S2"));
    let held = fail(&cluster, &NG, CARD, By::Card).await;
    assert_eq!(cause(&admin, &held).await.unwrap(), "OnHold");
    assert_eq!(
        explain(&cluster, &admin, NG.id).await.unwrap().obstacles[0].cause,
        "OnHold"
    );
    let staff = cluster.with_card(&MAK).await;
    assert_eq!(cause(&staff, &held).await.unwrap(), "OnHold");
    cluster.end().await;
}
