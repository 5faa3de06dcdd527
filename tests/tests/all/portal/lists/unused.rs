//! Tests what the console shows of unused accounts, and the suspension of a selection.

use proto::operator::v1::Answer;
use tests::cast::{CHAN, CHEUNG, HO, LEE, SIT};
use tests::cluster::until;

use super::{Site, user_ids};
use crate::portal::home::to_do;

#[tokio::test(flavor = "multi_thread")]
async fn home_page_leads_to_the_warned_users_and_a_selection_of_them_is_suspended() {
    let site = Box::pin(Site::pair()).await;
    let cluster = &site.cluster;
    for person in [&CHEUNG, &SIT] {
        cluster.sets_up_app(person).await;
    }
    let mut policy = cluster.policy().await;
    (policy.suspend_unused_days, policy.access_review_days) = (Some(30), Some(92));
    cluster.apply_policy(&policy).await;
    cluster.session_2().await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Repeat).await;
    cluster.serves_at("2023-06-20 08:00").await;
    cluster.with_card(&LEE).await;
    cluster.serves_at("2023-06-28 08:00").await;

    let admin = site.logged_in(&CHEUNG).await;
    let warned = "/dms/users?warned=yes";
    let list = until("the pass has warned", async || {
        Some(admin.get(warned).await).filter(|list| user_ids(list).contains(&CHAN.id))
    })
    .await;
    assert!(!user_ids(&list).contains(&LEE.id));
    list.assert_has("must log in by <time>2023-07-12</time>");
    let count = user_ids(&list).len();
    let items = to_do(&admin).await;
    assert!(items.contains(&format!("warned {count}")), "{items:?}");
    assert!(
        items.contains(&format!("review {}", count + 1)),
        "{items:?}"
    );
    let page = admin.get(&format!("/dms/users/{}", CHAN.id)).await;
    page.assert_has("unless it logs in by the end of 2023-07-12");

    let url = list.between("id=\"suspend-selected\" formaction=\"", "\"");
    let selection = [("do", "suspend"), ("user-0", CHAN.id), ("user-1", HO.id)];
    let question = admin.post(url, &list.form(&selection)).await;
    question.assert_has("Suspend 2 accounts?");
    assert_eq!(user_ids(&admin.get(warned).await).len(), count);
    let confirmed = [&selection[..], &[("confirmed", "yes"), ("reason", "gone")]].concat();
    let left = admin.submit(&question, &confirmed).await;
    left.assert_has("Accounts suspended: 2.");
    assert_eq!(user_ids(&left).len(), count - 2);
    let suspended = admin.get("/dms/users?status=suspended").await;
    assert_eq!(user_ids(&suspended), [CHAN.id, HO.id]);
    site.end().await;
}
