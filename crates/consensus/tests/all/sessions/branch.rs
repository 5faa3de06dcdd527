//! Running a branch beside the main line, and transferring genesis files and snapshots.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use crate::harness::fault::RpcFault;
use crate::harness::{Cluster, last_mark, mark_proposal, snapshot_and_purge, until};
use consensus::storage::layout;
use domain::{Digest, NodeId, SessionId, State};

fn west() -> BTreeSet<NodeId> {
    (4..=6).map(NodeId).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_and_main_line_accept_writes_independently_on_the_same_nodes() {
    let cluster = Cluster::six_running().await;
    cluster.main(1).propose(mark_proposal(1)).await.unwrap();
    cluster.assert_nodes_agree().await;
    let session = SessionId::parse("s2").unwrap();
    let genesis = State::clone(&cluster.main(4).state());
    for id in 4..=6 {
        let line = cluster
            .node(id)
            .branches()
            .start_branch(&session, genesis.clone(), &west())
            .await
            .unwrap();
        assert_eq!(line.state().digests(), genesis.digests());
    }
    let main_before = cluster.assert_nodes_agree().await;
    let accounts = |cluster: &Cluster| cluster.main(1).state().digests().account;
    let accounts_before = accounts(&cluster);

    // The branch has its own log.
    for id in 4..=6 {
        let branch = cluster.node(id).branch().unwrap();
        let outcome = branch.propose(mark_proposal(10 + id)).await.unwrap();
        assert!(outcome.at.index < main_before.index + 10);
        assert!(branch.read_index().await.unwrap() >= outcome.at);
    }
    cluster.assert_nodes_agree().await;
    assert_eq!(accounts(&cluster), accounts_before);
    assert_eq!(last_mark(&cluster.main(4)), "mark 1");

    // The main line continues independently.
    cluster.main(5).propose(mark_proposal(2)).await.unwrap();
    cluster.assert_nodes_agree().await;
    let at = {
        let branch = cluster.node(4).branch().unwrap();
        branch.read_index().await.unwrap()
    };
    for id in 4..=6 {
        let branch = cluster.node(id).branch().unwrap();
        branch.read_index().await.unwrap();
        assert_ne!(last_mark(&branch), "mark 2");
        assert_eq!(
            branch.digests_at(at),
            cluster.node(4).branch().unwrap().digests_at(at)
        );
    }

    // Dropping the branch removes everything except its audit trail.
    let reference = cluster.node(4).branch().unwrap().reference();
    for id in 4..=6 {
        cluster
            .node(id)
            .branches()
            .drop_branch(&session)
            .await
            .unwrap();
        cluster
            .node(id)
            .branches()
            .drop_branch(&session)
            .await
            .unwrap();
        assert!(cluster.node(id).branch().is_none());
        assert!(layout::audit(cluster.node(id).data(), &reference).is_dir());
        assert!(!layout::snapshots(cluster.node(id).data(), &reference).exists());
    }
    cluster.main(6).propose(mark_proposal(3)).await.unwrap();
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn genesis_is_fetched_from_a_peer_only_if_its_digest_matches() {
    let mut cluster = Cluster::six_running().await;
    let boundary = cluster.main(4).propose(mark_proposal(1)).await.unwrap().at;
    let session = SessionId::parse("s2").unwrap();
    let state = cluster.main(4).state();
    let full = cluster
        .node(4)
        .branches()
        .fork(&session, boundary, &state)
        .await
        .unwrap();
    assert_eq!(full, state.digests().full);

    let fetched = cluster
        .node(5)
        .branches()
        .fetch_genesis(&session, boundary, full, NodeId(4))
        .await
        .unwrap();
    assert_eq!(fetched.digests(), state.digests());
    let (kept, at, digest) = cluster
        .node(5)
        .branches()
        .genesis(&session)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        (kept.digests(), at, digest),
        (state.digests(), boundary, full)
    );

    // Fetching a genesis with an unknown digest fails, and stores nothing.
    let other = Digest([9; 32]);
    let refused = cluster
        .node(6)
        .branches()
        .fetch_genesis(&session, boundary, other, NodeId(4))
        .await;
    assert!(refused.is_err());
    assert!(
        cluster
            .node(6)
            .branches()
            .genesis(&session)
            .await
            .unwrap()
            .is_none()
    );

    // A node that refused a branch never starts it, even after a restart.
    cluster
        .node(6)
        .branches()
        .refuse_branch(&session)
        .await
        .unwrap();
    cluster.stop(6).await;
    cluster.start(6).await;
    let refused = cluster
        .node(6)
        .branches()
        .start_branch(&session, State::clone(&state), &west())
        .await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("refused to start"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_starts_late_receives_a_snapshot_and_all_earlier_audit_rows() {
    let mut cluster = Cluster::six().await;
    for id in 1..=5 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    for mark in 0..20 {
        cluster.main(1).propose(mark_proposal(mark)).await.unwrap();
    }
    let at = cluster.assert_nodes_agree().await;
    let leader = cluster.main(cluster.wait_leader().await);
    snapshot_and_purge(&leader, at.index).await;
    drop(leader);

    cluster.start(6).await;
    cluster.assert_nodes_agree().await;
    let late = cluster.main(6);
    assert_eq!(last_mark(&late), "mark 19");
    until("the audit trail is complete", async || {
        let head = late.state().header().audit;
        let rows = cluster
            .node(6)
            .audit()
            .audit_rows(&late.reference(), 0, 1000)
            .await;
        rows.unwrap().len() as u64 == head.sequence
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn genesis_fetch_from_stalled_peer_times_out_and_leaves_no_file() {
    let cluster = Cluster::six_running().await;
    let boundary = cluster.main(4).propose(mark_proposal(1)).await.unwrap().at;
    let session = SessionId::parse("s2").unwrap();
    let state = cluster.main(4).state();
    let node = cluster.node(4);
    let full = node
        .branches()
        .fork(&session, boundary, &state)
        .await
        .unwrap();
    cluster.inject_fault(4, "FetchGenesis", RpcFault::Stalls);
    let fetching = cluster
        .node(5)
        .branches()
        .fetch_genesis(&session, boundary, full, NodeId(4));
    let fetched = tokio::time::timeout(Duration::from_secs(30), fetching).await;
    let refused = fetched
        .expect("the fetch times out by itself")
        .unwrap_err()
        .to_string();
    assert!(refused.contains("took too long"), "{refused}");
    let left = fs::read_dir(cluster.node(5).data().join("genesis")).unwrap();
    assert_eq!(left.count(), 0);
}
