//! Tests recovery from a failed failover: a promotion interrupted after fencing, and an old primary
//! with one surviving node (replication.md, "Promotion", "Reinstate").

use std::path::Path;

use domain::access::approval::{Act, Approval};
use domain::topology::promotion::Certificate;
use domain::{NodeId, OperatorId};
use proto::operator::v1::{Fence, Loss, PromotionTerms};
use server::convert;
use server::node::Fault;
use tests::cast::CHAN;
use tests::cluster::{EAST, WEST, refused, until_said};
use tests::record::{Answer, Kept, listed};
use tests::{Cluster, Recorder};
use tidemark::commands;
use tidemark::commands::cluster::centre::args::{Centre, Reinstate};
use tidemark::commands::cluster::centre::terms;
use tidemark::commands::cluster::node::args::{Add, Node};
use tidemark::exit::{Exit, Failure};
use tidemark::operator::approval::LinePosition;
use tidemark::render::{Format, Output};

use crate::centres::{assess, promote, protected, release, status};
use crate::moves::{promoted, reinstate};

/// The assessed terms, with any loss accepted.
fn accepts(terms: Option<PromotionTerms>) -> PromotionTerms {
    PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        reason: "the east is to be left".to_owned(),
        ..terms.unwrap()
    }
}

/// Builds the promotion order that both operators' signatures would produce.
async fn certificate(cluster: &Cluster, asked: &PromotionTerms) -> Certificate {
    let terms = terms::read(asked).unwrap();
    let act = Act::Promotion(Box::new(terms.clone()));
    let state = cluster.node(4).lines().main().state();
    let place = (state.cluster().unwrap(), state.header().epoch);
    let seen = LinePosition::from_status(&status(cluster, 4).await).unwrap();
    let by = [(1, "alice"), (2, "bob")].map(|(operator, name)| {
        let said = cluster.pen(operator).sign(&act, &seen).unwrap();
        let expires_at = convert::read_time(&said.expire_time.unwrap()).unwrap();
        let approval = Approval {
            statement: act.statement(place, said.index, expires_at),
            key: credential::pki::certificate::spki_fingerprint(&said.certificate).unwrap(),
            certificate: said.certificate,
            signature: said.signature,
        };
        (OperatorId::parse(name).unwrap(), approval)
    });
    Certificate {
        terms,
        by: by.into_iter().collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_retried_after_fencing_has_known_loss_and_no_conflict_i12() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    protected(&cluster).await;
    let terms = accepts(assess(&cluster, 4).await.unwrap().terms);
    let first = certificate(&cluster, &terms).await;
    let west = cluster.node(4).lines();
    for node in 1..=3 {
        let shown = west
            .failover_client()
            .show_certificate(NodeId(node), &first)
            .await
            .unwrap();
        assert!(shown.fenced, "node {node}");
    }
    // Before west receives the order, another operator unfreezes its nodes.
    assert_eq!(release(&cluster, 6).await.unwrap(), [4, 5, 6]);

    let terms = accepts(assess(&cluster, 5).await.unwrap().terms);
    promote(&cluster, 1, 5, &terms).await.unwrap();
    let done = promote(&cluster, 2, 5, &terms).await.unwrap();
    assert_eq!(done.primary, WEST);
    assert_eq!(done.fence(), Fence::Acknowledged);
    assert_ne!(
        done.loss(),
        Loss::Unknown,
        "the old primary says what it has"
    );
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
    for node in 1..=6 {
        let standing = cluster.node(node).lines().failover().standing();
        assert_eq!(standing.conflicting, None, "node {node}");
        let told = status(&cluster, node).await;
        let alarm = told
            .reasons
            .iter()
            .find(|one| one.contains("two promotion orders"));
        assert_eq!(alarm, None, "node {node}");
    }
}

/// The approvals are lost with the node that collected them, and the next terms omit that node.
#[tokio::test(flavor = "multi_thread")]
async fn losing_the_promoting_node_after_fencing_requires_a_release_before_retry_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    protected(&cluster).await;
    let terms = accepts(assess(&cluster, 4).await.unwrap().terms);
    let first = certificate(&cluster, &terms).await;
    for node in 1..=3 {
        let west = cluster.node(4).lines();
        let shown = west
            .failover_client()
            .show_certificate(NodeId(node), &first)
            .await
            .unwrap();
        assert!(shown.fenced, "node {node}");
    }
    cluster.stop(4).await;

    let terms = accepts(assess(&cluster, 5).await.unwrap().terms);
    assert_eq!(terms.left_out_node_ids, [4]);
    promote(&cluster, 1, 5, &terms).await.unwrap();
    let told = promote(&cluster, 2, 5, &terms).await.unwrap_err();
    assert!(told.message().contains("centre release"), "{told:?}");
    assert_eq!(refused::<()>(Err(told)), "NOT_PROMOTED");
    assert_eq!(release(&cluster, 5).await.unwrap(), [5, 6]);
    let terms = accepts(assess(&cluster, 5).await.unwrap().terms);
    promote(&cluster, 1, 5, &terms).await.unwrap();
    let done = promote(&cluster, 2, 5, &terms).await.unwrap();
    assert_eq!(
        (done.primary.as_str(), done.fence()),
        (WEST, Fence::Acknowledged)
    );
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
}

/// The arguments of `centre reinstate` for east, with these nodes declared dead.
fn back(cluster: &Cluster, operator: &str, out: &Path, dead: &[u64]) -> Centre {
    let Centre::Reinstate(flags) = reinstate(cluster, operator, out, false) else {
        panic!("another act");
    };
    Centre::Reinstate(Reinstate {
        name_dead: dead.to_vec(),
        ..flags
    })
}

async fn said(flags: &Centre) -> Result<(), Failure> {
    commands::cluster::centre::run(flags, Output::new(Format::Json)).await
}

/// Adds a node to east as both operators, without starting it.
async fn new_machine(cluster: &Cluster, out: &Path) {
    for operator in ["alice", "bob"] {
        let Centre::Reinstate(flags) = reinstate(cluster, operator, out, false) else {
            panic!("another act");
        };
        let add = Node::Add(Add {
            number: 7,
            centre: EAST.to_owned(),
            address: "127.0.0.1:1".to_owned(),
            connection: flags.connection,
            change: flags.change,
        });
        let said = commands::cluster::node::run(&add, Output::new(Format::Json)).await;
        said.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reinstatement_lists_dropped_writes_from_a_single_surviving_node_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    protected(&cluster).await;
    let mut clients = Recorder::start(&cluster).await;
    clients.enters_firms('E', cluster.operators_at(EAST));
    let found = assess(&cluster, 4).await.unwrap();
    let alone = |one: &Answer| one.kept() == Some(Kept::Alone) && one.is_firm();
    clients
        .acknowledged("the east answers alone", 5, alone)
        .await;
    let record = clients.end().await;
    // East is destroyed, and only node 1 survives.
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "the east is burnt".to_owned(),
        ..found.terms.unwrap()
    };
    promoted(&cluster, &terms).await;
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dropped.json");
    new_machine(&cluster, &out).await;
    cluster.restart(1).await;

    let unnamed = back(&cluster, "alice", &out, &[]);
    until_said("it says whom to name", async || {
        let told = said(&unnamed).await.unwrap_err().to_string();
        let is_told = told.contains("1 of 3 nodes") && told.contains("--name-dead 2,3");
        is_told.then_some(()).ok_or(told)
    })
    .await;
    let some = said(&back(&cluster, "alice", &out, &[2])).await;
    assert_eq!(some.unwrap_err().exit, Exit::PreCheck);
    let alive = said(&back(&cluster, "alice", &out, &[1, 2, 3])).await;
    let alive = alive.unwrap_err().to_string();
    assert!(alive.contains("node 1 is reachable"), "{alive}");

    said(&back(&cluster, "alice", &out, &[2, 3])).await.unwrap();
    let rows = listed(&std::fs::read_to_string(&out).unwrap());
    let missing = record.unlisted(&rows, alone);
    let answered = record.acknowledged().filter(|one| alone(one)).count();
    assert!(missing.len() < answered, "nothing is listed");
    let second = back(&cluster, "bob", &out, &[2, 3]);
    let comes = async {
        let fault = cluster.node(1).failed().await;
        assert!(matches!(fault, Fault::AnotherLife(_)), "{fault}");
        cluster.stop(1).await;
        cluster.restart(1).await;
    };
    let (done, ()) = tokio::join!(said(&second), comes);
    let done = done.unwrap_err();
    assert_eq!(done.exit, Exit::Loss, "{done}");
    assert!(done.what.contains("only by node 2, 3"), "{done}");
    assert_eq!(cluster.node(1).lines().id(), NodeId(1_001));
}
