//! One line on several nodes: leader election, durability, clock checks and rejected messages.

use std::time::Duration;

use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, last_mark, mark_proposal, until};
use consensus::Node;
use consensus::replication::line::Error;
use consensus::replication::transport::peers::{Dialer, Peer};
use consensus::replication::transport::wire;
use consensus::runtime::clock::ClockVerdict;
use domain::apply::outcome;
use domain::{ClusterId, Digest, LineId, LineRef, NodeId, SessionId};
use proto::peer::v1::peer_service_client::PeerServiceClient;
use proto::peer::v1::{AppendRequest, GetNodeStatusRequest, ProposeRequest, VoteRequest};
use tonic::Code;

const YEAR_MS: i64 = 31_536_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn write_submitted_to_any_node_is_applied_on_all_nodes() {
    let cluster = Cluster::six_running().await;
    for id in 1..=6 {
        let main = cluster.main(id);
        let outcome = main.propose(mark_proposal(id)).await.unwrap();
        assert!(
            matches!(outcome.result, outcome::Result::Done(_)),
            "{outcome:?}"
        );
        // The proposing node sees the write at once. Any other node sees it after `read_index`.
        assert_eq!(last_mark(&main), format!("mark {id}"));
        let other = cluster.main(id % 6 + 1);
        assert!(other.read_index().await.unwrap() >= outcome.at);
        assert_eq!(last_mark(&other), format!("mark {id}"));
    }
    cluster.assert_nodes_agree().await;
}

/// Background loops run a round at each such change.
#[tokio::test(flavor = "multi_thread")]
async fn writes_and_heartbeats_are_no_change_of_the_group_at_a_learner() {
    let cluster = Cluster::six_running().await;
    let (learner, mut mark) = (cluster.main(4), 0);
    // An election on a busy machine is a real change, so one quiet write is enough.
    until("a write is applied without a change", async || {
        mark += 1;
        tokio::select! {
            biased;
            () = learner.changed() => false,
            outcome = learner.propose(mark_proposal(mark)) => outcome.is_ok(),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_line_forwards_no_write() {
    let cluster = Cluster::six_running().await;
    let stopped = cluster.main(4);
    stopped.propose(mark_proposal(1)).await.unwrap();
    stopped.stop().await;
    let result = stopped.propose(mark_proposal(2)).await;
    assert_eq!(result.unwrap_err(), Error::Stopped);
    let leader = cluster.main(cluster.wait_leader().await);
    assert_eq!(last_mark(&leader), "mark 1");
}

/// A follower forwards concurrent proposals to the leader in one message.
#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_concurrent_writes_through_a_follower_gets_its_own_result() {
    let cluster = Cluster::six_running().await;
    let leader = cluster.wait_leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let main = cluster.main(follower);
    let all_at_once = async |marks: Vec<u64>| {
        let proposals = marks
            .into_iter()
            .map(|mark| main.propose(mark_proposal(mark)));
        let outcomes = futures::future::join_all(proposals).await.into_iter();
        let done = outcomes.map(|outcome| {
            let result = outcome.unwrap().result;
            matches!(result, outcome::Result::Done(_))
        });
        done.collect::<Vec<bool>>()
    };
    let even = all_at_once((1..=100).map(|half| half * 2).collect()).await;
    assert_eq!(even, [true; 100]);
    // Marks that already exist are rejected.
    let all = all_at_once((1..=200).collect()).await;
    let odd: Vec<bool> = (1..=200).map(|mark| mark % 2 == 1).collect();
    assert_eq!(all, odd);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_leads_when_the_leader_stops() {
    let mut cluster = Cluster::six_running().await;
    let first = cluster.wait_leader().await;
    cluster.main(4).propose(mark_proposal(1)).await.unwrap();
    cluster.stop(first).await;
    let second = cluster.wait_leader().await;
    assert!(second <= 3 && second != first, "{second} leads");
    cluster.main(4).propose(mark_proposal(2)).await.unwrap();
    cluster.start(first).await;
    cluster.assert_nodes_agree().await;
    assert_eq!(last_mark(&cluster.main(first)), "mark 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_and_membership_survive_a_restart_of_all_nodes() {
    let mut cluster = Cluster::six_running().await;
    let outcome = cluster.main(2).propose(mark_proposal(9)).await.unwrap();
    for id in 1..=6 {
        cluster.stop(id).await;
    }
    for id in 1..=6 {
        cluster.start(id).await;
    }
    let at = cluster.assert_nodes_agree().await;
    assert!(at >= outcome.at);
    for id in 1..=6 {
        assert_eq!(last_mark(&cluster.main(id)), "mark 9", "node {id}");
        assert_eq!(cluster.main(id).group().membership().learners.len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_messages_for_another_cluster_epoch_or_line_are_rejected() {
    let cluster = Cluster::six_running().await;
    let before = cluster.assert_nodes_agree().await;
    let mine = cluster.main(1).reference();
    let others = [
        LineRef {
            cluster: ClusterId([8; 16]),
            ..mine.clone()
        },
        LineRef {
            epoch: mine.epoch + 1,
            ..mine.clone()
        },
        LineRef {
            line: LineId::Branch {
                session: SessionId::parse("s2").unwrap(),
                genesis: Digest::ZERO,
            },
            ..mine.clone()
        },
    ];
    let channel = Dialer::plaintext()
        .channel(&Peer {
            node: NodeId(1),
            centre: cluster.founding.primary.name.clone(),
            address: cluster.founding.primary.nodes[0].address.clone(),
        })
        .unwrap();
    let mut client = PeerServiceClient::new(channel);
    for other in others {
        let line = Some(wire::line_ref(&other));
        let request = VoteRequest {
            line: line.clone(),
            ..VoteRequest::default()
        };
        let refused = client.vote(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{other:?}");
        let request = ProposeRequest {
            line: line.clone(),
            ..ProposeRequest::default()
        };
        let refused = client.propose(request).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{other:?}");
        let request = AppendRequest {
            line,
            ..AppendRequest::default()
        };
        let mut responses = client
            .append(tokio_stream::once(request))
            .await
            .unwrap()
            .into_inner();
        let refused = responses.message().await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{other:?}");
        assert!(!refused.message().is_empty());
    }
    let request = GetNodeStatusRequest {
        cluster: vec![8; 16].into(),
    };
    let refused = client.get_node_status(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(cluster.assert_nodes_agree().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_refuses_to_start_on_the_data_folder_of_another_cluster() {
    let mut cluster = Cluster::six().await;
    cluster.start(1).await;
    cluster.stop(1).await;
    let mut config = cluster.config(1);
    config.founding.cluster = ClusterId([8; 16]);
    let mut refused = String::new();
    until(
        "the folder is unlocked, and opening it is rejected",
        async || {
            match Node::open(config.clone()).await {
                Err(consensus::cluster::node::Error::Identity(error)) => {
                    refused = error.to_string()
                }
                Err(consensus::cluster::node::Error::Store(
                    consensus::storage::store::Error::InUse { .. },
                )) => {}
                other => panic!("{other:?}"),
            }
            !refused.is_empty()
        },
    )
    .await;
    assert!(refused.contains("belongs to node 1"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_whose_clock_is_a_year_ahead_cannot_become_leader_or_submit_writes() {
    let mut cluster = Cluster::six().await;
    cluster.clocks[&2].set_offset_ms(YEAR_MS);
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    until("node 2 detects its wrong clock", async || {
        matches!(cluster.node(2).clock_verdict(), ClockVerdict::Off { ahead_ms } if ahead_ms > YEAR_MS / 2)
    })
    .await;
    assert_eq!(
        cluster.main(2).propose(mark_proposal(1)).await,
        Err(Error::ClockOff)
    );
    // The wrong clock does not affect the peers' time, and node 2 still replicates.
    let outcome = cluster.main(3).propose(mark_proposal(2)).await.unwrap();
    let now = cluster.node(3).base_time();
    assert!(now.since(outcome.clock) < 60_000 && outcome.clock.since(now) < 60_000);
    cluster.assert_nodes_agree().await;
    assert_eq!(last_mark(&cluster.main(2)), "mark 2");

    // After the leader stops, only the third voter can lead. Node 2's vote gives it a quorum.
    let leader = cluster.wait_leader().await;
    assert_ne!(leader, 2);
    cluster.stop(leader).await;
    let next = cluster.wait_leader().await;
    assert_ne!(next, 2);
    cluster.main(5).propose(mark_proposal(3)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfers_leadership_when_its_clock_jumps() {
    let cluster = Cluster::six_running().await;
    let first = cluster.wait_leader().await;
    cluster.clocks[&first].set_offset_ms(YEAR_MS);
    until("another node leads", async || {
        cluster.leader().is_some_and(|leader| leader != first)
    })
    .await;
    let outcome = cluster.main(4).propose(mark_proposal(1)).await.unwrap();
    assert!(
        matches!(outcome.result, outcome::Result::Done(_)),
        "{outcome:?}"
    );
    assert_eq!(
        cluster.main(first).propose(mark_proposal(2)).await,
        Err(Error::ClockOff)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn log_entries_never_get_timestamps_from_a_leader_whose_clock_just_jumped() {
    let cluster = Cluster::six_running().await;
    let first = cluster.wait_leader().await;
    // Until the next clock comparison, only the leader can detect the jump.
    cluster.clocks[&first].set_offset_ms(YEAR_MS);
    let (leader, other) = (cluster.main(first), cluster.main(4));
    let (here, there) = tokio::join!(
        leader.propose(mark_proposal(1)),
        other.propose(mark_proposal(2))
    );
    let now = cluster.node(4).base_time();
    for outcome in [here.ok(), there.ok()].into_iter().flatten() {
        assert!(outcome.clock.since(now) < 60_000, "{outcome:?}");
    }
    let outcome = cluster.main(5).propose(mark_proposal(3)).await.unwrap();
    let now = cluster.node(4).base_time();
    assert!(outcome.clock.since(now) < 60_000, "{outcome:?}");
    assert!(
        matches!(outcome.result, outcome::Result::Done(_)),
        "{outcome:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_reads_fail_without_a_quorum() {
    let mut cluster = Cluster::six_running().await;
    let before = cluster.main(4).propose(mark_proposal(1)).await.unwrap();
    let leader = cluster.wait_leader().await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &followers {
        cluster.stop(*id).await;
    }
    let main = cluster.main(leader);
    let (proposed, read) = tokio::join!(main.propose(mark_proposal(2)), main.read_index());
    assert!(
        matches!(proposed, Err(Error::NoLeader | Error::OutcomeUnknown)),
        "{proposed:?}"
    );
    assert_eq!(read, Err(Error::NoLeader));
    assert_eq!(last_mark(&cluster.main(5)), "mark 1");
    drop(main);
    for id in &followers {
        cluster.start(*id).await;
    }
    until("proposals succeed again", async || {
        cluster.main(6).propose(mark_proposal(3)).await.is_ok()
    })
    .await;
    assert!(cluster.assert_nodes_agree().await > before.at);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_accepts_writes_after_an_hour_without_any() {
    const HOUR_MS: i64 = 3_600_000;
    let cluster = Cluster::six_running().await;
    let before = cluster.main(4).propose(mark_proposal(1)).await.unwrap();
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(HOUR_MS);
    }
    let mut after = None;
    // Retry, because nodes may have compared their clocks while the test was setting them.
    until("a proposal is acknowledged", async || {
        after = cluster.main(5).propose(mark_proposal(2)).await.ok();
        after.is_some()
    })
    .await;
    let after = after.unwrap();
    assert!(
        matches!(after.result, outcome::Result::Done(_)),
        "{after:?}"
    );
    assert!(after.clock.since(before.clock) >= HOUR_MS.unsigned_abs());
}

/// In one second, the leader makes only a few dozen connections to a node that refuses them:
/// replication streams, heartbeats and status polls each back off.
#[tokio::test(flavor = "multi_thread")]
async fn leader_backs_off_from_a_node_that_refuses_connections() {
    let mut cluster = Cluster::with_nodes(3, 0).await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    let leader = cluster.wait_leader().await;
    let refusing = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop(refusing).await;
    let listener = cluster.listen_instead(refusing).await;
    let mut refused = 0;
    let refuse = async {
        loop {
            drop(listener.accept().await.unwrap());
            refused += 1;
        }
    };
    let _a_second = tokio::time::timeout(Duration::from_secs(1), refuse).await;
    assert!(refused > 0, "no node tried to connect");
    assert!(refused < 200, "{refused} connections in a second");
}

/// The test writes nothing, so no log lags. Only the marker, the leader's periodic measurement of
/// replication delay, can reveal that a node receives nothing.
#[tokio::test(flavor = "multi_thread")]
async fn replication_delay_metric_grows_for_a_cut_off_node_even_when_there_are_no_writes() {
    const OLD: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::six_running().await;
    let is_old = |cluster: &Cluster, id| {
        let ages = cluster.node(2).monitor().lags();
        ages.get(&NodeId(id)).map(|age| *age > OLD)
    };
    until("a marker has arrived at every node", async || {
        (1..=6).all(|id| is_old(&cluster, id) == Some(false))
    })
    .await;
    cluster.inject_fault(6, "Append", RpcFault::Refuses);
    // Restart node 6 to close its existing stream. It still serves all other RPCs.
    cluster.stop(6).await;
    cluster.start(6).await;
    until("only node 6 has an old marker", async || {
        is_old(&cluster, 6) == Some(true) && is_old(&cluster, 5) == Some(false)
    })
    .await;
    assert!(
        cluster
            .node(2)
            .monitor()
            .statuses()
            .latest(NodeId(6))
            .is_some()
    );
    cluster.clear_faults(6);
    until("a marker arrives at node 6 again", async || {
        is_old(&cluster, 6) == Some(false)
    })
    .await;
}
