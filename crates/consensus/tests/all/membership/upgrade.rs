//! Rolling upgrade: nodes restart one by one with a newer version (R55).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::failover::promotion::{has_mark, six};
use crate::harness::{Cluster, mark_proposal, until};
use consensus::Node;
use consensus::replication::transport::versions::Versions;
use domain::state::RULES_VERSION;
use domain::topology::protection::Mode;
use proto::peer::v1::GetNodeStatusRequest;
use tonic::Code;

/// A newer version, with one more peer protocol and a higher rules version.
fn newer_version() -> Versions {
    Versions {
        protocols: 1..=2,
        rules: RULES_VERSION + 1,
    }
}

fn rules(cluster: &Cluster, at: u64) -> u32 {
    cluster.main(at).state().header().rules_version
}

/// Writes marks in a loop at node `at`, with retries. Returns a stop flag and the acknowledged
/// count.
fn start_writer(cluster: &Cluster, at: u64) -> (Arc<AtomicBool>, Arc<AtomicU64>) {
    let (ended, done) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU64::new(0)),
    );
    let (main, until, count) = (cluster.main(at), Arc::clone(&ended), Arc::clone(&done));
    tokio::spawn(async move {
        while !until.load(Ordering::SeqCst) {
            let mark = count.load(Ordering::SeqCst) + 1;
            if main.propose(mark_proposal(mark)).await.is_ok() {
                count.store(mark, Ordering::SeqCst);
            }
        }
    });
    (ended, done)
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade_enables_the_new_rules_version_only_after_the_last_node_is_upgraded_r55() {
    let mut cluster = six(Mode::Sync).await;
    let (ended, done) = start_writer(&cluster, 6);
    // Upgrade the secondary first, except node 6, which serves the client and comes last.
    for node in [4, 5, 1, 2, 3] {
        let before = done.load(Ordering::SeqCst);
        cluster.stop(node).await;
        cluster.versions.insert(node, newer_version());
        cluster.start(node).await;
        until("writes succeed, and the node replicates them", async || {
            let mark = done.load(Ordering::SeqCst);
            mark > before + 5 && has_mark(&cluster, node, before + 1)
        })
        .await;
        assert_eq!(
            rules(&cluster, node),
            RULES_VERSION,
            "node 6 is not upgraded yet"
        );
    }
    ended.store(true, Ordering::SeqCst);
    let last = done.load(Ordering::SeqCst);
    cluster.stop(6).await;
    cluster.versions.insert(6, newer_version());
    cluster.start(6).await;
    until("the rules are raised on all nodes", async || {
        (1..=6).all(|node| rules(&cluster, node) == RULES_VERSION + 1)
    })
    .await;
    let all = (1..=last).all(|mark| (1..=6).all(|node| has_mark(&cluster, node, mark)));
    assert!(all, "every acknowledged write is present");
    cluster.assert_nodes_agree().await;

    // A downgrade is rejected with a clear message, and the other nodes continue.
    cluster.stop(5).await;
    cluster.versions.remove(&5);
    until("the older version advises a restart", async || {
        let refused = Node::open(cluster.config(5)).await.unwrap_err();
        refused.to_string().contains("restart with that version")
    })
    .await;
    cluster
        .main(1)
        .propose(mark_proposal(last + 10))
        .await
        .unwrap();
    cluster.versions.insert(5, newer_version());
    cluster.start(5).await;
    until("the newer version catches up", async || {
        has_mark(&cluster, 5, last + 10)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_an_incompatible_protocol_version_is_rejected_while_the_others_keep_working() {
    let mut cluster = six(Mode::Async).await;
    cluster.stop(5).await;
    cluster.versions.insert(
        5,
        Versions {
            protocols: 2..=3,
            ..Versions::default()
        },
    );
    cluster.start(5).await;
    let request = GetNodeStatusRequest {
        cluster: cluster.founding.cluster.0.to_vec().into(),
    };
    for (from, to) in [(1, 5), (5, 1)] {
        let peers = cluster.node(from).peers();
        let mut client = peers.client(domain::NodeId(to)).unwrap();
        let refused = client.get_node_status(request.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        assert!(refused.message().contains("peer protocols"), "{refused}");
    }
    until("node 1 records why node 5 rejects it", async || {
        let why = cluster
            .node(1)
            .monitor()
            .statuses()
            .refusal(domain::NodeId(5));
        why.is_some_and(|why| why.contains("peer protocols"))
    })
    .await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    assert!(!has_mark(&cluster, 5, 1));
    cluster.stop(5).await;
    cluster.versions.remove(&5);
    cluster.start(5).await;
    until("node 5 has caught up", async || has_mark(&cluster, 5, 1)).await;
    until("the recorded rejection is cleared", async || {
        cluster
            .node(1)
            .monitor()
            .statuses()
            .refusal(domain::NodeId(5))
            .is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfers_leadership_before_it_stops() {
    let cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let term = cluster.main(leader).term();
    cluster.node(leader).leave().await;
    assert!(
        !cluster.main(leader).is_leader(),
        "leave waits for a successor"
    );
    cluster
        .main(leader)
        .propose(mark_proposal(1))
        .await
        .unwrap();
    let successor = cluster.wait_leader().await;
    assert_ne!(successor, leader);
    assert_eq!(
        cluster.main(successor).term(),
        term + 1,
        "exactly one election"
    );
}
