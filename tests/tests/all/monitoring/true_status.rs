//! Compares what the status, the probes, the metrics, the landing page and the notices say with
//! what a client gets.

use client::{request, rpc};
use domain::UnixMs;
use domain::auth::totp::{self, STEP_MS};
use domain::auth::used_steps;
use proto::account::v1::AccountStatus;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, CentreMove, CentreRole, DrillResult, GetStatusResponse, LintCalendarRequest,
    ListSessionsRequest, Loss, MustRepeatAnswer, PlanStage, PromotionTerms, RecordDrillRequest,
    SetTimetableRequest, Verdict,
};
use tests::calls::send;
use tests::cast::{CARD, CCMS_CARD, CHAN, LAU, TAM};
use tests::cluster::{EAST, WEST, local, refused, settled, until, until_ok};
use tests::mail::Mail;
use tests::{By, Cluster, Person};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::failover::centres::{assess, promote, switch, wait_until_protected};
use crate::monitoring::metrics::scrape;

const HOUR_MS: u64 = 3_600_000;
/// The first drill is long, because a drill that closes in its last hour rolls over at once.
const LONDON: &str = r#"
zone = "Europe/London"
always_open = true

[[day]]
date = 2023-06-10

[[day.session]]
id = "S2-2023-06-10"
centre = "west"
purpose = "drill"
opens = "12:00"
closes = "15:00"
source = "notice 1"

[[day.session]]
id = "forgotten"
centre = "west"
purpose = "drill"
opens = "16:00"
closes = "17:00"
source = "notice 2"

[[day]]
date = 2023-06-17

[[day.session]]
id = "next-week"
centre = "west"
purpose = "drill"
opens = "12:00"
closes = "13:00"
source = "notice 3"
"#;

/// A time on 10 June in London, seven hours behind Hong Kong.
fn london(time: &str) -> UnixMs {
    local(&format!("2023-06-10 {time}")).plus(7 * HOUR_MS)
}

fn centre_of(node: u64) -> &'static str {
    if node <= 3 { EAST } else { WEST }
}

async fn serving_probe(cluster: &Cluster, node: u64) -> String {
    let address = cluster.node(node).addresses().health.unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = b"GET /serving HTTP/1.0\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Checks that every statement of the node says that `serving` serves. `None` is an outage.
async fn check_node(cluster: &Cluster, node: u64, serving: Option<&str>) -> Result<(), String> {
    let status = cluster.status(node).await;
    let probe = serving_probe(cluster, node).await;
    let metrics = scrape(cluster, node).await;
    let mut front = AuthServiceClient::new(cluster.dial_front("web-1", node));
    let landing = front.list_landing_options(request(ListLandingOptionsRequest::default()));
    let landing = landing.await.map_err(|error| format!("{error:?}"))?;
    let window = landing.into_inner().session.unwrap_or_default();

    let (is_served, is_here) = (serving.is_some(), serving == Some(centre_of(node)));
    let mut centres = status.centres.iter();
    let primary = centres.find(|centre| centre.role() == CentreRole::Primary);
    let primary = &primary.unwrap().centre;
    let has_primary = cluster.running().any(|node| centre_of(node) == primary);
    let has_reason = |words: &str| status.reasons.iter().any(|text| text.contains(words));
    let mut centres = status.centres.iter();
    let claims = [
        (
            "the verdict",
            (status.verdict() == Verdict::Error) == (!is_served || !has_primary),
        ),
        (
            "the summary",
            status.summary.contains(" is open") == is_served,
        ),
        ("the outage", has_reason("SERVICE_DOWN") != is_served),
        (
            "the outage's command and runbook",
            status.reasons.iter().all(|reason| {
                let runbook = reason.split_once("; see docs/runbooks/");
                !reason.starts_with("SERVICE_DOWN")
                    || runbook.is_some_and(|(step, _)| step.contains(" tidemark "))
            }),
        ),
        ("a reason", !is_served || !has_reason("nobody can log in")),
        (
            "the centres",
            centres.all(|one| one.serving == (serving == Some(one.centre.as_str()))),
        ),
        (
            "the session",
            status.session.as_ref().is_some_and(|one| one.serving) == is_served,
        ),
        ("/serving", probe.starts_with("HTTP/1.0 200") == is_here),
        (
            "the centre that /serving names",
            [EAST, WEST].into_iter().all(|centre| {
                serving == Some(centre) || !probe.contains(&format!("{centre} serves"))
            }),
        ),
        (
            "tidemark_serving",
            (metrics["tidemark_serving"] > 0.0) == is_here,
        ),
        (
            "tidemark_service_down",
            (metrics["tidemark_service_down"] > 0.0) != is_served,
        ),
        (
            "the landing options",
            window.open.then_some(window.centre.as_str()) == serving
                && window.interrupted != is_served,
        ),
    ];
    match claims.iter().find(|(_, is_true)| !is_true) {
        None => Ok(()),
        Some((what, _)) => Err(format!(
            "{what} at node {node}: {}\n{:?}\n{probe}\n{window:?}",
            status.summary, status.reasons
        )),
    }
}

/// Waits until every node says that `serving` serves, and then tries a login at each centre.
/// Returns the last node's status.
async fn assert_served_by(
    cluster: &Cluster,
    step: &str,
    serving: Option<&str>,
) -> GetStatusResponse {
    let running: Vec<u64> = cluster.running().collect();
    until_ok(step, async || {
        for node in &running {
            Box::pin(check_node(cluster, *node, serving)).await?;
        }
        Ok(())
    })
    .await;
    for centre in [EAST, WEST] {
        let mut endpoints = cluster.front_at(centre);
        endpoints.retain(|endpoint| running.contains(&endpoint.node));
        if endpoints.is_empty() {
            continue;
        }
        let login = cluster.log_in_at(&endpoints, &CHAN, CCMS_CARD, CARD, By::Card);
        let refusal = Box::pin(login).await.err();
        let is_served = serving == Some(centre);
        assert_eq!(
            refusal.is_none(),
            is_served,
            "{step}, {centre}: {refusal:?}"
        );
        // The service is due throughout, so no refusal may name a later opening or a live centre.
        for words in ["opens at", "is serving"] {
            let has_words = |refusal: &tonic::Status| refusal.message().contains(words);
            assert!(!refusal.iter().any(has_words), "{step}: {refusal:?}");
        }
    }
    cluster.status(*running.last().unwrap()).await
}

#[track_caller]
fn assert_reason(status: &GetStatusResponse, words: &str) {
    let is_found = status.reasons.iter().any(|text| text.contains(words));
    assert!(is_found, "no {words:?} in {:?}", status.reasons);
}

/// Starts the London cluster, and stops its primary for the first drill, which is approved.
async fn at_the_first_drill() -> Cluster {
    let cluster = Box::pin(Cluster::with_timetable(LONDON)).await;
    Box::pin(assert_served_by(&cluster, "normal service", Some(EAST))).await;
    cluster.until(london("11:50")).await;
    cluster.approved().await;
    cluster.until(london("12:00")).await;
    cluster
}

async fn planned_and_unopened_drills(cluster: &Cluster) {
    cluster.opened().await;
    Box::pin(assert_served_by(cluster, "a planned drill", Some(WEST))).await;

    cluster.closed().await;
    let status = Box::pin(assert_served_by(cluster, "an early close", None)).await;
    assert_reason(&status, "tidemark session rollover S2-2023-06-10");
    assert_eq!(status.verdict_before_opening(), Verdict::Error);
    cluster.rolled_over(Answer::Waive).await;
    Box::pin(assert_served_by(cluster, "the rollover", Some(EAST))).await;

    cluster.until(london("16:00")).await;
    let status = Box::pin(assert_served_by(cluster, "an unopened drill", None)).await;
    assert_reason(&status, "otherwise the primary resumes");
    assert_reason(&status, "run tidemark session approve forgotten");
    assert_eq!(status.verdict_before_opening(), Verdict::Warning);
    cluster.until(cluster.now().await.plus(60_000)).await;
    Box::pin(assert_served_by(cluster, "a missed drill", Some(EAST))).await;
}

async fn shadow_drill(cluster: &Cluster) {
    const ID: &str = "shadow-1";
    const AGE: &str = "tidemark_drill_age_seconds";
    let callers = Box::pin(cluster.prepare_shadow(&[])).await;
    cluster.open_shadow(&callers, ID, false).await;
    let status = Box::pin(assert_served_by(cluster, "a shadow drill", Some(EAST))).await;
    assert_reason(&status, "shadow drill shadow-1 is running at west");
    assert_eq!(status.shadow.unwrap().session, ID);
    let metrics = scrape(cluster, 4).await;
    assert!(metrics["tidemark_shadow_drill_running"] > 0.0);
    assert!(metrics.keys().all(|name| !name.contains(ID)), "{metrics:?}");
    // The missed drill does not count as passed.
    assert!(metrics[AGE] > 5.0 * 3_600.0, "{metrics:?}");

    cluster.close_shadow(&callers, ID).await;
    Box::pin(cluster.roll_over_shadow(&callers, ID)).await;
    let message = RecordDrillRequest {
        request_id: cluster.id(),
        result: Some(DrillResult {
            kind: "shadow".to_owned(),
            session: ID.to_owned(),
            passed: true,
            bundle_digest: "ab".repeat(32),
            ..DrillResult::default()
        }),
        ..RecordDrillRequest::default()
    };
    let record = rpc!(SessionServiceClient::record_drill);
    send(cluster.operators(1), &message, record).await.unwrap();
    until("the drill's age starts again", async || {
        (scrape(cluster, 4).await[AGE] < 600.0).then_some(())
    })
    .await;
}

/// Moves sessions between the centres, and returns the calendar's findings afterwards.
async fn findings_after_move(cluster: &Cluster, from: &str, to: &str) -> String {
    let message = SetTimetableRequest {
        request_id: cluster.id(),
        centre_move: Some(CentreMove {
            from: from.to_owned(),
            to: to.to_owned(),
        }),
        ..SetTimetableRequest::default()
    };
    let west = cluster.operators_at(WEST);
    let set = rpc!(CalendarServiceClient::set_timetable);
    send(&west, &message, set).await.unwrap();
    let lint = rpc!(CalendarServiceClient::lint_calendar);
    let linted = send(&west, &LintCalendarRequest::default(), lint).await;
    format!("{:?}", linted.unwrap().findings)
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_match_logins_through_drills_role_changes_and_outages() {
    let mut cluster = Box::pin(at_the_first_drill()).await;
    Box::pin(planned_and_unopened_drills(&cluster)).await;
    Box::pin(shadow_drill(&cluster)).await;

    for centre in [WEST, EAST] {
        wait_until_protected(&cluster).await;
        until("the switchover succeeds", async || {
            switch(&cluster, 2, centre).await.ok()
        })
        .await;
        Box::pin(assert_served_by(&cluster, "a switchover", Some(centre))).await;
    }

    // Begin a TOTP step, so that the promotion's pause of codes lasts long enough to be seen.
    let step = totp::step(cluster.now().await);
    cluster.until(UnixMs((step + 1) * STEP_MS)).await;
    cluster.stop_together(&[1, 2, 3]).await;
    Box::pin(assert_served_by(&cluster, "a dead primary", None)).await;
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "east is lost".to_owned(),
        ..assess(&cluster, 4).await.unwrap().terms.unwrap()
    };
    promote(&cluster, 1, 4, &terms).await.unwrap();
    promote(&cluster, 2, 4, &terms).await.unwrap();
    let status = Box::pin(assert_served_by(&cluster, "a promotion", Some(WEST))).await;
    let node = cluster.node(6).lines();
    if used_steps::paused_until(&node.main().state(), node.time()).is_some() {
        assert_reason(&status, "CODES_PAUSED");
    }

    // A move that leaves the next drill at the new primary must not silence the warning.
    let advice = "calendar move --from west --to east";
    let findings = findings_after_move(&cluster, EAST, WEST).await;
    assert!(findings.contains(advice), "{findings}");
    let findings = findings_after_move(&cluster, WEST, EAST).await;
    assert!(!findings.contains("now the primary"), "{findings}");

    // Past sessions are listed where they ran.
    let (west, list) = (cluster.operators_at(WEST), ListSessionsRequest::default());
    let listed = send(&west, &list, rpc!(SessionServiceClient::list_sessions)).await;
    let sessions = listed.unwrap().sessions.into_iter();
    let sessions: Vec<_> = sessions.filter_map(|entry| entry.session).collect();
    let first = sessions.iter().find(|one| one.stage() == PlanStage::Closed);
    assert_eq!(first.unwrap().centre, EAST, "{sessions:?}");
    let drill = sessions.iter().find(|one| one.session == "forgotten");
    assert_eq!(drill.unwrap().centre, WEST, "{sessions:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_opened_without_the_primary_is_reported_as_served() {
    let mut cluster = Box::pin(at_the_first_drill()).await;
    cluster.stop_together(&[1, 2, 3]).await;
    Box::pin(assert_served_by(&cluster, "nobody opens", None)).await;
    until("the status names the way to open it", async || {
        let reasons = cluster.status(4).await.reasons.concat();
        reasons.contains("S2-2023-06-10 --unplanned").then_some(())
    })
    .await;
    until("the session opens without the primary", async || {
        crate::sessions::unplanned::open(&cluster, WEST).await.ok()
    })
    .await;
    Box::pin(assert_served_by(&cluster, "west serves", Some(WEST))).await;
    let (west, message) = (cluster.operators_at(WEST), LintCalendarRequest::default());
    let linted = send(&west, &message, rpc!(CalendarServiceClient::lint_calendar)).await;
    assert_eq!(linted.unwrap().findings, []);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_that_dies_in_its_session_is_not_reported_as_serving() {
    let mut cluster = Box::pin(at_the_first_drill()).await;
    cluster.opened().await;
    Box::pin(assert_served_by(&cluster, "a planned drill", Some(WEST))).await;
    cluster.stop_together(&[4, 5, 6]).await;
    let status = Box::pin(assert_served_by(&cluster, "a dead secondary", None)).await;
    assert_reason(&status, "tidemark session abandon S2-2023-06-10");
    cluster.end().await;
}

/// A cluster whose closed session 2 has suspended `LAU` and `TAM`.
async fn after_suspensions() -> Cluster {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.session_2().await;
    for person in [&LAU, &TAM] {
        cluster.suspend_serving(person).await.unwrap();
    }
    cluster.closed().await;
    cluster
}

/// Waits until the main line has mailed everything, and returns its only notice to the person.
async fn only_notice(cluster: &Cluster, person: &Person) -> String {
    until("every notice is mailed", async || {
        let state = cluster.node(1).lines().main().state();
        let is_queued = state.plans().all(|plan| plan.notifications().is_none());
        (is_queued && state.header().paused_for.is_none() && state.outbox().is_empty())
            .then_some(())
    })
    .await;
    let mut mails: Vec<Mail> = cluster.notices(person, "");
    mails.retain(|mail| !mail.drill);
    assert_eq!(mails.len(), 1, "{mails:?}");
    mails.remove(0).text
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_and_a_waived_suspension_each_get_one_mail_with_the_outcome() {
    let cluster = Box::pin(after_suspensions()).await;
    let preview = settled(|| cluster.preview()).await.unwrap();
    let answers = preview.must_repeat.iter().map(|item| {
        let is_lau = item.change.as_ref().unwrap().account == LAU.id;
        let answer = if is_lau {
            Answer::Repeat
        } else {
            Answer::Waive
        };
        MustRepeatAnswer {
            item: item.item.clone(),
            answer: answer.into(),
            reason: "a test".to_owned(),
        }
    });
    let answers: Vec<MustRepeatAnswer> = answers.collect();
    settled(|| cluster.roll_over(answers.clone()))
        .await
        .unwrap();

    let repeated = only_notice(&cluster, &LAU).await;
    assert!(repeated.contains("account was suspended"), "{repeated}");
    let waived = only_notice(&cluster, &TAM).await;
    assert!(waived.contains("was discarded"), "{waived}");
    assert!(waived.contains("Your account is as it was"), "{waived}");
    assert!(!waived.contains("earlier password"), "{waived}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_account_is_shown_and_mailed_as_held() {
    let cluster = Box::pin(after_suspensions()).await;
    cluster.send_to(EAST);
    cluster.serves_at("2023-06-12 08:00").await;
    let login = cluster.log_in(&LAU, CCMS_CARD, CARD, By::Card).await;
    assert_eq!(refused(login), "ACCESS_ON_HOLD");
    for (person, status) in [(&LAU, AccountStatus::Held), (&CHAN, AccountStatus::Active)] {
        assert_eq!(cluster.account(person).await.unwrap().status(), status);
    }
    let mail = only_notice(&cluster, &LAU).await;
    assert!(mail.contains("Some of your access is on hold"), "{mail}");
    assert!(!mail.contains("was discarded"), "{mail}");
    cluster.end().await;
}
