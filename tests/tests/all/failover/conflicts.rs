//! Tests conflicting operations that two operators start concurrently. One wins and the other gets
//! an error. Every node must then agree on the winner's result.
#![allow(clippy::print_stdout, reason = "the test prints each race's outcome")]

use std::sync::Arc;

use client::request;
use domain::access::approval::Act;
use domain::topology::centre::nodes::Change;
use domain::{NodeId, State};
use proto::operator::v1::centre_service_client::CentreServiceClient;
use proto::operator::v1::node_service_client::NodeServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    ChangeNodesRequest, ChangeNodesResponse, Check, CheckSwitchoverRequest, Loss, NodesChange,
    OpenSessionRequest, OpenSessionResponse, PromoteResponse, PromotionTerms, ReleaseSealsRequest,
    SwitchoverRequest, SwitchoverResponse, Verdict,
};
use tests::cluster::{EAST, S2, WEST, refused, until};
use tests::record::ClientAttempt;
use tests::{Cluster, Recorder};
use tokio::time::Duration;
use tonic::Status;
use tonic::transport::Channel;

use crate::failover::centres::{assess, promote, wait_until_protected};

const ALICE: usize = 1;
const BOB: usize = 2;
/// The number of attempts to race a release against a promotion, each one `STEP` later.
const RELEASES: u32 = 12;
const STEP: Duration = Duration::from_millis(8);

fn channel_at(cluster: &Cluster, operator: usize, node: u64) -> Channel {
    let endpoints = cluster.operators(operator);
    let endpoint = endpoints
        .iter()
        .find(|endpoint| endpoint.node == node)
        .unwrap();
    endpoint.channel.clone()
}

fn state(cluster: &Cluster, node: u64) -> Arc<State> {
    cluster.node(node).lines().main().state()
}

fn primary(cluster: &Cluster, node: u64) -> String {
    state(cluster, node).primary().unwrap().name.to_string()
}

/// Waits until every node sees `centre` as the primary, with no switchover in progress.
async fn wait_for_primary(cluster: &Cluster, centre: &str) {
    until("every node knows the primary", async || {
        (1..=6)
            .all(|node| {
                let state = state(cluster, node);
                let is_under_way = state.centres().unwrap().switch.is_some();
                !is_under_way && primary(cluster, node) == centre
            })
            .then_some(())
    })
    .await;
}

/// Waits until the switchover checks pass on every node.
async fn wait_for_checks(cluster: &Cluster, to: &str) {
    until("all switchover checks pass", async || {
        for node in 1..=6 {
            let message = CheckSwitchoverRequest {
                centre: to.to_owned(),
            };
            let found = CentreServiceClient::new(channel_at(cluster, ALICE, node))
                .check_switchover(request(message))
                .await
                .ok()?
                .into_inner();
            // Allow warnings: a test machine may be low on disk space.
            let failed = |check: &Check| check.verdict() == Verdict::Error;
            if found.checks.iter().any(failed) {
                return None;
            }
        }
        Some(())
    })
    .await;
}

async fn switch(
    cluster: &Cluster,
    operator: usize,
    node: u64,
    to: &str,
) -> Result<SwitchoverResponse, Status> {
    let message = SwitchoverRequest {
        request_id: cluster.id(),
        centre: to.to_owned(),
        reason: "a drill".to_owned(),
    };
    CentreServiceClient::new(channel_at(cluster, operator, node))
        .switchover(request(message))
        .await
        .map(tonic::Response::into_inner)
}

async fn open(
    cluster: &Cluster,
    operator: usize,
    node: u64,
) -> Result<OpenSessionResponse, Status> {
    let message = OpenSessionRequest {
        request_id: cluster.id(),
        session: S2.to_owned(),
        validate_only: false,
    };
    SessionServiceClient::new(channel_at(cluster, operator, node))
        .open_session(request(message))
        .await
        .map(tonic::Response::into_inner)
}

/// Approves the removal of node 6. The second approval executes it.
async fn remove(
    cluster: &Cluster,
    operator: usize,
    node: u64,
) -> Result<ChangeNodesResponse, Status> {
    let change = Change {
        centre: WEST.parse().unwrap(),
        add: Vec::new(),
        remove: [NodeId(6)].into(),
        tail: None,
        moved: None,
    };
    let message = ChangeNodesRequest {
        request_id: cluster.id(),
        change: Some(NodesChange {
            centre: WEST.to_owned(),
            remove_node_ids: vec![6],
            ..NodesChange::default()
        }),
        reason: "its rack is being removed".to_owned(),
        dry_run: false,
        approval: Some(
            cluster
                .signed(operator, &Act::Nodes(Box::new(change)))
                .await,
        ),
    };
    NodeServiceClient::new(channel_at(cluster, operator, node))
        .change_nodes(request(message))
        .await
        .map(tonic::Response::into_inner)
}

fn assert_reason_in(refusal: Status, reasons: &[&str]) {
    let reason = refused(Err::<(), _>(refusal));
    assert!(reasons.contains(&reason.as_str()), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_identical_concurrent_switchovers_succeeds() {
    let cluster = Box::pin(Cluster::start()).await;
    wait_for_checks(&cluster, WEST).await;
    let (alice, bob) = tokio::join!(
        switch(&cluster, ALICE, 1, WEST),
        switch(&cluster, BOB, 5, WEST)
    );
    match (alice, bob) {
        (Ok(done), Err(refusal)) | (Err(refusal), Ok(done)) => {
            assert_eq!(done.primary, WEST);
            assert_reason_in(refusal, &["ALREADY_SO"]);
        }
        both => panic!("exactly one operation must succeed: {both:?}"),
    }
    wait_for_primary(&cluster, WEST).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opposite_concurrent_switchovers_are_serialised_or_one_is_rejected() {
    let cluster = Box::pin(Cluster::start()).await;
    let (mut home, mut other) = (EAST, WEST);
    // Alternate the direction of the switchover.
    for _ in 0..4 {
        wait_for_checks(&cluster, other).await;
        let (to_other, to_home) = tokio::join!(
            switch(&cluster, ALICE, 1, other),
            switch(&cluster, BOB, 4, home)
        );
        assert_eq!(to_other.unwrap().primary, other);
        match to_home {
            // `home` was still the primary, or the other switchover was in progress.
            Err(refusal) => assert_reason_in(refusal, &["ALREADY_SO", "CENTRE_CHANGING"]),
            // This request arrived after the other completed, and moved the primary back.
            Ok(done) => {
                assert_eq!(done.primary, home);
                wait_for_primary(&cluster, home).await;
                continue;
            }
        }
        wait_for_primary(&cluster, other).await;
        (home, other) = (other, home);
    }
    cluster.end().await;
}

/// Races bob's opening of session 2 against alice's switchover to the session's centre.
async fn race_open_and_switchover(open_first: bool) {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.approved().await;
    wait_for_checks(&cluster, WEST).await;
    let (switchover_result, open_result) = if open_first {
        let (open_result, switchover_result) =
            tokio::join!(open(&cluster, BOB, 2), switch(&cluster, ALICE, 3, WEST));
        (switchover_result, open_result)
    } else {
        tokio::join!(switch(&cluster, ALICE, 3, WEST), open(&cluster, BOB, 2))
    };
    match (switchover_result, open_result) {
        (Ok(_), Err(refusal)) => {
            assert_reason_in(refusal, &["CENTRE_CHANGING", "NOT_AT_SECONDARY"]);
            wait_for_primary(&cluster, WEST).await;
            assert!((1..=6).all(|node| state(&cluster, node).active_branch().is_none()));
        }
        (Err(refusal), Ok(_)) => {
            // A request from before the boundary gets `LINE_CHANGED`.
            assert_reason_in(refusal, &["BRANCH_OPEN", "CHECK_FAILED", "LINE_CHANGED"]);
            wait_for_primary(&cluster, EAST).await;
            until("every node knows of the session", async || {
                let opened = |node| state(&cluster, node).active_branch().is_some();
                (1..=6).all(opened).then_some(())
            })
            .await;
        }
        both => panic!("exactly one operation must succeed: {both:?}"),
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_a_concurrent_session_open_and_switchover_succeeds() {
    Box::pin(race_open_and_switchover(true)).await;
    Box::pin(race_open_and_switchover(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_switchover_and_node_removal_leave_all_nodes_in_agreement() {
    let cluster = Box::pin(Cluster::start()).await;
    wait_for_checks(&cluster, WEST).await;
    let first = remove(&cluster, ALICE, 1).await.unwrap();
    assert_eq!((first.approval_count, first.needed_count), (1, 2));
    let (switchover_result, removal_result) =
        tokio::join!(switch(&cluster, ALICE, 3, WEST), remove(&cluster, BOB, 2));
    let is_moved = switchover_result.is_ok();
    let is_changed = removal_result.is_ok();
    assert!(
        is_moved || is_changed,
        "{switchover_result:?}, {removal_result:?}"
    );
    if let Err(refusal) = switchover_result {
        assert_reason_in(refusal, &["TOO_MANY", "CHECK_FAILED"]);
    }
    if let Err(refusal) = removal_result {
        assert_reason_in(refusal, &["CENTRE_CHANGING", "TOO_MANY"]);
    }
    let expected = if is_moved { WEST } else { EAST };
    until("the remaining nodes agree", async || {
        (1..=5)
            .all(|node| {
                let state = state(&cluster, node);
                let centres = state.centres().unwrap();
                let is_gone = centres.retired.contains_key(&NodeId(6));
                centres.switch.is_none()
                    && is_gone == is_changed
                    && primary(&cluster, node) == expected
            })
            .then_some(())
    })
    .await;
    cluster.end().await;
}

/// Freezes west's nodes, then promotes west through `node` as both operators.
async fn promote_west(cluster: &Cluster, node: u64) -> Result<PromoteResponse, Status> {
    let found = assess(cluster, node).await?;
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "planned failover from east".to_owned(),
        ..found.terms.unwrap()
    };
    promote(cluster, ALICE, node, &terms).await?;
    promote(cluster, BOB, node, &terms).await
}

/// Unfreezes the nodes of `node`'s centre.
async fn release(cluster: &Cluster, node: u64) -> Result<Vec<u64>, Status> {
    let message = ReleaseSealsRequest {
        reason: "the east is back".to_owned(),
    };
    let result = CentreServiceClient::new(channel_at(cluster, BOB, node))
        .release_seals(request(message))
        .await;
    Ok(result?.into_inner().node_ids)
}

/// Whether all of west's nodes see west as the primary of epoch 2, and the old primary has stopped.
fn is_promoted(cluster: &Cluster) -> bool {
    let west = |node| state(cluster, node).header().epoch == 2 && primary(cluster, node) == WEST;
    let stopped = |node| cluster.node(node).lines().main().running().is_err();
    (4..=6).all(west) && (1..=3).all(stopped)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_a_concurrent_promotion_and_switchover_succeeds() {
    let cluster = Box::pin(Cluster::start()).await;
    wait_for_checks(&cluster, WEST).await;
    let (promotion, switchover_result) =
        tokio::join!(promote_west(&cluster, 4), switch(&cluster, BOB, 3, WEST));
    let epoch = match (promotion, switchover_result) {
        (Ok(done), Err(refusal)) => {
            assert_eq!(done.primary, WEST);
            println!("the switchover failed with {refusal:?}");
            let old = ["CHECK_FAILED", "SECONDARY_UNREACHABLE", "OUTCOME_UNKNOWN"];
            let stopped = ["NO_LEADER", "SWITCHOVER_GIVEN_UP", "NODE_STOPPING"];
            assert_reason_in(refusal, &[old, stopped].concat());
            2
        }
        (Err(refusal), Ok(done)) => {
            assert_eq!(done.primary, WEST);
            println!("the promotion failed with {refusal:?}");
            assert_reason_in(refusal, &["ALREADY_SO", "NOT_PROMOTED"]);
            1
        }
        both => panic!("exactly one operation must succeed: {both:?}"),
    };
    until(
        "all of west's nodes see west as the primary, in the same epoch",
        async || {
            (4..=6)
                .all(|node| {
                    let state = state(&cluster, node);
                    state.header().epoch == epoch && primary(&cluster, node) == WEST
                })
                .then_some(())
        },
    )
    .await;
    if epoch == 2 {
        until("the old primary has stopped", async || {
            is_promoted(&cluster).then_some(())
        })
        .await;
    } else {
        wait_for_primary(&cluster, WEST).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotions_started_concurrently_at_two_nodes_result_in_a_single_promotion() {
    let cluster = Box::pin(Cluster::start()).await;
    wait_for_checks(&cluster, WEST).await;
    let both = tokio::join!(promote_west(&cluster, 4), promote_west(&cluster, 5));
    println!("the promotions returned {both:?}");
    let mut done = 0;
    for result in <[_; 2]>::from(both) {
        match result {
            // With identical terms, both calls join one promotion, so both may succeed.
            Ok(response) => {
                assert_eq!(response.primary, WEST);
                done += 1;
            }
            Err(refusal) => assert_reason_in(refusal, &["ALREADY_SO", "NOT_PROMOTED"]),
        }
    }
    assert!(done > 0, "at least one promotion must succeed");
    until("west is the primary of epoch 2", async || {
        is_promoted(&cluster).then_some(())
    })
    .await;
    for node in 4..=6 {
        let standing = cluster.node(node).lines().failover().standing();
        assert!(
            standing.conflicting.is_none(),
            "I12: there must be only one promotion order"
        );
    }
    cluster.end().await;
}

/// Bob unfreezes the nodes while both operators start a promotion.
#[tokio::test(flavor = "multi_thread")]
async fn promotion_racing_an_unfreeze_either_completes_or_leaves_all_nodes_unfrozen() {
    let cluster = Box::pin(Cluster::start()).await;
    wait_for_checks(&cluster, WEST).await;
    let (released, promotion) = tokio::join!(release(&cluster, 5), promote_west(&cluster, 4));
    println!("the promotion returned {promotion:?}, the release {released:?}");
    if let Err(refusal) = released {
        assert_reason_in(refusal, &["ALREADY_SO"]);
    }
    match promotion {
        Ok(done) => {
            assert_eq!(done.primary, WEST);
            until("west is the primary", async || {
                is_promoted(&cluster).then_some(())
            })
            .await;
        }
        Err(refusal) => {
            assert_reason_in(refusal, &["NOT_PROMOTED"]);
            // A node may have been frozen after the release. If any node has accepted the promotion
            // order, the promotion completes, even on released nodes.
            let _released = release(&cluster, 5).await;
            let is_promoted = until("west is promoted or all nodes are unfrozen", async || {
                if is_promoted(&cluster) {
                    return Some(true);
                }
                let is_unfrozen = |node| {
                    let node = cluster.node(node).lines();
                    let standing = node.failover().standing();
                    standing.freeze.is_none()
                        && standing.accepted.is_none()
                        && node.main().running().is_ok()
                };
                (1..=6).all(is_unfrozen).then_some(false)
            })
            .await;
            if !is_promoted {
                wait_for_primary(&cluster, EAST).await;
                wait_for_checks(&cluster, WEST).await;
            }
        }
    }
    cluster.end().await;
}

/// Releases east's nodes at varying times: before the promotion reads them, before the promotion
/// order, and after it. The reported loss must cover every write that east acknowledged alone.
#[tokio::test(flavor = "multi_thread")]
async fn reported_loss_covers_all_lost_writes_even_if_the_old_primary_is_unfrozen_meanwhile_i11() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let mut clients = Recorder::start(&cluster).await;
    clients.creates_firms('R', cluster.operators_at(EAST));
    let found = assess(&cluster, 4).await.unwrap();
    clients
        .acknowledged(
            "east acknowledges unreplicated writes",
            5,
            ClientAttempt::is_firm,
        )
        .await;
    let terms = PromotionTerms {
        accepted_loss: Loss::AtMost.into(),
        accepted_loss_entries: 100_000,
        reason: "planned failover from east".to_owned(),
        ..found.terms.unwrap()
    };
    promote(&cluster, ALICE, 4, &terms).await.unwrap();
    let mut done = None;
    for after in 0..RELEASES {
        let release_east = async {
            tokio::time::sleep(STEP * after).await;
            release(&cluster, 1).await
        };
        let (promotion, released) = tokio::join!(promote(&cluster, BOB, 4, &terms), release_east);
        println!("the promotion returned {promotion:?}, the release {released:?}");
        match promotion {
            Ok(response) => {
                done = Some(response);
                break;
            }
            Err(refusal) => assert_reason_in(refusal, &["NOT_PROMOTED", "NOT_FENCED"]),
        }
    }
    let done = match done {
        Some(done) => done,
        None => {
            until(
                "the promotion succeeds without a concurrent release",
                async || promote(&cluster, BOB, 4, &terms).await.ok(),
            )
            .await
        }
    };
    assert_eq!((done.primary.as_str(), done.loss()), (WEST, Loss::AtMost));
    let record = clients.end().await;
    let firms = cluster.firms_at(&cluster.operators_at(WEST)).await;
    let lost = record.lost_firms(&firms, |_| true).len() as u64;
    assert!(lost > 0, "east must have acknowledged unreplicated writes");
    assert!(lost <= done.loss_entries, "{lost} of {done:?}");
    cluster.end().await;
}
