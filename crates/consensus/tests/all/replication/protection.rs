//! Replication modes: when a response waits for the secondary (replication.md, "Protection"; I11).

use std::time::{Duration, Instant};

use crate::failover::promotion::six;
use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, last_mark, mark_proposal, operator_proposal, until};
use consensus::Proposal;
use consensus::replication::line::Error;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::request;
use domain::topology::protection::{Mode, Protection};
use domain::{Command, Digest, Outcome, Rejection, RequestId};

/// Shorter than the timeout after which a line degrades.
const AT_ONCE: Duration = Duration::from_millis(900);

/// Sets the replication mode, with both operators' approvals.
async fn set_mode(cluster: &Cluster, mode: Mode) -> Result<Outcome, Error> {
    let main = cluster.main(1);
    let policy = Policy {
        protection: mode,
        ..main.state().policy().clone()
    };
    let command = Command::SetPolicy { policy, seen: None };
    let _first = main
        .propose(operator_proposal(&main, "op1", command.clone()))
        .await;
    main.propose(operator_proposal(&main, "op2", command)).await
}

fn protection_state(cluster: &Cluster, node: u64) -> Protection {
    cluster.main(node).state().header().protection
}

/// Stops a majority of the secondary, so that it cannot protect writes.
async fn cut_off(cluster: &mut Cluster) {
    cluster.stop(5).await;
    cluster.stop(6).await;
}

async fn bring_back(cluster: &mut Cluster) {
    cluster.start(5).await;
    cluster.start(6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_mode_acknowledges_nothing_that_the_secondary_has_not_persisted() {
    let mut cluster = six(Mode::Strict).await;
    cluster.stop(6).await;
    let with_two = cluster.main(2).propose(mark_proposal(1)).await;
    assert!(matches!(with_two.unwrap().result, ApplyResult::Done(_)));
    cluster.stop(5).await;
    // The result is the same through the leader and through a follower.
    for node in 1..=2 {
        let alone = cluster.main(node).propose(mark_proposal(2)).await;
        assert_eq!(alone.unwrap_err(), Error::OutcomeUnknown);
    }
    let leader = cluster.wait_leader().await;
    assert_eq!(last_mark(&cluster.main(leader)), "mark 2", "committed");
    // A read would reveal the unprotected write, so reads fail through every node.
    for node in 1..=3 {
        let read = cluster.main(node).read_index().await;
        assert_eq!(read.unwrap_err(), Error::SecondaryUnreachable);
    }
    assert_eq!(protection_state(&cluster, leader).degraded_count, 0);
    cluster.start(5).await;
    until("reads succeed again", async || {
        cluster.main(3).read_index().await.is_ok()
    })
    .await;
    assert_eq!(last_mark(&cluster.main(3)), "mark 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn write_reports_an_unknown_outcome_if_leadership_is_lost_while_awaiting_the_secondary() {
    let mut cluster = six(Mode::Strict).await;
    cut_off(&mut cluster).await;
    let leader = cluster.wait_leader().await;
    let main = cluster.main(leader);
    let proposer = main.clone();
    // The proposal has no request id, so it cannot be retried at the next leader.
    let response = tokio::spawn(async move { proposer.propose(mark_proposal(1)).await });
    until("committed", async || last_mark(&main) == "mark 1").await;
    assert!(!response.is_finished(), "it waits for the secondary");
    main.group().leave().await;
    assert!(!main.is_leader());
    let result = tokio::time::timeout(AT_ONCE, response).await;
    let result = result.expect("the write returns without delay").unwrap();
    assert_eq!(result.unwrap_err(), Error::OutcomeUnknown);
    bring_back(&mut cluster).await;
    until("the write has survived", async || {
        cluster.main(4).read_index().await.is_ok() && last_mark(&cluster.main(4)) == "mark 1"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_has_not_seen_the_degradation_does_not_acknowledge_a_forwarded_write() {
    let mut cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    cut_off(&mut cluster).await;
    let (leader, forwarder) = (cluster.wait_leader().await, cluster.main(4));
    let response = tokio::spawn(async move { forwarder.propose(mark_proposal(1)).await });
    until("committed", async || {
        last_mark(&cluster.main(leader)) == "mark 1"
    })
    .await;
    // A promotion freezes a node like this. The leader then degrades, and responds to node 4.
    cluster.main(4).stop().await;
    let result = response.await.unwrap();
    assert!(protection_state(&cluster, leader).degraded_since.is_some());
    // On a very slow machine, the leader degrades before the node stops.
    if protection_state(&cluster, 4).degraded_since.is_none() {
        assert_eq!(result.unwrap_err(), Error::OutcomeUnknown);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_leader_transfers_leadership_to_another_voter_if_the_first_choice_refuses() {
    let cluster = six(Mode::Sync).await;
    cluster.assert_nodes_agree().await;
    let leader = cluster.wait_leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    // Neither follower starts an election by itself. With equal logs, the higher id is tried first.
    for node in &others {
        cluster.node(*node).leave().await;
    }
    cluster.inject_fault(others[1], "TransferLeader", RpcFault::Refuses);
    cluster.node(leader).leave().await;
    until("the other voter leads", async || {
        cluster.main(others[0]).is_leader()
    })
    .await;
}

/// A promoted secondary could have changed the data, so even a read must contact the secondary.
#[tokio::test(flavor = "multi_thread")]
async fn strict_replication_rejects_reads_while_the_secondary_is_unreachable_i12() {
    let mut cluster = six(Mode::Strict).await;
    let written = cluster.main(2).propose(mark_proposal(1)).await;
    assert!(matches!(written.unwrap().result, ApplyResult::Done(_)));
    cluster.stop(6).await;
    assert!(
        cluster.main(3).read_index().await.is_ok(),
        "two are a quorum"
    );
    cluster.stop(5).await;
    for node in 1..=3 {
        let read = cluster.main(node).read_index().await;
        assert_eq!(read.unwrap_err(), Error::SecondaryUnreachable, "{node}");
    }
    cluster.start(5).await;
    until("reads succeed again", async || {
        cluster.main(3).read_index().await.is_ok()
    })
    .await;
    assert_eq!(last_mark(&cluster.main(3)), "mark 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_write_is_not_rejected_until_the_original_write_is_protected() {
    let mut cluster = six(Mode::Strict).await;
    cut_off(&mut cluster).await;
    let first = cluster.main(1).propose(mark_proposal(1)).await;
    assert_eq!(first.unwrap_err(), Error::OutcomeUnknown);
    // The rejection depends on the first write, and would imply that this write is safe.
    let second = cluster.main(2).propose(mark_proposal(1)).await;
    assert_eq!(second.unwrap_err(), Error::OutcomeUnknown);
    bring_back(&mut cluster).await;
    until("the rejection is returned", async || {
        let third = cluster.main(2).propose(mark_proposal(1)).await;
        third.is_ok_and(|outcome| outcome.result == ApplyResult::Rejected(Rejection::AlreadySo))
    })
    .await;
}

fn new_key(cluster: &Cluster) -> request::Key {
    let now = cluster.node(1).time().0;
    let (high, low) = (now >> 16, now & 0xffff);
    let text = format!("{high:08x}-{low:04x}-7abc-8123-456789abcdef");
    request::Key {
        id: text.parse::<RequestId>().unwrap(),
        body: Digest([1; 32]),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn patient_write_learns_its_outcome_after_the_usual_timeout() {
    let mut cluster = six(Mode::Strict).await;
    cut_off(&mut cluster).await;
    let proposal = Proposal {
        request: Some(new_key(&cluster)),
        ..mark_proposal(1)
    };
    let main = cluster.main(1);
    let write = main.propose_patiently(proposal, Duration::from_secs(60));
    let (outcome, ()) = tokio::join!(write, async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        bring_back(&mut cluster).await;
    });
    assert!(matches!(outcome.unwrap().result, ApplyResult::Done(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_request_gets_its_cached_response_only_after_the_original_write_is_protected() {
    let mut cluster = six(Mode::Strict).await;
    cut_off(&mut cluster).await;
    let key = new_key(&cluster);
    let call = async |cluster: &Cluster, node: u64| {
        let proposal = Proposal {
            request: Some(key),
            ..mark_proposal(1)
        };
        cluster.main(node).propose(proposal).await
    };
    let first = call(&cluster, 1).await;
    assert_eq!(first.unwrap_err(), Error::OutcomeUnknown);
    let leader = cluster.wait_leader().await;
    assert_eq!(last_mark(&cluster.main(leader)), "mark 1", "committed");
    // The stored response is part of the state, so it can be lost together with the write.
    let other = (1..=3).find(|node| *node != leader).unwrap();
    for node in [leader, other] {
        let again = call(&cluster, node).await;
        assert_eq!(again.unwrap_err(), Error::OutcomeUnknown, "node {node}");
    }
    bring_back(&mut cluster).await;
    let mut responses = Vec::new();
    for node in [leader, other] {
        until("the stored response is returned", async || {
            let again = call(&cluster, node).await;
            let again = again.ok();
            responses.extend(again.clone());
            again.is_some()
        })
        .await;
    }
    for response in &responses {
        assert!(
            matches!(response.result, ApplyResult::Done(_)),
            "{response:?}"
        );
    }
    assert_eq!(responses[0].result, responses[1].result);
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_replication_degrades_while_the_secondary_is_down_and_recovers_when_it_returns() {
    let mut cluster = six(Mode::Sync).await;
    // On a busy machine, the line may already have degraded during start-up.
    let before = protection_state(&cluster, 2).degraded_count;
    let degrade_after = Duration::from_millis(cluster.main(1).state().policy().degrade_after_ms);
    cut_off(&mut cluster).await;
    let began = Instant::now();
    let outcome = cluster.main(2).propose(mark_proposal(1)).await.unwrap();
    // The timeout runs from the last contact with the secondary, which may precede `began`.
    assert!(
        began.elapsed() >= degrade_after / 2,
        "{:?}",
        began.elapsed()
    );
    // The responding node's own state already shows that replication is degraded.
    let known = protection_state(&cluster, 2);
    assert!(known.degraded_since.is_some());
    assert_eq!(known.degraded_count, before + 1);
    assert!(cluster.main(2).applied().borrow().unwrap() > outcome.at);

    let began = Instant::now();
    cluster.main(3).propose(mark_proposal(2)).await.unwrap();
    assert!(began.elapsed() < AT_ONCE, "{:?}", began.elapsed());

    // A new leader reads the degraded state from the log, and does not wait for the timeout again.
    let first = cluster.wait_leader().await;
    cluster.stop(first).await;
    let second = cluster.wait_leader().await;
    cluster.main(second).read_index().await.unwrap();
    let began = Instant::now();
    cluster
        .main(second)
        .propose(mark_proposal(3))
        .await
        .unwrap();
    assert!(began.elapsed() < AT_ONCE, "{:?}", began.elapsed());
    cluster.start(first).await;

    bring_back(&mut cluster).await;
    until("replication has recovered", async || {
        (1..=6).all(|node| protection_state(&cluster, node).degraded_since.is_none())
    })
    .await;
    let known = protection_state(&cluster, 4);
    assert_eq!(known.degraded_count, before + 1);
    assert!(known.degraded_ms > 0);
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_one_secondary_node_does_not_degrade_replication() {
    let mut cluster = six(Mode::Sync).await;
    cluster.stop(4).await;
    for mark in 1..=3 {
        let at = cluster
            .main(1)
            .propose(mark_proposal(mark))
            .await
            .unwrap()
            .at;
        until("two secondary nodes protect the write", async || {
            let leader = cluster.wait_leader().await;
            let persisted = cluster.main(leader).persisted_by_secondary();
            persisted.is_some_and(|persisted| persisted >= at.index)
                && protection_state(&cluster, leader).degraded_since.is_none()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn async_mode_does_not_wait_for_the_secondary() {
    let mut cluster = six(Mode::Async).await;
    cut_off(&mut cluster).await;
    cluster.stop(4).await;
    // A write that waited would fail, or would complete only once the line had degraded.
    cluster.main(2).propose(mark_proposal(1)).await.unwrap();
    assert_eq!(protection_state(&cluster, 2).degraded_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn leaving_strict_mode_takes_effect_only_after_the_secondary_persists_it() {
    let mut cluster = six(Mode::Strict).await;
    cut_off(&mut cluster).await;
    let lowered = set_mode(&cluster, Mode::Async).await;
    assert_eq!(lowered.unwrap_err(), Error::OutcomeUnknown);
    let leader = cluster.wait_leader().await;
    let state = cluster.main(leader).state();
    assert_eq!(state.policy().protection, Mode::Async, "committed");
    let standing = protection_state(&cluster, leader);
    assert_eq!(
        standing.degraded_count, 0,
        "the secondary still has the strict policy"
    );
    bring_back(&mut cluster).await;
    until("reads succeed again", async || {
        cluster.main(3).read_index().await.is_ok()
    })
    .await;
    cut_off(&mut cluster).await;
    cluster.main(2).propose(mark_proposal(2)).await.unwrap();
    assert_eq!(protection_state(&cluster, 2).degraded_count, 0);
}
