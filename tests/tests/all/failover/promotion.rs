//! Tests the data loss that a promotion reports, and which promotion orders the nodes accept
//! (replication.md, "Promotion"; I11, S34).

use std::collections::BTreeMap;

use domain::access::approval::{Act, Approval};
use domain::primitives::encoding;
use domain::topology::promotion::PromotionOrder;
use domain::topology::protection::Mode;
use domain::{NodeId, OperatorId};
use proto::operator::v1::{AssessPromotionResponse, DeadNodes, Fence, Loss, PromotionTerms};
use proto::peer::v1::{SealRequest, ShowCertificateRequest};
use tests::Cluster;
use tests::cast::{CARD, CHAN, LAU, Person, TAM};
use tests::cluster::{EAST, WEST, refused, until};
use tests::login::By;
use tidemark::commands::cluster::centre::terms;

use crate::failover::centres::{assess, promote, status, wait_until_protected};

/// Starts six nodes in this replication mode, and waits until replication is not degraded.
async fn cluster_in(mode: Mode) -> Cluster {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    if mode != Mode::Sync {
        let policy = domain::access::policy::Policy {
            protection: mode,
            ..cluster.policy().await
        };
        cluster.apply_policy(&policy).await;
    }
    wait_until_protected(&cluster).await;
    cluster
}

pub(crate) fn accepting(
    found: &AssessPromotionResponse,
    loss: Loss,
    entries: u64,
) -> PromotionTerms {
    let node_ids = found.terms.clone().unwrap().left_out_node_ids;
    PromotionTerms {
        dead_nodes: Some(DeadNodes { node_ids }),
        accepted_loss: loss.into(),
        accepted_loss_entries: entries,
        reason: "planned failover from east".to_owned(),
        ..found.terms.clone().unwrap()
    }
}

fn with_split_brain(terms: PromotionTerms) -> PromotionTerms {
    PromotionTerms {
        accept_split_brain: true,
        ..terms
    }
}

fn is_suspended(cluster: &Cluster, node: u64, person: &Person) -> bool {
    let state = cluster.node(node).lines().main().state();
    let account = state.account(&person.id.parse().unwrap());
    account.is_some_and(|account| !account.active())
}

/// Stops all primary nodes together, so that replication has no time to degrade.
async fn stop_east(cluster: &mut Cluster) {
    cluster.stop_together(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_loses_nothing_if_the_fenced_primary_had_not_degraded_i11() {
    let cluster = cluster_in(Mode::Sync).await;
    cluster.suspend_serving(&LAU).await.unwrap();
    let found = assess(&cluster, 4).await.unwrap();
    let assessed = found.terms.clone().unwrap();
    assert_eq!(
        assessed.accepted_loss(),
        Loss::Unknown,
        "the loss is unknown until the old primary is contacted"
    );
    assert_eq!(found.best_loss(), Loss::None);
    let zero = accepting(&found, Loss::None, 0);
    let first = promote(&cluster, 1, 4, &zero).await.unwrap();
    assert_eq!(first.approval_count, 1);
    let done = promote(&cluster, 2, 4, &zero).await.unwrap();
    assert_eq!(done.primary, WEST);
    assert_eq!(
        (done.fence(), done.loss()),
        (Fence::Acknowledged, Loss::None)
    );
    assert!(is_suspended(&cluster, 4, &LAU));
    cluster.send_to(WEST);
    cluster.with_card(&CHAN).await;
    for node in 1..=3 {
        let standing = cluster.node(node).lines().failover().standing();
        assert!(standing.accepted.is_some(), "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_centre_promoted_between_sessions_opens_the_next_business_day() {
    let mut cluster = Box::pin(Cluster::start()).await;
    wait_until_protected(&cluster).await;
    stop_east(&mut cluster).await;
    let found = assess(&cluster, 4).await.unwrap();
    let unknown = with_split_brain(accepting(&found, Loss::Unknown, 0));
    promote(&cluster, 1, 4, &unknown).await.unwrap();
    let done = promote(&cluster, 2, 4, &unknown).await.unwrap();
    assert_eq!(done.primary, WEST);
    cluster.send_to(WEST);
    cluster.serves_at("2023-06-12 08:00").await;
    cluster.with_card(&CHAN).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_is_rejected_if_unreplicated_writes_exceed_the_accepted_loss_i11() {
    let cluster = cluster_in(Mode::Sync).await;
    let found = assess(&cluster, 4).await.unwrap();
    // West is frozen, so east degrades and acknowledges this write alone.
    cluster.suspend_serving(&LAU).await.unwrap();
    assert!(!is_suspended(&cluster, 4, &LAU));
    for refused_terms in [
        accepting(&found, Loss::None, 0),
        accepting(&found, Loss::AtMost, 1),
    ] {
        promote(&cluster, 1, 4, &refused_terms).await.unwrap();
        let claimed = promote(&cluster, 2, 4, &refused_terms).await.unwrap_err();
        assert!(claimed.message().contains("it is at most"), "{claimed:?}");
        assert_eq!(refused::<()>(Err(claimed)), "NOT_PROMOTED");
        // After the rejected promotion, the old primary is unfrozen and serves again.
        until("the old primary serves requests", async || {
            let login = cluster.log_in(&CHAN, CHAN.card_option(), CARD, By::Card);
            login.await.ok()
        })
        .await;
    }
    cluster.suspend_serving(&TAM).await.unwrap();
    let bounded = accepting(&found, Loss::AtMost, 1_000);
    promote(&cluster, 1, 4, &bounded).await.unwrap();
    let done = promote(&cluster, 2, 4, &bounded).await.unwrap();
    assert_eq!(
        (done.fence(), done.loss()),
        (Fence::Acknowledged, Loss::AtMost)
    );
    // The count includes both suspensions and the degradation entry.
    assert!((3..1_000).contains(&done.loss_entries), "{done:?}");
    assert!(!is_suspended(&cluster, 4, &LAU) && !is_suspended(&cluster, 4, &TAM));
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_in_strict_mode_reports_zero_loss_only_if_a_secondary_majority_responds_i11() {
    let mut cluster = cluster_in(Mode::Strict).await;
    cluster.stop(6).await;
    cluster.suspend_serving(&LAU).await.unwrap();
    // Stop the primary and node 5, which has the write. Restart node 6, which lacks it.
    cluster.stop(5).await;
    stop_east(&mut cluster).await;
    cluster.restart(6).await;
    let found = assess(&cluster, 6).await.unwrap();
    let frozen_nodes = |found: &AssessPromotionResponse| {
        let nodes = found.nodes.iter().filter(|node| node.problem.is_empty());
        nodes.map(|node| node.node_id).collect::<Vec<_>>()
    };
    assert_eq!(frozen_nodes(&found), [4, 6]);
    assert_eq!(found.terms.clone().unwrap().accepted_loss(), Loss::None);
    // With both nodes that have the write down, node 6 reports the loss as unknown.
    cluster.stop(4).await;
    let alone = assess(&cluster, 6).await.unwrap();
    assert_eq!(frozen_nodes(&alone), [6]);
    assert_eq!(alone.terms.clone().unwrap().accepted_loss(), Loss::Unknown);
    assert!(
        alone.claim_reason.contains("too few"),
        "{}",
        alone.claim_reason
    );
    assert!(!is_suspended(&cluster, 6, &LAU));
    cluster.restart(4).await;
    // Terms that leave out node 4 are rejected once that node is back.
    let without = with_split_brain(accepting(&alone, Loss::Unknown, 0));
    promote(&cluster, 1, 6, &without).await.unwrap();
    let late = promote(&cluster, 2, 6, &without).await.unwrap_err();
    assert!(late.message().contains("assess again"), "{late:?}");
    assert_eq!(refused::<()>(Err(late)), "NOT_PROMOTED");
    let found = assess(&cluster, 6).await.unwrap();
    let zero = with_split_brain(accepting(&found, Loss::None, 0));
    promote(&cluster, 1, 6, &zero).await.unwrap();
    let done = promote(&cluster, 2, 6, &zero).await.unwrap();
    assert_eq!((done.fence(), done.loss()), (Fence::None, Loss::None));
    assert!(
        is_suspended(&cluster, 6, &LAU),
        "the most up-to-date node had the write"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_in_sync_mode_reports_the_loss_as_unknown_if_the_primary_is_dead_i11() {
    let mut cluster = cluster_in(Mode::Sync).await;
    cluster.stop(6).await;
    cluster.suspend_serving(&LAU).await.unwrap();
    cluster.stop(5).await;
    stop_east(&mut cluster).await;
    cluster.restart(6).await;
    // Nodes 4 and 6 form a majority, but the dead primary may have degraded unnoticed.
    let found = assess(&cluster, 6).await.unwrap();
    assert_eq!(found.terms.clone().unwrap().accepted_loss(), Loss::Unknown);
    assert_eq!(found.best_loss(), Loss::Unknown);
    assert!(
        found.claim_reason.contains("may have degraded"),
        "{}",
        found.claim_reason
    );
    let zero = with_split_brain(accepting(&found, Loss::None, 0));
    promote(&cluster, 1, 6, &zero).await.unwrap();
    assert_eq!(
        refused(promote(&cluster, 2, 6, &zero).await),
        "NOT_PROMOTED"
    );
    // No running node has the write.
    cluster.stop(4).await;
    let found = assess(&cluster, 6).await.unwrap();
    assert!(
        found.claim_reason.contains("too few"),
        "{}",
        found.claim_reason
    );
    let zero = with_split_brain(accepting(&found, Loss::None, 0));
    promote(&cluster, 1, 6, &zero).await.unwrap();
    assert_eq!(
        refused(promote(&cluster, 2, 6, &zero).await),
        "NOT_PROMOTED"
    );
    // Only the old primary can bound the loss, so even the first approval of a bound is rejected.
    let bounded = with_split_brain(accepting(&found, Loss::AtMost, 1_000_000));
    assert_eq!(
        refused(promote(&cluster, 1, 6, &bounded).await),
        "NOT_PROMOTED"
    );
    let unknown = with_split_brain(accepting(&found, Loss::Unknown, 0));
    promote(&cluster, 1, 6, &unknown).await.unwrap();
    let done = promote(&cluster, 2, 6, &unknown).await.unwrap();
    assert_eq!(done.loss(), Loss::Unknown);
    assert!(
        !is_suspended(&cluster, 6, &LAU),
        "the write is lost, as the operators accepted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_reports_the_loss_as_unknown_if_the_destroyed_primary_had_degraded_i11() {
    let mut cluster = cluster_in(Mode::Sync).await;
    cluster.stop(5).await;
    cluster.stop(6).await;
    cluster.suspend_serving(&LAU).await.unwrap();
    until("west knows that replication is degraded", async || {
        let state = cluster.node(4).lines().main().state();
        state.header().protection.degraded_since.map(|_| ())
    })
    .await;
    stop_east(&mut cluster).await;
    cluster.restart(5).await;
    cluster.restart(6).await;
    let found = assess(&cluster, 5).await.unwrap();
    assert!(found.nodes.iter().all(|node| node.problem.is_empty()));
    assert_eq!(found.terms.clone().unwrap().accepted_loss(), Loss::Unknown);
    assert_eq!(found.best_loss(), Loss::Unknown);
    let why = &found.claim_reason;
    assert!(why.contains("replication was degraded"), "{why}");
    let zero = with_split_brain(accepting(&found, Loss::None, 0));
    promote(&cluster, 1, 5, &zero).await.unwrap();
    assert_eq!(
        refused(promote(&cluster, 2, 5, &zero).await),
        "NOT_PROMOTED"
    );
}

/// Sends a promotion order to `node` as a peer. Returns whether the node is fenced.
async fn send_order(cluster: &Cluster, node: u64, order: &PromotionOrder) -> Result<bool, String> {
    let request = ShowCertificateRequest {
        cluster: cluster.node(4).lines().cluster().0.to_vec().into(),
        certificate: encoding::encode(order).into(),
        has_begun: true,
        ..ShowCertificateRequest::default()
    };
    let response = cluster.peer(4, node).show_certificate(request).await;
    let response = response.map_err(|status| status.message().to_owned())?;
    Ok(response.into_inner().fenced)
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_with_forged_approvals_fences_no_node_s34() {
    let cluster = cluster_in(Mode::Sync).await;
    let found = assess(&cluster, 4).await.unwrap();
    let wanted = terms::read(&accepting(&found, Loss::Unknown, 0)).unwrap();
    let operation = Act::Promotion(Box::new(wanted.clone()));
    let position =
        tidemark::operator::approval::LinePosition::from_status(&status(&cluster, 4).await)
            .unwrap();
    let approval_by = |operator: usize, operation: &Act| {
        let signed = cluster.signer(operator).sign(operation, &position).unwrap();
        let expires = signed.expire_time.unwrap();
        let expires = server::convert::read_time(&expires).unwrap();
        Approval {
            statement: operation.statement(
                (position.cluster, position.epoch),
                signed.index,
                expires,
            ),
            key: credential::pki::certificate::spki_fingerprint(&signed.certificate).unwrap(),
            certificate: signed.certificate.clone(),
            signature: signed.signature.clone(),
        }
    };
    let name = |text: &str| OperatorId::parse(text).unwrap();
    let by = |signed: Vec<(&str, Approval)>| PromotionOrder {
        terms: wanted.clone(),
        by: signed
            .into_iter()
            .map(|(who, one)| (name(who), one))
            .collect::<BTreeMap<_, _>>(),
        claim: None,
    };
    let (alice, bob) = (approval_by(1, &operation), approval_by(2, &operation));
    let mut bad_signature = bob.clone();
    *bad_signature.signature.last_mut().unwrap() ^= 1;
    let mut late = bob.clone();
    late.statement.expires_at.0 += 1;
    let other = Act::Promotion(Box::new(domain::topology::promotion::Terms {
        reason: "something else".to_owned(),
        ..wanted.clone()
    }));
    let mut more = by(vec![("alice", alice.clone()), ("bob", bob.clone())]);
    more.terms.voters.remove(&NodeId(6));
    let forged = [
        (
            "a bad signature",
            by(vec![("alice", alice.clone()), ("bob", bad_signature)]),
        ),
        (
            "a statement that was changed",
            by(vec![("alice", alice.clone()), ("bob", late)]),
        ),
        ("one signer", by(vec![("alice", alice.clone())])),
        (
            "one signer twice",
            by(vec![("alice", alice.clone()), ("bob", alice.clone())]),
        ),
        (
            "somebody unknown",
            by(vec![("alice", alice.clone()), ("mallory", bob.clone())]),
        ),
        (
            "a signature of something else",
            by(vec![
                ("alice", alice.clone()),
                ("bob", approval_by(2, &other)),
            ]),
        ),
        ("terms that nobody signed", more),
        ("nobody", by(Vec::new())),
    ];
    for (what, order) in &forged {
        // Try a node of the old primary and a node of the new one.
        for node in [1, 5] {
            let refused = send_order(&cluster, node, order).await;
            assert!(refused.is_err(), "{what} at node {node}: {refused:?}");
            let standing = cluster.node(node).lines().failover().standing();
            assert!(
                standing.accepted.is_none() && standing.conflicting.is_none(),
                "{what}"
            );
        }
        assert!(cluster.node(1).lines().main().running().is_ok(), "{what}");
    }
    // A forged order is not recorded as conflicting with a valid one.
    let right = by(vec![("alice", alice.clone()), ("bob", bob)]);
    assert_eq!(send_order(&cluster, 1, &right).await, Ok(true));
    let mut second = right.clone();
    second.terms.reason = "another one".to_owned();
    assert!(send_order(&cluster, 1, &second).await.is_err());
    assert!(
        cluster
            .node(1)
            .lines()
            .failover()
            .standing()
            .conflicting
            .is_none()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_rejects_a_request_to_freeze_that_names_a_different_main_line() {
    let cluster = cluster_in(Mode::Sync).await;
    let request = SealRequest {
        cluster: cluster.node(4).lines().cluster().0.to_vec().into(),
        epoch: 2,
        seal: vec![1; 16].into(),
        beginning: vec![2; 32].into(),
        claim: Default::default(),
    };
    let refused = cluster.peer(4, 5).seal(request).await.unwrap_err();
    assert!(
        refused.message().contains("another main line"),
        "{refused:?}"
    );
    assert!(
        cluster
            .node(5)
            .lines()
            .failover()
            .standing()
            .freeze
            .is_none()
    );
    cluster.send_to(EAST);
    cluster.with_card(&CHAN).await;
}
