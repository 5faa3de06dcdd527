//! Tests the console's access review, from the maker's list to the signed report.

use proto::admin::v1::change_act::Act;
use tests::administration::Admin;
use tests::cast::{CHAN, CHEUNG, HO, LEE, NG, SIT, WONG};

use super::{Browser, Page, add_users};
use crate::portal::home::to_do;
use crate::portal::requests::{approve, two_administrators};

const REVIEW: &str = "/dms/access-review";
const REMOVE: &str = "/dms/access-review/remove";

fn shown(page: &Page) -> &str {
    page.between("name=\"shown\" value=\"", "\"")
}

fn row<'a>(page: &'a Page, id: &str) -> &'a str {
    page.between(&format!("id=\"account-{id}\""), "</tr>")
}

async fn submit_all(maker: &Browser, list: &Page) -> Page {
    let fields = [("shown", shown(list)), ("submit", "all")];
    maker.submit(list, &fields).await
}

async fn first_batch(browser: &Browser) -> Page {
    let list = browser.get(REVIEW).await;
    let notice = list.between("id=\"batches\"", "</div>");
    let url = notice.split('"').nth(1).unwrap();
    browser.get(url).await
}

/// The cells of the account's row in the report, without their quotes.
fn report_row(file: &Page, id: &str) -> Vec<String> {
    let start = format!("account,\"user\",\"{id}\"");
    let line = file.body.lines().find(|line| line.starts_with(&start));
    let cells = line.unwrap().split(',');
    cells.map(|cell| cell.replace('"', "")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn review_removes_access_at_once_and_one_approval_confirms_what_has_not_changed() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let cluster = &site.cluster;
    Box::pin(cluster.declares_roles(&[])).await;
    let tokens = [
        cluster.with_card(&CHEUNG).await,
        cluster.with_card(&SIT).await,
    ];
    for person in [&CHAN, &LEE] {
        let act = Act::GrantRole("ccms/dealer".to_owned());
        cluster
            .apply_change([&tokens[0], &tokens[1]], &person.resource(), act)
            .await;
    }
    cluster.with_card(&CHAN).await;
    let list = maker.get(REVIEW).await;
    assert!(row(&list, CHAN.id).contains("ccms/dealer") && row(&list, CHAN.id).contains("2023-06"));
    assert!(!list.body.contains(&format!("account-{}", SIT.id)));

    let [lee, ho] = [LEE.id, HO.id].map(|id| format!("users/{id}"));
    let ticked = [("user-0", lee.as_str()), ("user-7", ho.as_str())];
    let send =
        async |page: &Page, fields: &[(&str, &str)]| maker.post(REMOVE, &page.form(fields)).await;
    let refused = send(&list, &[("do", "suspend")]).await;
    refused.assert_has("Select at least one account");
    let refused = send(&list, &[ticked[0], ("do", "role")]).await;
    refused.assert_has("Choose the role");
    assert!(refused.body.contains("ccms/dealer"));
    let role = [("do", "role"), ("role", "ccms/dealer")];
    let question = send(&list, &[ticked, role].concat()).await;
    question.assert_has("Remove ccms/dealer from this account?");
    assert!(!question.between("id=\"accounts\"", "</ul>").contains(HO.id));
    assert!(!row(&maker.get(REVIEW).await, LEE.id).contains("Removed ccms/dealer"));
    let confirmed = [("confirmed", "yes"), ticked[0]];
    let after = send(&question, &[confirmed, role].concat()).await;
    assert!(
        row(&after, LEE.id).contains("Removed ccms/dealer"),
        "{after:#?}"
    );
    let question = maker
        .get(&format!("{REMOVE}?do=suspend&account={ho}"))
        .await;
    let fields = [("confirmed", "yes"), ticked[1], ("do", "suspend")];
    let list = send(&question, &fields).await;
    assert!(row(&list, HO.id).contains("Suspended: Access review"));

    // The maker has not seen this suspension, and the checker will not see the next.
    cluster.suspend(&tokens[1], &NG).await.unwrap();
    let rest = submit_all(&maker, &list).await;
    rest.assert_has("changed or were submitted meanwhile: 1");
    rest.assert_has("To review: 1.");
    let queue = checker.get("/dms/requests").await;
    queue.assert_has("id=\"waiting-requests\">1<");
    let waits_for_others = "other-requests 1".to_owned();
    assert!(to_do(&maker).await.contains(&waits_for_others));
    let items = to_do(&checker).await;
    assert!(
        items[0] == "requests 1" && !items[1].starts_with("other"),
        "{items:?}"
    );
    let batch = first_batch(&checker).await;
    assert!(row(&batch, LEE.id).contains("Removed ccms/dealer"));
    batch.assert_has("also check</dt><dd>2<");
    cluster.suspend(&tokens[0], &WONG).await.unwrap();
    let done = approve(&site, &checker, &batch).await;
    assert!(done.between("id=\"left-out\"", "</div>").contains(WONG.id));
    assert!(row(&done, CHAN.id).contains("Confirmed"));
    let waiting = proto::admin::v1::ActReviewState::Waiting;
    let by = Admin::Token(&tokens[1]);
    let left = cluster.acts_to_review(by, "C00001", waiting).await.unwrap();
    let left: Vec<_> = left.into_iter().map(|one| one.account).collect();
    assert_eq!(left, [NG.resource(), WONG.resource()]);
    maker.get(REVIEW).await.assert_has("To review: 2.");

    for view in ["", "people"] {
        let file = maker
            .get(&format!("/dms/audit/access.csv?view={view}"))
            .await;
        file.assert_has(",last_review,reviewed_by,review_approved_by,last_login\r\n");
        let cells = report_row(&file, CHAN.id);
        let [.., reviewed, first, second, login] = &cells[..] else {
            panic!("{cells:?}");
        };
        assert_eq!([first, second], [CHEUNG.id, SIT.id]);
        assert!(reviewed.starts_with("2023-06-10") && login.starts_with("2023-06-10"));
        assert!(
            report_row(&file, WONG.id)
                .iter()
                .rev()
                .skip(1)
                .take(3)
                .all(String::is_empty)
        );
    }
    let act = Act::GrantRole("ccms/clerk".to_owned());
    cluster
        .apply_change([&tokens[0], &tokens[1]], &CHAN.resource(), act)
        .await;
    let file = maker.get("/dms/audit/access.csv?view=people").await;
    assert_eq!(
        report_row(&file, CHAN.id)[8],
        "ccms/clerk (not-reviewed); ccms/dealer"
    );
    cluster.session_2().await;
    let maker = site.logged_in(&CHEUNG).await;
    let list = maker.get(REVIEW).await;
    assert!(list.body.contains("id=\"on-branch\"") && !list.body.contains("name=\"submit\""));
    submit_all(&maker, &list).await.assert_has("To review: 2.");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_firm_is_reviewed_in_batches_and_a_past_report_has_no_last_login() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let cluster = &site.cluster;
    add_users(cluster, 500).await;
    let list = maker.get(REVIEW).await;
    assert!(!list.body.contains("Due by"), "the policy has no interval");
    list.assert_has("Submit all 500 listed");
    let rest = submit_all(&maker, &list).await;
    rest.assert_has("Waiting for approval: 500");
    let stale = [("shown", shown(&list)), ("user-0", "users/M001")];
    let again = maker.submit(&list, &stale).await;
    again.assert_has("nothing was submitted");
    let ticked = [("shown", shown(&rest)), ("user-3", "users/M499")];
    maker
        .submit(&rest, &ticked)
        .await
        .assert_has("Accounts submitted: 1.");
    submit_all(&maker, &maker.get(REVIEW).await).await;
    for _ in 0..3 {
        approve(&site, &checker, &first_batch(&checker).await).await;
    }
    let done = maker.get(REVIEW).await;
    done.assert_has("Up to date");
    done.assert_has("To review: 0. Waiting for approval: 0.");
    let all = maker.get(&format!("{REVIEW}?show=all&sort=login")).await;
    assert!(row(&all, "M001").contains(&format!("by {} and {}", CHEUNG.id, SIT.id)));

    cluster.session_2().await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster
        .rolled_over(proto::operator::v1::Answer::Waive)
        .await;
    cluster.serves_at("2023-06-12 09:00").await;
    let maker = site.logged_in(&CHEUNG).await;
    let file = maker.get("/dms/audit/access.csv?date=2023-06-10").await;
    file.assert_has(",last_review,reviewed_by,review_approved_by\r\n");
    assert_eq!(report_row(&file, CHAN.id).last().unwrap(), SIT.id);
    site.end().await;
}
