//! Tests the read-only role: what the nodes refuse it, and what the console offers it.

use std::collections::BTreeSet;

use client::request_as;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{ChangeRequestState, Plain};
use tests::Cluster;
use tests::administration::Admin;
use tests::cast::{CHAN, CHEUNG, HO, LAU, LEE, NG, SIT, WONG};
use tests::cluster::refused;
use tests::token::ADDRESS;

use super::{Browser, Site};

const ROLE: &str = "tidemark/auditor";

/// A well-formed request about an active user of the auditor's firm, or about the waiting request.
fn sample(cluster: &Cluster, rpc: &str, of: &MessageDescriptor, waiting: &str) -> DynamicMessage {
    let mut message = DynamicMessage::new(of.clone());
    for field in of.fields() {
        let text = |text: &str| Value::String(text.to_owned());
        let value = match (field.kind(), field.name()) {
            (Kind::String, "request_id" | "step_up_id") => text(&cluster.id()),
            (Kind::String, "name" | "names") if rpc.contains("ChangeRequest") => text(waiting),
            (Kind::String, "name") if rpc == "ReviewAct" => text("actReviews/1"),
            (Kind::String, "name" | "account") => text(&WONG.resource()),
            (Kind::String, "user_id" | "query") => text(WONG.id),
            (Kind::String, "parent") => text("participants/C00001"),
            (Kind::String, "client_address") => text(ADDRESS),
            (Kind::String, "token_id" | "key_id" | "access_etag") => text(&"0".repeat(64)),
            (Kind::String, "authenticator_id") => text("1"),
            (Kind::String, "role") => text("ccms/clerk"),
            (Kind::String, "email") => text("new@harbour.example"),
            (Kind::String, "leaving_date") => text("2027-06-30"),
            (Kind::String, "reason" | "title") => text("must be refused"),
            (Kind::Enum(_), "state") => Value::EnumNumber(ChangeRequestState::Rejected.into()),
            (Kind::Enum(_), _) => Value::EnumNumber(1),
            (Kind::Message(inner), "account" | "act" | "rows" | "leavers" | "delete") => {
                Value::Message(sample(cluster, rpc, &inner, waiting))
            }
            _ => continue,
        };
        let value = if field.is_list() {
            Value::List(vec![value])
        } else {
            value
        };
        message.set_field(&field, value);
    }
    message
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_refuse_an_auditor_every_write_that_is_not_about_their_own_login() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let (admin, auditor) = (
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&SIT).await,
    );
    let delete = || Act::Delete(Plain {});
    let earlier = cluster
        .make(Admin::Token(&auditor), &LEE.resource(), delete())
        .await
        .unwrap();
    let waiting = cluster
        .make(Admin::Token(&admin), &NG.resource(), delete())
        .await
        .unwrap();
    assert!(!cluster.introspect(&auditor, auditor.scope()).await.staff);
    cluster
        .apply_change_as_operators(&SIT.resource(), Act::GrantRole(ROLE.to_owned()))
        .await;
    assert!(cluster.introspect(&auditor, auditor.scope()).await.staff);
    let before = cluster.account(&WONG).await.unwrap();

    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let own = ["tidemark.auth.", "tidemark.token.", "tidemark.oidc."];
    let writes = proto::METHODS.iter().filter(|rpc| rpc.writes);
    let (mut tried, mut others) = (0, Vec::new());
    for rpc in writes.filter(|rpc| !own.iter().any(|one| rpc.service.starts_with(one))) {
        let name = rpc.path.rsplit('/').next().unwrap();
        let service = pool.get_service_by_name(rpc.service).unwrap();
        let input = service
            .methods()
            .find(|one| one.name() == name)
            .unwrap()
            .input();
        let bytes = sample(&cluster, name, &input, &waiting).encode_to_vec();
        let request = request_as(bytes, &auditor.text);
        let why = refused(tests::raw::send_request(&cluster.front()[0], rpc.path, request).await);
        // The operators' methods are not on the front ends' listener at all.
        if why == "UNKNOWN_RPC" {
            continue;
        }
        tried += 1;
        // Any other reason would not show that the role is the cause.
        if why != "NOT_ALLOWED" {
            others.push(format!("{name} {why}"));
        }
    }
    assert_eq!(others, [""; 0]);
    assert!(tried > 15, "{tried}");
    assert_eq!(cluster.account(&WONG).await.unwrap(), before);

    // The auditor is no checker, so operators approve in their place. Their own request is void.
    assert_eq!(
        refused(
            cluster
                .approve_change(Admin::Token(&auditor), &waiting)
                .await
        ),
        "NOT_ALLOWED"
    );
    assert_eq!(
        refused(cluster.approve_change(Admin::Token(&admin), &earlier).await),
        "MAKER_NOT_ACTIVE"
    );
    cluster.end().await;
}

/// Follows every link of the console. Returns the paths, after checking each page.
async fn crawl(auditor: &Browser) -> BTreeSet<String> {
    let (mut seen, mut links) = (BTreeSet::new(), vec!["/dms/home".to_owned()]);
    while let Some(url) = links.pop() {
        let path = url.split('?').next().unwrap().to_owned();
        if path.starts_with("/dms/account") || !seen.insert(path) {
            continue;
        }
        let page = auditor.get(&url).await;
        assert_eq!(page.status, 200, "{page:#?}");
        if !page.body.starts_with("<!doctype") {
            continue;
        }
        let main = page.between("<main", "</main>");
        let has_post = main.contains("method=\"post\"") && main.contains("<button");
        assert!(!has_post && !main.contains("checkbox"), "{page:#?}");
        let targets = page.body.split("href=\"").skip(1);
        let targets = targets.map(|rest| rest.split('"').next().unwrap().replace("&#38;", "&"));
        links.extend(targets.filter(|url| url.starts_with("/dms/")));
    }
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn console_shows_an_auditor_their_firms_lists_and_no_button_that_would_be_refused() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    Box::pin(cluster.declares_roles(&[])).await;
    cluster.sets_up_app(&SIT).await;
    cluster
        .apply_change_as_operators(&SIT.resource(), Act::GrantRole(ROLE.to_owned()))
        .await;
    let admin = cluster.with_card(&CHEUNG).await;
    cluster.suspend(&admin, &HO).await.unwrap();
    let delete = Act::Delete(Plain {});
    let request = cluster
        .make(Admin::Token(&admin), &CHAN.resource(), delete)
        .await
        .unwrap();
    let request = request.replace("changeRequests", "/dms/requests");

    let auditor = site.logged_in(&SIT).await;
    let home = auditor.get("/dms/home").await;
    home.assert_has("id=\"read-only\"");
    home.assert_has("id=\"to-do-other-requests\"");
    assert!(
        !home.body.contains("id=\"to-do-requests\"") && !home.body.contains("waiting-requests")
    );
    let seen = Box::pin(crawl(&auditor)).await;
    for path in [
        "/dms/users.csv",
        "/dms/users/C00001U4",
        "/dms/machines",
        "/dms/access-review",
        "/dms/requests.csv",
        &request,
        "/dms/reviews.csv",
        "/dms/readiness.csv",
        "/dms/audit.csv",
        "/dms/audit/access",
        "/dms/administrators.csv",
        "/dms/audit/dropped",
    ] {
        assert!(seen.contains(path), "{path} in {seen:#?}");
    }
    assert!(
        !auditor
            .get(&format!("{request}/batch"))
            .await
            .body
            .contains("name=\"decision\"")
    );
    auditor
        .get("/dms/audit/access")
        .await
        .assert_has("Auditor: reads only");
    auditor
        .get("/dms/audit/access.csv?incomplete=yes")
        .await
        .assert_has(WONG.id);
    assert_eq!(
        auditor.get(&format!("/dms/users/{}", LAU.id)).await.status,
        404
    );
    for url in [
        "/dms/users/new",
        "/dms/machines/new",
        "/dms/requests/upload",
        "/dms/users/C00001U2/suspend",
        "/dms/help?q=C00001U2",
    ] {
        assert_eq!(auditor.get(url).await.status, 400, "{url}");
    }
    auditor
        .get("/dms/account/password")
        .await
        .assert_has("new_password");
    site.end().await;
}
