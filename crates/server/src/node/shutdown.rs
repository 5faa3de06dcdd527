//! The order in which a node, or a whole cluster in one process, shuts down.

use futures::future::join_all;

use super::Node;
use crate::tasks::refused_attempts;

impl Node {
    /// Takes no more calls, lets those under way end, and stops the lines. What is on its disk
    /// stays.
    #[consensus::boxed]
    pub async fn stop(self) {
        // Once it has left, this node hears no more who leads.
        refused_attempts::record(&self.edge).await;
        self.edge.node().leave().await;
        self.serving.stop().await;
        refused_attempts::note_outside_session(&self.edge);
        self.tasks.join().await;
        self.edge.node().stop().await;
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
        }
        for node in &nodes {
            node.tasks.join().await;
        }
        // Lines before listeners: a listener would wait for the open replication streams.
        join_all(nodes.iter().map(|node| node.lines().stop())).await;
        join_all(nodes.into_iter().map(|node| async move {
            node.serving.stop().await;
            refused_attempts::note_outside_session(&node.edge);
        }))
        .await;
    }
}
