//! Fuzzes the peer RPCs, with a valid node certificate and valid line names. Each call must get a
//! response, no node may stop, and the nodes' digests must stay equal.
//!
//! Nodes trust well-formed peer messages. So Raft payloads are sent only as meaningless bytes, and
//! a node that an input has frozen is released again.

use std::fs;

use domain::directory::account;
use domain::primitives::encoding;
use domain::{Actor, Command, NodeId};
use fuzz::FuzzRng;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value,
};
use tests::Cluster;
use tests::cast::CHAN;
use tests::raw::send_whole;
use tonic::Code;
use tonic::transport::Channel;

use crate::Run;
use crate::messages::{COMPARED_EVERY, RESPONSE_TIMEOUT, assert_nodes_agree, message};

const SERVICE: &str = "tidemark.peer.v1.PeerService";
/// The node whose certificate the fuzzer uses.
const CALLER: u64 = 1;
/// The start of the transport's error for bytes that are not a valid message.
const DECODE_ERROR: &str = "failed to decode Protobuf message";
/// The upper limit for a proposal's deadline, within which it waits for a leader.
const DEADLINE_MS_MAX: usize = 500;

/// Connects to a node's peer listener, as node `CALLER`.
fn dial(cluster: &Cluster, node: u64) -> Channel {
    let file = |path: &str| fs::read_to_string(cluster.folder().join(path)).unwrap();
    let own = |kind: &str| file(&format!("nodes/{CALLER}/node.{kind}"));
    let name = server::peer_name(NodeId(node));
    let tls = client::Tls::from_pem(&file("ca/peer.pem"), &own("pem"), &own("key"), &name);
    tls.channel(&cluster.node(node).addresses().peer.to_string())
        .unwrap()
}

/// The cluster and line ids that a message needs to pass the first checks.
struct ValidIds {
    line: Vec<u8>,
    cluster: Vec<u8>,
}

impl ValidIds {
    fn from_cluster(cluster: &Cluster) -> Self {
        let line = cluster.node(CALLER).lines().main().reference();
        let line = consensus::replication::transport::wire::line_ref(&line);
        Self {
            cluster: line.cluster.to_vec(),
            line: line.encode_to_vec(),
        }
    }

    fn fill_in(&self, rng: &FuzzRng, message: &mut DynamicMessage) {
        let fields: Vec<_> = message.descriptor().fields().collect();
        for field in fields {
            match (field.name(), field.kind()) {
                ("cluster", Kind::Bytes) => {
                    message.set_field(&field, Value::Bytes(self.cluster.clone().into()));
                }
                (part @ ("actor" | "command"), Kind::Bytes) => {
                    let bytes = proposal_part(part);
                    let bytes = match rng.below(3) {
                        0 => rng.mutate(&bytes),
                        _ => bytes,
                    };
                    message.set_field(&field, Value::Bytes(bytes.into()));
                }
                ("deadline_ms", Kind::Uint32) => {
                    let deadline_ms = u32::try_from(rng.below(DEADLINE_MS_MAX)).unwrap();
                    message.set_field(&field, Value::U32(deadline_ms));
                }
                (_, Kind::Message(descriptor)) if descriptor.name() == "LineRef" => {
                    let line = DynamicMessage::decode(descriptor, self.line.as_slice()).unwrap();
                    message.set_field(&field, Value::Message(line));
                }
                (_, Kind::Message(_)) if message.has_field(&field) && !field.is_list() => {
                    if let Value::Message(nested) = message.get_field_mut(&field) {
                        self.fill_in(rng, nested);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Encodes the `actor` or the `command` of a harmless proposal.
fn proposal_part(part: &str) -> Vec<u8> {
    if part == "actor" {
        return encoding::encode(&Actor::Operator("alice".parse().unwrap()));
    }
    encoding::encode(&Command::Account(account::Command::SetTitle {
        account: CHAN.id.parse().unwrap(),
        token: None,
        title: "Somebody".to_owned(),
        seen: None,
    }))
}

fn body(cluster: &Cluster, run: &Run, ids: &ValidIds, input: &MessageDescriptor) -> Vec<u8> {
    let mut body = message(cluster, &run.rng, input, 0);
    if run.rng.below(8) != 0 {
        ids.fill_in(&run.rng, &mut body);
    }
    let body = body.encode_to_vec();
    match run.rng.below(4) {
        0 => run.rng.mutate(&body),
        _ => body,
    }
}

pub(crate) async fn fuzz_peers(cluster: &Cluster, run: &mut Run) {
    cluster.serves_at("2023-06-10 18:00").await;
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let rpcs: Vec<_> = pool
        .get_service_by_name(SERVICE)
        .unwrap()
        .methods()
        .collect();
    let nodes: Vec<Channel> = (2..=6).map(|node| dial(cluster, node)).collect();
    let ids = ValidIds::from_cluster(cluster);
    while run.should_continue() {
        let rpc = run.rng.choose(&rpcs);
        let body = body(cluster, run, &ids, &rpc.input());
        let path = format!("/{SERVICE}/{}", rpc.name());
        let sent = send_whole(run.rng.choose(&nodes), &path, body);
        let Ok(response) = tokio::time::timeout(RESPONSE_TIMEOUT, sent).await else {
            panic!("{path} timed out");
        };
        if let Err(status) = &response {
            let is_fault = matches!(status.code(), Code::Internal | Code::Unknown);
            let is_decode_error = status.message().starts_with(DECODE_ERROR);
            assert!(!is_fault || is_decode_error, "{path}: {status:?}");
        }
        run.count(response.is_ok());
        if rpc.name() == "Seal" && response.is_ok() {
            release_all(cluster).await;
        }
        if run.tried.is_multiple_of(COMPARED_EVERY) {
            assert_nodes_agree(cluster).await;
        }
    }
    release_all(cluster).await;
    assert_nodes_agree(cluster).await;
}

/// Unfreezes every node.
async fn release_all(cluster: &Cluster) {
    for node in 1..=6 {
        let lines = cluster.node(CALLER).lines();
        lines
            .failover_client()
            .request_release_any(NodeId(node))
            .await
            .unwrap();
    }
}
