//! Tests the delegated administrators' console.

use proto::account::v1::{AccountClass, Channel};
use proto::admin::v1::AccountRow;
use proto::auth::v1::begin_initiation_request::Proof;
use tests::Person;
use tests::cast::{CHEUNG, LAU, NG, OTP, SIT, WONG};

use super::Site;
use super::browser::Browser;
use super::requests::{approve, submit, two_administrators, upload_at};

const NINE: Person = Person {
    id: "NINE",
    participant: CHEUNG.participant,
    class: AccountClass::User,
    email: Some("9@harbour.example"),
    card: None,
};

/// Three errands share one cluster, to keep the suite short.
#[tokio::test(flavor = "multi_thread")]
async fn console_issues_codes_together_takes_login_names_and_warns_the_checker_of_a_theft() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let row = |line, id: &str, login_name: &str| AccountRow {
        line,
        user_id: id.to_owned(),
        participant_id: NINE.participant.to_owned(),
        account_class: AccountClass::User.into(),
        title: format!("Test {id}"),
        email: format!("{line}@harbour.example"),
        login_name: login_name.to_owned(),
        ..Default::default()
    };
    let rows = vec![row(8, "EIGHT", ""), row(9, NINE.id, "nine@firm.example")];
    site.cluster.imports(Vec::new(), rows).await;
    Box::pin(issue_codes(&site, &maker)).await;
    Box::pin(upload_leaver_by_login_name(&site, &maker, &checker)).await;
    Box::pin(resume_stolen_account(&maker, &checker)).await;
    site.end().await;
}

async fn issue_codes(site: &Site, maker: &Browser) {
    let list = maker.get("/dms/users").await;
    let ids = [NINE.id, "EIGHT", WONG.id, LAU.id];
    let names = ["user-0", "user-1", "user-2", "user-3"];
    let boxes: Vec<_> = names.into_iter().zip(ids).collect();
    let check = maker.post("/dms/users/codes", &list.form(&boxes)).await;
    check.assert_has("Needs no spoken code");
    check.assert_has("no such user");
    let checked = check.between("name=\"checked\" value=\"", "\"");
    assert_eq!(checked, "EIGHT NINE");
    let with_refused = format!("{checked} {}", WONG.id);
    let refused = maker.submit(&check, &[("checked", &with_refused)]).await;
    refused.assert_has("No code was issued");

    let form = maker.submit(&check, &[("checked", checked)]).await;
    form.assert_has("spoken codes for EIGHT, NINE");
    let code = site.code(&CHEUNG).await;
    let fields = [("step", "step-up"), ("code", &code)];
    let issued = maker.submit(&form, &fields).await;
    let spoken = issued.between("Test NINE", "</code>").rsplit('>').next();
    let spoken = spoken.unwrap().to_owned();
    let again = maker.get(&issued.url).await;
    again.assert_has("shown only once");
    assert!(!again.body.contains(&spoken));
    let proof = Proof::SecondHalf(spoken);
    let set_up = site.cluster.initiate(&NINE, proof, Channel::Email, OTP);
    set_up.await.unwrap();
}

async fn upload_leaver_by_login_name(site: &Site, maker: &Browser, checker: &Browser) {
    let file = "user_id,leaving_date\nnine@firm.example,2027-06-30\nNINE,2027-06-30\n";
    let preview = upload_at(maker, "/dms/requests/upload?for=leavers", file).await;
    preview.assert_has("Ready to submit: 1.");
    preview.assert_has("Listed twice");
    let batch = checker.get(&submit(maker, &preview).await.url).await;
    approve(site, checker, &batch).await;
    for url in [
        "/dms/users?q=nine%40firm.example",
        "/dms/readiness.csv",
        "/dms/audit.csv?user=NINE",
        "/dms/audit/access.csv?incomplete=yes",
    ] {
        let page = maker.get(url).await;
        page.assert_has("nine@firm.example");
        page.assert_has("2027-06-30");
    }
    let users = maker.get("/dms/users.csv?q=nine%40firm.example").await.body;
    let (heading, row) = users.trim_end().split_once("\r\n").unwrap();
    let (known, sub) = row.rsplit_once(',').unwrap();
    assert!(heading.ends_with(",Roles,Login name,Second login name,Leaving date,sub"));
    assert!(known.ends_with("\"nine@firm.example\",\"\",\"2027-06-30\""));
    assert!(domain::sso::subject::SubjectId::parse(sub.trim_matches('"')).is_some());
    let edited = users.replace("2027-06-30", "2027-07-31");
    upload_at(maker, "/dms/requests/upload?for=leavers", &edited)
        .await
        .assert_has("Ready to submit: 1.");
    let people = maker
        .get("/dms/audit/access.csv?view=people&incomplete=yes")
        .await;
    let rows = people.body.lines().filter(|row| row.contains(NINE.id));
    let rows: Vec<_> = rows.collect();
    let end = ",\"email\",\"\",\"nine@firm.example\",\"\",2027-06-30,,,,";
    assert!(rows.len() == 1 && rows[0].ends_with(end), "{rows:?}");
}

async fn resume_stolen_account(maker: &Browser, checker: &Browser) {
    let mut page = maker.get("/dms/users").await;
    for (action, reason) in [
        ("suspend", "on leave"),
        ("stolen", "<i>phished"),
        ("resume", "is back"),
    ] {
        let form = maker.get(&format!("/dms/users/{}/{action}", NG.id)).await;
        page = maker.submit(&form, &[("reason", reason)]).await;
    }
    let request = checker.get(&page.url).await;
    for page in [
        checker.get(&format!("/dms/users/{}", NG.id)).await,
        checker.get(&format!("{}/batch", page.url)).await,
        checker.submit(&request, &[("decision", "approve")]).await,
        request,
    ] {
        page.assert_has("reported stolen by C00001A1 at 2023-06-10");
        page.assert_has("&#60;i&#62;phished");
        page.assert_has("on leave");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_administrator_creates_a_user_and_another_approves_with_a_step_up() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&CHEUNG).await;
    site.cluster.sets_up_app(&SIT).await;
    let (maker, checker) = (site.logged_in(&CHEUNG).await, site.logged_in(&SIT).await);

    let form = maker.get("/dms/users/new").await;
    let user = [
        ("user_id", "C00001U9"),
        ("title", "<b>Au</b> Ka Man"),
        ("email", "au@harbour.example"),
        ("reason", "starts on Monday"),
    ];
    let request = maker.submit(&form, &user).await;
    request.assert_has("value=\"withdraw\"");
    assert_eq!(maker.get("/dms/users/C00001U9").await.status, 404);

    checker.get("/dms/requests").await.assert_has(&request.url);
    let form = checker.get(&request.url).await;
    let form = checker.submit(&form, &[("decision", "approve")]).await;
    let code = site.code(&SIT).await;
    let approved = checker
        .submit(&form, &[("step", "step-up"), ("code", &code)])
        .await;
    approved.assert_has("approved and carried out");

    let found = maker.get("/dms/users?q=ka+man").await;
    found.assert_has("C00001U9");
    assert!(!found.body.contains("<b>") && !found.body.contains(WONG.id));
    maker
        .get("/dms/readiness.csv")
        .await
        .assert_has("\"C00001U9\",\"<b>Au</b> Ka Man\"");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn suspension_by_one_administrator_is_immediate_and_can_be_reviewed_by_another() {
    let site = Box::pin(Site::pair()).await;
    for person in [&CHEUNG, &SIT, &WONG] {
        site.cluster.sets_up_app(person).await;
    }
    let (first, second) = (site.logged_in(&CHEUNG).await, site.logged_in(&SIT).await);
    let form = first.get(&format!("/dms/users/{}/suspend", NG.id)).await;
    first
        .submit(&form, &[("reason", "left the firm")])
        .await
        .assert_has("Suspended");

    first
        .get("/dms/reviews")
        .await
        .assert_has("Waiting for another administrator");
    let form = second.get("/dms/reviews").await;
    let review = form.between("name=\"review\" value=\"", "\"");
    second
        .submit(&form, &[("review", review)])
        .await
        .assert_has("has been recorded");
    first
        .get(&format!("/dms/audit?user={}", NG.id))
        .await
        .assert_has("C00001A1 suspended C00001U5.");

    assert_eq!(
        first.get(&format!("/dms/users/{}", LAU.id)).await.status,
        404
    );
    let user = site.logged_in(&WONG).await;
    assert_eq!(user.get("/dms/users").await.url, "/dms?next=%2Fdms%2Fusers");
    site.end().await;
}
