//! Tests the errors that a script gets when its grant does not apply: outside its window, for a
//! changed plan, withdrawn or used up (accounts.md, "Administration"). Also tests all that a
//! grant for shadow drills allows, and every method that a limited script can reach.

use std::collections::BTreeSet;

use client::{Endpoint, request, rpc};
use domain::access::approval::Act;
use domain::access::script::{STANDING, ScriptOperation, Terms};
use domain::{Digest, UnixMs};
use proto::audit::v1::WatchAuditEventsRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::script_service_client::ScriptServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    AbandonSessionRequest, ApproveGrantRequest, CloseSessionRequest, DrillResult, Grant,
    GrantState, GrantTerms, ListGrantsRequest, OpenSessionRequest, OpenShadowRequest, PlanStage,
    RecordDrillRequest, RollOverRequest, ScriptAct, Session, SetTimetableRequest,
    WithdrawGrantRequest,
};
use tests::Cluster;
use tests::calls::{call, send};
use tests::cast::CHAN;
use tests::cluster::{S2, local, refused, settled, until};
use tidemark::profile::Identity;
use tidemark::render::refusal::{fact, reason};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::security::approvals::{issue_and_register, register};

/// A script's connection to the first node's operator listener.
struct ScriptClient(Channel);

impl ScriptClient {
    async fn registered(cluster: &Cluster) -> Self {
        issue_and_register(cluster, "script/saturday", "scripts").await;
        let identity = Identity {
            cert: "scripts/saturday.pem".into(),
            key: "scripts/saturday.key".into(),
        };
        let address = &cluster.profile().nodes()[0].operator;
        Self(tidemark::operator::dial(cluster.profile(), &identity, address).unwrap())
    }

    async fn opens(&self, cluster: &Cluster) -> Result<(), Status> {
        let message = OpenSessionRequest {
            request_id: cluster.id(),
            session: S2.to_owned(),
            validate_only: false,
        };
        let mut client = SessionServiceClient::new(self.0.clone());
        client.open_session(request(message)).await.map(drop)
    }

    fn sessions(&self) -> SessionServiceClient {
        SessionServiceClient::new(self.0.clone())
    }

    async fn opens_shadow(&self, cluster: &Cluster, id: &str) -> Result<Session, Status> {
        let message = OpenShadowRequest {
            request_id: cluster.id(),
            session: id.to_owned(),
            duration_ms: 600_000,
            ..OpenShadowRequest::default()
        };
        let response = self.sessions().open_shadow(request(message)).await?;
        Ok(response.into_inner().session.unwrap())
    }

    async fn abandons(&self, cluster: &Cluster, id: &str) -> Result<Session, Status> {
        let message = AbandonSessionRequest {
            request_id: cluster.id(),
            session: id.to_owned(),
            reason: "interrupted".to_owned(),
            ..AbandonSessionRequest::default()
        };
        let response = self.sessions().abandon_session(request(message)).await?;
        Ok(response.into_inner().session.unwrap())
    }
}

/// The terms of a grant to open session 2, for its current plan.
async fn terms(cluster: &Cluster, from: &str, until: &str, runs: u32) -> Terms {
    let listed = cluster.sessions().await;
    let mut listed = listed.into_iter();
    let found = listed.find(|entry| entry.session.as_ref().unwrap().session == S2);
    Terms {
        script: "saturday".parse().unwrap(),
        session: S2.parse().unwrap(),
        plan: found.unwrap().plan_digest.parse().unwrap(),
        deeds: BTreeSet::from([ScriptOperation::Open]),
        from: local(from),
        until: local(until),
        runs,
        participants: BTreeSet::new(),
    }
}

fn timestamp(at: UnixMs) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: i64::try_from(at.0 / 1_000).unwrap(),
        nanos: 0,
    }
}

/// Approves the grant as both operators, and returns its id.
async fn approve_grant(cluster: &Cluster, terms: &Terms) -> String {
    let operation = Act::Grant(Box::new(terms.clone()));
    let (session, plan_digest, act) = match terms.is_shadow() {
        true => (String::new(), String::new(), ScriptAct::Shadow),
        false => (S2.to_owned(), terms.plan.to_string(), ScriptAct::Open),
    };
    let mut grant_id = String::new();
    for operator in [1, 2] {
        let message = ApproveGrantRequest {
            request_id: cluster.id(),
            terms: Some(GrantTerms {
                script: terms.script.to_string(),
                session: session.clone(),
                plan_digest: plan_digest.clone(),
                acts: vec![act.into()],
                start_time: Some(timestamp(terms.from)),
                end_time: Some(timestamp(terms.until)),
                run_count: terms.runs,
                participants: Vec::new(),
            }),
            reason: "the drill".to_owned(),
            approval: Some(cluster.signed(operator, &operation).await),
            validate_only: false,
        };
        let response = send(
            cluster.operators(operator),
            &message,
            rpc!(ScriptServiceClient::approve_grant),
        );
        grant_id = response.await.unwrap().grant;
    }
    grant_id
}

async fn withdraw_grant(cluster: &Cluster, grant: &str) {
    let message = WithdrawGrantRequest {
        request_id: cluster.id(),
        grant: grant.to_owned(),
        reason: "by hand this time".to_owned(),
        validate_only: false,
    };
    let response = send(
        cluster.operators(1),
        &message,
        rpc!(ScriptServiceClient::withdraw_grant),
    );
    response.await.unwrap();
}

async fn grant(cluster: &Cluster, name: &str) -> Grant {
    let response = call(cluster.operators(1), |channel| async move {
        ScriptServiceClient::new(channel)
            .list_grants(request(ListGrantsRequest::default()))
            .await
    });
    let mut grants = response.await.unwrap().grants.into_iter();
    grants.find(|grant| grant.grant == name).unwrap()
}

/// Sets the test timetable with `from` replaced by `to`.
async fn edit_timetable(cluster: &Cluster, from: &str, to: &str) {
    let before = tests::cluster::TIMETABLE;
    let timetable = before.replace(from, to);
    assert_ne!(before, timetable);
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
    response.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn script_without_a_valid_authorisation_is_rejected_with_the_reason() {
    let cluster = Box::pin(Cluster::start()).await;
    let script = ScriptClient::registered(&cluster).await;

    // Rejected before and after the grant's window.
    let window = ("2023-06-10 20:05", "2023-06-10 20:15");
    let early = terms(&cluster, window.0, window.1, 2).await;
    let name = approve_grant(&cluster, &early).await;
    assert_eq!(grant(&cluster, &name).await.state(), GrantState::Coming);
    cluster.shut_at("2023-06-10 20:01").await;
    let refusal = script.opens(&cluster).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert_eq!(refused(Err::<(), _>(refusal.clone())), "OUTSIDE_WINDOW");
    assert_eq!(fact(&refusal, "from"), Some(local(window.0).to_string()));
    assert_eq!(fact(&refusal, "until"), Some(local(window.1).to_string()));
    cluster.at("2023-06-10 20:15").await;
    assert_eq!(refused(script.opens(&cluster).await), "OUTSIDE_WINDOW");
    assert_eq!(grant(&cluster, &name).await.state(), GrantState::Over);

    // One operator can withdraw a grant, with immediate effect.
    let window = ("2023-06-10 20:10", "2023-06-11 02:00");
    let withdrawn = approve_grant(&cluster, &terms(&cluster, window.0, window.1, 2).await).await;
    withdraw_grant(&cluster, &withdrawn).await;
    withdraw_grant(&cluster, &name).await;
    let refusal = script.opens(&cluster).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
    assert_eq!(refused(Err::<(), _>(refusal)), "NOT_GRANTED");
    assert_eq!(
        grant(&cluster, &withdrawn).await.state(),
        GrantState::Withdrawn
    );

    // Rejected if the plan changed after the grant.
    let window = ("2023-06-10 20:11", "2023-06-11 02:00");
    let one = approve_grant(&cluster, &terms(&cluster, window.0, window.1, 1).await).await;
    edit_timetable(&cluster, "opens = \"22:00\"", "opens = \"22:05\"").await;
    assert_eq!(refused(script.opens(&cluster).await), "PLAN_DIFFERS");
    assert!(grant(&cluster, &one).await.plan_differs);
    let opened = cluster.sessions().await;
    let stages = opened.iter().filter_map(|entry| entry.session.as_ref());
    let mut stages = stages.filter(|session| session.session == S2);
    assert_eq!(stages.next().unwrap().stage(), PlanStage::Unspecified);
    assert_eq!(grant(&cluster, &one).await.used_count, 0);

    // A grant for one run rejects a second operation.
    let again = terms(&cluster, window.0, window.1, 1).await;
    let last = approve_grant(&cluster, &again).await;
    assert_ne!(last, one);
    withdraw_grant(&cluster, &one).await;
    script.opens(&cluster).await.unwrap();
    let used = grant(&cluster, &last).await;
    assert_eq!(used.state(), GrantState::Used);
    assert!(!used.plan_differs);
    let refusal = script.opens(&cluster).await.unwrap_err();
    assert_eq!(refused(Err::<(), _>(refusal.clone())), "RUNS_USED");
    assert_eq!(fact(&refusal, "runs").as_deref(), Some("1"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_grant_alone_opens_closes_rolls_over_records_and_cancels_shadow_drills() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let token = cluster.with_card(&CHAN).await;
    let script = ScriptClient::registered(&cluster).await;
    let first = "shadow-1";
    let ungranted = script.opens_shadow(&cluster, first).await;
    assert_eq!(refused(ungranted), "NOT_GRANTED");
    let standing = Terms {
        session: STANDING.parse().unwrap(),
        plan: Digest::ZERO,
        deeds: BTreeSet::from([ScriptOperation::Shadow]),
        ..terms(&cluster, "2023-06-10 18:00", "2024-06-10 18:00", 1).await
    };
    let name = approve_grant(&cluster, &standing).await;
    assert_eq!(refused(script.opens(&cluster).await), "NOT_GRANTED");
    let scheduled = script.abandons(&cluster, S2).await;
    assert_eq!(refused(scheduled), "SCRIPT_MAY_NOT");

    assert!(script.opens_shadow(&cluster, first).await.unwrap().shadow);
    until("the branch is confirmed", async || {
        let listed = cluster.sessions().await;
        let mut sessions = listed.iter().filter_map(|entry| entry.session.as_ref());
        let is_open = sessions.any(|one| one.shadow && one.stage() == PlanStage::Open);
        is_open.then_some(())
    })
    .await;
    let second = script.opens_shadow(&cluster, "shadow-2").await.unwrap_err();
    let next = fact(&second, "next").unwrap();
    assert!(next.contains("session abandon shadow-1"), "{next}");
    let close = CloseSessionRequest {
        request_id: cluster.id(),
        session: first.to_owned(),
        validate_only: false,
    };
    let closed = script.sessions().close_session(request(close)).await;
    let closed = closed.unwrap().into_inner().session.unwrap();
    assert_eq!(closed.stage(), PlanStage::Closed);
    let rolled_over = settled(|| {
        let message = RollOverRequest {
            request_id: cluster.id(),
            session: first.to_owned(),
            ..RollOverRequest::default()
        };
        let mut client = script.sessions();
        async move { client.roll_over(request(message)).await }
    });
    let evidence = rolled_over.await.unwrap().into_inner().evidence.unwrap();
    assert!(!evidence.audit_head.is_empty());
    assert_eq!(evidence.session.unwrap().stage(), PlanStage::RolledOver);
    let record = RecordDrillRequest {
        request_id: cluster.id(),
        result: Some(DrillResult {
            kind: "shadow".to_owned(),
            session: first.to_owned(),
            passed: true,
            bundle_digest: "1".repeat(64),
            ..DrillResult::default()
        }),
        ..RecordDrillRequest::default()
    };
    let recorded = script.sessions().record_drill(request(record)).await;
    recorded.unwrap();

    // The grant has one run, but shadow drills use none.
    script.opens_shadow(&cluster, "shadow-2").await.unwrap();
    let cancelled = script.abandons(&cluster, "shadow-2").await.unwrap();
    assert_eq!(cancelled.ending, "cancelled");
    assert_eq!(cancelled.ending_reason, "interrupted");
    let listed = grant(&cluster, &name).await;
    assert_eq!((listed.state(), listed.used_count), (GrantState::Open, 0));
    assert_eq!(listed.terms.unwrap().session, "");
    assert!(cluster.is_valid(&token, token.scope()).await);
    cluster.end().await;
}

/// The names of the methods whose handler a script reaches, in alphabetical order.
async fn reachable(script: &Endpoint) -> String {
    let other = ["/grpc.health.v1.Health/Check", "/tidemark.Unknown/Method"];
    let paths = proto::METHODS.iter().map(|method| method.path);
    let mut names = BTreeSet::new();
    for path in paths.chain(other) {
        // The gate refuses before the message is read, and no handler can read this one.
        let refusal = tests::raw::send(script, path, vec![0xff; 48]).await;
        let why = refusal.err().and_then(|status| reason(&status));
        if !matches!(why.as_deref(), Some("SCRIPT_MAY_NOT" | "NOT_GRANTED")) {
            names.insert(path.rsplit('/').next().unwrap());
        }
    }
    Vec::from_iter(names).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_script_reaches_only_the_methods_that_its_grants_need() {
    const WITHOUT_GRANT: &str = "GetHistory GetStatus ListGrants ListRegistrations ListSessions";
    const FOR_DRILLS: &str = "AbandonSession AttestDrill BeginCanaryInitiation \
        ChangeCanaryPassword CheckSwitchover CloseSession ConfirmCanaryInitiation DeferResume \
        ExportEvidence GetCalendar GetCanaries GetCheckpoint GetEvidence GetHistory \
        GetRetention GetRevocationList GetStatus LintCalendar ListAuditTrails \
        ListDrills ListGrants ListHolds \
        ListKeys ListRegistrations ListSessions LogInCanary OpenSession OpenShadow OpenUnplanned \
        PreviewRollover RecordDrill RollOver Switchover TestKeyUnwrap";
    let cluster = Box::pin(Cluster::pair()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let script = Endpoint {
        node: 1,
        centre: "east".to_owned(),
        channel: ScriptClient::registered(&cluster).await.0,
    };
    let mut audit = AuditServiceClient::new(script.channel.clone());
    let watch = audit.watch_audit_events(WatchAuditEventsRequest::default());
    let mut watch = watch.await.unwrap().into_inner();

    let certificate = cluster.folder().join("scripts/saturday.pem");
    for name in ["alice", "bob"] {
        register(&cluster, &certificate, name, true).await.unwrap();
    }
    let ended = async {
        while watch.message().await?.is_some() {}
        Ok::<(), Status>(())
    };
    let ended = tokio::time::timeout(tests::cluster::WAIT_TIMEOUT, ended).await;
    assert_eq!(refused(ended.unwrap()), "SCRIPT_MAY_NOT");
    assert_eq!(reachable(&script).await, WITHOUT_GRANT);

    let terms = terms(&cluster, "2023-06-10 20:05", "2023-06-10 20:15", 1).await;
    let name = approve_grant(&cluster, &terms).await;
    assert_eq!(grant(&cluster, &name).await.state(), GrantState::Coming);
    assert_eq!(reachable(&script).await, FOR_DRILLS);
    // A bundle of a freely chosen period would be an export of the audit trail.
    let period = proto::audit::v1::ExportEvidenceRequest {
        since_time: Some(timestamp(local("2023-06-01 00:00"))),
        run_digest: Digest::ZERO.to_string(),
        ..Default::default()
    };
    let exported = audit.export_evidence(period).await.map(drop);
    assert_eq!(refused(exported), "NOT_GRANTED");

    withdraw_grant(&cluster, &name).await;
    assert_eq!(grant(&cluster, &name).await.state(), GrantState::Withdrawn);
    assert_eq!(reachable(&script).await, WITHOUT_GRANT);
    cluster.end().await;
}
