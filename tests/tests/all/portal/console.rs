//! Tests the delegated administrators' console.

use tests::cast::{CHEUNG, LAU, NG, SIT, WONG};

use super::Site;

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
