//! Tests signed approvals, scripts and caller registration through the API and the CLI.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use client::{request, rpc};
use domain::UnixMs;
use domain::access::approval::{Act, Statement};
use domain::access::registration::{CallerId, RegistrationTerms};
use domain::topology::cluster::KeyPin;
use drill::scenario::seen;
use proto::approval::v1::Approval;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::registration_service_client::RegistrationServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    ApprovePlanRequest, GetPolicyRequest, PlanAct, PlanStage, RegisterScriptRequest,
    RetireCallerRequest, SetPolicyRequest, SetTimetableRequest,
};
use proto::token::v1::WatchRevocationsRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::Cluster;
use tests::calls::{call, send};
use tests::cast::{CHAN, WONG};
use tests::cluster::{S1, S2, refused};
use tidemark::args::{Change, Confirm, Connection};
use tidemark::commands;
use tidemark::commands::access::caller::args as caller;
use tidemark::commands::access::script::args as script;
use tidemark::commands::sessions::session::args as session;
use tidemark::commands::setup::certificate::args as certificate;
use tidemark::exit::{Exit, Failure};
use tidemark::operator::approval::LinePosition;
use tidemark::profile::Identity;
use tidemark::render::refusal::reason;
use tidemark::render::{Format, Output};
use tonic::Status;

/// Submits an approval as operator `sender`. Returns the number of approvals so far.
async fn submit_approval(
    cluster: &Cluster,
    sender: usize,
    (operation, digest): (PlanAct, &str),
    approval: Option<Approval>,
) -> Result<u32, Status> {
    let message = ApprovePlanRequest {
        request_id: cluster.id(),
        session: S2.to_owned(),
        act: operation.into(),
        plan_digest: digest.to_owned(),
        approval,
        validate_only: false,
    };
    let response = send(
        cluster.operators(sender),
        &message,
        rpc!(SessionServiceClient::approve_plan),
    )
    .await?;
    Ok(response.approval_count)
}

async fn plan_digest_for(cluster: &Cluster, id: &str) -> String {
    let listed = cluster.sessions().await;
    let mut listed = listed.into_iter();
    let found = listed.find(|entry| entry.session.as_ref().unwrap().session == id);
    found.unwrap().plan_digest
}

fn open_operation(id: &str, plan: &str) -> Act {
    let operation = domain::schedule::session::Act::Open(id.parse().unwrap());
    Act::Session(operation, plan.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn s34_approval_counts_only_if_its_sender_signed_it_for_that_exact_operation() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    let plan = plan_digest_for(&cluster, S2).await;
    let operation = open_operation(S2, &plan);
    let open = (PlanAct::Open, plan.as_str());
    let right = cluster.signed(1, &operation).await;
    let now: LinePosition = seen(cluster.operators(1)).await.unwrap();
    let signer = cluster.signer(1);

    let unsigned = submit_approval(&cluster, 1, open, None).await;
    assert_eq!(refused(unsigned), "APPROVAL_UNSIGNED");
    let wrong_sender = submit_approval(&cluster, 2, open, Some(right.clone())).await;
    assert_eq!(refused(wrong_sender), "APPROVAL_OTHER_KEY");
    // An approval cannot be replayed for another operation, session, plan or line position.
    let abandon = (PlanAct::Abandon, plan.as_str());
    let replayed = submit_approval(&cluster, 1, abandon, Some(right.clone())).await;
    assert_eq!(refused(replayed), "APPROVAL_DIFFERS");
    let other = open_operation(S1, &plan_digest_for(&cluster, S1).await);
    let tampered = open_operation(S2, &"0".repeat(64));
    let elsewhere = [
        (&other, now),
        (&tampered, now),
        (
            &operation,
            LinePosition {
                epoch: now.epoch + 1,
                ..now
            },
        ),
        (
            &operation,
            LinePosition {
                cluster: domain::ClusterId([1; 16]),
                ..now
            },
        ),
        (
            &operation,
            LinePosition {
                index: now.index + 1_000_000,
                ..now
            },
        ),
    ];
    for (operation, position) in elsewhere {
        let approval = signer.sign(operation, &position).unwrap();
        let wrong = submit_approval(&cluster, 1, open, Some(approval)).await;
        assert_eq!(refused(wrong), "APPROVAL_DIFFERS", "{position:?}");
    }
    for (until, expected) in [
        (now.now.minus(1), "APPROVAL_EXPIRED"),
        (now.now.plus(3_600_000), "APPROVAL_TOO_LONG"),
    ] {
        let approval = signer.sign_until(&operation, &now, until).unwrap();
        let wrong = submit_approval(&cluster, 1, open, Some(approval)).await;
        assert_eq!(refused(wrong), expected);
    }
    assert_eq!(refused(cluster.open().await), "NOT_APPROVED");

    // Two approvals by one operator count once. A ten-minute approval has expired after eleven.
    for _ in 0..2 {
        let short = signer
            .sign_until(&operation, &now, now.now.plus(600_000))
            .unwrap();
        assert_eq!(
            submit_approval(&cluster, 1, open, Some(short))
                .await
                .unwrap(),
            1
        );
    }
    assert_eq!(cluster.approve(2).await.unwrap(), 2);
    cluster.until(now.now.plus(660_000)).await;
    assert_eq!(refused(cluster.open().await), "NOT_APPROVED");
    assert_eq!(cluster.approve(1).await.unwrap(), 2);
    cluster.opened().await;

    // The approvals can be verified later from the audit trail alone.
    let trail = cluster.audit(cluster.operators(1), "main").await;
    let kept: Vec<_> = trail
        .iter()
        .filter_map(|event| event.approval.as_ref())
        // Skip the approvals of the test accounts' import.
        .filter(|statement| statement.act != "account.import")
        .collect();
    assert!(kept.len() >= 4, "{}", kept.len());
    for statement in kept {
        let at = statement.expire_time.as_ref().unwrap();
        let approval = domain::access::approval::Approval {
            statement: Statement {
                cluster: statement.cluster.parse().unwrap(),
                epoch: statement.epoch,
                act: statement.act.clone(),
                arguments: statement.argument_digest.parse().unwrap(),
                index: statement.index,
                expires_at: UnixMs(
                    u64::try_from(at.seconds * 1_000 + i64::from(at.nanos) / 1_000_000).unwrap(),
                ),
            },
            key: KeyPin(statement.key.parse::<domain::Digest>().unwrap().0),
            certificate: statement.certificate.clone(),
            signature: statement.signature.clone(),
        };
        assert_eq!(statement.act, "session.open");
        assert_eq!(approval.statement.arguments, operation.digest());
        credential::approval::verify_signature(&approval).unwrap();
    }
    cluster.end().await;
}

pub(crate) fn connection(cluster: &Cluster, profile: &str, name: Option<&str>) -> Connection {
    Connection {
        profile: cluster.folder().join(profile),
        operator: name.map(str::to_owned),
        node: None,
        timeout: Duration::from_secs(20),
    }
}

pub(crate) fn change() -> Change {
    Change {
        dry_run: false,
        request_id: None,
        reason: Some("as agreed".to_owned()),
        ok_if_done: false,
    }
}

pub(crate) fn output() -> Output {
    Output::new(Format::Json)
}

/// Issues a caller's certificate in the cluster's folder.
pub(crate) async fn issue_certificate(cluster: &Cluster, caller: &str, kind: &str) -> PathBuf {
    let flags = certificate::Issue {
        out: None,
        request: None,
        caller: caller.to_owned(),
        dir: cluster.folder().to_path_buf(),
        days: 30,
        dry_run: false,
    };
    commands::setup::certificate::run(&certificate::Certificate::Issue(flags), output())
        .await
        .unwrap();
    let id = caller.rsplit('/').next().unwrap();
    cluster.folder().join(format!("{kind}/{id}.pem"))
}

pub(crate) async fn register(
    cluster: &Cluster,
    certificate: &std::path::Path,
    name: &str,
    limited: bool,
) -> Result<(), Failure> {
    let flags = caller::Register {
        certificate: certificate.to_path_buf(),
        portal: Vec::new(),
        drill: false,
        limited,
        lift: Vec::new(),
        connection: connection(cluster, "profile.toml", Some(name)),
        change: change(),
    };
    commands::access::caller::run(&caller::Caller::Register(flags), output()).await
}

pub(crate) async fn issue_and_register(cluster: &Cluster, caller: &str, kind: &str) -> PathBuf {
    let certificate = issue_certificate(cluster, caller, kind).await;
    for name in ["alice", "bob"] {
        register(cluster, &certificate, name, false).await.unwrap();
    }
    certificate
}

async fn grant(cluster: &Cluster, name: &str, runs: u32) -> Result<(), Failure> {
    let flags = script::Grant {
        script: "saturday".to_owned(),
        session: Some(S2.to_owned()),
        shadow: false,
        participants: Vec::new(),
        acts: vec![script::Act::Open, script::Act::Close, script::Act::Rollover],
        from: Some("2023-06-10 20:00".to_owned()),
        until: "2023-06-11 02:00".to_owned(),
        runs: Some(runs),
        connection: connection(cluster, "profile.toml", Some(name)),
        change: change(),
    };
    commands::access::script::run(&script::Script::Grant(flags), output()).await
}

/// The script's profile. It holds no operator's credentials.
const SCRIPT_PROFILE: &str = "scripts/saturday.profile.toml";

async fn script_open(cluster: &Cluster) -> Result<(), Failure> {
    let flags = session::Open {
        unplanned: false,
        session: S2.to_owned(),
        connection: connection(cluster, SCRIPT_PROFILE, None),
        change: change(),
        confirm: Confirm {
            confirm: Some(S2.to_owned()),
        },
    };
    commands::sessions::session::run(&session::Session::Open(flags), output()).await
}

async fn script_close(cluster: &Cluster) -> Result<(), Failure> {
    let flags = session::Close {
        session: S2.to_owned(),
        connection: connection(cluster, SCRIPT_PROFILE, None),
        change: change(),
        confirm: Confirm {
            confirm: Some(S2.to_owned()),
        },
    };
    commands::sessions::session::run(&session::Session::Close(flags), output()).await
}

async fn script_rollover(cluster: &Cluster) -> Result<(), Failure> {
    let flags = session::Rollover {
        session: S2.to_owned(),
        repeat: Vec::new(),
        hold_rest: false,
        waive: Vec::new(),
        accept_gap: None,
        connection: connection(cluster, SCRIPT_PROFILE, None),
        change: change(),
        confirm: Confirm {
            confirm: Some(S2.to_owned()),
        },
    };
    commands::sessions::session::run(&session::Session::Rollover(flags), output()).await
}

fn exit_and_reason(done: Result<(), Failure>) -> (Exit, String) {
    let failure = done.unwrap_err();
    (failure.exit, failure.reason.unwrap_or(failure.what))
}

#[tokio::test(flavor = "multi_thread")]
async fn script_can_run_only_the_operations_that_two_operators_granted() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    let certificate = issue_certificate(&cluster, "script/saturday", "scripts").await;
    register(&cluster, &certificate, "alice", false)
        .await
        .unwrap();
    let early = script_open(&cluster).await.unwrap_err();
    assert!(early.what.contains("not registered"), "{early}");
    register(&cluster, &certificate, "bob", false)
        .await
        .unwrap();
    let refusal = (Exit::Refused, "NOT_GRANTED".to_owned());
    assert_eq!(exit_and_reason(script_open(&cluster).await), refusal);
    grant(&cluster, "alice", 2).await.unwrap();
    assert_eq!(exit_and_reason(script_open(&cluster).await), refusal);
    grant(&cluster, "bob", 2).await.unwrap();

    // The script may read, but may not write outside its grant.
    let identity = Identity {
        cert: "scripts/saturday.pem".into(),
        key: "scripts/saturday.key".into(),
    };
    let address = &cluster.profile().nodes()[0].operator;
    let channel = tidemark::operator::dial(cluster.profile(), &identity, address).unwrap();
    let policy = PolicyServiceClient::new(channel.clone())
        .get_policy(request(GetPolicyRequest {}))
        .await
        .unwrap()
        .into_inner();
    let message = SetPolicyRequest {
        request_id: cluster.id(),
        policy_toml: policy.policy_toml,
        ..SetPolicyRequest::default()
    };
    let mut client = PolicyServiceClient::new(channel.clone());
    let set = client.set_policy(request(message)).await;
    assert_eq!(refused(set), "SCRIPT_MAY_NOT");
    let message = SetTimetableRequest {
        request_id: cluster.id(),
        ..SetTimetableRequest::default()
    };
    let mut client = CalendarServiceClient::new(channel.clone());
    let set = client.set_timetable(request(message)).await;
    assert_eq!(refused(set), "SCRIPT_MAY_NOT");
    let message = ApprovePlanRequest {
        request_id: cluster.id(),
        session: S2.to_owned(),
        ..ApprovePlanRequest::default()
    };
    let mut client = SessionServiceClient::new(channel);
    let approve = client.approve_plan(request(message)).await;
    assert_eq!(refused(approve), "SCRIPT_MAY_NOT");

    script_open(&cluster).await.unwrap();
    // Wait until the main line confirms the branch, before advancing the clock.
    tests::cluster::until("the branch is confirmed", async || {
        let listed = cluster.sessions().await;
        let mut sessions = listed.iter().filter_map(|entry| entry.session.as_ref());
        let open = sessions.any(|one| one.session == S2 && one.stage() == PlanStage::Open);
        open.then_some(())
    })
    .await;
    cluster.send_to("west");
    cluster.serves_at("2023-06-10 22:00").await;
    // Closing the branch uses a run of the grant on the main line. Retry, because a new branch
    // rejects requests that are older than its start.
    tests::cluster::until("the script closes the session", async || {
        script_close(&cluster).await.ok()
    })
    .await;
    // The third operation exceeds the grant's two runs.
    let mut spent = exit_and_reason(script_rollover(&cluster).await);
    let deadline = Instant::now() + Duration::from_secs(15);
    while spent.1 != "RUNS_USED" && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(200)).await;
        spent = exit_and_reason(script_rollover(&cluster).await);
    }
    assert_eq!(spent, (Exit::Refused, "RUNS_USED".to_owned()));
    cluster
        .rolled_over(proto::operator::v1::Answer::Waive)
        .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deregistered_caller_is_rejected_by_every_node_within_a_second_s32() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let token = cluster.with_card(&CHAN).await;
    cluster.with_card(&WONG).await;

    // Registration fails if the approval is for another key, or the key is already registered.
    let key = KeyPin([7; 32]);
    let holder = CallerId::Script("night".parse().unwrap());
    let operation = Act::Register(RegistrationTerms {
        holder,
        key,
        portals: Vec::new(),
        drill: false,
        limited: false,
        lifts: [].into(),
    });
    let taken = Act::Register(RegistrationTerms {
        holder: CallerId::Script("night".parse().unwrap()),
        key: first_key(&cluster).await,
        portals: Vec::new(),
        drill: false,
        limited: false,
        lifts: [].into(),
    });
    for (operation, key, expected) in [
        (&operation, first_key(&cluster).await, "APPROVAL_DIFFERS"),
        (&taken, first_key(&cluster).await, "KEY_PINNED"),
    ] {
        let message = RegisterScriptRequest {
            request_id: cluster.id(),
            script: "night".to_owned(),
            lifts: Vec::new(),
            limited: false,
            key: key.to_string(),
            reason: "test".to_owned(),
            approval: Some(cluster.signed(1, operation).await),
            validate_only: false,
        };
        let done = send(
            cluster.operators(1),
            &message,
            rpc!(RegistrationServiceClient::register_script),
        )
        .await;
        assert_eq!(refused(done), expected);
    }
    retire(&cluster, "operator/carol").await.unwrap();
    assert_eq!(
        refused(retire(&cluster, "operator/bob").await),
        "LAST_OPERATORS"
    );
    assert_eq!(
        refused(retire(&cluster, "script/night").await),
        "NO_SUCH_CALLER"
    );

    // A newly registered front end can call every node, until it is retired.
    issue_and_register(&cluster, "front-end/web-3", "front-ends").await;
    let identity = Identity {
        cert: "front-ends/web-3.pem".into(),
        key: "front-ends/web-3.key".into(),
    };
    let nodes = cluster.profile().nodes();
    let channels: Vec<_> = nodes
        .iter()
        .map(|node| tidemark::operator::dial(cluster.profile(), &identity, &node.front).unwrap())
        .collect();
    let is_registered = async |node_channel: &tonic::transport::Channel| {
        let result = AuthServiceClient::new(node_channel.clone())
            .list_landing_options(request(ListLandingOptionsRequest::default()))
            .await;
        match result {
            Err(status) => reason(&status).as_deref() != Some("CALLER_NOT_REGISTERED"),
            Ok(_) => true,
        }
    };
    for node_channel in &channels {
        tests::cluster::until("the node knows the front end", async || {
            is_registered(node_channel).await.then_some(())
        })
        .await;
    }
    retire(&cluster, "front-end/web-3").await.unwrap();
    let retired = Instant::now();
    for node_channel in &channels {
        loop {
            // A slow refusal is no fault. An admitted call that began too late is one.
            let age = retired.elapsed();
            if !is_registered(node_channel).await {
                break;
            }
            assert!(age < Duration::from_secs(1), "{age:?}");
        }
    }

    // Retiring a front end revokes the tokens issued through it.
    assert!(cluster.is_valid(&token, token.scope()).await);
    let ended = retire(&cluster, "front-end/web-1").await.unwrap();
    assert!(ended >= 2, "{ended} tokens");
    assert!(!cluster.is_valid(&token, token.scope()).await);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_ends_when_its_callers_key_is_replaced_s32() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let mut back = TokenServiceClient::new(cluster.back()[0].channel.clone());
    let watch = back.watch_revocations(WatchRevocationsRequest::default());
    let mut watch = watch.await.unwrap().into_inner();
    watch.message().await.unwrap().unwrap();

    for extension in ["pem", "key"] {
        let old = format!("back-ends/ccms-1.{extension}");
        std::fs::remove_file(cluster.folder().join(old)).unwrap();
    }
    issue_and_register(&cluster, "back-end/ccms-1", "back-ends").await;
    let end = async {
        while watch.message().await?.is_some() {}
        Ok(())
    };
    let end = tokio::time::timeout(tests::cluster::WAIT_TIMEOUT, end).await;
    assert_eq!(refused(end.unwrap()), "CALLER_NOT_REGISTERED");
    cluster.end().await;
}

async fn first_key(cluster: &Cluster) -> KeyPin {
    let listed = call(cluster.operators(1), |channel| async move {
        RegistrationServiceClient::new(channel)
            .list_registrations(request(Default::default()))
            .await
    })
    .await
    .unwrap();
    let key = listed.registrations[0].key.parse::<domain::Digest>();
    KeyPin(key.unwrap().0)
}

async fn retire(cluster: &Cluster, caller: &str) -> Result<u32, Status> {
    let message = RetireCallerRequest {
        request_id: cluster.id(),
        caller: caller.to_owned(),
        reason: "test".to_owned(),
        validate_only: false,
    };
    let response = send(
        cluster.operators(1),
        &message,
        rpc!(RegistrationServiceClient::retire_caller),
    )
    .await?;
    Ok(response.ended_token_count)
}
