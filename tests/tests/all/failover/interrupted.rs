//! Tests recovery from a failed failover: a promotion interrupted after fencing, and an old primary
//! with one surviving node (replication.md, "Promotion", "Reinstate").

use std::path::Path;

use domain::access::approval::{Act, Approval};
use domain::topology::promotion::PromotionOrder;
use domain::{NodeId, OperatorId};
use proto::operator::v1::{Fence, Loss, PromotionTerms};
use server::convert;
use server::node::Fault;
use tests::cast::CHAN;
use tests::cluster::{EAST, WEST, refused, until_ok};
use tests::record::{ClientAttempt, Durability, listed};
use tests::{Cluster, Recorder};
use tidemark::commands;
use tidemark::commands::cluster::centre::args::{Centre, Reinstate};
use tidemark::commands::cluster::centre::terms;
use tidemark::commands::cluster::node::args::{Add, Node};
use tidemark::exit::{Exit, Failure};
use tidemark::operator::approval::LinePosition;
use tidemark::render::{Format, Output};

use crate::failover::centres::{assess, promote, release, status, wait_until_protected};
use crate::failover::under_load::{promote_west, reinstate};

/// The assessed terms, with any loss accepted.
fn accepting_any_loss(terms: Option<PromotionTerms>) -> PromotionTerms {
    PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        reason: "planned failover from east".to_owned(),
        ..terms.unwrap()
    }
}

/// Builds the promotion order that both operators' signatures would produce.
async fn promotion_order(cluster: &Cluster, requested: &PromotionTerms) -> PromotionOrder {
    let terms = terms::read(requested).unwrap();
    let operation = Act::Promotion(Box::new(terms.clone()));
    let state = cluster.node(4).lines().main().state();
    let place = (state.cluster().unwrap(), state.header().epoch);
    let position = LinePosition::from_status(&status(cluster, 4).await).unwrap();
    let by = [(1, "alice"), (2, "bob")].map(|(operator, name)| {
        let signed = cluster
            .signer(operator)
            .sign(&operation, &position)
            .unwrap();
        let expires_at = convert::read_time(&signed.expire_time.unwrap()).unwrap();
        let approval = Approval {
            statement: operation.statement(place, signed.index, expires_at),
            key: credential::pki::certificate::spki_fingerprint(&signed.certificate).unwrap(),
            certificate: signed.certificate,
            signature: signed.signature,
        };
        (OperatorId::parse(name).unwrap(), approval)
    });
    PromotionOrder {
        terms,
        by: by.into_iter().collect(),
        claim: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_retried_after_the_primary_was_fenced_can_still_report_its_data_loss_i12() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let terms = accepting_any_loss(assess(&cluster, 4).await.unwrap().terms);
    let first = promotion_order(&cluster, &terms).await;
    let west = cluster.node(4).lines();
    for node in 1..=3 {
        let shown = west
            .failover_client()
            .send_order(NodeId(node), &first)
            .await
            .unwrap();
        assert!(shown.fenced, "node {node}");
    }
    // Before west receives the order, another operator unfreezes its nodes.
    assert_eq!(release(&cluster, 6).await.unwrap(), [4, 5, 6]);

    let terms = accepting_any_loss(assess(&cluster, 5).await.unwrap().terms);
    promote(&cluster, 1, 5, &terms).await.unwrap();
    let done = promote(&cluster, 2, 5, &terms).await.unwrap();
    assert_eq!(done.primary, WEST);
    assert_eq!(done.fence(), Fence::Acknowledged);
    assert_ne!(
        done.loss(),
        Loss::Unknown,
        "the fenced primary must still report its log"
    );
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
    for node in 1..=6 {
        let standing = cluster.node(node).lines().failover().standing();
        assert_eq!(standing.conflicting, None, "node {node}");
        let reported = status(&cluster, node).await;
        let alarm = reported
            .reasons
            .iter()
            .find(|one| one.contains("two promotion orders"));
        assert_eq!(alarm, None, "node {node}");
    }
}

/// The node that collected the approvals stops, so they are lost. The next assessment leaves that
/// node out of the promotion terms.
#[tokio::test(flavor = "multi_thread")]
async fn if_the_promoting_node_dies_after_fencing_a_retry_needs_the_nodes_unfrozen_first_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let terms = accepting_any_loss(assess(&cluster, 4).await.unwrap().terms);
    let first = promotion_order(&cluster, &terms).await;
    for node in 1..=3 {
        let west = cluster.node(4).lines();
        let shown = west
            .failover_client()
            .send_order(NodeId(node), &first)
            .await
            .unwrap();
        assert!(shown.fenced, "node {node}");
    }
    cluster.stop(4).await;

    let terms = accepting_any_loss(assess(&cluster, 5).await.unwrap().terms);
    assert_eq!(terms.left_out_node_ids, [4]);
    promote(&cluster, 1, 5, &terms).await.unwrap();
    let reported = promote(&cluster, 2, 5, &terms).await.unwrap_err();
    assert!(
        reported.message().contains("centre release"),
        "{reported:?}"
    );
    assert_eq!(refused::<()>(Err(reported)), "NOT_PROMOTED");
    assert_eq!(release(&cluster, 5).await.unwrap(), [5, 6]);
    let terms = accepting_any_loss(assess(&cluster, 5).await.unwrap().terms);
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
fn reinstate_args(cluster: &Cluster, operator: &str, out: &Path, dead: &[u64]) -> Centre {
    let Centre::Reinstate(flags) = reinstate(cluster, operator, out, false) else {
        panic!("expected a reinstate command");
    };
    Centre::Reinstate(Reinstate {
        name_dead: dead.to_vec(),
        ..flags
    })
}

async fn run_command(flags: &Centre) -> Result<(), Failure> {
    commands::cluster::centre::run(flags, Output::new(Format::Json)).await
}

/// Adds a node to east as both operators, without starting it.
async fn add_east_node(cluster: &Cluster, out: &Path) {
    for operator in ["alice", "bob"] {
        let Centre::Reinstate(flags) = reinstate(cluster, operator, out, false) else {
            panic!("expected a reinstate command");
        };
        let add = Node::Add(Add {
            number: 7,
            centre: EAST.to_owned(),
            address: "127.0.0.1:1".to_owned(),
            connection: flags.connection,
            change: flags.change,
        });
        let result = commands::cluster::node::run(&add, Output::new(Format::Json)).await;
        result.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reinstatement_lists_lost_writes_even_if_only_one_node_of_the_old_primary_survives_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let mut clients = Recorder::start(&cluster).await;
    clients.creates_firms('E', cluster.operators_at(EAST));
    let found = assess(&cluster, 4).await.unwrap();
    let alone =
        |one: &ClientAttempt| one.durability() == Some(Durability::PrimaryOnly) && one.is_firm();
    clients
        .acknowledged("east acknowledges unreplicated writes", 5, alone)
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
    promote_west(&cluster, &terms).await;
    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("dropped.json");
    add_east_node(&cluster, &out).await;
    cluster.restart(1).await;

    let unnamed = reinstate_args(&cluster, "alice", &out, &[]);
    until_ok("the error names the nodes to declare dead", async || {
        let reported = run_command(&unnamed).await.unwrap_err().to_string();
        let is_reported = reported.contains("1 of 3 nodes") && reported.contains("--name-dead 2,3");
        is_reported.then_some(()).ok_or(reported)
    })
    .await;
    let some = run_command(&reinstate_args(&cluster, "alice", &out, &[2])).await;
    assert_eq!(some.unwrap_err().exit, Exit::PreCheck);
    let alive = run_command(&reinstate_args(&cluster, "alice", &out, &[1, 2, 3])).await;
    let alive = alive.unwrap_err().to_string();
    assert!(alive.contains("node 1 is reachable"), "{alive}");

    run_command(&reinstate_args(&cluster, "alice", &out, &[2, 3]))
        .await
        .unwrap();
    let rows = listed(&std::fs::read_to_string(&out).unwrap());
    let missing = record.unlisted(&rows, alone);
    let answered = record.acknowledged().filter(|one| alone(one)).count();
    assert!(missing.len() < answered, "nothing is listed");
    let second = reinstate_args(&cluster, "bob", &out, &[2, 3]);
    let restart_survivor = async {
        let fault = cluster.node(1).failed().await;
        assert!(matches!(fault, Fault::Replaced(_)), "{fault}");
        cluster.stop(1).await;
        cluster.restart(1).await;
    };
    let (done, ()) = tokio::join!(run_command(&second), restart_survivor);
    let done = done.unwrap_err();
    assert_eq!(done.exit, Exit::Loss, "{done}");
    assert!(done.what.contains("only by node 2, 3"), "{done}");
    assert_eq!(cluster.node(1).lines().id(), NodeId(1_001));
}
