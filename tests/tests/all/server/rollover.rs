//! The rollover of session 2: answers to the must-repeat list, and reports of discarded changes.

use consensus::Proposal;
use domain::Actor;
use domain::apply::outcome;
use domain::directory::account;
use domain::schedule::session::Phase;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use proto::admin::v1::SuspendAccountRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::audit::v1::ListAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::operator::v1::{
    Answer, AnswerHoldsRequest, GetEvidenceRequest, MustRepeatAnswer, PreviewRolloverRequest,
    PreviewRolloverResponse,
};
use tests::cluster::{Cluster, S2, Shape, until};

use super::support::{
    EAST, WEST, advance, at, import_accounts, open, reason, sessions, wait_for_branch,
};

/// Imports two accounts of one participant.
async fn import(cluster: &Cluster) {
    let row = |line: u32, user_id: &str| AccountRow {
        line,
        user_id: user_id.to_owned(),
        participant_id: "C1".to_owned(),
        account_class: AccountClass::User.into(),
        title: user_id.to_owned(),
        ..AccountRow::default()
    };
    let rows = vec![row(2, "U1"), row(3, "U2")];
    import_accounts(cluster, rows).await.unwrap();
}

async fn suspend(cluster: &Cluster, node: u64, user_id: &str) {
    AccountServiceClient::new(cluster.dial_operator(1, node))
        .suspend_account(SuspendAccountRequest {
            request_id: cluster.id(),
            name: format!("participants/C1/users/{user_id}"),
            reason: "a test".to_owned(),
            ..SuspendAccountRequest::default()
        })
        .await
        .unwrap();
}

/// Suspends two accounts in session 2, closes the session, and returns the rollover preview.
async fn two_suspended(cluster: &Cluster) -> PreviewRolloverResponse {
    import(cluster).await;
    open(cluster).await;
    wait_for_branch(cluster).await;
    advance(cluster, at(22, 1)).await;
    until("the session serves", async || {
        let branch = cluster.node(WEST).lines().branch()?;
        branch.state().header().current.as_ref().map(|_| ())
    })
    .await;
    suspend(cluster, WEST, "U1").await;
    suspend(cluster, WEST, "U2").await;
    advance(cluster, at(23, 1)).await;
    let mut client = sessions(cluster, EAST);
    let preview = until("the branch has closed", async || {
        let request = PreviewRolloverRequest {
            session: S2.to_owned(),
            page_size: 1,
            ..PreviewRolloverRequest::default()
        };
        client.preview_rollover(request).await.ok()
    });
    preview.await.into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn rollover_with_one_invalid_answer_applies_none_of_its_must_repeat_items() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let preview = two_suspended(&cluster).await;
    let items: Vec<String> = preview
        .must_repeat
        .into_iter()
        .map(|entry| entry.item)
        .collect();
    let answer = |item: &str, answer: Answer, reason: &str| MustRepeatAnswer {
        item: item.to_owned(),
        answer: answer.into(),
        reason: reason.to_owned(),
    };
    let active = || {
        let state = cluster.node(EAST).lines().main().state();
        state.accounts().filter(|account| account.active()).count()
    };
    let repeated = || answer(&items[0], Answer::Repeat, "");
    for bad in [
        answer(&items[1], Answer::Waive, &"x".repeat(257)),
        answer("999999", Answer::Waive, "no such item"),
    ] {
        let refused = cluster.roll_over(vec![repeated(), bad]).await.unwrap_err();
        assert_eq!(reason(&refused), "BAD_VALUES", "{refused:?}");
        assert_eq!(active(), 2, "a refused rollover changes nothing");
    }
    let waived = answer(&items[1], Answer::Waive, "a drill");
    cluster.roll_over(vec![repeated(), waived]).await.unwrap();
    assert_eq!(active(), 1);
    // No account is on hold, so nothing is left to repeat.
    let refused = sessions(&cluster, EAST)
        .answer_holds(AnswerHoldsRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            answers: vec![answer(&items[1], Answer::Repeat, "")],
            validate_only: false,
        })
        .await
        .unwrap_err();
    assert_eq!(reason(&refused), "ALREADY_SO");
    assert_eq!(active(), 1);
    cluster.end().await;
}

/// Repeats a suspension as the rollover does: as a separate entry before the rollover entry.
async fn repeated(cluster: &Cluster, user_id: &str) {
    let command = account::Command::Suspend {
        account: user_id.parse().unwrap(),
        token: None,
        reason: "repeated after the branch".to_owned(),
    };
    let proposal = Proposal {
        actor: Actor::Operator("alice".parse().unwrap()),
        request: None,
        command: domain::Command::Account(command),
        address: None,
    };
    let main = cluster.node(EAST).lines().main();
    let done = main.propose(proposal).await.unwrap();
    assert!(matches!(done.result, outcome::Result::Done(_)), "{done:?}");
}

/// Returns the account of each `AccountSuspended` event in the main line's audit trail.
async fn suspended(cluster: &Cluster) -> Vec<String> {
    let request = ListAuditEventsRequest {
        line: "main".to_owned(),
        page_size: 500,
        ..ListAuditEventsRequest::default()
    };
    let mut client = AuditServiceClient::new(cluster.dial_operator(1, EAST));
    let events = client.list_audit_events(request).await.unwrap();
    let events = events.into_inner().events.into_iter();
    let suspended = events.filter(|event| event.kind == "AccountSuspended");
    suspended.map(|event| event.account).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_rollover_resumes_without_applying_a_must_repeat_item_twice_i9() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    let preview = two_suspended(&cluster).await;
    repeated(&cluster, "U1").await;
    cluster.stop_node(EAST).await;
    cluster.start_node(EAST).await.unwrap();
    cluster.wait_bootstrapped().await;
    let found = || {
        let state = cluster.node(EAST).lines().main().state();
        let active = state.accounts().filter(|account| account.active()).count();
        let plan = state.plan(&S2.parse().unwrap());
        (plan.map(|plan| plan.phase), active)
    };
    until(
        "one suspension is repeated and the session is still closed",
        async || (found() == (Some(Phase::Closed), 1)).then_some(()),
    )
    .await;

    let items = preview.must_repeat.into_iter();
    let answers = items.map(|entry| MustRepeatAnswer {
        item: entry.item,
        answer: Answer::Repeat.into(),
        reason: String::new(),
    });
    let answers: Vec<MustRepeatAnswer> = answers.collect();
    until("the session is rolled over", async || {
        cluster.roll_over(answers.clone()).await.ok()
    })
    .await;
    assert_eq!(found(), (Some(Phase::RolledOver), 0));
    assert_eq!(suspended(&cluster).await, ["U1", "U2"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_of_discarded_changes_is_paginated() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let preview = two_suspended(&cluster).await;
    assert_eq!(preview.forgotten_count, 2);
    assert_eq!(preview.forgotten.len(), 1);
    assert!(!preview.next_page_token.is_empty());
    let mut client = sessions(&cluster, EAST);
    let mut listed = Vec::new();
    let mut request = GetEvidenceRequest {
        session: S2.to_owned(),
        page_size: 1,
        ..GetEvidenceRequest::default()
    };
    loop {
        let answer = client.get_evidence(request.clone()).await.unwrap();
        let evidence = answer.into_inner().evidence.unwrap();
        assert!(evidence.forgotten.len() <= 1);
        assert_eq!(evidence.forgotten_count, 2);
        listed.extend(evidence.forgotten.into_iter().map(|entry| entry.account));
        request.page_token = evidence.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    assert_eq!(listed, ["U1", "U2"]);
    cluster.end().await;
}
