//! Tests opening session 2 with the primary off (R41; replication.md, "Opening, unplanned").
#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::time::{Duration, Instant};

use client::{Endpoint, request};
use consensus::Proposal;
use domain::{Actor, Command, Digest};
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, BoundaryFinding, GetStatusRequest, OpenUnplannedRequest, PlanStage, Session, Verdict,
};
use tests::Cluster;
use tests::calls::call;
use tests::cast::{CHAN, LEE, OTP, OTP_S2, WONG};
use tests::cluster::{EAST, S2, WEST, local, refused, until};
use tests::login::By;
use tidemark::args::{Change, Confirm, Connection};
use tidemark::commands;
use tidemark::commands::sessions::session::args;
use tidemark::exit::{Exit, Failure};
use tidemark::render::{Format, Output};
use tonic::Status;

/// Calls `OpenUnplanned` on the first reachable node of `centre`.
pub(crate) async fn open(cluster: &Cluster, centre: &str) -> Result<Session, Status> {
    let running: Vec<u64> = cluster.running().collect();
    let endpoints: Vec<Endpoint> = cluster
        .operators_at(centre)
        .into_iter()
        .filter(|endpoint| running.contains(&endpoint.node))
        .collect();
    let response = call(&endpoints, |channel| async move {
        let message = OpenUnplannedRequest {
            session: S2.to_owned(),
            reason: "the primary is dark".to_owned(),
            validate_only: false,
        };
        SessionServiceClient::new(channel)
            .open_unplanned(request(message))
            .await
    });
    Ok(response.await?.session.unwrap())
}

async fn listed(cluster: &Cluster) -> Session {
    let listed = cluster.sessions().await.into_iter();
    let mut sessions = listed.filter_map(|entry| entry.session);
    sessions.find(|session| session.session == S2).unwrap()
}

async fn warnings(cluster: &Cluster) -> Vec<String> {
    let endpoints = cluster.operators_at(WEST);
    let response = call(&endpoints, |channel| async move {
        proto::operator::v1::cluster_service_client::ClusterServiceClient::new(channel)
            .get_status(request(GetStatusRequest::default()))
            .await
    });
    let status = response.await.unwrap();
    assert_eq!(
        status.verdict(),
        Verdict::Error,
        "the verdict must be an error while the primary is down"
    );
    status.reasons
}

/// Waits up to 30 seconds for a TOTP step whose code cannot have been used on another line.
async fn wait_for_fresh_totp_step(cluster: &Cluster) {
    let lines = cluster.node(4).lines();
    let counts = async {
        loop {
            let branch = lines.branch().unwrap().state();
            if branch.header().totp_floor < domain::auth::totp::step(lines.time()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(40), counts).await;
    in_time.unwrap();
}

/// Stops the primary and opens the session at west. The leader stops last, so that it has stored
/// every entry that it sent to the secondary. Returns the leader and the session.
async fn primary_off(cluster: &mut Cluster) -> (u64, Session) {
    let leader = cluster.main_leader().await;
    for node in (1..=3).filter(|node| *node != leader) {
        cluster.stop(node).await;
    }
    cluster.stop(leader).await;
    cluster.send_to(WEST);
    let opened = until("the session opens without the primary", async || {
        match open(cluster, WEST).await {
            Ok(session) => Some(session),
            Err(status) => {
                // Nodes may differ slightly in their last contact with the primary.
                let reason = refused::<()>(Err(status));
                assert!(["PRIMARY_ANSWERS", "NOT_OPENED"].contains(&reason.as_str()));
                None
            }
        }
    })
    .await;
    (leader, opened)
}

#[tokio::test(flavor = "multi_thread")]
async fn r41_unplanned_session_serves_every_login_method_while_the_primary_is_down() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    cluster.sets_up_mail(&LEE).await;
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.at("2023-06-10 21:50").await;
    assert_eq!(refused(open(&cluster, EAST).await), "NOT_APPROVED");
    cluster.approved().await;
    assert_eq!(refused(open(&cluster, EAST).await), "NOT_OPENED");
    cluster.until(local("2023-06-10 22:00").plus(14_000)).await;

    let (last, opened) = primary_off(&mut cluster).await;
    let opened_at = Instant::now();
    let unplanned = opened.unplanned.clone().unwrap();
    assert_eq!(unplanned.reason, "the primary is dark");
    assert_eq!(unplanned.finding(), BoundaryFinding::Unspecified);
    let boundary = opened.boundary.clone().unwrap();
    let genesis: Digest = boundary.digests.clone().unwrap().full.parse().unwrap();
    assert_eq!(refused(open(&cluster, WEST).await), "ALREADY_OPEN");
    until("people can log in", async || {
        listed(&cluster).await.serving.then_some(())
    })
    .await;
    let reported = warnings(&cluster).await;
    assert!(
        reported
            .iter()
            .any(|reported| reported.contains("without the primary")
                && reported.contains("does not know of it yet")),
        "{reported:?}"
    );

    // Log in by card, and by e-mail and app once codes are no longer paused.
    cluster.with_card(&CHAN).await;
    println!(
        "unplanned open: first login after {:?}",
        opened_at.elapsed()
    );
    wait_for_fresh_totp_step(&cluster).await;
    cluster
        .log_in(&LEE, LEE.otp_option(), OTP, By::Mail)
        .await
        .unwrap();
    let token = cluster.with_app(&WONG).await;
    assert!(cluster.is_valid(&token, token.scope()).await, "R41");
    let changed = cluster.change_password(&token, OTP, OTP_S2).await;
    changed.unwrap();
    until("the change notice is mailed", async || {
        let reported = cluster.notices(&WONG, "");
        reported.iter().any(|mail| mail.drill).then_some(())
    })
    .await;

    // Restart the primary, so that the main line adopts the session. The old leader starts first,
    // because it may have entries that an election without it would drop.
    let rest: Vec<u64> = (1..=3).filter(|node| *node != last).collect();
    cluster.restart(last).await;
    cluster.restart(rest[0]).await;
    cluster.main_leader().await;
    cluster.restart(rest[1]).await;
    let adopted = until("the main line has adopted the session", async || {
        let session = listed(&cluster).await;
        let finding = session.unplanned.as_ref()?.finding();
        (finding != BoundaryFinding::Unspecified).then_some(session)
    })
    .await;
    let unplanned = adopted.unplanned.unwrap();
    assert_eq!(unplanned.finding(), BoundaryFinding::OnMainLine);
    // The boundary is a node's last entry, which may not have been known to be committed. The main
    // line has applied it by this point.
    let main = cluster.node(5).lines().main();
    let at = server::convert::read_log_id(boundary.log_id.unwrap());
    let passed = until("node 5 has applied the boundary", async || {
        main.digests_at(at)
    })
    .await;
    assert_eq!(
        passed.full, genesis,
        "I1: the genesis must equal the main line's state at the boundary"
    );
    assert_eq!(
        refused(cluster.open().await),
        "ALREADY_OPEN",
        "the session must not open twice"
    );
    cluster.at("2023-06-10 23:01").await;
    until("the session closes on schedule", async || {
        let stage = listed(&cluster).await.stage();
        (stage == PlanStage::Closed).then_some(())
    })
    .await;
    let done = cluster.rolled_over(Answer::Waive).await;
    let evidence = done.evidence.unwrap();
    assert!(evidence.lost.is_empty());
    assert_eq!(evidence.session.unwrap().unplanned.unwrap(), unplanned);
    assert_eq!(evidence.boundary.unwrap().log_id, boundary.log_id);
    let kinds = evidence.forgotten.iter().map(|change| change.kind.as_str());
    assert!(
        kinds.into_iter().any(|kind| kind == "PasswordChanged"),
        "I5"
    );

    cluster.serves_at("2023-06-12 08:00").await;
    let new = cluster
        .log_in(&WONG, WONG.otp_option(), OTP_S2, By::App(tests::cast::APP))
        .await;
    assert_eq!(refused(new), "CREDENTIALS_REJECTED", "R44");
    cluster.with_app(&WONG).await;
    cluster.agreed_digests().await;
}

fn connection(cluster: &Cluster) -> Connection {
    Connection {
        profile: cluster.folder().join("profile.toml"),
        operator: None,
        node: None,
        timeout: Duration::from_secs(20),
    }
}

fn change_with_reason(reason: &str) -> Change {
    Change {
        dry_run: false,
        request_id: None,
        reason: Some(reason.to_owned()),
        ok_if_done: false,
    }
}

async fn cli_open(cluster: &Cluster, typed: &str, unplanned: bool) -> Result<(), Failure> {
    let flags = args::Open {
        session: S2.to_owned(),
        unplanned,
        connection: Connection {
            timeout: Duration::from_secs(8),
            ..connection(cluster)
        },
        change: change_with_reason("the primary is dark"),
        confirm: Confirm {
            confirm: Some(typed.to_owned()),
        },
    };
    commands::sessions::session::run(&args::Session::Open(flags), Output::new(Format::Json)).await
}

async fn cli_rollover(cluster: &Cluster) -> Result<(), Failure> {
    let flags = args::Rollover {
        session: S2.to_owned(),
        repeat: Vec::new(),
        hold_rest: false,
        waive: Vec::new(),
        accept_gap: None,
        connection: connection(cluster),
        change: change_with_reason("a test"),
        confirm: Confirm {
            confirm: Some(S2.to_owned()),
        },
    };
    let flags = args::Session::Rollover(flags);
    commands::sessions::session::run(&flags, Output::new(Format::Json)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn session_report_exits_with_code_6_if_the_main_line_lost_the_boundary_of_the_branch() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.at("2023-06-10 21:50").await;
    cluster.approved().await;
    cluster.at("2023-06-10 22:00").await;

    // The primary proposes to open the session, and fails before a quorum has the entry.
    let leader = cluster.main_leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    cluster.stop(others[0]).await;
    let last = |node: u64| cluster.node(node).lines().main().last_log_index();
    let before = last(leader);
    // Stop the second follower abruptly, so that the leader has not noticed yet.
    cluster.node(others[1]).lines().stop().await;
    let main = cluster.node(leader).lines().main();
    let opening = main.propose(Proposal {
        actor: Actor::Operator("alice".parse().unwrap()),
        request: None,
        command: Command::Session(domain::schedule::session::Command::Open {
            session: S2.parse().unwrap(),
        }),
        address: None,
    });
    let reached = until("the entry is at the secondary", async || {
        (4..=6).all(|node| last(node) > before).then_some(())
    });
    tokio::select! {
        done = opening => panic!("the proposal ended without a quorum: {done:?}"),
        () = reached => {}
    }
    drop(main);
    cluster.stop(others[1]).await;
    cluster.stop(leader).await;
    // Retry: the outcome is unknown while the secondary still believes in the old leader.
    until(
        "a planned open fails and suggests --unplanned",
        async || {
            let planned = cli_open(&cluster, S2, false).await.unwrap_err();
            planned.next.filter(|next| next.contains("--unplanned"))
        },
    )
    .await;
    let untyped = cli_open(&cluster, S2, true).await.unwrap_err();
    assert_eq!(
        untyped.exit,
        Exit::Usage,
        "the confirmation must be the centre's name"
    );
    until("the session opens without the primary", async || {
        let done = cli_open(&cluster, WEST, true).await;
        done.is_ok().then_some(())
    })
    .await;
    cluster.send_to(WEST);
    let again = cli_open(&cluster, WEST, true).await.unwrap_err();
    assert_eq!(again.exit, Exit::Already);
    cluster.with_card(&CHAN).await;

    for node in &others {
        cluster.restart(*node).await;
    }
    until("the main line has adopted the session", async || {
        let unplanned = listed(&cluster).await.unplanned?;
        (unplanned.finding() == BoundaryFinding::NotOnMainLine).then_some(())
    })
    .await;
    cluster.restart(leader).await;
    cluster.at("2023-06-10 23:01").await;
    until("the rollover completes with exit code 6", async || {
        let done = cli_rollover(&cluster).await.unwrap_err();
        (done.exit == Exit::Loss).then_some(())
    })
    .await;
    let out = tempfile::tempdir().unwrap();
    let flags = args::Report {
        session: S2.to_owned(),
        dir: Some(out.path().to_owned()),
        connection: connection(&cluster),
    };
    let flags = args::Session::Report(flags);
    let reported = commands::sessions::session::run(&flags, Output::new(Format::Json)).await;
    assert_eq!(reported.unwrap_err().exit.code(), 6);
    let text = std::fs::read_to_string(out.path().join("report.md")).unwrap();
    for words in [
        "boundary not on the main line",
        "SessionOpened",
        "the primary is dark",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    cluster.send_to(EAST);
    cluster.serves_at("2023-06-12 08:00").await;
    cluster.with_card(&CHAN).await;
    cluster.agreed_digests().await;
}
