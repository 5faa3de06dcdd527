//! Tests the permanent loss of a centre during a drill (replication.md, "A real disaster during a
//! drill", "Abandon").
#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::time::Duration;

use client::rpc;
use domain::AccountId;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    AbandonSessionRequest, Answer, AnswerHoldsRequest, Evidence, Loss, MustRepeatAnswer, PlanAct,
    PlanStage, PromotionTerms, Session,
};
use tests::Cluster;
use tests::calls::send;
use tests::cast::{CARD, CARD_S2, CHAN, LEE, NG, Person, TAM, WONG};
use tests::cluster::{EAST, S2, WEST, refused, until};
use tests::login::By;
use tokio::time::Instant;
use tonic::Status;

use crate::failover::centres::{assess, promote, wait_until_protected};

/// The allowed timing difference between two identical runs on a test machine.
const TIMING_TOLERANCE: Duration = Duration::from_secs(2);

/// Stops the primary and promotes west. Returns the time from the first command to the first login.
async fn timed_promotion(cluster: &mut Cluster) -> Duration {
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let began = Instant::now();
    let shown = assess(cluster, 4).await.unwrap().terms.unwrap();
    assert_eq!(shown.accepted_loss(), Loss::Unknown);
    let wanted = PromotionTerms {
        reason: "the east is on fire".to_owned(),
        accept_split_brain: true,
        ..shown
    };
    promote(cluster, 1, 4, &wanted).await.unwrap();
    let done = promote(cluster, 2, 4, &wanted).await.unwrap();
    assert_eq!(done.primary, WEST);
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
    began.elapsed()
}

async fn by_card(cluster: &Cluster, person: &'static Person, password: &str) -> Result<(), Status> {
    let option = person.card_option();
    cluster
        .log_in(person, option, password, By::Card)
        .await
        .map(|_| ())
}

/// Waits until the new main line has finalised the branch's evidence, and returns it.
async fn finalised_evidence(cluster: &Cluster) -> Evidence {
    until("the branch's evidence is finalised", async || {
        let evidence = cluster.evidence().await;
        let stage = evidence.session.as_ref().map(Session::stage);
        assert_eq!(stage, Some(PlanStage::Abandoned));
        if evidence.not_available.is_empty() {
            return Some(evidence);
        }
        assert!(evidence.forgotten.is_empty() && evidence.closed_time.is_none());
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_during_a_drill_is_no_slower_than_without_a_drill() {
    let mut baseline = Box::pin(Cluster::start()).await;
    baseline.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&baseline).await;
    let without_a_drill = timed_promotion(&mut baseline).await;
    baseline.end().await;

    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    cluster.session_2().await;
    let token = cluster.with_card(&WONG).await;
    let changed = cluster.change_password(&token, CARD, CARD_S2).await;
    changed.unwrap();
    cluster.suspend_serving(&NG).await.unwrap();
    let in_a_drill = timed_promotion(&mut cluster).await;
    println!(
        "from the command to the first login: {} ms in the middle of a drill, {} ms without one",
        in_a_drill.as_millis(),
        without_a_drill.as_millis()
    );
    assert!(in_a_drill <= Duration::from_secs(10), "{in_a_drill:?}");
    assert!(
        in_a_drill <= without_a_drill + TIMING_TOLERANCE,
        "{in_a_drill:?} against {without_a_drill:?}"
    );

    // The state from before the drill applies again.
    assert!(!cluster.is_valid(&token, token.scope()).await, "I6");
    by_card(&cluster, &WONG, CARD).await.unwrap();
    let new = by_card(&cluster, &WONG, CARD_S2).await;
    assert_eq!(refused(new), "CREDENTIALS_REJECTED", "R44");

    // The evidence lists the drill's changes. A removal of access needs an operator's decision.
    let evidence = finalised_evidence(&cluster).await;
    let discarded: Vec<(&str, &str)> = evidence
        .forgotten
        .iter()
        .map(|change| (change.kind.as_str(), change.account.as_str()))
        .collect();
    assert!(
        discarded.contains(&("PasswordChanged", WONG.id)),
        "{discarded:?}"
    );
    assert!(
        discarded.contains(&("AccountSuspended", NG.id)),
        "{discarded:?}"
    );
    assert_eq!(evidence.forgotten_count, 2, "I5");
    assert_eq!(evidence.gap_accepted, "dropped by a promotion");
    let items: Vec<_> = evidence
        .answered
        .iter()
        .filter_map(|one| one.item.clone())
        .collect();
    let accounts = items.iter().filter_map(|item| item.change.as_ref());
    let accounts: Vec<&str> = accounts.map(|change| change.account.as_str()).collect();
    assert_eq!(accounts, [NG.id]);
    let held = by_card(&cluster, &NG, CARD).await;
    assert!(
        held.is_err(),
        "the account must be blocked until an operator decides"
    );
    let notice = cluster.notice(&WONG, S2).await;
    assert!(!notice.drill, "the notice must come from the main line");

    let answers: Vec<MustRepeatAnswer> = items
        .into_iter()
        .map(|item| MustRepeatAnswer {
            item: item.item,
            answer: Answer::Repeat.into(),
            reason: String::new(),
        })
        .collect();
    let message = AnswerHoldsRequest {
        validate_only: false,
        request_id: cluster.id(),
        session: S2.to_owned(),
        answers,
    };
    let endpoints = cluster.operators_at(WEST);
    let response = send(
        &endpoints,
        &message,
        rpc!(SessionServiceClient::answer_holds),
    );
    response.await.unwrap();
    let state = cluster.node(4).lines().main().state();
    assert_eq!(state.holds().count(), 0);
    let suspended = state.account(&AccountId::parse(NG.id).unwrap()).unwrap();
    assert!(
        !suspended.active(),
        "the suspension must be repeated on the main line"
    );

    // The session ends on schedule, and Monday's session opens normally.
    cluster.shut_at("2023-06-10 23:01").await;
    cluster.serves_at("2023-06-12 08:00").await;
    cluster.with_card(&LEE).await;
    cluster.agreed_digests().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_can_be_abandoned_after_the_secondary_is_lost_so_the_next_business_day_opens() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.session_2().await;
    let token = cluster.with_card(&WONG).await;
    let changed = cluster.change_password(&token, CARD, CARD_S2).await;
    changed.unwrap();
    for node in 4..=6 {
        cluster.stop(node).await;
    }
    cluster.send_to(EAST);
    let abandon = async |cluster: &Cluster| {
        let message = AbandonSessionRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            reason: "the west is on fire".to_owned(),
            ..AbandonSessionRequest::default()
        };
        send(
            &cluster.operators_at(EAST),
            &message,
            rpc!(SessionServiceClient::abandon_session),
        )
        .await
    };
    cluster.at("2023-06-10 23:05").await;
    assert_eq!(refused(abandon(&cluster).await), "NOT_APPROVED");
    cluster.approve_act(1, PlanAct::Abandon).await.unwrap();
    assert_eq!(refused(abandon(&cluster).await), "NOT_APPROVED");
    let have = cluster.approve_act(2, PlanAct::Abandon).await.unwrap();
    assert_eq!(have, 2);
    let done = abandon(&cluster).await.unwrap();
    assert_eq!(done.session.unwrap().stage(), PlanStage::Abandoned);
    // The evidence reports the branch's changes as unavailable, not as empty.
    let evidence = cluster.evidence().await;
    assert!(!evidence.not_available.is_empty());
    assert_eq!(evidence.gap_accepted, "the west is on fire");

    cluster.serves_at("2023-06-12 08:00").await;
    by_card(&cluster, &WONG, CARD).await.unwrap();
    let new = by_card(&cluster, &WONG, CARD_S2).await;
    assert_eq!(refused(new), "CREDENTIALS_REJECTED", "R44");
    cluster.with_card(&TAM).await;
    assert!(
        cluster.running().all(|node| node <= 3),
        "the secondary must still be down"
    );
    cluster.agreed_digests().await;
}
