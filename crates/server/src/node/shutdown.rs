//! The order in which a node, or a whole cluster in one process, shuts down.

use std::time::Duration;

use futures::future::join_all;

use super::Node;
use crate::tasks::refused_attempts;

/// How long calls in flight may take to finish.
const CALLS_GRACE: Duration = Duration::from_secs(3);
/// How long the one-time codes of finished calls may take to be mailed.
const MAIL_GRACE: Duration = Duration::from_secs(2);
/// How long peers may take to close their connections. The lines have stopped by then.
const PEERS_GRACE: Duration = Duration::from_secs(1);

impl Node {
    /// Transfers leadership, finishes the calls in flight, and stops the lines. The data folder is
    /// left as it is.
    #[consensus::boxed]
    pub async fn stop(self) {
        refused_attempts::record(&self.edge).await;
        self.edge.node().leave().await;
        // Replication continues: a call in flight waits until this node has applied its entry.
        self.serving.stop(CALLS_GRACE).await;
        refused_attempts::record_outside_session(&self.edge);
        self.tasks.join().await;
        // Stop the lines first: the peer listener would wait for their open replication streams.
        self.edge.node().stop().await;
        self.peer_listener.stop(PEERS_GRACE).await;
        self.edge.parts().outbox.flush_codes(MAIL_GRACE).await;
    }

    /// Stops all nodes of a cluster together. No leadership is transferred: no successor remains.
    #[consensus::boxed]
    pub async fn stop_cluster(nodes: Vec<Self>) {
        join_all(
            nodes
                .iter()
                .map(|node| refused_attempts::record(&node.edge)),
        )
        .await;
        for node in &nodes {
            node.serving.begin_stop();
            node.peer_listener.begin_stop();
        }
        for node in &nodes {
            node.tasks.join().await;
        }
        // Stop the lines first: a listener would wait for their open replication streams.
        join_all(nodes.iter().map(|node| node.lines().stop())).await;
        join_all(nodes.into_iter().map(|node| async move {
            node.serving.stop(CALLS_GRACE).await;
            node.peer_listener.stop(PEERS_GRACE).await;
            refused_attempts::record_outside_session(&node.edge);
        }))
        .await;
    }
}
