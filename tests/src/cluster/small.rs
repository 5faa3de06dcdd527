//! Clusters of one or two nodes, for tests of a single server. They have no accounts, and hash
//! passwords at the standard cost. A test can change a node's files and its machine's clock.

use std::path::PathBuf;

use consensus::runtime::clock::OffsetClock;
use credential::password::phc::Params;
use domain::schedule::calendar::{Calendar, Timetable};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{GetStatusRequest, GetStatusResponse};
use tonic::Code;

use super::bootstrap::write_files;
use super::{BEGINS, Cluster, until};
use crate::cast::Authenticators;

/// The primary's only session. It is in the past, so a node on the real clock never serves logins.
const SESSION_1: &str = r#"
[[day]]
heading = "10 June 2023 (Saturday)"

[[day.session]]
id = "S1-2023-06-10"
centre = "east"
opens = "18:00"
closes = "20:00"
purpose = "connectivity-test"
"#;

/// The sessions after `SESSION_1`, for two centres.
const LATER_SESSIONS: &str = r#"
[[day.session]]
id = "S2-2023-06-10"
centre = "west"
opens = "22:00"
closes = "23:00"
purpose = "connectivity-test"

[[day]]
heading = "12 June 2023 (Monday)"

[[day.session]]
id = "S-2023-06-12"
centre = "east"
opens = "08:00"
closes = "19:00"
purpose = "business"
"#;

/// The topology of a small cluster.
#[derive(Debug, Clone, Copy)]
pub enum Shape {
    /// Node 1 alone, on the real clock.
    OneNode,
    /// Node 1 in the east and node 2 in the west, on a simulated clock.
    TwoCentres,
}

impl Cluster {
    /// Starts a small cluster, and waits until it has bootstrapped.
    pub async fn small(shape: Shape) -> Self {
        let mut cluster = Self::prepared(shape);
        cluster.start_prepared().await;
        cluster
    }

    /// Writes the files of a small cluster, without starting any node.
    #[must_use]
    pub fn prepared(shape: Shape) -> Self {
        let (west, timetable, simulated) = match shape {
            Shape::OneNode => (0, SESSION_1.to_owned(), None),
            Shape::TwoCentres => (1, [SESSION_1, LATER_SESSIONS].concat(), Some(BEGINS)),
        };
        let calendar = Calendar::new(Timetable::parse(&timetable).unwrap(), Default::default());
        let folder = tempfile::tempdir().unwrap();
        let profile = write_files(folder.path(), (1, west), calendar, simulated);
        let (files, authenticators) = ((folder, profile), Authenticators::default());
        let mut cluster = Self::from_parts(Vec::new(), files, authenticators, Params::STANDARD);
        for id in 1..=1 + west {
            cluster.nodes.push(None);
            cluster.machine_clocks.insert(id, OffsetClock::default());
        }
        cluster
    }

    /// Starts every node of a prepared cluster, and waits until it has bootstrapped.
    pub async fn start_prepared(&mut self) {
        for id in (1..).take(self.nodes.len()) {
            self.start_node(id).await.unwrap();
        }
        self.wait_bootstrapped().await;
        self.wait_for_node_keys().await;
    }

    /// Waits until every running node reports its status.
    pub async fn wait_bootstrapped(&self) {
        for id in self.running() {
            self.status(id).await;
        }
    }

    /// Returns a node's status, once the cluster has bootstrapped.
    pub async fn status(&self, node: u64) -> GetStatusResponse {
        let mut client = ClusterServiceClient::new(self.dial_operator(1, node));
        until("the cluster has bootstrapped", async || {
            match client.get_status(GetStatusRequest::default()).await {
                Ok(status) => Some(status.into_inner()),
                Err(status) if status.code() == Code::Unavailable => None,
                Err(status) => panic!("{status:?}"),
            }
        })
        .await
    }

    /// The clock of a node's machine. Only a small cluster has these.
    #[must_use]
    pub fn machine_clock(&self, node: u64) -> &OffsetClock {
        &self.machine_clocks[&node]
    }

    /// Resolves a path relative to a node's folder.
    #[must_use]
    pub fn node_file(&self, node: u64, name: &str) -> PathBuf {
        self.folder().join(format!("nodes/{node}/{name}"))
    }

    /// Writes this file in every node's folder.
    pub fn write_node_files(&self, name: &str, text: &str) {
        for node in self.profile.nodes() {
            std::fs::write(self.node_file(node.id, name), text).unwrap();
        }
    }

    /// Adds settings to every node's configuration: keys at the top, and tables at the end.
    pub fn configure(&self, keys: &str, tables: &str) {
        for node in self.profile.nodes() {
            let path = self.node_file(node.id, "node.toml");
            let text = std::fs::read_to_string(&path).unwrap();
            std::fs::write(path, format!("{keys}\n{text}{tables}\n")).unwrap();
        }
    }
}
