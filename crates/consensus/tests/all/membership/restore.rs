//! Bootstrapping a cluster from a backup (decision 15).

use domain::topology::backup::{self, Backup, BackupId, BackupOrigin, Restored};
use domain::{ClusterId, NodeId, OperatorId};

use crate::failover::disaster::{promote, stop_primary};
use crate::harness::drill::Drill;
use crate::harness::until;

#[tokio::test(flavor = "multi_thread")]
async fn backup_taken_after_a_promotion_bootstraps_a_cluster_i11() {
    let mut lost = Drill::running().await;
    lost.cluster.assert_nodes_agree().await;
    stop_primary(&mut lost).await;
    promote(&lost).await;
    until("the new main line has begun", async || {
        lost.cluster.main(4).state().header().epoch == 2
    })
    .await;
    let state = lost.cluster.main(4).state();
    let (at, by) = (state.header().clock, OperatorId::parse("op1").unwrap());
    let taken = BackupOrigin {
        id: BackupId([1; 16]),
        at,
        node: NodeId(4),
        by: by.to_string(),
    };
    let backup = Backup::from_state(&state, taken, 1).unwrap();

    let mut cluster = Drill::begin().await.cluster;
    cluster.base = backup::base(&state);
    cluster.founding.cluster = ClusterId([8; 16]);
    cluster.founding.restored = Some(Box::new(Restored {
        roles: None,
        backup,
        base: cluster.base.digests().full,
        at,
        by,
        reason: "both centres burnt".to_owned(),
    }));
    for node in 1..=6 {
        cluster.start(node).await;
    }
    cluster.wait_bootstrapped().await;
    let restored = cluster.main(1).read_state().await.unwrap();
    assert_eq!(restored.digests().account, state.digests().account);
}
