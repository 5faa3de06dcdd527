//! Tests the console's user list, readiness page and audit pages, and the limits of their RPCs.

mod access;
mod access_review;
mod unused;

use client::{request_as, rpc};
use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient;
use proto::admin::v1::{AccountRow, SearchAccountsRequest};
use proto::audit::v1::GetCompletionMatrixRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::operator::v1::Answer;
use tests::calls::{call, send};
use tests::cast::{CCMS_CARD, CHAN, CHEUNG, HO, LAU, LEE, NG, SIT, WONG};
use tests::cluster::{S1, S2, refused, until};
use tests::token::ADDRESS;
use tests::{By, Cluster};

use super::{Browser, Page, Site};

/// Adds users `M000` and up to the first firm. Every tenth has no address, and the names sort in
/// the reverse order of the ids.
async fn add_users(cluster: &Cluster, count: u32) {
    let row = |number: u32| AccountRow {
        line: number + 2,
        user_id: format!("M{number:03}"),
        participant_id: CHEUNG.participant.to_owned(),
        account_class: AccountClass::User.into(),
        title: match number {
            7 => "Zoë O’Brien".to_owned(),
            10 => "=Ann, \"A\"".to_owned(),
            _ => format!("Member {:03}", 999 - number),
        },
        email: match number % 10 {
            0 => String::new(),
            _ => format!("m{number}@harbour.example"),
        },
        ..Default::default()
    };
    cluster
        .imports(Vec::new(), (0..count).map(row).collect())
        .await;
}

async fn administrator(site: &Site) -> Browser {
    site.cluster.sets_up_app(&CHEUNG).await;
    site.logged_in(&CHEUNG).await
}

fn table_rows(page: &Page) -> Vec<&str> {
    page.body.split("<th scope=\"row\"").skip(1).collect()
}

fn user_ids(page: &Page) -> Vec<&str> {
    let links = table_rows(page).into_iter();
    let links = links.filter_map(|row| row.split_once("href=\"/dms/users/"));
    links
        .map(|(_, rest)| rest.split('"').next().unwrap())
        .collect()
}

/// Follows the first link that has `marker` right after its target.
async fn follow(browser: &Browser, page: &Page, marker: &str) -> Page {
    page.assert_has(marker);
    let before = page.body.split(marker).next().unwrap();
    let url = before.rsplit("href=\"").next().unwrap();
    browser.get(&url.replace("&#38;", "&")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn user_list_counts_sorts_filters_and_pages_in_both_directions() {
    let site = Box::pin(Site::pair()).await;
    add_users(&site.cluster, 120).await;
    let admin = administrator(&site).await;

    let first = admin.get("/dms/users").await;
    first.assert_has("Showing 1 to 50 of 125");
    assert!(!first.body.contains("rel=\"prev\""));
    let second = follow(&admin, &first, "\" rel=\"next\"").await;
    assert_eq!(user_ids(&second)[0], "M045");
    let back = follow(&admin, &second, "\" rel=\"prev\"").await;
    assert_eq!(user_ids(&back), user_ids(&first));
    let past_the_end = admin.get("/dms/users?page=4294967295").await;
    past_the_end.assert_has("Showing 101 to 125 of 125");
    assert!(!past_the_end.body.contains("rel=\"next\""));

    // Sorting keeps the filters, and paging keeps both.
    let ready = admin.get("/dms/users?stage=ready&q=member").await;
    let by_name = follow(&admin, &ready, "\">Name</a>").await;
    assert_eq!(user_ids(&by_name)[..2], ["M119", "M118"]);
    let reversed = follow(&admin, &by_name, "\">Name</a>").await;
    reversed.assert_has("aria-sort=\"descending\"");
    let next = follow(&admin, &reversed, "\" rel=\"next\"").await;
    next.assert_has("Showing 51 to 100 of 107");
    assert_eq!(user_ids(&next)[0], "M057");

    for query in [
        "zoe+o'brien",
        "OBRIEN+ZOE%CC%88",
        "%EF%BC%AD007",
        "m7%40harbour",
    ] {
        let found = admin.get(&format!("/dms/users?q={query}")).await;
        assert_eq!(user_ids(&found), ["M007"], "{query}");
    }
    // Neither another firm's users nor administrators are found.
    for id in [LAU.id, SIT.id] {
        admin
            .get(&format!("/dms/users?q={id}"))
            .await
            .assert_has("Nothing found");
    }
    let long = admin
        .get(&format!("/dms/users?q={}", "x".repeat(129)))
        .await;
    long.assert_has("Enter at most 64 characters");

    // The list follows later changes.
    site.cluster.sets_up_app(&WONG).await;
    site.cluster.with_card(&LEE).await;
    site.cluster.suspend_serving(&NG).await.unwrap();
    for (query, id) in [("stage=done", WONG.id), ("status=suspended", NG.id)] {
        assert_eq!(
            user_ids(&admin.get(&format!("/dms/users?{query}")).await),
            [id]
        );
    }
    assert_eq!(
        user_ids(&admin.get("/dms/users?sort=-login").await)[0],
        LEE.id
    );
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_links_to_the_people_and_reminds_them_all_in_one_submission() {
    let site = Box::pin(Site::pair()).await;
    // More than one log entry's worth of reminders.
    add_users(&site.cluster, 300).await;
    site.cluster.suspend_serving(&NG).await.unwrap();
    let admin = administrator(&site).await;

    let page = admin.get("/dms/readiness").await;
    let missing = follow(&admin, &page, "\">31<span").await;
    missing.assert_has("Showing 1 to 31 of 31");
    assert_eq!(user_ids(&missing)[0], HO.id);
    follow(&admin, &page, "\">274<span")
        .await
        .assert_has("of 274");
    let file = follow(&admin, &page, "\">Download the users without").await;
    let lines: Vec<&str> = file.body.lines().collect();
    let heading = "\u{feff}id,name,email,login_name,second_login_name,leaving_date";
    assert_eq!((lines[0], lines.len()), (heading, 32));
    assert_eq!(lines[3], r#""M010","'=Ann, ""A""","","","","""#);

    page.assert_has("Remind 273 people");
    let sent = admin.submit(&page, &[]).await;
    sent.assert_has("Reminders are on their way to 273 people");
    sent.assert_has("Nobody is due a reminder");
    assert!(!sent.body.contains("id=\"remind\""));
    let recipients = until("the reminders", async || {
        let mails = site.cluster.mails().into_iter();
        let reminders = mails.filter(|mail| mail.text.contains("have not set up two-factor"));
        Some(Vec::from_iter(reminders.map(|mail| mail.to))).filter(|to| to.len() >= 273)
    })
    .await;
    for person in [&NG, &SIT, &LAU] {
        assert!(
            !recipients
                .iter()
                .any(|to| Some(to.as_str()) == person.email)
        );
    }
    let audit = admin
        .get(&format!("/dms/audit?topic=mail&by={}", CHEUNG.id))
        .await;
    audit.assert_has("C00001A1 sent reminders to set up two-factor authentication.");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_is_written_in_sentences_newest_first_and_can_be_filtered_and_exported() {
    let site = Box::pin(Site::pair()).await;
    let (cluster, admin) = (&site.cluster, administrator(&site).await);
    for _ in 0..20 {
        cluster.with_card(&CHAN).await;
    }
    cluster.with_card(&LAU).await;
    let wrong = cluster.log_in(&LEE, CCMS_CARD, "not the password", By::Card);
    assert_eq!(refused(wrong.await), "CREDENTIALS_REJECTED");
    let form = admin.get(&format!("/dms/users/{}/suspend", NG.id)).await;
    admin
        .submit(&form, &[("reason", "=left: <b>today</b>")])
        .await;

    let page = admin.get("/dms/audit?topic=accounts").await;
    let newest = table_rows(&page)[0];
    for text in [
        "C00001A1 suspended C00001U5.",
        "=left: &#60;b&#62;today",
        "127.0.0.1",
    ] {
        assert!(newest.contains(text), "{newest}");
    }
    let failed = admin.get("/dms/audit?result=failed").await;
    let rows = table_rows(&failed);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert!(rows[0].contains("C00001U3 could not log in.") && rows[0].contains(ADDRESS));
    // Neither the audit nor the user's page shows that the password was wrong.
    let guessed = admin.get(&format!("/dms/audit?user={}", LEE.id)).await;
    guessed.assert_has("C00001U3 started a login.");
    let user = admin.get(&format!("/dms/users/{}", LEE.id)).await;
    assert!(!user.body.contains("/unlock"), "{user:#?}");

    // The two pages and the export hold the same 60 events, and the import.
    let first = admin.get(&format!("/dms/audit?user={}", CHAN.id)).await;
    let older = follow(&admin, &first, "\" rel=\"next\"").await;
    assert_eq!(
        (table_rows(&first).len(), table_rows(&older).len()),
        (50, 11)
    );
    assert!(table_rows(&first)[0].contains("completed the connectivity test"));
    assert!(table_rows(&older)[9].contains("started a login"));
    let export = follow(&admin, &older, "\">Download CSV").await;
    assert_eq!(export.body.lines().count(), 62);
    let export = admin.get("/dms/audit.csv").await;
    export.assert_has("\"'=left: <b>today</b>\",\"127.0.0.1\",\"AccountSuspended\"");
    assert!(!export.body.contains(LAU.id));

    admin
        .get("/dms/audit?until=2023-06-09")
        .await
        .assert_has("Nothing found");
    for (query, field) in [
        ("user=a+b", "user"),
        ("by=a+b", "by"),
        ("from=31.2.", "from"),
        ("from=2023-06-10&until=2023-06-09", "until"),
    ] {
        let page = admin.get(&format!("/dms/audit?{query}")).await;
        page.assert_has(&format!("aria-describedby=\"{field}-error\""));
    }
    let chinese = admin.get("/dms/audit?lang=zh-Hant").await;
    chinese.assert_has("C00001A1 已暫停 C00001U5 的帳戶。");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn firm_sees_who_completed_a_past_session_at_the_secondary() {
    let site = Box::pin(Site::start()).await;
    let cluster = &site.cluster;
    cluster.sets_up_app(&CHEUNG).await;
    cluster.with_card(&WONG).await;
    cluster.session_2().await;
    cluster.with_card(&CHAN).await;
    cluster.with_card(&LAU).await;
    let wrong = cluster.log_in(&LEE, CCMS_CARD, "not the password", By::Card);
    assert_eq!(refused(wrong.await), "CREDENTIALS_REJECTED");

    let admin = site.logged_in(&CHEUNG).await;
    admin
        .get("/dms/audit")
        .await
        .assert_has("C00001U1 logged in.");
    let readiness = admin.get("/dms/readiness").await;
    readiness.assert_has("Reminders cannot be sent during a session");
    let token = cluster.with_card(&SIT).await;
    let message = cluster.reminders("participants/C00001");
    let reminded = call(&cluster.front(), |channel| {
        let request = request_as(message.clone(), &token.text);
        async {
            ReadinessServiceClient::new(channel)
                .send_reminders(request)
                .await
        }
    })
    .await;
    assert_eq!(refused(reminded), "MAIN_LINE_ONLY");

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    cluster.serves_at("2023-06-12 08:00").await;
    let admin = site.logged_in(&CHEUNG).await;
    let url = format!("/dms/audit/sessions/{S2}");
    let sessions = admin.get("/dms/audit/sessions").await;
    sessions.assert_has(&url);
    assert_eq!(table_rows(&sessions).len(), 1);
    let page = until("the session's trail", async || {
        Some(admin.get(&url).await).filter(|page| !page.body.contains("may be incomplete"))
    })
    .await;
    page.assert_has("<span class=\"figure\">1</span>");
    assert_eq!(user_ids(&page), [CHAN.id, LEE.id]);
    let file = follow(&admin, &page, "\">Download CSV").await;
    for (person, result) in [
        (&CHAN, "Completed"),
        (&LEE, "Tried without success"),
        (&WONG, "Did not log in"),
    ] {
        let (id, email) = (person.id, person.email.unwrap());
        file.assert_has(&format!(
            "\"{id}\",\"Person {id}\",\"{email}\",\"{result}\""
        ));
    }
    assert!(!file.body.contains(LAU.id) && !page.body.contains(LAU.id));
    let events = follow(&admin, &page, "\">Audit records of this session").await;
    events.assert_has("C00001U1 completed the connectivity test.");
    assert_eq!(
        admin.get(&format!("/dms/audit/sessions/{S1}")).await.status,
        404
    );
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_reminders_and_session_results_are_closed_to_users_and_other_firms() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let (admin, user) = (
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&CHAN).await,
    );
    macro_rules! call_as {
        ($token:expr, $client:ident::$rpc:ident, $message:expr) => {
            call(&cluster.front(), |channel| {
                let request = request_as($message, &$token.text);
                async { $client::new(channel).$rpc(request).await }
            })
            .await
        };
    }
    let search = |parent: &str| SearchAccountsRequest {
        parent: parent.to_owned(),
        ..Default::default()
    };
    for (token, parent, reason) in [
        (&user, "participants/C00001", "NOT_ALLOWED"),
        (&admin, "participants/C00002", "OTHER_PARTICIPANT"),
        (&admin, "participants/-", "OTHER_PARTICIPANT"),
    ] {
        let found = call_as!(token, AccountServiceClient::search_accounts, search(parent));
        assert_eq!(refused(found), reason);
        let message = cluster.reminders(parent);
        let sent = call_as!(
            token,
            ReadinessServiceClient::send_reminders,
            message.clone()
        );
        assert_eq!(refused(sent), reason);
    }
    for (token, sessions, reason) in [
        (&user, vec![S1.to_owned()], "NOT_ALLOWED"),
        (&admin, Vec::new(), "MALFORMED_SESSIONS"),
    ] {
        let message = GetCompletionMatrixRequest { sessions };
        let matrix = call_as!(
            token,
            AuditServiceClient::get_completion_matrix,
            message.clone()
        );
        assert_eq!(refused(matrix), reason);
    }

    // An operator finds administrators too, and sees that nobody was reminded.
    let (operator, message) = (cluster.operators(1), search("participants/C00001"));
    let found = send(
        operator,
        &message,
        rpc!(AccountServiceClient::search_accounts),
    );
    assert_eq!(found.await.unwrap().total_size, 7);
    let sent = cluster
        .remind(operator, &cluster.reminders("participants/-"))
        .await;
    assert_eq!(sent.unwrap().reminded_count, 10);
    cluster.end().await;
}
