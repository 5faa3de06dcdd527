//! Tests the console's access report, and measures it.

use std::time::Instant;

use client::rpc;
use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{AccountRow, SearchAccountsRequest};
use proto::audit::v1::ExportAccessReportRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::export_access_report_request::When;
use proto::operator::v1::Answer;
use tests::Cluster;
use tests::calls::{send, send_as};
use tests::cast::{CHAN, CHEUNG, HO, LEE, NG, SIT};
use tests::cluster::{EAST, refused};

use super::{Site, add_users, administrator, follow, user_ids};

fn report_of(firm: &str) -> ExportAccessReportRequest {
    ExportAccessReportRequest {
        parent: format!("participants/{firm}"),
        ..Default::default()
    }
}

fn status(value: &str, user: &str) -> String {
    format!("status,\"{value}\",\"{user}\"")
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_reviews_the_firms_access_on_any_date() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    // The report of so many needs several messages.
    add_users(cluster, 400).await;
    let admin = administrator(&site).await;
    cluster.sets_up_app(&CHAN).await;
    site.logged_in(&CHAN).await;
    let page = admin.get("/dms/audit/access").await;
    let listed = page.between("id=\"administrators\"", "</table>");
    assert!(listed.contains(SIT.id) && !listed.contains(CHAN.id) && !listed.contains("C00002"));

    cluster.session_2().await;
    cluster
        .suspend(&cluster.with_card(&SIT).await, &NG)
        .await
        .unwrap();
    let admin = site.logged_in(&CHEUNG).await;
    let warning = admin.get("/dms/audit/access.csv").await;
    warning.assert_has("is open at the secondary");
    let file = follow(&admin, &warning, "\">Download the incomplete").await;
    file.assert_has("complete,\"no\"");
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;

    cluster.serves_at("2023-06-12 09:00").await;
    cluster
        .suspend(&cluster.with_card(&SIT).await, &HO)
        .await
        .unwrap();
    let admin = site.logged_in(&CHEUNG).await;
    for (date, of_ho) in [("2023-06-10", "active"), ("2023-06-12", "suspended")] {
        let file = admin
            .get(&format!("/dms/audit/access.csv?date={date}"))
            .await;
        for text in [
            &status(of_ho, HO.id),
            &status("active", NG.id),
            &status("active", "M399"),
            "complete,\"yes\"",
            "\"'=Ann, \"\"A\"\"\"",
            "\"operator alice; operator bob\",AccountsImported",
        ] {
            file.assert_has(text);
        }
        assert!(!file.body.contains("C00002"));
    }
    for date in ["2023-06-13", "2023-02-30", "June"] {
        let page = admin
            .get(&format!("/dms/audit/access.csv?date={date}"))
            .await;
        page.assert_has("Enter today or an earlier date");
    }
    for (days, is_unused) in [(1, true), (2, false), (u32::MAX, false)] {
        let page = admin.get(&format!("/dms/users?unused={days}")).await;
        assert_eq!(user_ids(&page).contains(&CHAN.id), is_unused, "{days}");
        // Lee has never logged in, but counts from the import.
        assert_eq!(user_ids(&page).contains(&LEE.id), is_unused, "{days}");
    }
    admin
        .get("/dms/users?unused=-1")
        .await
        .assert_has("Enter a whole number");
    admin
        .get("/dms/audit?user=M007")
        .await
        .assert_has("imported the account M007");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn firm_sees_only_its_own_access_and_its_reviews_stay_off_the_operators_status() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let (admin, user) = (
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&CHAN).await,
    );
    let front = cluster.front();
    for (who, firm, reason) in [
        (&admin, "-", "OTHER_PARTICIPANT"),
        (&admin, "C00002", "OTHER_PARTICIPANT"),
        (&user, "C00001", "NOT_ALLOWED"),
    ] {
        let call = rpc!(AuditServiceClient::export_access_report);
        let result = Box::pin(send_as(&front, &who.text, &report_of(firm), call)).await;
        assert_eq!(refused(result), reason);
    }
    let search = SearchAccountsRequest {
        parent: report_of("C00001").parent,
        administrators: true,
        ..Default::default()
    };
    let call = rpc!(AccountServiceClient::search_accounts);
    let found = Box::pin(send_as(&front, &admin.text, &search, call))
        .await
        .unwrap();
    assert!(found.total_size > 1 && found.accounts.iter().all(|one| one.stage == 0));

    cluster.suspend(&admin, &HO).await.unwrap();
    let reasons = cluster.status(1).await.reasons;
    assert!(!reasons.concat().contains("of access await"), "{reasons:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn report_has_rows_of_one_length_and_always_the_review_columns() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.at("2023-06-11 09:00").await;
    let operator = cluster.operators_at(EAST);
    let yesterday = Some(When::Date("2023-06-10".to_owned()));
    for by_person in [false, true] {
        for (when, columns) in [(None, 16), (yesterday.clone(), 15)] {
            let request = ExportAccessReportRequest {
                when,
                by_person,
                ..report_of("C00001")
            };
            let call = rpc!(AuditServiceClient::export_access_report);
            let mut parts = Box::pin(send(&operator, &request, call)).await.unwrap();
            let mut file = Vec::new();
            while let Some(part) = parts.message().await.unwrap() {
                file.extend(part.chunk);
            }
            let text = String::from_utf8(file).unwrap();
            assert!(text.contains(CHAN.id), "{text}");
            for row in text.lines() {
                let unquoted: String = row.split('"').step_by(2).collect();
                assert_eq!(unquoted.split(',').count(), columns, "{row}");
            }
        }
    }
    cluster.end().await;
}

/// Downloads a report of at least this many accounts, and returns the milliseconds that it took.
async fn time_report(cluster: &Cluster, firm: &str, accounts: u32) -> f64 {
    let (operator, began) = (cluster.operators_at(EAST), Instant::now());
    let call = rpc!(AuditServiceClient::export_access_report);
    let mut parts = Box::pin(send(&operator, &report_of(firm), call))
        .await
        .unwrap();
    let mut summary = None;
    while let Some(part) = parts.message().await.unwrap() {
        summary = part.summary;
    }
    assert!(summary.unwrap().account_count >= accounts.into());
    began.elapsed().as_secs_f64() * 1_000.0
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: scripts/bench-access"]
#[allow(clippy::print_stdout, reason = "it reports what it measured")]
async fn measure_access_report() {
    const FEW: u32 = 2_000;
    let mut clusters = Vec::new();
    for count in [FEW, 10 * FEW] {
        let cluster = Box::pin(Cluster::pair()).await;
        cluster.serves_at("2023-06-10 18:00").await;
        let row = |number: u32| AccountRow {
            line: number + 2,
            user_id: format!("M{number:06}"),
            participant_id: CHEUNG.participant.to_owned(),
            account_class: AccountClass::User.into(),
            title: "Member".to_owned(),
            ..Default::default()
        };
        for first in (0..count).step_by(500) {
            cluster
                .imports(Vec::new(), (first..first + 500).map(row).collect())
                .await;
        }
        clusters.push((cluster, count, Vec::new()));
    }
    for _ in 0..15 {
        for (cluster, count, times) in &mut clusters {
            times.push(time_report(cluster, "-", *count).await);
        }
    }
    let mut medians = Vec::new();
    for (cluster, count, mut times) in clusters {
        times.sort_by(f64::total_cmp);
        medians.push(times[7]);
        println!("{count} changes of access: median {:.0} ms", times[7]);
        cluster.end().await;
    }
    println!("ratio {:.1}", medians[1] / medians[0]);
}
