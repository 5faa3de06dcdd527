//! Two operators who give conflicting orders at the same time: one wins, and the other is told.
//! Whichever it is, the cluster is as the winner wants it, at every node.
#![allow(clippy::print_stdout, reason = "it says what was told")]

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
use tests::record::Answer;
use tests::{Cluster, Recorder};
use tokio::time::Duration;
use tonic::Status;
use tonic::transport::Channel;

use crate::centres::{assess, promote, protected};

const ALICE: usize = 1;
const BOB: usize = 2;
/// How often the old primary is let go while a promotion is decided, each time a step later.
const RELEASES: u32 = 12;
const STEP: Duration = Duration::from_millis(8);

fn at(cluster: &Cluster, operator: usize, node: u64) -> Channel {
    let doors = cluster.operators(operator);
    let door = doors.iter().find(|door| door.node == node).unwrap();
    door.channel.clone()
}

fn state(cluster: &Cluster, node: u64) -> Arc<State> {
    cluster.node(node).lines().main().state()
}

fn primary(cluster: &Cluster, node: u64) -> String {
    state(cluster, node).primary().unwrap().name.to_string()
}

/// Waits until every node has this centre as the primary, and no switchover is under way.
async fn settled(cluster: &Cluster, centre: &str) {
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

/// Waits until every node finds that a switchover could begin.
async fn free(cluster: &Cluster, to: &str) {
    until("every check holds", async || {
        for node in 1..=6 {
            let message = CheckSwitchoverRequest {
                centre: to.to_owned(),
            };
            let found = CentreServiceClient::new(at(cluster, ALICE, node))
                .check_switchover(request(message))
                .await
                .ok()?
                .into_inner();
            // A machine that runs tests may have little room.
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
    CentreServiceClient::new(at(cluster, operator, node))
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
    SessionServiceClient::new(at(cluster, operator, node))
        .open_session(request(message))
        .await
        .map(tonic::Response::into_inner)
}

/// An operator signs that node 6 goes. The second one does it.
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
        reason: "its rack goes".to_owned(),
        dry_run: false,
        approval: Some(
            cluster
                .signed(operator, &Act::Nodes(Box::new(change)))
                .await,
        ),
    };
    NodeServiceClient::new(at(cluster, operator, node))
        .change_nodes(request(message))
        .await
        .map(tonic::Response::into_inner)
}

fn told(refusal: Status, reasons: &[&str]) {
    let reason = refused(Err::<(), _>(refusal));
    assert!(reasons.contains(&reason.as_str()), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_operators_who_order_the_same_switchover_one_is_told_that_it_is_so() {
    let cluster = Box::pin(Cluster::start()).await;
    free(&cluster, WEST).await;
    let (alice, bob) = tokio::join!(
        switch(&cluster, ALICE, 1, WEST),
        switch(&cluster, BOB, 5, WEST)
    );
    match (alice, bob) {
        (Ok(done), Err(refusal)) | (Err(refusal), Ok(done)) => {
            assert_eq!(done.primary, WEST);
            told(refusal, &["ALREADY_SO"]);
        }
        both => panic!("one of them: {both:?}"),
    }
    settled(&cluster, WEST).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_operators_who_order_the_primary_to_different_ends_the_loser_is_told_why() {
    let cluster = Box::pin(Cluster::start()).await;
    let (mut home, mut other) = (EAST, WEST);
    // Each in turn is the centre that the role leaves.
    for _ in 0..4 {
        free(&cluster, other).await;
        let (goes, stays) = tokio::join!(
            switch(&cluster, ALICE, 1, other),
            switch(&cluster, BOB, 4, home)
        );
        assert_eq!(goes.unwrap().primary, other);
        match stays {
            // It was there still, or the role was on its way from there.
            Err(refusal) => told(refusal, &["ALREADY_SO", "CENTRE_CHANGING"]),
            // It came after the other order was carried out, and moved the role back.
            Ok(done) => {
                assert_eq!(done.primary, home);
                settled(&cluster, home).await;
                continue;
            }
        }
        settled(&cluster, other).await;
        (home, other) = (other, home);
    }
    cluster.end().await;
}

/// Bob opens session 2 while alice moves the primary to where it is held.
async fn opens_against_switchover(is_first: bool) {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.approved().await;
    free(&cluster, WEST).await;
    let (moves, opens) = if is_first {
        let (opens, moves) = tokio::join!(open(&cluster, BOB, 2), switch(&cluster, ALICE, 3, WEST));
        (moves, opens)
    } else {
        tokio::join!(switch(&cluster, ALICE, 3, WEST), open(&cluster, BOB, 2))
    };
    match (moves, opens) {
        (Ok(_), Err(refusal)) => {
            told(refusal, &["CENTRE_CHANGING", "NOT_AT_SECONDARY"]);
            settled(&cluster, WEST).await;
            assert!((1..=6).all(|node| state(&cluster, node).standing_branch().is_none()));
        }
        (Err(refusal), Ok(_)) => {
            // A request from before the boundary is told that the line is another now.
            told(refusal, &["BRANCH_OPEN", "CHECK_FAILED", "LINE_CHANGED"]);
            settled(&cluster, EAST).await;
            until("every node knows of the session", async || {
                let opened = |node| state(&cluster, node).standing_branch().is_some();
                (1..=6).all(opened).then_some(())
            })
            .await;
        }
        both => panic!("one of them: {both:?}"),
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_an_opening_and_a_switchover_one_is_done_and_the_other_told() {
    Box::pin(opens_against_switchover(true)).await;
    Box::pin(opens_against_switchover(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_switchover_and_a_change_of_nodes_one_waits_for_the_other() {
    let cluster = Box::pin(Cluster::start()).await;
    free(&cluster, WEST).await;
    let first = remove(&cluster, ALICE, 1).await.unwrap();
    assert_eq!((first.approval_count, first.needed_count), (1, 2));
    let (moves, changes) = tokio::join!(switch(&cluster, ALICE, 3, WEST), remove(&cluster, BOB, 2));
    let is_moved = moves.is_ok();
    let is_changed = changes.is_ok();
    assert!(is_moved || is_changed, "{moves:?}, {changes:?}");
    if let Err(refusal) = moves {
        told(refusal, &["TOO_MANY", "CHECK_FAILED"]);
    }
    if let Err(refusal) = changes {
        told(refusal, &["CENTRE_CHANGING", "TOO_MANY"]);
    }
    let expected = if is_moved { WEST } else { EAST };
    until("the nodes that stay agree", async || {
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

/// Both operators promote the west at one of its nodes, which are sealed for that first.
async fn promoted(cluster: &Cluster, node: u64) -> Result<PromoteResponse, Status> {
    let found = assess(cluster, node).await?;
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "the east is to be left".to_owned(),
        ..found.terms.unwrap()
    };
    promote(cluster, ALICE, node, &terms).await?;
    promote(cluster, BOB, node, &terms).await
}

/// Takes the seals back, at a node of the west.
async fn release(cluster: &Cluster, node: u64) -> Result<Vec<u64>, Status> {
    let message = ReleaseSealsRequest {
        reason: "the east is back".to_owned(),
    };
    let answer = CentreServiceClient::new(at(cluster, BOB, node))
        .release_seals(request(message))
        .await;
    Ok(answer?.into_inner().node_ids)
}

/// Whether the west is the primary of the second epoch, for all of its nodes, and the old primary
/// has stopped.
fn is_promoted(cluster: &Cluster) -> bool {
    let west = |node| state(cluster, node).header().epoch == 2 && primary(cluster, node) == WEST;
    let stopped = |node| cluster.node(node).lines().main().running().is_err();
    (4..=6).all(west) && (1..=3).all(stopped)
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_promotion_and_a_switchover_one_is_done_and_the_other_told() {
    let cluster = Box::pin(Cluster::start()).await;
    free(&cluster, WEST).await;
    let (promotion, moves) = tokio::join!(promoted(&cluster, 4), switch(&cluster, BOB, 3, WEST));
    let epoch = match (promotion, moves) {
        (Ok(done), Err(refusal)) => {
            assert_eq!(done.primary, WEST);
            println!("the switchover was told {refusal:?}");
            let old = ["CHECK_FAILED", "SECONDARY_UNREACHABLE", "OUTCOME_UNKNOWN"];
            let stopped = ["NO_LEADER", "SWITCHOVER_GIVEN_UP", "NODE_STOPPING"];
            told(refusal, &[old, stopped].concat());
            2
        }
        (Err(refusal), Ok(done)) => {
            assert_eq!(done.primary, WEST);
            println!("the promotion was told {refusal:?}");
            told(refusal, &["ALREADY_SO", "NOT_PROMOTED"]);
            1
        }
        both => panic!("one of them: {both:?}"),
    };
    until("the west is the primary, of one epoch", async || {
        (4..=6)
            .all(|node| {
                let state = state(&cluster, node);
                state.header().epoch == epoch && primary(&cluster, node) == WEST
            })
            .then_some(())
    })
    .await;
    if epoch == 2 {
        until("the old primary has stopped", async || {
            is_promoted(&cluster).then_some(())
        })
        .await;
    } else {
        settled(&cluster, WEST).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_promotions_at_two_nodes_one_is_done_and_the_other_told() {
    let cluster = Box::pin(Cluster::start()).await;
    free(&cluster, WEST).await;
    let both = tokio::join!(promoted(&cluster, 4), promoted(&cluster, 5));
    println!("they were told {both:?}");
    let mut done = 0;
    for answer in <[_; 2]>::from(both) {
        match answer {
            // The same terms, so that it is one promotion, which both have seen through.
            Ok(promoted) => {
                assert_eq!(promoted.primary, WEST);
                done += 1;
            }
            Err(refusal) => told(refusal, &["ALREADY_SO", "NOT_PROMOTED"]),
        }
    }
    assert!(done > 0, "one of them");
    until("the west is the primary, once", async || {
        is_promoted(&cluster).then_some(())
    })
    .await;
    for node in 4..=6 {
        let standing = cluster.node(node).lines().failover().standing();
        assert!(standing.conflicting.is_none(), "I12: one certificate");
    }
    cluster.end().await;
}

/// Bob takes the seals back as both begin to promote.
#[tokio::test(flavor = "multi_thread")]
async fn of_a_promotion_and_a_release_one_is_done_and_the_other_told() {
    let cluster = Box::pin(Cluster::start()).await;
    free(&cluster, WEST).await;
    let (released, promotion) = tokio::join!(release(&cluster, 5), promoted(&cluster, 4));
    println!("the promotion was told {promotion:?}, the release {released:?}");
    if let Err(refusal) = released {
        told(refusal, &["ALREADY_SO"]);
    }
    match promotion {
        Ok(done) => {
            assert_eq!(done.primary, WEST);
            until("the west is the primary", async || {
                is_promoted(&cluster).then_some(())
            })
            .await;
        }
        Err(refusal) => {
            told(refusal, &["NOT_PROMOTED"]);
            // A node may have been sealed after the release. Who has accepted already goes on, and
            // so does then the one that was released.
            let _released = release(&cluster, 5).await;
            let is_promoted = until("it is the one or the other", async || {
                if is_promoted(&cluster) {
                    return Some(true);
                }
                let free = |node| {
                    let node = cluster.node(node).lines();
                    let standing = node.failover().standing();
                    standing.sealed.is_none()
                        && standing.accepted.is_none()
                        && node.main().running().is_ok()
                };
                (1..=6).all(free).then_some(false)
            })
            .await;
            if !is_promoted {
                settled(&cluster, EAST).await;
                free(&cluster, WEST).await;
            }
        }
    }
    cluster.end().await;
}

/// Someone at the east lets its nodes go: before they are read, between that and the certificate, and
/// after it. What they answered then is within what the promotion claims.
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_claims_no_less_than_is_lost_where_the_old_primary_is_let_go_meanwhile_i11() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    protected(&cluster).await;
    let mut clients = Recorder::start(&cluster).await;
    clients.enters_firms('R', cluster.operators_at(EAST));
    let found = assess(&cluster, 4).await.unwrap();
    clients
        .acknowledged("the east answers alone", 5, Answer::is_firm)
        .await;
    let terms = PromotionTerms {
        accepted_loss: Loss::AtMost.into(),
        accepted_loss_entries: 100_000,
        reason: "the east is to be left".to_owned(),
        ..found.terms.unwrap()
    };
    promote(&cluster, ALICE, 4, &terms).await.unwrap();
    let mut done = None;
    for after in 0..RELEASES {
        let let_go = async {
            tokio::time::sleep(STEP * after).await;
            release(&cluster, 1).await
        };
        let (promotion, released) = tokio::join!(promote(&cluster, BOB, 4, &terms), let_go);
        println!("the promotion was told {promotion:?}, the release {released:?}");
        match promotion {
            Ok(promoted) => {
                done = Some(promoted);
                break;
            }
            Err(refusal) => told(refusal, &["NOT_PROMOTED", "NOT_FENCED"]),
        }
    }
    let done = match done {
        Some(done) => done,
        None => {
            until("it is promoted, with nobody in its way", async || {
                promote(&cluster, BOB, 4, &terms).await.ok()
            })
            .await
        }
    };
    assert_eq!((done.primary.as_str(), done.loss()), (WEST, Loss::AtMost));
    let record = clients.end().await;
    let there = cluster.firms_at(&cluster.operators_at(WEST)).await;
    let lost = record.lost_firms(&there, |_| true).len() as u64;
    assert!(lost > 0, "the east answered alone");
    assert!(lost <= done.loss_entries, "{lost} of {done:?}");
    cluster.end().await;
}
