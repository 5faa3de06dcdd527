//! Tests that the primary resumes when a session at the secondary does not serve: because nobody
//! opened it, or because the secondary was lost (runbooks/abandon.md).

use std::time::Duration;

use client::rpc;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    AbandonSessionRequest, AbandonSessionResponse, CentreRole, CloseSessionRequest,
    DeferResumeRequest, Drill, ListDrillsRequest, OpenUnplannedRequest, PlanAct, PlanStage,
    SessionEntry,
};
use tests::calls::{reason_of, send};
use tests::cast::{CARD, CHAN, NG};
use tests::cluster::{EAST, S2, WEST, local, refused, until};
use tests::{By, Cluster};
use tidemark::render::refusal::fact;
use tidemark::render::wire;
use tonic::Status;

const SATURDAY_DRILL: &str = r#"
[[day]]
date = 2023-06-10

[[day.session]]
id = "S2-2023-06-10"
centre = "west"
purpose = "drill"
opens = "22:00"
closes = "23:00"
"#;

/// Business hours, with a drill in the middle of Monday's. Another is older than the cluster.
const WEEKDAYS: &str = r#"
[[weekly]]
id = "day"
weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri"]
opens = "08:00"
closes = "20:00"

[[day]]
date = 2023-06-03

[[day.session]]
id = "long-ago"
centre = "west"
purpose = "drill"
opens = "22:00"
closes = "23:00"

[[day]]
date = 2023-06-12

[[day.session]]
id = "noon"
centre = "west"
purpose = "drill"
opens = "12:00"
closes = "13:00"
"#;

/// Starts an always-open cluster, and waits until it serves at 18:00.
async fn always_open() -> Cluster {
    let timetable = format!("always_open = true\n{SATURDAY_DRILL}");
    let cluster = Box::pin(Cluster::with_timetable(&timetable)).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster
}

/// Moves the clock, and waits until the primary has recorded its stop, from which it counts.
async fn stops_at(cluster: &Cluster, time: &str) {
    cluster.shut_at(time).await;
    until("the primary's session has closed", async || {
        let state = cluster.node(1).lines().main().state();
        state.header().current.is_none().then_some(())
    })
    .await;
}

async fn session_2(cluster: &Cluster) -> SessionEntry {
    let mut listed = cluster.sessions().await.into_iter();
    let found = listed.find(|entry| entry.session.as_ref().unwrap().session == S2);
    found.unwrap()
}

/// Gives the leader ten rounds of its timetable loop, in which it must not give up session 2.
async fn assert_still_unopened(cluster: &Cluster) {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let session = session_2(cluster).await.session.unwrap();
    assert_eq!(session.stage(), PlanStage::Unspecified);
    assert!(drills(cluster).await.is_empty());
}

/// Reads the drills in pages of one.
async fn drills(cluster: &Cluster) -> Vec<Drill> {
    let mut message = ListDrillsRequest {
        page_size: 1,
        page_token: String::new(),
    };
    let mut drills = Vec::new();
    for _ in 0..10 {
        let page = send(
            cluster.operators(1),
            &message,
            rpc!(SessionServiceClient::list_drills),
        )
        .await
        .unwrap();
        drills.extend(page.drills);
        if page.next_page_token.is_empty() {
            return drills;
        }
        message.page_token = page.next_page_token;
    }
    panic!("the list does not end: {drills:?}");
}

/// The sessions of the listed drills, all of which must be missed.
async fn missed(cluster: &Cluster) -> Vec<String> {
    let session = |drill: Drill| {
        let result = drill.result.unwrap();
        assert!(drill.missed && !result.passed && result.bundle_digest.is_empty());
        result.session
    };
    drills(cluster).await.into_iter().map(session).collect()
}

async fn abandon(
    cluster: &Cluster,
    flags: &AbandonSessionRequest,
) -> Result<AbandonSessionResponse, Status> {
    let message = AbandonSessionRequest {
        request_id: cluster.id(),
        session: S2.to_owned(),
        reason: "west is down".to_owned(),
        ..flags.clone()
    };
    send(
        &cluster.operators_at(EAST),
        &message,
        rpc!(SessionServiceClient::abandon_session),
    )
    .await
}

fn split_brain() -> AbandonSessionRequest {
    AbandonSessionRequest {
        accept_split_brain: true,
        ..AbandonSessionRequest::default()
    }
}

async fn approve(cluster: &Cluster, act: PlanAct) {
    for operator in [1, 2] {
        cluster.approve_act(operator, act).await.unwrap();
    }
}

/// Asserts a refusal's reason, and that its message or its next step contains `words`.
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, reason: &str, words: &str) {
    let status = result.unwrap_err();
    let next = fact(&status, "next").unwrap_or_default();
    let text = format!("{}; next: {next}", status.message());
    assert_eq!(reason_of(&status).as_deref(), Some(reason), "{text}");
    assert!(text.contains(words), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn always_open_service_resumes_after_an_unopened_drill_but_not_while_deferred() {
    let cluster = always_open().await;
    cluster.approved().await;
    let early = cluster.open().await.unwrap_err();
    assert!(!early.message().contains("session close"), "{early:?}");
    let wait = "cannot be opened before 2023-06-10 22:00";
    assert_refused(Err::<(), _>(early), "EARLIER_SESSION_OPEN", wait);

    stops_at(&cluster, "2023-06-10 22:00").await;
    let stopped = local("2023-06-10 22:00");
    cluster.until(stopped.plus(20_000)).await;
    let message = DeferResumeRequest {
        announce: false,
        request_id: cluster.id(),
        session: S2.to_owned(),
        validate_only: false,
    };
    send(
        cluster.operators(1),
        &message,
        rpc!(SessionServiceClient::defer_resume),
    )
    .await
    .unwrap();
    let expired = "alice and bob has expired";
    assert_refused(cluster.open().await, "NOT_APPROVED", expired);
    let entry = session_2(&cluster).await;
    assert!(entry.approvers.is_empty(), "{entry:?}");
    assert_eq!(entry.lapsed_approvers, ["alice", "bob"]);
    cluster.until(stopped.plus(48_000)).await;
    assert_still_unopened(&cluster).await;

    cluster.serves_at("2023-06-10 22:02").await;
    cluster.with_card(&CHAN).await;
    let session = session_2(&cluster).await.session.unwrap();
    assert_eq!(session.ending, "missed");
    assert_eq!(session.centre_role(), CentreRole::Secondary);
    assert_eq!(missed(&cluster).await, [S2]);
    assert_refused(cluster.open().await, "ABANDONED", "was missed");
    assert_refused(cluster.preview().await, "ABANDONED", "was missed");
    let message = OpenUnplannedRequest {
        session: S2.to_owned(),
        reason: "too late".to_owned(),
        validate_only: false,
    };
    let unplanned = send(
        &cluster.operators_at(EAST),
        &message,
        rpc!(SessionServiceClient::open_unplanned),
    )
    .await;
    assert_refused(unplanned, "ABANDONED", "was missed");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unopened_drill_is_given_up_only_in_business_hours_but_always_listed() {
    let timetable = [WEEKDAYS, SATURDAY_DRILL].concat();
    let cluster = Box::pin(Cluster::with_timetable(&timetable)).await;
    cluster.at("2023-06-10 22:30").await;
    assert_still_unopened(&cluster).await;
    cluster.at("2023-06-10 23:01").await;
    assert_eq!(missed(&cluster).await, [S2]);

    cluster.serves_at("2023-06-12 08:00").await;
    stops_at(&cluster, "2023-06-12 12:00").await;
    cluster.serves_at("2023-06-12 12:02").await;
    cluster.with_card(&CHAN).await;
    assert_eq!(missed(&cluster).await, [S2, "noon"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_secondarys_promises_only_operators_can_resume() {
    let mut cluster = always_open().await;
    cluster.stop_together(&[4, 5, 6]).await;
    stops_at(&cluster, "2023-06-10 22:00").await;
    cluster.at("2023-06-10 22:02").await;
    assert_still_unopened(&cluster).await;

    let plain = abandon(&cluster, &AbandonSessionRequest::default()).await;
    assert_refused(plain, "NO_SUCH_SESSION", "--accept-split-brain --reason");
    approve(&cluster, PlanAct::Abandon).await;
    let fence = AbandonSessionRequest {
        fence: true,
        ..AbandonSessionRequest::default()
    };
    let unfenced = abandon(&cluster, &fence).await;
    assert_refused(unfenced, "NOT_FENCED", "has no fence hook");
    // Approving an abandonment does not accept split brain.
    let unapproved = abandon(&cluster, &split_brain()).await;
    assert_refused(unapproved, "NOT_APPROVED", "--act resume");
    assert_still_unopened(&cluster).await;

    approve(&cluster, PlanAct::Resume).await;
    let done = abandon(&cluster, &split_brain()).await.unwrap();
    assert_eq!(done.session.unwrap().ending, "split-brain");
    cluster.serves_at("2023-06-10 22:02").await;
    cluster.with_card(&CHAN).await;
    assert_eq!(missed(&cluster).await, [S2]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_resume_holds_accounts_suspended_on_the_branch_when_the_secondary_returns() {
    let mut cluster = always_open().await;
    stops_at(&cluster, "2023-06-10 22:00").await;
    cluster.approved().await;
    cluster.opened().await;
    cluster.serves_at("2023-06-10 22:00").await;
    cluster.suspend_serving(&NG).await.unwrap();
    approve(&cluster, PlanAct::Resume).await;
    let running = abandon(&cluster, &split_brain()).await;
    assert_refused(running, "BRANCH_RUNS", "tidemark session close");

    cluster.stop_together(&[4, 5, 6]).await;
    cluster.send_to(EAST);
    let way_out = "--accept-split-brain --reason";
    let message = CloseSessionRequest {
        request_id: cluster.id(),
        session: S2.to_owned(),
        validate_only: false,
    };
    let closed = send(
        &cluster.operators_at(EAST),
        &message,
        rpc!(SessionServiceClient::close_session),
    )
    .await;
    assert_refused(closed, "CENTRE_NOT_SERVING", way_out);
    let rolled_over = cluster.roll_over(Vec::new()).await;
    assert_refused(rolled_over, "SESSION_NOT_CLOSED", way_out);
    approve(&cluster, PlanAct::Abandon).await;
    let plain = abandon(&cluster, &AbandonSessionRequest::default()).await;
    assert_refused(plain, "OUTSIDE_SESSION", way_out);

    let before = cluster.now().await;
    let done = abandon(&cluster, &split_brain()).await.unwrap();
    assert_eq!(done.session.unwrap().ending_reason, "west is down");
    assert!(wire::unix_ms(done.codes_resume_time.as_ref()) > before);
    cluster.serves_at("2023-06-10 22:00").await;
    // The main line recorded the suspension before it was acknowledged.
    let login = cluster.log_in(&NG, NG.card_option(), CARD, By::Card).await;
    assert_eq!(refused(login), "ACCESS_ON_HOLD");
    let other = cluster.with_card(&CHAN).await;
    let unknown = "suspensions on its branch are unknown";
    assert!(cluster.warnings().await.concat().contains(unknown));

    for node in 4..=6 {
        cluster.restart(node).await;
    }
    until("the branch's evidence is attached", async || {
        (!cluster.warnings().await.concat().contains(unknown)).then_some(())
    })
    .await;
    assert_eq!(cluster.node(1).lines().main().state().holds().count(), 1);
    let evidence = cluster.evidence().await;
    assert!(evidence.closed_time.is_some() && evidence.not_available.is_empty());
    assert_eq!(evidence.session.unwrap().centre, WEST);
    assert!(cluster.is_valid(&other, other.scope()).await);
    until("the branch is gone", async || {
        let is_gone = |node| cluster.node(node).lines().branch().is_none();
        (4..=6).all(is_gone).then_some(())
    })
    .await;
    cluster.end().await;
}
