//! Tests canary accounts and the prober, as a script uses them against six nodes.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use client::{request, request_as, rpc};
use drill::canary::Canary;
use drill::prober::{Measurements, Prober};
use evidence::run::{Probe, Sample};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{BeginLoginRequest, ListOwnTokensRequest};
use proto::operator::v1::canary_service_client::CanaryServiceClient;
use proto::operator::v1::{Answer, BeginCanaryInitiationRequest, LogInCanaryRequest};
use tests::calls::send;
use tests::cast::{CCMS_OTP, CHAN, OTP};
use tests::cluster::{S2, WEST, refused, until};
use tests::{Cluster, Token};
use tidemark::commands::access::{canary as command, script};
use tidemark::exit::Exit;
use tidemark::profile::Identity;

use crate::security::approvals::{change, connection, issue_and_register, output};

const LIMIT: Duration = Duration::from_secs(20);

fn switch(cluster: &Cluster, operator: &str) -> command::Switch {
    command::Switch {
        connection: connection(cluster, "profile.toml", Some(operator)),
        change: change(),
    }
}

async fn enable(cluster: &Cluster, operator: &str) {
    let flags = command::Canary::Enable(switch(cluster, operator));
    command::run(&flags, output()).await.unwrap();
}

async fn grant(cluster: &Cluster) {
    for operator in ["alice", "bob"] {
        let flags = script::args::Script::Grant(script::args::Grant {
            script: "saturday".to_owned(),
            session: Some(S2.to_owned()),
            acts: vec![script::args::Act::Canary],
            shadow: false,
            participants: Vec::new(),
            from: Some("2023-06-10 17:00".to_owned()),
            until: "2023-06-11 02:00".to_owned(),
            runs: None,
            connection: connection(cluster, "profile.toml", Some(operator)),
            change: change(),
        });
        Box::pin(script::run(&flags, output())).await.unwrap();
    }
}

/// Opens a new `Canary` on each call, as a restarted runner would.
fn canary(cluster: &Cluster, dir: &Path) -> Canary {
    let flags = connection(cluster, "scripts/saturday.profile.toml", None);
    Canary::open(&flags, dir).unwrap()
}

/// The script's gRPC client for the node at `index` in the profile.
fn script_client(cluster: &Cluster, index: usize) -> CanaryServiceClient {
    let identity = Identity {
        cert: "scripts/saturday.pem".into(),
        key: "scripts/saturday.key".into(),
    };
    let address = &cluster.profile().nodes()[index].operator;
    let channel = tidemark::operator::dial(cluster.profile(), &identity, address);
    CanaryServiceClient::new(channel.unwrap())
}

fn reset(cluster: &Cluster, user_id: &str) -> BeginCanaryInitiationRequest {
    BeginCanaryInitiationRequest {
        request_id: cluster.id(),
        user_id: user_id.to_owned(),
    }
}

/// Registers the script, enables canaries, and grants the script their use.
pub(crate) async fn prepare(cluster: &Cluster) {
    Box::pin(issue_and_register(cluster, "script/saturday", "scripts")).await;
    enable(cluster, "alice").await;
    enable(cluster, "bob").await;
    grant(cluster).await;
}

/// Makes each of the four writes of `CanaryService` at the secondary centre.
pub(crate) async fn write_on_branch(cluster: &Cluster) {
    let mut client = script_client(cluster, 3);
    let begun = client.begin_canary_initiation(reset(cluster, "_CANARY-00"));
    let begun = begun.await.unwrap().into_inner();
    let seed = credential::secret::Seed::parse(&begun.secret_base32).unwrap();
    let code = |now| {
        let step = domain::auth::totp::step(now);
        let code = credential::otp::totp::code(&seed, Default::default(), step);
        code.unwrap().text().to_owned()
    };
    let message = proto::operator::v1::ConfirmCanaryInitiationRequest {
        request_id: cluster.id(),
        initiation_id: begun.initiation_id,
        code: code(cluster.now().await),
        new_password: OTP.to_owned(),
    };
    client.confirm_canary_initiation(message).await.unwrap();
    cluster.until(cluster.now().await.plus(30_000)).await;
    let message = LogInCanaryRequest {
        request_id: cluster.id(),
        user_id: "_CANARY-00".to_owned(),
        password: OTP.to_owned(),
        code: code(cluster.now().await),
    };
    let login = client.log_in_canary(message).await.unwrap().into_inner();
    let message = proto::operator::v1::ChangeCanaryPasswordRequest {
        request_id: cluster.id(),
        current_password: OTP.to_owned(),
        new_password: tests::cast::OTP_S2.to_owned(),
    };
    let message = request_as(message, &login.access_token);
    client.change_canary_password(message).await.unwrap();
}

/// Waits until the prober records a successful login at the current cluster time or later.
async fn wait_for_login(cluster: &Cluster, prober: &Prober, dir: &Path) {
    let since = cluster.now().await.minus(1_000);
    assert!(prober.wait_for_login(LIMIT).await);
    until("a login at the new time", async || {
        let samples = Measurements::read(dir).unwrap().samples;
        let mut logins = samples.iter().filter(|it| it.probe == Probe::Login);
        logins
            .any(|it| it.at >= since && it.error.is_none())
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_login_probes_track_the_serving_centre_through_a_drill_and_restarts() {
    let cluster = Box::pin(Cluster::start()).await;
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    cluster.serves_at("2023-06-10 18:00").await;
    let readiness = cluster.readiness().await;
    cluster.shut_at("2023-06-10 20:01").await;
    Box::pin(prepare(&cluster)).await;
    cluster.at("2023-06-10 20:03").await;

    // No session is open. Spawning the task also checks that the future is `Send`.
    let first = canary(&cluster, dir);
    first.pre_check().await.unwrap();
    let set_up = tokio::spawn(async move { first.set_up().await });
    let set_up = set_up.await.unwrap().unwrap();
    assert_eq!(canary(&cluster, dir).set_up().await.unwrap(), set_up);
    let secrets_path = dir.join("canary-secrets.json");
    let mode = secrets_path.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let person = cluster.begin(&cluster.front(), &CHAN, CCMS_OTP, OTP).await;
    assert_eq!(refused(person), "SESSION_CLOSED");
    assert_eq!(cluster.readiness().await, readiness);

    cluster.at("2023-06-10 20:04").await;
    let killed = Prober::start(&canary(&cluster, dir), Prober::INTERVAL).unwrap();
    wait_for_login(&cluster, &killed, dir).await;
    drop(killed);
    cluster.approved().await;
    cluster.opened().await;
    cluster.serves_at("2023-06-10 22:00").await;
    let prober = Prober::start(&canary(&cluster, dir), Prober::INTERVAL).unwrap();
    wait_for_login(&cluster, &prober, dir).await;

    // Simulate a runner that dies after the password change, before saving the result.
    let on_branch = canary(&cluster, dir).exercise_branch().await.unwrap();
    assert!(on_branch.passed, "{on_branch:?}");
    let secrets = std::fs::read(&secrets_path).unwrap();
    let mut secrets: serde_json::Value = serde_json::from_slice(&secrets).unwrap();
    secrets["on_branch"] = serde_json::Value::Null;
    std::fs::write(&secrets_path, secrets.to_string()).unwrap();
    let again = canary(&cluster, dir).exercise_branch().await.unwrap();
    assert_eq!((again.passed, again.detail), (true, on_branch.detail));

    // The canary's token grants no access, and front ends see the account as unknown.
    let token = Token {
        person: &CHAN,
        text: secrets["branch_token"][0].as_str().unwrap().to_owned(),
        response: Default::default(),
    };
    assert!(!cluster.is_valid(&token, "online-functions").await);
    let mut front = AuthServiceClient::new(cluster.front()[0].channel.clone());
    let own = request_as(ListOwnTokensRequest::default(), &token.text);
    assert_eq!(refused(front.list_own_tokens(own).await), "TOKEN_EXPIRED");
    let message = BeginLoginRequest {
        request_id: cluster.id(),
        user_id: "_CANARY-00".to_owned(),
        option: CCMS_OTP.to_owned(),
        password: secrets["branch_password"].as_str().unwrap().to_owned(),
        ..Default::default()
    };
    front.begin_login(request(message)).await.unwrap();
    let events = cluster.audit(&cluster.operators_at("west"), S2).await;
    let by_front_end = events.iter().filter(|it| it.actor.starts_with("front-end"));
    let accounts: Vec<&str> = by_front_end.map(|it| it.account.as_str()).collect();
    assert_eq!(accounts, [""], "an unknown user id");

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    let evidence = cluster.rolled_over(Answer::Waive).await.evidence.unwrap();
    assert_eq!((evidence.forgotten_count, evidence.answered.len()), (1, 0));
    cluster.at("2023-06-10 23:02").await;
    let checks = canary(&cluster, dir).verify_after_rollover().await.unwrap();
    assert!(checks.iter().all(|it| it.passed), "{checks:?}");
    // The branch's token is an hour old, so its refusal proves nothing.
    let untested: Vec<bool> = checks.iter().map(|it| it.untested.is_some()).collect();
    assert_eq!(untested, [false, false, true], "{checks:?}");
    wait_for_login(&cluster, &prober, dir).await;
    prober.stop().await.unwrap();
    assert_eq!(cluster.matrix().await, []);

    let measured = Measurements::read(dir).unwrap();
    let logins = measured
        .samples
        .iter()
        .filter(|it| it.probe == Probe::Login);
    let served = logins.filter(|it| it.error.is_none());
    let mut centres: Vec<&str> = served.map(|it| it.centre.as_str()).collect();
    centres.dedup();
    assert_eq!(centres, ["east", "west", "east"]);
    assert!(!measured.writes.is_empty());
    assert!(measured.writes.iter().all(|write| write.survived));
    let public = std::fs::read_to_string(dir.join("probes.jsonl")).unwrap();
    let public = format!("{public}{set_up:?}{checks:?}");
    for account in [&secrets["proof"], &secrets["pool"][0]] {
        for secret in ["password", "seed"] {
            assert!(!public.contains(account[secret].as_str().unwrap()));
        }
    }
    canary(&cluster, dir).remove_secrets().unwrap();
    assert!(!secrets_path.exists());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_rpcs_are_rejected_until_two_operators_enable_them_and_authorise_the_script() {
    let cluster = Box::pin(Cluster::start()).await;
    let folder = tempfile::tempdir().unwrap();
    cluster.serves_at("2023-06-10 18:00").await;
    Box::pin(issue_and_register(&cluster, "script/saturday", "scripts")).await;
    let canary = canary(&cluster, folder.path());
    let refusal = async |index, user_id: &str| {
        let (mut client, message) = (script_client(&cluster, index), reset(&cluster, user_id));
        refused(client.begin_canary_initiation(message).await)
    };

    enable(&cluster, "alice").await;
    assert_eq!(refusal(0, "_CANARY-00").await, "NOT_ALLOWED");
    let failure = canary.pre_check().await.unwrap_err();
    assert_eq!(failure.exit, Exit::PreCheck);
    assert!(failure.to_string().contains("canary enable"), "{failure}");
    enable(&cluster, "bob").await;
    let before = cluster.agreed_digests().await.account;
    assert_eq!(refusal(0, "_CANARY-00").await, "NOT_GRANTED");
    let failure = canary.pre_check().await.unwrap_err();
    assert!(failure.to_string().contains("--act canary"), "{failure}");

    grant(&cluster).await;
    for user_id in ["C00001U1", "_CANARY-33", "_canary-00", ""] {
        assert_eq!(refusal(0, user_id).await, "MALFORMED_USER_ID");
        let message = LogInCanaryRequest {
            request_id: cluster.id(),
            user_id: user_id.to_owned(),
            password: OTP.to_owned(),
            code: "123456".to_owned(),
        };
        let login = script_client(&cluster, 0).log_in_canary(message).await;
        assert_eq!(refused(login), "MALFORMED_USER_ID");
    }
    let message = reset(&cluster, "_CANARY-00");
    let call = rpc!(CanaryServiceClient::begin_canary_initiation);
    let by_operator = send(cluster.operators(1), &message, call).await;
    assert_eq!(refused(by_operator), "NOT_ALLOWED");
    let claimed = refused(cluster.create_firm("_CANARY").await);
    assert!(claimed.starts_with("MALFORMED"), "{claimed}");
    assert_eq!(cluster.agreed_digests().await.account, before);

    // One operator can disable canaries, even on an open branch.
    cluster.session_2().await;
    Box::pin(write_on_branch(&cluster)).await;
    let flags = command::Canary::Disable(command::Disable {
        switch: switch(&cluster, "carol"),
        lines: Default::default(),
    });
    command::run(&flags, output()).await.unwrap();
    until("the secondary has the entry", async || {
        let message = proto::operator::v1::GetCanariesRequest {};
        let status = script_client(&cluster, 3)
            .get_canaries(message)
            .await
            .unwrap();
        (!status.into_inner().enabled).then_some(())
    })
    .await;
    assert_eq!(refusal(3, "_CANARY-00").await, "NOT_ALLOWED");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn canary_probes_detect_acknowledged_writes_that_the_secondary_never_received() {
    let mut cluster = Box::pin(Cluster::start()).await;
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    cluster.shut_at("2023-06-10 21:50").await;
    Box::pin(prepare(&cluster)).await;
    cluster.approved().await;
    canary(&cluster, dir).set_up().await.unwrap();
    cluster.at("2023-06-10 22:00").await;
    let prober = Prober::start(&canary(&cluster, dir), Prober::INTERVAL).unwrap();
    assert!(prober.wait_for_canary(LIMIT).await);
    // The session is due but not open, so a person would have been refused.
    let refused = Measurements::read(dir).unwrap().samples;
    assert_eq!(refused[0].error.as_deref(), Some("SESSION_CLOSED"));

    // Replication degrades, and the primary acknowledges a login alone.
    for node in 4..=6 {
        cluster.stop(node).await;
    }
    assert!(prober.wait_for_canary(LIMIT).await);
    cluster.stop_all_and_start(&[4, 5, 6]).await;
    cluster.send_to(WEST);
    until("the secondary opens the session", async || {
        super::unplanned::open(&cluster, WEST).await.ok()
    })
    .await;
    // The first login may have to wait for the next TOTP step.
    assert!(prober.wait_for_login(3 * LIMIT).await);
    prober.stop().await.unwrap();

    let measured = Measurements::read(dir).unwrap();
    let mut survived: Vec<bool> = measured.writes.iter().map(|it| it.survived).collect();
    survived.dedup();
    assert_eq!(survived, [true, false], "{measured:?}");
    let served = |it: &&Sample| it.probe == Probe::Login && it.error.is_none();
    let first = measured.samples.iter().find(served).unwrap();
    assert_eq!(first.centre, WEST, "{measured:?}");
    assert_eq!(measured.notes, [] as [&str; 0], "the prober never paused");
    cluster.end().await;
}
