//! Checks every replication mode and role change with a 300 ms round trip between the centres.
//!
//! A busy machine can delay any single call, so each time limit has to be met only once.

use std::time::{Duration, Instant};

use client::request;
use consensus::Proposal;
use domain::access::policy::Policy;
use domain::topology::protection::{self, Mode};
use domain::{Actor, Command, NodeId};
use proto::header::PROTECTION;
use proto::operator::v1::policy_service_client::PolicyServiceClient;
use proto::operator::v1::{Answer, Fence, GetPolicyRequest, Loss, PromotionTerms};
use proto::token::v1::WatchRevocationsRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::cast::{CHAN, LAU, WONG};
use tests::cluster::{EAST, WEST, until, until_ok};
use tests::relay::{Relay, distant_cluster};
use tests::{Cluster, Recorder};

use crate::failover::centres::{assess, promote, status, switch, wait_until_protected};

/// The longest supported round trip.
const FAR: Duration = Duration::from_millis(300);
/// A round trip longer than the heartbeat timeout.
const BEYOND_HEARTBEATS: Duration = Duration::from_millis(550);

/// A cluster in an open session. The link has no delay yet, so that the set-up is quick.
async fn serving(protection: Mode) -> (Cluster, Relay) {
    let (cluster, link) = Box::pin(distant_cluster()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let policy = cluster.policy().await;
    if policy.protection != protection {
        let changed = Policy {
            protection,
            ..policy
        };
        cluster.apply_policy(&changed).await;
    }
    wait_until_protected(&cluster).await;
    (cluster, link)
}

fn is_degraded(cluster: &Cluster, node: u64) -> bool {
    let state = cluster.node(node).lines().main().state();
    state.header().protection.degraded_since.is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_the_round_trip_time_of_a_slow_link_between_the_centres() {
    let (cluster, link) = serving(Mode::Strict).await;
    link.set_round_trip(FAR);
    let token = cluster.with_card(&CHAN).await;
    assert!(cluster.is_valid(&token, token.scope()).await);
    until("a watch outlives its one-second limit", async || {
        let mut client = TokenServiceClient::new(cluster.back()[0].channel.clone());
        let watch = client.watch_revocations(WatchRevocationsRequest::default());
        let mut watch = watch.await.ok()?.into_inner();
        watch.message().await.ok()??;
        watch.message().await.ok()?
    })
    .await;
    until_ok("status shows the link, and no clock offset", async || {
        let nodes = status(&cluster, 1).await.nodes;
        let is_right = nodes.iter().all(|node| {
            let expected = match node.centre.as_str() {
                WEST => Some(300_000..400_000),
                _ => (node.node_id != 1).then_some(0..100_000),
            };
            let offset = node.clock_ahead_ms.map(i64::abs);
            let round_trip = expected.as_ref().zip(node.round_trip_us);
            round_trip.is_some_and(|(range, us)| range.contains(&us) && offset < Some(100))
                || (expected.is_none() && node.round_trip_us.is_none())
        });
        let found = nodes.iter().map(|at| (at.round_trip_us, at.clock_ahead_ms));
        let found = format!("{:?}", found.collect::<Vec<_>>());
        is_right.then_some(()).ok_or(found)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_under_strict_replication_takes_one_round_trip_even_behind_another_read() {
    let (cluster, link) = serving(Mode::Strict).await;
    link.set_round_trip(BEYOND_HEARTBEATS);
    let follower = cluster.main_leader().await % 3 + 1;
    let main = cluster.node(follower).lines().main();
    until_ok("the second read does not queue", async || {
        let second = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let began = Instant::now();
            main.read_index().await.map(|_| began.elapsed())
        };
        match tokio::join!(main.read_index(), second).1 {
            Ok(took) if took < BEYOND_HEARTBEATS => {
                panic!("the read did not wait for the secondary")
            }
            Ok(took) if took < BEYOND_HEARTBEATS * 3 / 2 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    // This takes two round trips, which is longer than the timeout on a fast link.
    until(
        "an operator's read at the secondary is confirmed",
        async || {
            let channel = cluster.operators_at(WEST)[0].channel.clone();
            let mut client = PolicyServiceClient::new(channel);
            let response = client.get_policy(request(GetPolicyRequest {})).await.ok()?;
            response.metadata().get(PROTECTION).is_none().then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn degraded_replication_recovers_over_a_slow_link_while_writes_continue() {
    let (mut cluster, link) = serving(Mode::Sync).await;
    cluster.stop_together(&[5, 6]).await;
    cluster.create_firm("C00091").await.unwrap();
    until("replication has degraded", async || {
        is_degraded(&cluster, 1).then_some(())
    })
    .await;
    link.set_round_trip(FAR);
    let clients = Recorder::start(&cluster).await;
    let mut clients = clients.pausing(Duration::from_millis(50));
    clients.creates_firms('D', cluster.operators_at(EAST));
    cluster.restart(5).await;
    until("replication has recovered", async || {
        (!is_degraded(&cluster, 1)).then_some(())
    })
    .await;
    clients.end().await;
    let began = Instant::now();
    cluster.create_firm("C00092").await.unwrap();
    assert!(began.elapsed() >= FAR, "writes wait for the secondary");
}

/// During a switchover, a new leader needs votes and heartbeats from both centres.
#[tokio::test(flavor = "multi_thread")]
async fn switchover_over_a_slow_link_completes_if_the_leader_crashes_while_both_centres_vote() {
    let (mut cluster, link) = serving(Mode::Async).await;
    let token = cluster.with_card(&CHAN).await;
    link.set_round_trip(FAR);
    let leader = cluster.main_leader().await;
    let (main, other) = (cluster.node(leader).lines().main(), leader % 3 + 1);
    let west_votes = until("the secondary votes", async || {
        let voters = main.group().membership().voters;
        voters.contains(&NodeId(4)).then_some(())
    });
    // The switchover continues without its caller.
    tokio::select! {
        biased;
        () = west_votes => {}
        ended = switch(&cluster, other, WEST) => drop(ended.unwrap()),
    }
    // As in a crash, leadership is not transferred.
    main.stop().await;
    drop(main);
    cluster.stop_together(&[leader]).await;
    until("west is the primary and has the leader", async || {
        let mut west = (4..=6).map(|node| cluster.node(node).lines().main());
        let state = west.find(consensus::Line::is_leader)?.state();
        (state.primary()?.name.as_str() == WEST).then_some(())
    })
    .await;
    cluster.send_to(WEST);
    cluster.with_card(&WONG).await;
    assert!(cluster.is_valid(&token, token.scope()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_and_a_promotion_back_lose_no_write_over_a_slow_link() {
    let (cluster, link) = serving(Mode::Strict).await;
    link.set_round_trip(FAR);
    assert_eq!(switch(&cluster, 1, WEST).await.unwrap().primary, WEST);
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
    cluster.suspend_serving(&LAU).await.unwrap();
    let terms = PromotionTerms {
        reason: "west is lost".to_owned(),
        ..assess(&cluster, 1).await.unwrap().terms.unwrap()
    };
    promote(&cluster, 1, 1, &terms).await.unwrap();
    let done = promote(&cluster, 2, 1, &terms).await.unwrap();
    let expected = (EAST, Fence::Acknowledged, Loss::None);
    assert_eq!((done.primary.as_str(), done.fence(), done.loss()), expected);
    let state = cluster.node(1).lines().main().state();
    assert!(!state.account(&LAU.id.parse().unwrap()).unwrap().active());
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_runs_from_opening_to_rollover_over_a_slow_link() {
    let (cluster, link) = serving(Mode::Strict).await;
    link.set_round_trip(FAR);
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.approved().await;
    cluster.opened().await;
    cluster.send_to(WEST);
    cluster.serves_at("2023-06-10 22:00").await;
    cluster.suspend_serving(&LAU).await.unwrap();
    link.set_round_trip(BEYOND_HEARTBEATS);
    until("the primary counts the branch's change", async || {
        let rollover = status(&cluster, 1).await.rollover?;
        (rollover.must_repeat_count == Some(1)).then_some(())
    })
    .await;
    link.set_round_trip(FAR);
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_that_shuts_down_first_completes_the_writes_that_wait_for_the_secondary() {
    let (cluster, link) = serving(Mode::Strict).await;
    link.set_round_trip(FAR / 2);
    until_ok("the write has a known outcome", async || {
        let leader = cluster.main_leader().await;
        let node = cluster.node(leader).lines();
        let main = node.main();
        let before = main.last_log_index();
        // The write has no request id, so it cannot be retried at the next leader.
        let write = main.propose(Proposal {
            actor: Actor::Node(NodeId(leader)),
            request: None,
            command: Command::Protection(protection::Command::Recover),
            address: None,
        });
        let leave = async {
            let appended = async || (main.last_log_index() > before).then_some(());
            until("the write is in the log", appended).await;
            node.leave().await;
        };
        let (outcome, ()) = tokio::join!(write, leave);
        outcome.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

/// A search by halving would take about ten round trips for this log.
#[tokio::test(flavor = "multi_thread")]
async fn new_leader_finds_the_end_of_the_secondarys_log_in_a_few_round_trips() {
    let (cluster, link) = serving(Mode::Strict).await;
    let write_at = async |node: u64| {
        let main = cluster.node(node).lines().main();
        let proposal = Proposal {
            actor: Actor::Node(NodeId(node)),
            request: None,
            command: Command::Protection(protection::Command::Recover),
            address: None,
        };
        main.propose(proposal).await.map(drop)
    };
    for _ in 0..16 {
        let leader = cluster.main_leader().await;
        futures::future::join_all((0..128).map(|_| write_at(leader))).await;
    }
    link.set_round_trip(FAR);
    until_ok(
        "the next leader serves within five round trips",
        async || {
            let leader = cluster.main_leader().await;
            let main = cluster.node(leader).lines().main();
            main.group().hand_over().await;
            let successor = async || main.leader().filter(|node| node.0 != leader);
            let successor = until("another node leads", successor).await;
            let began = Instant::now();
            let read = cluster.node(successor.0).lines().main().read_index().await;
            match (read, began.elapsed()) {
                (Ok(_), took) if took < FAR * 5 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        },
    )
    .await;
}
