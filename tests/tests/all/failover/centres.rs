//! Tests switchover and promotion (replication.md, "Switchover", "Promotion"; I11, I12).

use client::{Endpoint, request};
use domain::NodeId;
use domain::access::approval::Act;
use domain::topology::promotion::FreezeId;
use proto::line::v1::CarryForward;
use proto::operator::v1::centre_service_client::CentreServiceClient;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{
    AssessPromotionRequest, AssessPromotionResponse, Check, CheckSwitchoverRequest, Fence,
    GetStatusRequest, GetStatusResponse, Loss, PromoteRequest, PromoteResponse, PromotionTerms,
    ReleaseSealsRequest, SwitchoverRequest, SwitchoverResponse, Verdict,
};
use tests::Cluster;
use tests::calls::call;
use tests::cast::{CARD, CHAN, LEE, TAM, WONG};
use tests::cluster::{EAST, WEST, refused, until};
use tests::login::By;
use tidemark::commands::cluster::centre::terms;
use tonic::Status;

use crate::sessions::requirements::landing;

fn endpoint_at(cluster: &Cluster, operator: usize, node: u64) -> &Endpoint {
    let endpoints = cluster.operators(operator);
    endpoints
        .iter()
        .find(|endpoint| endpoint.node == node)
        .unwrap()
}

pub(crate) async fn status(cluster: &Cluster, node: u64) -> GetStatusResponse {
    let channel = endpoint_at(cluster, 1, node).channel.clone();
    let response = ClusterServiceClient::new(channel)
        .get_status(request(GetStatusRequest::default()))
        .await;
    response.unwrap().into_inner()
}

pub(crate) async fn wait_until_protected(cluster: &Cluster) {
    until("replication is not degraded", async || {
        let protection = status(cluster, 2).await.protection?;
        protection.degraded_time.is_none().then_some(())
    })
    .await;
}

async fn checks(cluster: &Cluster, to: &str) -> Vec<Check> {
    let response = call(cluster.operators(1), |channel| async move {
        let message = CheckSwitchoverRequest {
            centre: to.to_owned(),
        };
        CentreServiceClient::new(channel)
            .check_switchover(request(message))
            .await
    });
    response.await.unwrap().checks
}

pub(crate) async fn switch(
    cluster: &Cluster,
    node: u64,
    to: &str,
) -> Result<SwitchoverResponse, Status> {
    let message = SwitchoverRequest {
        request_id: cluster.id(),
        centre: to.to_owned(),
        reason: "a drill".to_owned(),
    };
    CentreServiceClient::new(endpoint_at(cluster, 1, node).channel.clone())
        .switchover(request(message))
        .await
        .map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_moves_logins_and_keeps_tokens_valid() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let token = cluster.with_card(&CHAN).await;
    // Peer status can be one second old.
    until("all switchover checks pass", async || {
        let found = checks(&cluster, WEST).await;
        // Allow warnings: a test machine may be low on disk space.
        let passes = found.iter().all(|check| check.verdict() != Verdict::Error);
        passes.then_some(())
    })
    .await;
    let response = switch(&cluster, 3, WEST).await.unwrap();
    assert_eq!(response.primary, WEST);
    cluster.send_to(WEST);
    assert!(
        cluster.is_valid(&token, token.scope()).await,
        "the token must survive the switchover"
    );
    cluster.with_card(&WONG).await;
    // The landing response shows the new centre, and that changes are permanent.
    let reported = landing(&cluster).await.session.unwrap();
    assert_eq!(reported.centre, WEST);
    assert_eq!(reported.carry_forward(), CarryForward::CarriedForward);
    cluster.send_to(EAST);
    let at_old_primary = cluster.log_in(&LEE, LEE.card_option(), CARD, By::Card);
    assert_eq!(refused(at_old_primary.await), "CENTRE_NOT_SERVING");
    // Repeating the switchover is rejected. Then switch back.
    assert_eq!(refused(switch(&cluster, 5, WEST).await), "ALREADY_SO");
    wait_until_protected(&cluster).await;
    assert_eq!(switch(&cluster, 5, EAST).await.unwrap().primary, EAST);
    cluster.with_card(&LEE).await;
    assert!(cluster.is_valid(&token, token.scope()).await);
    assert_eq!(status(&cluster, 1).await.verdict(), Verdict::Ok);
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_is_rejected_and_changes_nothing_while_a_pre_flight_check_fails() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    cluster.stop(5).await;
    cluster.stop(6).await;
    // Switch immediately, while the stopped nodes' last status is still recent.
    assert_eq!(refused(switch(&cluster, 1, WEST).await), "CHECK_FAILED");
    let found = checks(&cluster, WEST).await;
    let failed = found
        .iter()
        .filter(|check| check.verdict() == Verdict::Error);
    let failed: Vec<&str> = failed.map(|check| check.check.as_str()).collect();
    assert!(failed.contains(&"NODES"), "{failed:?}");
    assert_eq!(
        refused(switch(&cluster, 1, "north").await),
        "NO_SUCH_CENTRE"
    );
    cluster.with_card(&CHAN).await;
}

pub(crate) async fn assess(
    cluster: &Cluster,
    node: u64,
) -> Result<AssessPromotionResponse, Status> {
    CentreServiceClient::new(endpoint_at(cluster, 1, node).channel.clone())
        .assess_promotion(request(AssessPromotionRequest {}))
        .await
        .map(tonic::Response::into_inner)
}

pub(crate) async fn promote(
    cluster: &Cluster,
    operator: usize,
    node: u64,
    promotion: &PromotionTerms,
) -> Result<PromoteResponse, Status> {
    let operation = Act::Promotion(Box::new(terms::read(promotion).unwrap()));
    let position =
        tidemark::operator::approval::LinePosition::from_status(&status(cluster, node).await)
            .unwrap();
    let message = PromoteRequest {
        terms: Some(promotion.clone()),
        approval: Some(
            cluster
                .signer(operator)
                .sign(&operation, &position)
                .unwrap(),
        ),
    };
    CentreServiceClient::new(endpoint_at(cluster, operator, node).channel.clone())
        .promote(request(message))
        .await
        .map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread")]
async fn two_operators_promote_the_other_centre_when_the_primary_is_lost() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let token = cluster.with_card(&CHAN).await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let found = assess(&cluster, 4).await.unwrap();
    assert!(
        found.nodes.iter().all(|node| node.problem.is_empty()),
        "{found:?}"
    );
    let shown = found.terms.unwrap();
    // Synchronous replication may have degraded without the secondary knowing.
    assert_eq!(shown.accepted_loss(), Loss::Unknown);
    let wanted = PromotionTerms {
        reason: "the east is on fire".to_owned(),
        ..shown.clone()
    };
    let claims = PromotionTerms {
        accepted_loss: Loss::None.into(),
        accept_split_brain: true,
        ..wanted.clone()
    };
    assert_eq!(
        promote(&cluster, 1, 4, &claims).await.unwrap().needed_count,
        2
    );
    let claimed = promote(&cluster, 2, 4, &claims).await;
    assert_eq!(refused(claimed), "NOT_PROMOTED");
    // The old primary is down, so it cannot acknowledge fencing.
    assert_eq!(
        promote(&cluster, 1, 4, &wanted)
            .await
            .unwrap()
            .approval_count,
        1
    );
    assert_eq!(
        refused(promote(&cluster, 2, 4, &wanted).await),
        "NOT_FENCED"
    );
    let accepted = PromotionTerms {
        accept_split_brain: true,
        ..wanted
    };
    let first = promote(&cluster, 1, 4, &accepted).await.unwrap();
    assert_eq!((first.approval_count, first.primary.as_str()), (1, ""));
    let again = promote(&cluster, 1, 4, &accepted).await.unwrap();
    assert_eq!(
        again.approval_count, 1,
        "two approvals by one operator must count once"
    );
    let done = promote(&cluster, 2, 4, &accepted).await.unwrap();
    assert_eq!(done.primary, WEST);
    assert_eq!((done.fence(), done.loss()), (Fence::None, Loss::Unknown));
    cluster.send_to(WEST);
    cluster.with_card(&WONG).await;
    assert!(
        !cluster.is_valid(&token, token.scope()).await,
        "a promotion that may have lost writes must end all tokens"
    );
    // After a restart, the old primary receives the promotion order and stops serving.
    cluster.restart(1).await;
    cluster.restart(2).await;
    until("the old primary has stopped", async || {
        let stopped = |node| {
            let lines = cluster.node(node).lines();
            lines.main().running().is_err().then_some(())
        };
        stopped(1).and(stopped(2))
    })
    .await;
    cluster.with_card(&LEE).await;

    // Its status shows no serving centre and no pending promotion, and names the promoted centre.
    let reported = status(&cluster, 1).await;
    assert!(
        reported.centres.iter().all(|centre| !centre.serving),
        "{reported:?}"
    );
    assert!(
        reported.summary.starts_with("west was promoted"),
        "{reported:?}"
    );
    assert_eq!(
        (reported.promoted_centre.as_str(), reported.promotion),
        (WEST, None)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_no_serving_centre_when_no_leader_is_reachable() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    until("node 4 reports no serving centre", async || {
        let reported = status(&cluster, 4).await;
        let is_reported = reported.summary.contains("no reachable node serves it");
        (is_reported && reported.centres.iter().all(|centre| !centre.serving)).then_some(())
    })
    .await;
}

/// Unfreezes the nodes of `node`'s centre. Returns the nodes that were frozen.
pub(crate) async fn release(cluster: &Cluster, node: u64) -> Result<Vec<u64>, Status> {
    CentreServiceClient::new(endpoint_at(cluster, 1, node).channel.clone())
        .release_seals(request(ReleaseSealsRequest::default()))
        .await
        .map(|released| released.into_inner().node_ids)
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_promotion_after_its_assessment_leaves_the_primary_serving() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    assert_eq!(refused(assess(&cluster, 1).await), "ALREADY_SO");
    let found = assess(&cluster, 5).await.unwrap();
    assert!(!found.primary_heard_node_ids.is_empty());
    cluster.with_card(&CHAN).await;
    assert_eq!(release(&cluster, 5).await.unwrap(), [4, 5, 6]);
    wait_until_protected(&cluster).await;
    cluster.with_card(&TAM).await;

    // A release does not disturb unfrozen nodes. At an unfrozen primary, it is rejected.
    let began: Vec<_> = (4..=6)
        .map(|node| cluster.node(node).lines().main())
        .collect();
    let again = release(&cluster, 5).await.unwrap();
    assert!(again.is_empty(), "{again:?}");
    assert!(
        began.iter().all(|line| line.running().is_ok()),
        "a release must not stop unfrozen nodes"
    );
    assert_eq!(refused(release(&cluster, 1).await), "ALREADY_SO");
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_frozen_by_an_interrupted_promotion_serves_again_once_it_is_unfrozen() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    // Freeze the primary as the second approval does, then stop the node that runs the promotion.
    let nodes = (1..=3).map(NodeId).collect();
    let node = cluster.node(4).lines();
    let read = node
        .failover_client()
        .freeze_nodes(nodes, 2, FreezeId([7; 16]), None)
        .await;
    assert!(read.iter().all(|(_, report)| report.is_ok()), "{read:?}");
    cluster.stop(4).await;
    let login = cluster.log_in(&CHAN, CHAN.card_option(), CARD, By::Card);
    assert!(login.await.is_err(), "a frozen primary must reject logins");
    let reported = status(&cluster, 2).await;
    let next = "tidemark centre release --centre east";
    let is_reported = |reason: &String| reason.contains(next);
    assert!(reported.reasons.iter().any(is_reported), "{reported:?}");
    assert_eq!(release(&cluster, 1).await.unwrap(), [1, 2, 3]);
    until("east serves again", async || {
        let login = cluster.log_in(&CHAN, CHAN.card_option(), CARD, By::Card);
        login.await.ok()
    })
    .await;
}
