//! Assigns roles over gRPC, and follows a removal through introspection and a rollover.

use client::rpc;
use proto::account::v1::AccountClass;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{AccountFilter, AccountRow, ListAccountsRequest};
use proto::operator::v1::Answer;
use tests::Cluster;
use tests::administration::Admin;
use tests::calls::send;
use tests::cast::{CHAN, CHEUNG, LEE, MAK, SIT, YIP};
use tests::cluster::{refused, settled};

const DEALER: &str = "ccms/dealer";
const CLERK: &str = "ccms/clerk";

async fn holders(cluster: &Cluster, role: &str) -> Vec<String> {
    let message = ListAccountsRequest {
        parent: "participants/-".to_owned(),
        filter: Some(AccountFilter {
            role: role.to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let endpoints = Admin::Operator(1).endpoints(cluster);
    let listed = send(
        &endpoints,
        &message,
        rpc!(AccountServiceClient::list_accounts),
    )
    .await;
    let accounts = listed.unwrap().accounts.into_iter();
    accounts.map(|account| account.user_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn role_is_granted_by_two_and_its_removal_works_at_once_and_is_repeated_at_rollover() {
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.declares_roles(&["C00001"]).await;
    let row = AccountRow {
        line: 2,
        user_id: "C00001U9".to_owned(),
        participant_id: "C00001".to_owned(),
        account_class: AccountClass::User.into(),
        title: "New".to_owned(),
        roles: vec![DEALER.to_owned(), CLERK.to_owned()],
        ..Default::default()
    };
    cluster.imports(Vec::new(), vec![row]).await;

    let maker = cluster.with_card(&CHEUNG).await;
    let checker = cluster.with_card(&SIT).await;
    let foreign = cluster.with_card(&MAK).await;
    let closed = cluster.request_roles(&foreign, &[(&YIP, DEALER)]).await;
    assert_eq!(refused(closed), "ROLE_REFUSED");
    let other = cluster.request_roles(&foreign, &[(&CHAN, DEALER)]).await;
    assert_eq!(refused(other), "OTHER_PARTICIPANT");
    let rows = [(&CHAN, DEALER), (&LEE, "ccms/boss")];
    let error = cluster.request_roles(&maker, &rows).await.unwrap_err();
    let expected = "ccms/boss: ccms declares only clerk, dealer";
    assert!(error.message().contains(expected), "{error:?}");
    let made = cluster
        .change_requests(Admin::Token(&maker), "C00001")
        .await;
    assert!(made.unwrap().is_empty());

    let request = cluster.request_roles(&maker, &[(&CHAN, DEALER)]).await;
    let request = request.unwrap();
    let own = cluster.approve_change(Admin::Token(&maker), &request).await;
    assert_eq!(refused(own), "MAKER_IS_CHECKER");
    let approved = cluster
        .approve_change(Admin::Token(&checker), &request)
        .await;
    approved.unwrap();
    let clerk = Act::GrantRole(CLERK.to_owned());
    cluster
        .apply_change([&maker, &checker], &CHAN.resource(), clerk)
        .await;
    assert_eq!(holders(&cluster, DEALER).await, [CHAN.id, "C00001U9"]);

    cluster.session_2().await;
    let token = cluster.with_card(&CHAN).await;
    let before = cluster.introspect(&token, token.scope()).await;
    assert_eq!(before.roles, ["clerk", "dealer"]);
    let admin = cluster.with_card(&CHEUNG).await;
    let by = Admin::Token(&admin);
    let mistyped = cluster.remove_role(by, &CHAN, "ccms/deeler").await;
    assert_eq!(refused(mistyped), "ROLE_REFUSED");
    cluster.remove_role(by, &CHAN, DEALER).await.unwrap();
    let after = cluster.introspect(&token, token.scope()).await;
    assert_eq!(after.roles, ["clerk"]);

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    let preview = settled(|| cluster.preview()).await.unwrap();
    let reasons: Vec<_> = preview.must_repeat.iter().map(|it| &it.reason).collect();
    assert_eq!(reasons, ["the role ccms/dealer was removed"]);
    cluster.rolled_over(Answer::Repeat).await;
    cluster.serves_at("2023-06-12 08:00").await;
    assert_eq!(cluster.account(&CHAN).await.unwrap().roles, [CLERK]);
    cluster.end().await;
}
