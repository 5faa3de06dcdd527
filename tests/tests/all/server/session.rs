//! Operators' actions on a session at the secondary, with one node per centre and a simulated
//! clock.

use domain::SessionId;
use futures::future::join_all;
use proto::account::v1::Portal;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::{GetAccountRequest, SuspendAccountRequest};
use proto::audit::v1::ListAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::auth::v1::BeginLoginRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::{
    AbandonSessionRequest, AbandonSessionResponse, CloseSessionRequest, OpenSessionRequest,
    PlanAct, PlanStage, RollOverRequest, SetTimetableRequest, Verdict,
};
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::cluster::{Cluster, S2, Shape, until};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::support::{EAST, WEST, advance, approve, at, open, reason, sessions, wait_for_branch};

async fn abandon(cluster: &Cluster, node: u64) -> Result<AbandonSessionResponse, Status> {
    sessions(cluster, node)
        .abandon_session(AbandonSessionRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            reason: "the disks of west are gone".to_owned(),
            ..AbandonSessionRequest::default()
        })
        .await
        .map(tonic::Response::into_inner)
}

/// Opening ends every token and pauses the main line, so it needs a centre that can serve logins.
#[tokio::test(flavor = "multi_thread")]
async fn session_is_not_opened_at_an_unreachable_centre() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    advance(&cluster, at(20, 1)).await;
    approve(&cluster, PlanAct::Open).await;
    cluster.stop_node(WEST).await;
    for validate_only in [true, false] {
        let request = OpenSessionRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            validate_only,
        };
        let mut client = sessions(&cluster, EAST);
        let refused = client.open_session(request).await.unwrap_err();
        assert_eq!(reason(&refused), "NOT_OPENED", "{refused:?}");
        let why = "node 2 of west cannot be reached";
        assert!(refused.message().contains(why), "{refused:?}");
    }
    let state = cluster.node(EAST).lines().main().state();
    assert!(state.plan(&SessionId::parse(S2).unwrap()).is_none());
    assert!(state.header().paused_for.is_none());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_can_be_abandoned_early_if_the_secondary_nodes_refused_to_start_its_branch() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let session = SessionId::parse(S2).unwrap();
    // Simulates a lost disk: the branch will not start on this node.
    let west = cluster.node(WEST).lines();
    west.branches().refuse_branch(&session).await.unwrap();
    open(&cluster).await;
    let refused = abandon(&cluster, EAST).await.unwrap_err();
    assert_eq!(reason(&refused), "NOT_APPROVED");
    approve(&cluster, PlanAct::Abandon).await;
    let done = abandon(&cluster, EAST).await.unwrap();
    assert_eq!(done.refused_node_ids, [2]);
    assert_eq!(done.session.unwrap().stage(), PlanStage::Abandoned);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_with_running_branch_can_be_abandoned_only_after_its_end() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let session = SessionId::parse(S2).unwrap();
    open(&cluster).await;
    wait_for_branch(&cluster).await;
    approve(&cluster, PlanAct::Abandon).await;
    let refused = abandon(&cluster, WEST).await.unwrap_err();
    assert_eq!(reason(&refused), "BRANCH_RUNS", "{refused:?}");
    let west = cluster.node(WEST).lines();
    assert!(
        !west.branches().has_refused(&session),
        "a rejected abandonment does not refuse the branch"
    );
    until("the branch is confirmed", async || {
        let state = cluster.node(EAST).lines().main().state();
        state.plan(&session)?.boundary?.digest
    })
    .await;
    advance(&cluster, at(23, 30)).await;
    approve(&cluster, PlanAct::Abandon).await;
    let done = abandon(&cluster, EAST).await.unwrap();
    assert_eq!(done.session.unwrap().stage(), PlanStage::Abandoned);
    // The branch was not lost, so the rollover attaches its evidence, exactly once.
    let done = cluster.roll_over(Vec::new()).await.unwrap();
    assert!(!done.already_done);
    let evidence = done.evidence.unwrap();
    assert!(!evidence.audit_head.is_empty() && evidence.closed_time.is_some());
    assert_eq!(evidence.session.unwrap().stage(), PlanStage::Abandoned);
    let again = cluster.roll_over(Vec::new()).await.unwrap();
    assert!(again.already_done);
    until("nothing of the branch is left", async || {
        west.branch().is_none().then_some(())
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollover_requested_right_after_the_session_closes_waits_for_the_branch_evidence() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    open(&cluster).await;
    wait_for_branch(&cluster).await;
    advance(&cluster, at(22, 1)).await;
    let status = until("the session serves", async || {
        let status = cluster.status(EAST).await;
        let serves = status.centres.iter().any(|centre| centre.serving);
        let counted = status.rollover.as_ref()?.forgotten_count.is_some();
        (serves && counted).then_some(status)
    })
    .await;
    assert!(
        status.summary.contains("secondary session S2"),
        "{status:?}"
    );
    let rollover = status.rollover.unwrap();
    assert_eq!(rollover.forgotten_count, Some(0));
    assert!(rollover.due_time.is_some());
    sessions(&cluster, WEST)
        .close_session(CloseSessionRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            validate_only: false,
        })
        .await
        .unwrap();
    let done = sessions(&cluster, EAST)
        .roll_over(RollOverRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            ..RollOverRequest::default()
        })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(done.business_day, "2023-06-12");
    assert!(!done.already_done);
    cluster.end().await;
}

/// Opening and rollover make older request ids invalid, including those of the calls that lost.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_openings_closes_and_rollovers_are_told_that_it_is_already_done() {
    let owned = Cluster::small(Shape::TwoCentres).await;
    let cluster = &owned;
    let ids = || [(); 4].map(|()| cluster.id());
    advance(cluster, at(20, 1)).await;
    approve(cluster, PlanAct::Open).await;
    let early = ids();
    advance(cluster, at(20, 2)).await;
    let mut opened = join_all(early.map(|request_id| async move {
        let request = OpenSessionRequest {
            request_id,
            session: S2.to_owned(),
            validate_only: false,
        };
        let result = sessions(cluster, EAST).open_session(request).await;
        result.map(drop).map_err(|status| reason(&status))
    }))
    .await;
    wait_for_branch(cluster).await;
    advance(cluster, at(22, 1)).await;
    until("the session serves", async || {
        let centres = cluster.status(EAST).await.centres;
        centres.iter().any(|centre| centre.serving).then_some(())
    })
    .await;
    let mut closed = join_all(ids().map(|request_id| async move {
        let request = CloseSessionRequest {
            request_id,
            session: S2.to_owned(),
            validate_only: false,
        };
        let result = sessions(cluster, WEST).close_session(request).await;
        result.map(drop).map_err(|status| reason(&status))
    }))
    .await;
    let early = ids();
    advance(cluster, at(22, 2)).await;
    let mut already_done = join_all(early.map(|request_id| async move {
        let request = RollOverRequest {
            request_id,
            session: S2.to_owned(),
            ..RollOverRequest::default()
        };
        let result = sessions(cluster, EAST).roll_over(request).await;
        let result = result.map(|response| response.into_inner().already_done);
        result.map_err(|status| reason(&status))
    }))
    .await;
    opened.retain(Result::is_err);
    closed.retain(Result::is_err);
    already_done.sort();
    assert_eq!(
        (opened, closed, already_done),
        (
            vec![Err("ALREADY_OPEN".to_owned()); 3],
            vec![Err("ALREADY_SO".to_owned()); 3],
            vec![Ok(false), Ok(true), Ok(true), Ok(true)]
        )
    );
    owned.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_lists_the_lines_of_every_node_and_names_unreachable_nodes() {
    let mut cluster = Cluster::small(Shape::TwoCentres).await;
    let status = until("both nodes are reachable", async || {
        let status = cluster.status(EAST).await;
        let known = status.nodes.iter().all(|node| {
            let has_digests = node.lines.iter().all(|line| line.digests.is_some());
            node.reachable && node.canary_age_ms.is_some() && has_digests
        });
        (known && status.nodes.iter().all(|node| !node.lines.is_empty())).then_some(status)
    })
    .await;
    assert_eq!(status.nodes.len(), 2);
    assert!(!status.digests_differ);
    assert!(
        status
            .nodes
            .iter()
            .all(|node| node.clock_ahead_ms.is_some())
    );
    cluster.stop_node(WEST).await;
    let status = until("node 2 is unreachable", async || {
        let status = cluster.status(EAST).await;
        let missed = status.nodes.iter().any(|node| !node.reachable);
        missed.then_some(status)
    })
    .await;
    assert_eq!(status.verdict(), Verdict::Warning, "{:?}", status.reasons);
    let named = |reason: &String| reason.contains("node 2 of west cannot be reached");
    assert!(status.reasons.iter().any(named), "{:?}", status.reasons);
    let ages = status.nodes.iter().map(|node| node.canary_age_ms.unwrap());
    let ages: Vec<u64> = ages.collect();
    assert!(ages[0] == 0 && ages[1] > 2_000, "{ages:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn setting_holidays_leaves_the_sessions_of_the_timetable_in_place() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let mut client = CalendarServiceClient::new(cluster.dial_operator(1, EAST));
    let set = |holidays: &str| SetTimetableRequest {
        request_id: cluster.id(),
        holidays: Some(holidays.to_owned()),
        ..SetTimetableRequest::default()
    };
    let refused = client
        .set_timetable(set("2023-06-12 a day\ntomorrow\n2023-02-30\n"))
        .await
        .unwrap_err();
    assert_eq!(reason(&refused), "BAD_TIMETABLE");
    let message = refused.message();
    assert!(
        message.contains("line 2") && message.contains("line 3"),
        "{message}"
    );
    let done = client
        .set_timetable(set("2023-06-12 a holiday\n"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(done.holidays, ["2023-06-12"]);
    let sessions = done.sessions.iter();
    assert!(sessions.clone().any(|session| session.session == S2));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_refuses_an_empty_timetable_or_holidays_file_and_only_a_comment_clears_them() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let client = CalendarServiceClient::new(cluster.dial_operator(1, EAST));
    let set = async |timetable: &str, holidays: Option<&str>| {
        let request = SetTimetableRequest {
            request_id: cluster.id(),
            timetable_toml: timetable.to_owned(),
            holidays: holidays.map(str::to_owned),
            ..SetTimetableRequest::default()
        };
        let response = client.clone().set_timetable(request).await;
        response.map(tonic::Response::into_inner)
    };
    for blank in ["", " \r\n", "\u{feff}\n"] {
        for refused in [set(blank, None).await, set("", Some(blank)).await] {
            let refused = refused.unwrap_err();
            assert_eq!(reason(&refused), "BAD_TIMETABLE");
            assert!(refused.message().contains("is empty"), "{refused:?}");
        }
    }
    let kept = set("", Some("2023-06-12")).await.unwrap();
    assert!(kept.sessions.iter().any(|session| session.session == S2));
    let cleared = set("# none", Some("# none")).await.unwrap();
    assert!(cleared.sessions.is_empty() && cleared.holidays.is_empty());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_listing_handles_invalid_and_extreme_page_sizes_and_page_tokens() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let mut client = AuditServiceClient::new(cluster.dial_operator(1, EAST));
    let mut list_page = async |page_size: i32, page_token: &str| {
        let request = ListAuditEventsRequest {
            line: "main".to_owned(),
            page_size,
            page_token: page_token.to_owned(),
            filter: None,
            newest_first: false,
        };
        client
            .list_audit_events(request)
            .await
            .map(tonic::Response::into_inner)
    };
    assert_eq!(
        reason(&list_page(-1, "").await.unwrap_err()),
        "MALFORMED_PAGE_SIZE"
    );
    assert_eq!(
        reason(&list_page(1, "-1").await.unwrap_err()),
        "MALFORMED_PAGE_TOKEN"
    );
    let past = list_page(i32::MAX, &u64::MAX.to_string()).await.unwrap();
    assert!(past.events.is_empty() && past.next_page_token.is_empty());
    let first = list_page(1, "").await.unwrap();
    assert_eq!(first.events.len(), 1);
    cluster.end().await;
}

/// Tries to suspend an account that does not exist, and returns the error.
async fn suspend_error(cluster: &Cluster, node: u64) -> Status {
    let message = SuspendAccountRequest {
        request_id: cluster.id(),
        name: "participants/C00001/users/C00001U1".to_owned(),
        reason: "has left".to_owned(),
        client_address: String::new(),
        ..SuspendAccountRequest::default()
    };
    AccountServiceClient::new(cluster.dial_operator(1, node))
        .suspend_account(message)
        .await
        .unwrap_err()
}

async fn introspect_error(cluster: &Cluster, node: u64) -> Status {
    let back_end = cluster.profile().file().back_ends.values().next().unwrap();
    let channel = cluster.dial(back_end, node, |node| &node.back);
    TokenServiceClient::new(channel)
        .introspect_token(IntrospectTokenRequest {
            access_token: "a token of the branch".to_owned(),
            portal: Portal::Ccms.into(),
            scope: "online-functions".to_owned(),
            activity: false,
            ..IntrospectTokenRequest::default()
        })
        .await
        .unwrap_err()
}

async fn login_error(cluster: &Cluster, node: u64) -> Status {
    let channel = cluster.dial_front("web-1", node);
    AuthServiceClient::new(channel)
        .begin_login(BeginLoginRequest {
            request_id: cluster.id(),
            user_id: "C00001U1".to_owned(),
            option: "ccms-otp-online".to_owned(),
            password: "low tide at noon".to_owned(),
            client_address: "192.0.2.1".to_owned(),
        })
        .await
        .unwrap_err()
}

async fn error_reasons(cluster: &Cluster, node: u64) -> [String; 3] {
    [
        reason(&suspend_error(cluster, node).await),
        reason(&introspect_error(cluster, node).await),
        reason(&login_error(cluster, node).await),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_main_line_rejects_account_changes_token_checks_and_logins_i2() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    // The branch fails to start in time.
    let west = cluster.node(WEST).lines();
    let session = SessionId::parse(S2).unwrap();
    west.branches().refuse_branch(&session).await.unwrap();
    open(&cluster).await;
    let closed = ["BRANCH_OPEN", "BRANCH_OPEN", "SESSION_CLOSED"];
    for node in [EAST, WEST] {
        assert_eq!(
            error_reasons(&cluster, node).await,
            closed,
            "before its times"
        );
    }
    advance(&cluster, at(22, 1)).await;
    // Only the operator is sent to a centre that does not serve yet.
    let at_east = ["CENTRE_NOT_SERVING", "CENTRE_CHANGING", "CENTRE_CHANGING"];
    assert_eq!(error_reasons(&cluster, EAST).await, at_east);
    assert_eq!(error_reasons(&cluster, WEST).await, ["CENTRE_CHANGING"; 3]);
    let again = introspect_error(&cluster, WEST).await;
    assert_eq!(again.code(), Code::Unavailable, "clients repeat it");
    advance(&cluster, at(23, 30)).await;
    for node in [EAST, WEST] {
        assert_eq!(
            error_reasons(&cluster, node).await,
            closed,
            "after its times"
        );
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_closed_early_cannot_be_closed_again_at_either_centre() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    open(&cluster).await;
    wait_for_branch(&cluster).await;
    let close = async |node: u64| {
        sessions(&cluster, node)
            .close_session(CloseSessionRequest {
                request_id: cluster.id(),
                session: S2.to_owned(),
                validate_only: false,
            })
            .await
    };
    close(EAST).await.unwrap();
    until("the branch follows", async || {
        let branch = cluster.node(WEST).lines().branch()?;
        branch.state().header().ended.then_some(())
    })
    .await;
    for node in [EAST, WEST] {
        let refused = close(node).await.unwrap_err();
        assert_eq!(reason(&refused), "ALREADY_SO", "{refused:?}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_a_wrong_clock_rejects_even_reads() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    let read = async || {
        AccountServiceClient::new(cluster.dial_operator(1, EAST))
            .get_account(GetAccountRequest {
                name: "participants/C00001/users/C00001U1".to_owned(),
            })
            .await
            .unwrap_err()
    };
    assert_eq!(read().await.code(), Code::NotFound);
    // When two clocks disagree, the clock that jumped counts as wrong.
    cluster.machine_clock(EAST).set_offset_ms(10_000);
    until("the clocks are compared", async || {
        let verdict = cluster.node(EAST).lines().clock_verdict();
        (!verdict.is_good()).then_some(())
    })
    .await;
    let refused = read().await;
    assert_eq!(refused.code(), Code::Unavailable);
    assert_eq!(reason(&refused), "CLOCK_OFF");
    assert_eq!(reason(&introspect_error(&cluster, EAST).await), "CLOCK_OFF");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_branch_raft_group_stops_reports_itself_as_failed() {
    let cluster = Cluster::small(Shape::TwoCentres).await;
    open(&cluster).await;
    wait_for_branch(&cluster).await;
    advance(&cluster, at(22, 1)).await;
    let serves = async || {
        let channel = cluster.dial_front("web-1", WEST);
        let service = "tidemark.auth.v1.AuthService".to_owned();
        let response = HealthClient::new(channel)
            .check(HealthCheckRequest { service })
            .await
            .unwrap();
        response.into_inner().status() == ServingStatus::Serving
    };
    until("the session serves", async || serves().await.then_some(())).await;
    cluster.node(WEST).lines().branch().unwrap().stop().await;
    assert!(!serves().await);
    let status = cluster.status(WEST).await;
    assert_eq!(status.verdict(), Verdict::Error);
    let is_reported = status
        .reasons
        .iter()
        .any(|reason| reason.contains("has stopped there"));
    assert!(is_reported, "{:?}", status.reasons);
    let fault = cluster.node(WEST).failed().await;
    assert!(fault.to_string().contains(S2), "{fault}");
    cluster.end().await;
}
