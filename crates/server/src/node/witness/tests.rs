//! Tests a witness through real TLS connections, which use the nodes' own dialer.

use std::fs;

use consensus::replication::transport::peers::{Dialer, Peers};
use consensus::replication::transport::versions::Versions;
use credential::SystemEntropy;
use credential::pki::authority::{Authority, Validity};
use credential::pki::certificate::{self, Holder};
use domain::primitives::encoding;
use domain::topology::witness::{
    Grant, Operation, Request, Settings, SignedRecord, Tenure, WitnessMode,
};
use domain::{ClusterId, NodeId, UnixMs};
use proto::peer::v1::witness_service_client::WitnessServiceClient;
use proto::peer::v1::{DecideRequest, DecideResponse};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use tonic::{Code, Status};

use super::*;

const CLUSTER: ClusterId = ClusterId([7; 16]);
const VALIDITY: Validity = Validity {
    not_before: UnixMs(1_600_000_000_000),
    not_after: UnixMs(4_000_000_000_000),
};
const CONFIG: &str = r#"cluster = "07070707-0707-0707-0707-070707070707"
data = "data"
private_key = "witness.key"
[listen]
peer = "127.0.0.1:0"
health = "127.0.0.1:0"
[anchors]
peer = "peer.pem"
"#;

/// A witness's folder, and the CA that it trusts.
struct Site {
    folder: tempfile::TempDir,
    ca: Authority,
}

impl Site {
    fn new() -> Self {
        let site = Self {
            folder: tempfile::tempdir().unwrap(),
            ca: Authority::create("peer", VALIDITY).unwrap(),
        };
        site.write("witness.toml", CONFIG);
        site.write("witness.key", &new_identity().to_pem());
        site.write("peer.pem", site.ca.certificate_pem());
        site
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    fn config(&self) -> Result<WitnessConfig, crate::config::Error> {
        WitnessConfig::read(&self.folder.path().join("witness.toml"))
    }

    async fn start(&self) -> WitnessProcess {
        WitnessProcess::start(self.config().unwrap()).await.unwrap()
    }

    async fn start_error(&self) -> String {
        let started = WitnessProcess::start(self.config().unwrap()).await;
        started.err().unwrap().to_string()
    }
}

fn new_identity() -> WitnessIdentity {
    WitnessIdentity::generate(&SystemEntropy::new()).unwrap()
}

/// A caller's TLS settings, and the witness that it expects.
struct Caller {
    tls: ClientTlsConfig,
    witness: Settings,
}

impl Caller {
    fn new(ca: &Authority, cluster: ClusterId, holder: Holder, witness: &WitnessProcess) -> Self {
        let identity = certificate::Identity { cluster, holder };
        let issued = ca.issue_client(&identity, VALIDITY).unwrap();
        let identity = Identity::from_pem(&issued.certificate_pem, issued.key_pem.as_bytes());
        Self {
            tls: ClientTlsConfig::new()
                .identity(identity)
                .ca_certificate(Certificate::from_pem(ca.certificate_pem())),
            witness: Settings {
                key: witness.key(),
                address: witness.address().to_string(),
                mode: WitnessMode::Manual,
                unattended: false,
                protects_drills: false,
            },
        }
    }

    fn node(ca: &Authority, witness: &WitnessProcess) -> Self {
        Self::new(ca, CLUSTER, Holder::Node(NodeId(1)), witness)
    }

    /// Calls as the primary, on a new connection.
    async fn call(&self, operation: Operation, seen: u64) -> Result<DecideResponse, Status> {
        let dialer = Dialer::tls(self.tls.clone(), crate::config::peer_name);
        let peers = Peers::new(CLUSTER, NodeId(1), dialer, &Versions::default(), []).unwrap();
        let mut client = WitnessServiceClient::new(peers.witness_channel(&self.witness).unwrap());
        let request = Request {
            tenure: Tenure {
                epoch: 1,
                generation: 0,
                primary: "east".parse().unwrap(),
            },
            seen,
            operation,
        };
        let call = client.decide(DecideRequest {
            cluster: CLUSTER.0.to_vec().into(),
            centre: "east".to_owned(),
            request: encoding::encode(&request).into(),
            ..DecideRequest::default()
        });
        let response = tokio::time::timeout(Duration::from_secs(30), call).await;
        response.unwrap().map(tonic::Response::into_inner)
    }

    /// Returns the record after an operation, and verifies its signature.
    async fn record(&self, operation: Operation) -> Record {
        let response = self.call(operation, 0).await.unwrap();
        let signed: SignedRecord = encoding::decode(&response.record).unwrap();
        assert_eq!(signed.witness, self.witness.key);
        assert!(credential::witness::verify(CLUSTER, &signed));
        signed.record
    }
}

async fn get(witness: &WitnessProcess, path: &str) -> String {
    let stream = tokio::net::TcpStream::connect(witness.health_address().unwrap()).await;
    let (mut stream, mut response) = (stream.unwrap(), String::new());
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn node_that_knows_only_the_key_gets_a_grant_that_survives_a_restart() {
    let site = Site::new();
    let witness = site.start().await;
    let node = Caller::node(&site.ca, &witness);
    let granted = node.record(Operation::Degrade).await;
    assert_eq!((granted.sequence, granted.grant), (1, Some(Grant::Degrade)));
    witness.stop().await;

    let witness = site.start().await;
    let node = Caller::node(&site.ca, &witness);
    assert_eq!(node.record(Operation::Read).await, granted);
}

#[tokio::test]
async fn node_rejects_a_witness_with_another_key_in_the_handshake() {
    let site = Site::new();
    let witness = site.start().await;
    let mut node = Caller::node(&site.ca, &witness);
    node.witness.key = new_identity().key();
    let error = format!("{:?}", node.call(Operation::Read, 0).await.unwrap_err());
    assert!(error.contains("BadSignature"), "{error}");
}

#[tokio::test]
async fn witness_refuses_other_clusters_other_roles_and_other_cas() {
    let site = Site::new();
    let witness = site.start().await;
    let operator = Holder::Operator("alice".parse().unwrap());
    for (cluster, holder, problem) in [
        (ClusterId([8; 16]), Holder::Node(NodeId(1)), "belongs to"),
        (CLUSTER, operator, "only nodes"),
    ] {
        let caller = Caller::new(&site.ca, cluster, holder, &witness);
        let status = caller.call(Operation::Degrade, 0).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
        assert!(status.message().contains(problem), "{status}");
    }
    let stranger = Caller::node(&Authority::create("other", VALIDITY).unwrap(), &witness);
    assert!(stranger.call(Operation::Degrade, 0).await.is_err());
    let node = Caller::node(&site.ca, &witness);
    assert_eq!(node.record(Operation::Read).await.sequence, 0);
}

#[tokio::test]
async fn witness_reloads_its_anchors_and_keeps_them_if_the_file_is_damaged() {
    let site = Site::new();
    let witness = site.start().await;
    let new_ca = Authority::create("new", VALIDITY).unwrap();
    let old = Caller::node(&site.ca, &witness);
    let new = Caller::node(&new_ca, &witness);
    site.write("peer.pem", "half a file");
    let error = witness.reload_anchors().await.unwrap_err().to_string();
    assert!(error.contains("peer.pem"), "{error}");
    old.record(Operation::Read).await;

    site.write("peer.pem", new_ca.certificate_pem());
    witness.reload_anchors().await.unwrap();
    new.record(Operation::Read).await;
    assert!(old.call(Operation::Read, 0).await.is_err());
}

#[tokio::test]
async fn second_witness_on_a_data_folder_is_refused_but_a_check_passes() {
    let site = Site::new();
    let witness = site.start().await;
    let error = site.start_error().await;
    assert!(error.contains("in use by another process"), "{error}");
    let config = site.config().unwrap();
    assert_eq!(WitnessProcess::check(&config).await.unwrap(), witness.key());
}

#[tokio::test]
async fn witness_refuses_a_damaged_record_or_another_keys_and_leaves_it_alone() {
    let site = Site::new();
    site.start().await.stop().await;
    let path = site.folder.path().join("data/record");
    let mut bytes = fs::read(&path).unwrap();
    site.write("witness.key", &new_identity().to_pem());
    let error = site.start_error().await;
    assert!(error.contains("belongs to witness"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), bytes);

    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, &bytes).unwrap();
    let error = site.start_error().await;
    assert!(error.contains("is damaged"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), bytes);
}

#[tokio::test]
async fn witness_on_an_old_copy_is_alive_but_not_ready() {
    let site = Site::new();
    let witness = site.start().await;
    assert!(get(&witness, "/readyz").await.starts_with("HTTP/1.0 200"));
    let node = Caller::node(&site.ca, &witness);
    let response = node.call(Operation::Read, 5).await.unwrap();
    assert!(response.record.is_empty());
    let page = get(&witness, "/readyz").await;
    assert!(page.starts_with("HTTP/1.0 503") && page.contains("old copy"));
    assert!(get(&witness, "/livez").await.starts_with("HTTP/1.0 200"));
}

#[tokio::test]
async fn witness_names_a_key_or_an_anchor_file_of_the_wrong_kind() {
    let site = Site::new();
    let leaf = site.ca.issue_node(CLUSTER, NodeId(1), &[], &[], VALIDITY);
    site.write("peer.pem", &leaf.unwrap().certificate_pem);
    let error = site.start_error().await;
    assert!(error.contains("none of a CA"), "{error}");
    site.write("witness.key", site.ca.key_pem());
    let error = site.start_error().await;
    assert!(
        error.contains("witness.key: it is not an Ed25519"),
        "{error}"
    );
    assert!(!site.folder.path().join("data").exists());
}

#[test]
fn witness_config_accepts_windows_text_and_names_each_mistake() {
    let site = Site::new();
    let config = site.config().unwrap();
    assert_eq!(config.data, site.folder.path().join("data"));
    let windows = format!("\u{feff}{}", CONFIG.replace('\n', "\r\n"));
    site.write("witness.toml", &windows);
    assert_eq!(site.config().unwrap(), config);
    for (text, problem) in [
        (format!("node = 1\n{CONFIG}"), "unknown field `node`"),
        (CONFIG.replace("health", "helth"), "unknown field `helth`"),
        (CONFIG.replace("data = ", "# "), "missing field `data`"),
        (CONFIG.replace("-0707-", "-"), "not a UUID"),
        (CONFIG.replace(":0", ""), "not a host and a port"),
        ("#".repeat(70_000), "larger than 64 KiB"),
    ] {
        site.write("witness.toml", &text);
        let error = site.config().unwrap_err().to_string();
        assert!(error.contains("witness.toml"), "{error}");
        assert!(error.contains(problem), "{error}");
    }
}
