//! Tests the timetable's help links. Landing pages show each link from its release date.

use client::{request, rpc};
use proto::account::v1::Portal;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{Link, ListLandingOptionsRequest};
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::{GetCalendarRequest, SetTimetableRequest};
use tests::Cluster;
use tests::calls::{call, send};
use tests::cluster::{TIMETABLE, refused};
use tonic::Status;

/// A link to add to the test timetable, whose own links are already released.
const MONDAY: &str = r#"
[[link]]
id = "monday"
text = "From Monday on"
url = "https://clearing.example/monday?lang=en"
from = "2023-06-12"
portals = ["CCMS"]
"#;

async fn links(cluster: &Cluster, portal: Portal) -> Vec<Link> {
    let front = cluster.front();
    let response = call(&front, |channel| async move {
        let message = ListLandingOptionsRequest {
            portal: portal.into(),
            for_client: false,
        };
        AuthServiceClient::new(channel)
            .list_landing_options(request(message))
            .await
    });
    response.await.unwrap().links
}

async fn ids(cluster: &Cluster, portal: Portal) -> Vec<String> {
    let links = links(cluster, portal).await;
    links.into_iter().map(|link| link.link).collect()
}

async fn timetable(cluster: &Cluster) -> String {
    let response = send(
        cluster.operators(1),
        &GetCalendarRequest {},
        rpc!(CalendarServiceClient::get_calendar),
    );
    response.await.unwrap().timetable_toml
}

async fn set(cluster: &Cluster, timetable: String) -> Result<(), Status> {
    let message = SetTimetableRequest {
        request_id: cluster.id(),
        timetable_toml: timetable,
        ..SetTimetableRequest::default()
    };
    let response = send(
        cluster.operators(1),
        &message,
        rpc!(CalendarServiceClient::set_timetable),
    );
    response.await.map(drop)
}

const GUIDES: [&str; 2] = ["information-pack", "guide-users"];

#[tokio::test(flavor = "multi_thread")]
async fn login_page_shows_a_configured_web_link_only_from_its_release_date_r7() {
    let cluster = Box::pin(Cluster::with_timetable(&format!("{TIMETABLE}{MONDAY}"))).await;
    assert_eq!(ids(&cluster, Portal::Ccms).await, GUIDES);
    let administrators = ["information-pack", "guide-delegated-administrators"];
    assert_eq!(ids(&cluster, Portal::Dms).await, administrators);
    let every = ids(&cluster, Portal::Unspecified).await;
    assert_eq!(every.len(), 3, "{every:?}");

    cluster.at("2023-06-11 23:59").await;
    assert_eq!(ids(&cluster, Portal::Ccms).await, GUIDES);
    cluster.at("2023-06-12 00:00").await;
    let shown = links(&cluster, Portal::Ccms).await;
    let [pack, _, monday] = shown.as_slice() else {
        unreachable!("three links: {shown:?}");
    };
    assert_eq!(
        pack.text.as_ref().unwrap().zh_hant,
        "雙重身份驗證推出資料冊"
    );
    assert_eq!(monday.link, "monday");
    assert_eq!(monday.url, "https://clearing.example/monday?lang=en");
    // A text without a Chinese version falls back to English (R12).
    let text = monday.text.as_ref().unwrap();
    assert_eq!([&text.en, &text.zh_hant], ["From Monday on"; 2]);
    assert_eq!(ids(&cluster, Portal::Dms).await, administrators);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_links_set_in_the_timetable_are_returned_when_the_timetable_is_read_r7() {
    let cluster = Box::pin(Cluster::start()).await;
    let original = timetable(&cluster).await;
    assert_eq!(original.matches("[[link]]").count(), 3, "{original}");

    let insecure = format!("{original}{MONDAY}").replace("https://clearing", "http://clearing");
    assert_eq!(refused(set(&cluster, insecure).await), "BAD_TIMETABLE");
    assert_eq!(timetable(&cluster).await, original);

    let sooner = MONDAY.replace("2023-06-12", "2023-06-10");
    set(&cluster, format!("{original}{sooner}")).await.unwrap();
    assert_eq!(
        ids(&cluster, Portal::Ccms).await,
        [GUIDES[0], GUIDES[1], "monday"]
    );
    // The returned timetable can be set again unchanged.
    let now = timetable(&cluster).await;
    set(&cluster, now.clone()).await.unwrap();
    assert_eq!(timetable(&cluster).await, now);
    cluster.end().await;
}
