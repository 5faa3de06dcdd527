//! Tests the console's home page, the downloads of its lists, and what a drill leaves to do.

use client::rpc;
use proto::account::v1::{AccountClass, ChangeReason};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{AccountRow, Plain};
use proto::auth::v1::ChangePasswordRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::Answer;
use tests::administration::Admin;
use tests::calls::send_as;
use tests::cast::{CARD, CHAN, CHEUNG, HO, LAU, LEE, MAK, NG, SIT, WONG, YIP};
use tests::token::ADDRESS;

use super::requests::two_administrators;
use super::{Browser, Page, Site};

/// Each item's id and count.
pub(super) async fn to_do(browser: &Browser) -> Vec<String> {
    let page = browser.get("/dms/home").await;
    assert!(
        page.status == 200 && !page.body.contains("id=\"partial\""),
        "{page:#?}"
    );
    let items = page.body.split("id=\"to-do-").skip(1).map(|item| {
        let count = item.split("</span>").next().unwrap().rsplit('>').next();
        format!("{} {}", item.split('"').next().unwrap(), count.unwrap())
    });
    items.collect()
}

/// The rows of a download, without its headings.
fn rows(file: &Page) -> Vec<&str> {
    assert!(
        file.header("content-type").starts_with("text/csv"),
        "{file:#?}"
    );
    file.body.lines().skip(1).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn home_page_counts_what_each_administrator_can_do_and_the_lists_download() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let cluster = &site.cluster;
    assert_eq!(to_do(&maker).await, ["set-ups 5"]);
    let admin = cluster.with_card(&CHEUNG).await;
    cluster.suspend(&admin, &HO).await.unwrap();
    let resume = Act::Resume(Plain {});
    cluster
        .make(Admin::Token(&admin), &HO.resource(), resume)
        .await
        .unwrap();
    assert_eq!(to_do(&maker).await, ["other-requests 1", "set-ups 4"]);
    assert_eq!(
        to_do(&checker).await,
        ["requests 1", "removals 1", "set-ups 4"]
    );
    let list = maker.get("/dms/users?stage=not-set-up&status=active").await;
    list.assert_has("Showing 1 to 4 of 4");
    assert!(list.body.find("id=\"check-codes\"").unwrap() < list.body.find("<table").unwrap());

    let url = list
        .between("class=\"download\" href=\"", "\"")
        .replace("&#38;", "&");
    assert_eq!(rows(&maker.get(&url).await).len(), 4);
    for (url, words) in [
        ("/dms/users.csv?status=suspended", "Suspended"),
        ("/dms/requests.csv", "asked for by phone"),
        ("/dms/reviews.csv", "has left the firm"),
    ] {
        let file = checker.get(url).await;
        let rows = rows(&file);
        assert!(
            rows.len() == 1 && rows[0].contains(HO.id) && rows[0].contains(words),
            "{file:#?}"
        );
    }
    assert_eq!(rows(&maker.get("/dms/administrators.csv").await).len(), 2);
    assert_eq!(rows(&maker.get("/dms/machines.csv").await).len(), 0);

    // A download takes several pages of the cluster, and has everybody once.
    let row = |number: u32| AccountRow {
        line: number + 2,
        user_id: format!("M{number:04}"),
        participant_id: CHEUNG.participant.to_owned(),
        account_class: AccountClass::User.into(),
        title: "=Member".to_owned(),
        ..Default::default()
    };
    for numbers in [0..500, 500..1_000] {
        cluster
            .imports(Vec::new(), numbers.map(row).collect())
            .await;
    }
    let file = maker.get("/dms/users.csv?q=member").await;
    let found: Vec<_> = rows(&file).iter().map(|row| row[..18].to_owned()).collect();
    assert_eq!(
        found,
        Vec::from_iter((0..1_000).map(|number| format!("\"M{number:04}\",\"'=Member\"")))
    );

    cluster.sets_up_app(&MAK).await;
    let other = cluster.with_card(&MAK).await;
    for person in [&LAU, &YIP] {
        cluster.suspend(&other, person).await.unwrap();
    }
    let calm = site.logged_in(&MAK).await.get("/dms/home").await;
    calm.assert_has("id=\"nothing-to-do\"");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_removal_names_what_is_left_to_do_until_that_is_done() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    for person in [&CHEUNG, &WONG] {
        cluster.sets_up_app(person).await;
    }
    cluster.session_2().await;
    let set_email = || Act::SetEmail("chan@new.example".to_owned());
    let delete = || Act::Delete(Plain {});
    let (maker, checker) = (
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&SIT).await,
    );
    cluster
        .apply_change([&maker, &checker], &NG.resource(), delete())
        .await;
    for (person, act) in [(&CHAN, set_email()), (&WONG, Act::ResetPassword(Plain {}))] {
        let lost = (act, ChangeReason::LostOrCompromised);
        let name = cluster
            .make_for(Admin::Token(&maker), &person.resource(), lost)
            .await
            .unwrap();
        cluster
            .approve_change(Admin::Token(&checker), &name)
            .await
            .unwrap();
    }
    cluster.suspend(&maker, &HO).await.unwrap();
    let compromised = ChangePasswordRequest {
        request_id: cluster.id(),
        current_password: CARD.to_owned(),
        new_password: "a ferry in the fog".to_owned(),
        reason: ChangeReason::LostOrCompromised.into(),
        client_address: ADDRESS.to_owned(),
        ..Default::default()
    };
    let (own, call) = (
        cluster.with_card(&LEE).await,
        rpc!(AuthServiceClient::change_password),
    );
    Box::pin(send_as(&cluster.front(), &own.text, &compromised, call))
        .await
        .unwrap();
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Repeat).await;
    cluster.serves_at("2023-06-12 08:00").await;

    let admin = site.logged_in(&CHEUNG).await;
    let assert_steps = async |steps: [&str; 4]| {
        let file = admin.get("/dms/audit/dropped.csv").await;
        for (person, step) in [&NG, &CHAN, &WONG, &HO].into_iter().zip(steps) {
            let own = format!("\"{}\",", person.id);
            let row = rows(&file).into_iter().find(|row| row.starts_with(&own));
            assert!(row.unwrap().contains(step), "{step}: {file:#?}");
        }
    };
    let (done, set_up) = ("The access stays removed", "must set it up again");
    assert_steps([
        "not deleted. Delete it again",
        "Change the address again",
        set_up,
        done,
    ])
    .await;
    let page = admin.get("/dms/audit/dropped").await;
    assert_eq!(page.body.matches(">Not finished<").count(), 4);
    page.assert_has("The old smartcard is blocked");
    page.assert_has(&format!("href=\"/dms/users/{}\"", NG.id));
    admin
        .get(&format!("/dms/users/{}", NG.id))
        .await
        .assert_has("/delete\"");
    let items = to_do(&admin).await;
    assert!(items.contains(&"unfinished 4".to_owned()), "{items:?}");
    assert!(
        items.iter().any(|item| item.starts_with("discarded")),
        "{items:?}"
    );

    let (maker, checker) = (
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&SIT).await,
    );
    let both = [&maker, &checker];
    cluster.apply_change(both, &NG.resource(), delete()).await;
    cluster
        .apply_change(both, &CHAN.resource(), set_email())
        .await;
    assert_steps([done, "Resume it", set_up, done]).await;
    cluster
        .apply_change(both, &CHAN.resource(), Act::Resume(Plain {}))
        .await;
    assert_steps([done, done, set_up, done]).await;
    site.end().await;
}
