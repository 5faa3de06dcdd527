//! The order in which a node, or a whole cluster in one process, shuts down.

use std::time::Duration;

use futures::future::join_all;

use super::Node;
use crate::tasks::refused_attempts;

/// How long shutdown waits for calls in flight to finish.
const CALLS_GRACE: Duration = Duration::from_secs(3);
/// How long shutdown waits for queued one-time codes to be mailed.
const MAIL_GRACE: Duration = Duration::from_secs(2);
/// How long shutdown waits for peers to close their connections, after it has stopped the lines.
const PEERS_GRACE: Duration = Duration::from_secs(1);

impl Node {
    /// Transfers leadership, finishes the calls in flight, and stops the lines. The data folder is
    /// left as it is.
    #[consensus::boxed]
    pub async fn stop(self) {
        refused_attempts::record(&self.edge).await;
        self.edge.node().leave().await;
        // Keep replication running during this step, because a call in flight finishes only when
        // this node has applied its entry.
        self.serving.stop(CALLS_GRACE).await;
        refused_attempts::record_outside_session(&self.edge);
        self.tasks.join().await;
        // Stop the lines before the peer listener, which would otherwise wait for their open
        // replication streams.
        self.edge.node().stop().await;
        self.peer_listener.stop(PEERS_GRACE).await;
        self.edge.parts().outbox.flush_codes(MAIL_GRACE).await;
    }

    /// Stops all nodes of a cluster together. Leadership is not transferred, because no node
    /// remains to take it.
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
        // Stop the lines before the listeners, which would otherwise wait for the open replication
        // streams.
        join_all(nodes.iter().map(|node| node.lines().stop())).await;
        join_all(nodes.into_iter().map(|node| async move {
            node.serving.stop(CALLS_GRACE).await;
            node.peer_listener.stop(PEERS_GRACE).await;
            refused_attempts::record_outside_session(&node.edge);
        }))
        .await;
    }
}
