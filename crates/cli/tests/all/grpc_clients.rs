//! gRPC clients that run in the test process and call the node processes, and a check that their
//! acknowledged writes are kept.

use tests::Recorder;
use tests::cast::{CHAN, Person};
use tests::cluster::{EAST, WEST};
use tests::record::{ClientAttempt, ClientHistory};

use crate::cluster::Cluster;

/// The gRPC clients of a multi-process cluster, with their runtime.
pub(crate) struct GrpcClients {
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) cluster: tests::Cluster,
}

impl GrpcClients {
    /// Connects to the cluster, imports the accounts, and sets the clock to the first session.
    pub(crate) fn connect(cluster: &Cluster) -> Self {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let folder = cluster.path("");
        let cluster = runtime.block_on(async {
            let cluster = Box::pin(tests::Cluster::external(&folder)).await;
            cluster.at("2023-06-10 18:00").await;
            cluster
        });
        Self { runtime, cluster }
    }

    /// Starts background clients that use all nodes. One keeps changing the password of `changes`.
    pub(crate) fn clients(&self, changes: &'static Person) -> Recorder {
        self.runtime.block_on(async {
            let endpoints = [EAST, WEST].map(|centre| self.cluster.front_at(centre));
            let mut clients = Recorder::start(&self.cluster).await;
            clients.logs_in(&CHAN, endpoints.concat());
            clients.changes_password(changes, endpoints.concat());
            clients.creates_firms('K', self.cluster.operators(1).to_vec());
            clients
                .acknowledged("people log in", 3, ClientAttempt::is_login)
                .await;
            clients
        })
    }

    /// Waits until logins succeed at this centre.
    pub(crate) fn wait_for_logins(&self, clients: &Recorder, centre: &str) {
        let is_login_here = |one: &ClientAttempt| one.is_login() && one.is_at(centre);
        let what = format!("people log in at {centre}");
        self.runtime
            .block_on(clients.acknowledged(&what, 3, is_login_here));
    }

    /// Asserts that this centre kept the acknowledged writes selected by `which`: the participants
    /// exist, and the latest passwords work (I11).
    pub(crate) fn assert_writes_kept(
        &self,
        centre: &str,
        record: &ClientHistory,
        which: impl Fn(&ClientAttempt) -> bool,
    ) {
        self.runtime.block_on(async {
            let endpoints = self.cluster.operators_at(centre);
            let firms = self.cluster.firms_at(&endpoints).await;
            let lost = record.lost_firms(&firms, &which);
            assert!(lost.is_empty(), "I11: {lost:?}");
            let endpoints = self.cluster.front_at(centre);
            record
                .assert_passwords_survive(&self.cluster, &endpoints, &which)
                .await;
        });
    }
}
