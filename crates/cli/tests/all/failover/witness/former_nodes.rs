//! The witness and the nodes refuse the certificates of removed and replaced nodes.

use std::collections::BTreeSet;
use std::fs;

use consensus::replication::transport::peers::{Dialer, Peers};
use consensus::replication::transport::versions::Versions;
use domain::NodeId;
use domain::primitives::encoding::{decode, encode};
use domain::topology::cluster::Founding;
use domain::topology::witness::{
    Operation, Record, Refusal, Request, Roster, SignedRecord, Tenure,
};
use proto::peer::v1::peer_service_client::PeerServiceClient;
use proto::peer::v1::witness_service_client::WitnessServiceClient;
use proto::peer::v1::{DecideRequest, ProposeRequest};
use tonic::Code;
use tonic::transport::{ClientTlsConfig, Identity};

use super::harness::{
    EAST, WEST, Witness, as_bob, create, pass_minutes_until, rotate_key, start, succeed,
    until_done, wait_for, wait_for_epoch, wait_until_ready,
};
use crate::cluster::{
    Cluster, code_and_text, free_ports, repository, tidemark, until, until_ok, with,
};
use crate::exit::{DONE, LOSS};
use crate::operations::nodes::prepare_node;

/// A copy of a node's certificate and key.
struct NodeCopy {
    slot: NodeId,

    certificate: String,
    key: String,
    founding: Founding,
}

impl NodeCopy {
    fn new(cluster: &Cluster, node: u64) -> Self {
        let read =
            |name: &str| fs::read_to_string(cluster.path(&format!("nodes/{node}/{name}"))).unwrap();
        Self {
            slot: NodeId(node),
            certificate: read("node.pem"),
            key: read("node.key"),

            founding: serde_json::from_str(&read("founding.json")).unwrap(),
        }
    }

    /// Calls as the primary of a later epoch, and reports itself as the only member at `version`.
    fn call(
        &self,
        operation: Operation,
        seen: u64,
        version: u64,
    ) -> Option<(Record, Option<Refusal>)> {
        let tenure = Tenure {
            epoch: 9,
            generation: 0,
            primary: "east".parse().unwrap(),
        };
        let roster = Roster {
            version: (version, 0),
            slots: BTreeSet::from([self.slot]),
            retired_keys: BTreeSet::new(),
        };
        let cluster = self.founding.cluster;
        let message = DecideRequest {
            cluster: cluster.0.to_vec().into(),
            centre: "east".to_owned(),
            request: encode(&Request {
                tenure,
                seen,
                operation,
            })
            .into(),
            dry_run: false,
            roster: encode(&roster).into(),
            ..DecideRequest::default()
        };
        let response = tokio::runtime::Runtime::new().unwrap().block_on(async {
            let tls =
                ClientTlsConfig::new().identity(Identity::from_pem(&self.certificate, &self.key));
            let dialer = Dialer::tls(tls, server::peer_name);
            let peers = Peers::new(cluster, self.slot, dialer, &Versions::default(), []).unwrap();
            let channel = peers.witness_channel(&self.founding.witness.as_ref().unwrap().settings);
            WitnessServiceClient::new(channel.unwrap())
                .decide(message)
                .await
                .ok()
        });
        let response = response?.into_inner();
        let signed: SignedRecord = decode(&response.record).unwrap();
        Some((signed.record, decode(&response.refusal).ok()))
    }

    /// Waits until a read, with an outdated roster, has this result.
    fn wait_for(&self, expected: Option<Refusal>) {
        until("the witness knows the members", || {
            self.call(Operation::Read, 0, 0)
                .is_some_and(|(_, refusal)| refusal == expected)
        });
    }

    /// Waits until the node responds to an empty proposal with this code.
    fn wait_for_proposal(&self, cluster: &Cluster, node: u64, expected: Code) {
        let config =
            server::Config::read(&cluster.path(&format!("nodes/{node}/node.toml"))).unwrap();
        let (anchors, name) = (
            fs::read_to_string(&config.anchors.peer).unwrap(),
            server::peer_name(NodeId(node)),
        );
        let tls = client::Tls::from_pem(&anchors, &self.certificate, &self.key, &name);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        until_ok("the node knows the members", || {
            runtime.block_on(async {
                let mut peer =
                    PeerServiceClient::new(tls.channel(&config.listen.peer.to_string()).unwrap());
                let status = peer.propose(ProposeRequest::default()).await.unwrap_err();
                (status.code() == expected)
                    .then_some(())
                    .ok_or(status.to_string())
            })
        });
    }

    /// Restarts the witness, and asserts that this copy can neither take a grant nor disable it.
    fn assert_refused_after_restart(&self, cluster: &Cluster, witness: Witness) {
        drop(witness);
        let _restarted = Witness::start(&cluster.path("witness"));
        self.wait_for(Some(Refusal::NotMember));
        let before = self.call(Operation::Read, 0, 0).unwrap();
        for seen in [before.0.sequence, u64::MAX] {
            assert_eq!(self.call(Operation::Degrade, seen, 9).unwrap(), before);
        }
    }
}

#[test]
fn node_that_a_promotion_removed_can_neither_write_nor_change_the_witness() {
    let (mut cluster, witness) = start("automatic", |_| ());
    let copy = NodeCopy::new(&cluster, EAST);
    copy.wait_for_proposal(&cluster, WEST, Code::InvalidArgument);
    copy.wait_for(None);
    cluster.kill(&[EAST]);
    wait_for_epoch(&cluster, WEST, 2);
    copy.wait_for_proposal(&cluster, WEST, Code::PermissionDenied);
    copy.wait_for(Some(Refusal::NotMember));
    cluster.kill(&[WEST]);
    copy.assert_refused_after_restart(&cluster, witness);
}

#[test]
fn replaced_nodes_key_works_only_while_its_successor_uses_it() {
    let (mut cluster, witness) = start("manual", |_| ());
    let copy = NodeCopy::new(&cluster, WEST);
    cluster.kill(&[WEST]);
    let replace = ["node", "replace", "2", "--confirm", "2"];
    let replace = with(&replace, &["--reason", "disk stolen"]);
    succeed(&cluster, &replace);
    succeed(&cluster, &as_bob(&replace));
    copy.wait_for(Some(Refusal::NotMember));

    fs::remove_dir_all(cluster.path("nodes/2/data")).unwrap();
    cluster.spawn(&[WEST]);
    copy.wait_for(None);
    wait_until_ready(&cluster, WEST);
    copy.wait_for_proposal(&cluster, EAST, Code::InvalidArgument);

    cluster.kill(&[WEST]);
    let folder = cluster.path("");
    let renew = ["certificate", "renew", "node/2", "--new-key", "--dir"];
    let (code, text) = code_and_text(&tidemark(&with(&renew, &[folder.to_str().unwrap()])));
    assert_eq!(code, DONE, "{text}");
    cluster.spawn(&[WEST]);
    copy.wait_for(Some(Refusal::NotMember));
    wait_until_ready(&cluster, WEST);
    copy.wait_for_proposal(&cluster, EAST, Code::PermissionDenied);

    // The old key at the successor's address.
    cluster.kill(&[WEST]);
    fs::write(cluster.path("nodes/2/node.pem"), &copy.certificate).unwrap();
    fs::write(cluster.path("nodes/2/node.key"), &copy.key).unwrap();
    cluster.spawn(&[WEST]);
    wait_for(&cluster, WEST, "it responds", |_| true);
    wait_for(&cluster, EAST, "the primary degrades", |witness| {
        witness["grant"] == "degrade"
    });
    cluster.expect(&create("C00081"), LOSS, &[]);
    cluster.kill(&[EAST, WEST]);
    copy.assert_refused_after_restart(&cluster, witness);
}

#[test]
fn frozen_node_still_refuses_a_removed_one() {
    let mut cluster = Cluster::start_nodes(&[1, 2, 3, 4], || {
        Cluster::initialise_with(
            &repository("deploy/london/timetable.toml"),
            &["--nodes", "2"],
        )
    });
    let copy = NodeCopy::new(&cluster, 4);
    copy.wait_for_proposal(&cluster, 3, Code::InvalidArgument);
    let remove = [
        "node",
        "remove",
        "4",
        "--confirm",
        "4",
        "--reason",
        "stolen",
    ];
    succeed(&cluster, &remove);
    succeed(&cluster, &as_bob(&remove));
    copy.wait_for_proposal(&cluster, 3, Code::PermissionDenied);
    cluster.kill(&[4]);
    let promote = [
        "centre",
        "promote",
        "--accept-loss=0",
        "--to",
        "west",
        "--confirm",
        "west",
        "--node",
        "3",
    ];
    cluster.expect(&with(&promote, &["--reason", "test"]), DONE, &["1 of 2"]);
    copy.wait_for_proposal(&cluster, 3, Code::PermissionDenied);
}

#[test]
fn node_whose_addition_was_dropped_cannot_write_or_return_automatically() {
    let (mut cluster, witness) = start("automatic", |_| ());
    let port = free_ports();
    assert_eq!(prepare_node(&cluster, "3", "east", port).0, DONE);
    let add = format!(
        "node add 3 --centre east --address 127.0.0.1:{} --reason test",
        port + 3
    );
    let add: Vec<_> = add.split(' ').collect();
    succeed(&cluster, &add);
    // East can neither protect the addition nor degrade, so it never acknowledges it.
    drop(witness);
    cluster.kill(&[WEST]);
    cluster.spawn(&[3]);
    cluster.operator(&with(&as_bob(&add), &["--timeout", "5s"]));
    until_ok("the added node has the log", || {
        let (_, text) = cluster.operator(&["status", "--nodes", "--node", "1"]);
        text.contains("2/2").then_some(()).ok_or(text)
    });
    cluster.kill(&[EAST, 3]);
    let _witness = Witness::start(&cluster.path("witness"));
    cluster.spawn(&[WEST]);
    let promote: Vec<_> = "centre promote --to west --confirm west --reason lost"
        .split(' ')
        .collect();
    until_done(&cluster, WEST, &promote);
    until_done(&cluster, WEST, &as_bob(&promote));
    wait_for_epoch(&cluster, WEST, 2);
    NodeCopy::new(&cluster, 3).wait_for_proposal(&cluster, WEST, Code::PermissionDenied);

    let keys = [EAST, WEST, 3].map(|node| cluster.path(&format!("nodes/{node}/keys.toml")));
    rotate_key(&cluster, WEST);
    fs::copy(&keys[1], &keys[0]).unwrap();
    cluster.spawn(&[EAST, 3]);
    let assess = "centre reinstate --centre east --node 2 --reason test --dry-run";
    until_ok("the added node is checked too", || {
        let (_, text) = cluster.operator(&assess.split(' ').collect::<Vec<_>>());
        text.contains("node 3 lacks key 3")
            .then_some(())
            .ok_or(text)
    });
    fs::copy(&keys[1], &keys[2]).unwrap();
    pass_minutes_until(&cluster, WEST, |text| !text.contains("degraded since"));
    cluster.expect(
        &["status", "--nodes", "--node", "2"],
        DONE,
        &["east ready (1/1"],
    );
}
