//! Measures login downtime during 20 switchovers, and during a promotion after the primary stops.
//!
//! Six nodes run in this process. One client logs in continuously, and tries both centres. The run
//! fails if the downtime exceeds its target.
//!
//! `cargo run --release -p tests --example switchover`
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a measurement may fail loudly, and prints what it found"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::{Endpoint, request};
use domain::access::approval::Act;
use proto::operator::v1::centre_service_client::CentreServiceClient;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{
    AssessPromotionRequest, GetStatusRequest, Loss, PromoteRequest, PromotionTerms,
    SwitchoverRequest,
};
use tests::Cluster;
use tests::cast::{CARD, CHAN};
use tests::cluster::{EAST, WEST, until};
use tests::login::By;
use tidemark::commands::cluster::centre::terms;

const RUNS: usize = 20;
/// The target for the median gap between successful logins.
const GAP_MEDIAN_MAX: Duration = Duration::from_secs(2);
/// The target for every gap, and for the time from starting a promotion to the first login.
const GAP_MAX: Duration = Duration::from_secs(10);
/// How long the client keeps logging in before and after each switchover.
const LOGIN_MARGIN: Duration = Duration::from_millis(500);

fn endpoint(cluster: &Cluster, operator: usize, node: u64) -> &Endpoint {
    let endpoints = cluster.operators(operator);
    endpoints
        .iter()
        .find(|endpoint| endpoint.node == node)
        .unwrap()
}

async fn login_at(cluster: &Cluster, centre: &str) -> bool {
    let endpoints = cluster.front_at(centre);
    let by = cluster.log_in_at(&endpoints, &CHAN, CHAN.card_option(), CARD, By::Card);
    by.await.is_ok()
}

/// Attempts a login at east, and then at west if that fails.
async fn login(cluster: &Cluster) -> bool {
    login_at(cluster, EAST).await || login_at(cluster, WEST).await
}

/// Logs in until `stop` is set. Returns the longest gap between two successful logins.
async fn longest_gap(cluster: &Cluster, stop: &AtomicBool) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while !stop.load(Ordering::SeqCst) {
        if login(cluster).await {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    longest.max(last.elapsed())
}

async fn wait_for_sync_replication(cluster: &Cluster) {
    until("replication is not degraded", async || {
        let channel = endpoint(cluster, 1, 2).channel.clone();
        let status = ClusterServiceClient::new(channel)
            .get_status(request(GetStatusRequest::default()))
            .await
            .ok()?
            .into_inner();
        let protection = status.protection?;
        protection.degraded_time.is_none().then_some(())
    })
    .await;
}

async fn switch(cluster: &Cluster, to: &str) -> Duration {
    let stop = Arc::new(AtomicBool::new(false));
    let client = longest_gap(cluster, &stop);
    let act = async {
        tokio::time::sleep(LOGIN_MARGIN).await;
        let message = SwitchoverRequest {
            request_id: cluster.id(),
            centre: to.to_owned(),
            reason: "a measurement".to_owned(),
        };
        CentreServiceClient::new(endpoint(cluster, 1, 1).channel.clone())
            .switchover(request(message))
            .await
            .unwrap();
        tokio::time::sleep(LOGIN_MARGIN).await;
        stop.store(true, Ordering::SeqCst);
    };
    tokio::join!(client, act).0
}

async fn promote(cluster: &Cluster) -> Duration {
    let began = Instant::now();
    let channel = endpoint(cluster, 1, 4).channel.clone();
    let mut node = CentreServiceClient::new(channel);
    let found = node
        .assess_promotion(request(AssessPromotionRequest {}))
        .await
        .unwrap()
        .into_inner();
    let accepted_terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "a measurement".to_owned(),
        ..found.terms.unwrap()
    };
    let act = Act::Promotion(Box::new(terms::read(&accepted_terms).unwrap()));
    for operator in [1, 2] {
        let channel = endpoint(cluster, operator, 4).channel.clone();
        let status = ClusterServiceClient::new(channel.clone())
            .get_status(request(GetStatusRequest::default()))
            .await
            .unwrap();
        let position =
            tidemark::operator::approval::LinePosition::from_status(&status.into_inner()).unwrap();
        let message = PromoteRequest {
            terms: Some(accepted_terms.clone()),
            approval: Some(cluster.signer(operator).sign(&act, &position).unwrap()),
        };
        CentreServiceClient::new(channel)
            .promote(request(message))
            .await
            .unwrap();
    }
    // Try only the new primary, as a load balancer would.
    while !login_at(cluster, WEST).await {}
    began.elapsed()
}

#[tokio::main]
async fn main() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let mut gaps = Vec::new();
    for run in 0..RUNS {
        wait_for_sync_replication(&cluster).await;
        let to = if run % 2 == 0 { WEST } else { EAST };
        let gap = switch(&cluster, to).await;
        println!("switchover {:2} to {to}: {gap:?}", run + 1);
        gaps.push(gap);
    }
    gaps.sort();
    println!(
        "gap between two logins that succeeded, {RUNS} switchovers: median {:?}, worst {:?}",
        gaps.get(RUNS / 2).unwrap(),
        gaps.last().unwrap()
    );
    assert!(
        gaps.get(RUNS / 2)
            .is_some_and(|median| *median <= GAP_MEDIAN_MAX),
        "the median gap exceeds {GAP_MEDIAN_MAX:?}"
    );
    assert!(
        gaps.last().is_some_and(|worst| *worst <= GAP_MAX),
        "the longest gap exceeds {GAP_MAX:?}"
    );
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let took = promote(&cluster).await;
    println!("promotion, from the assessment to the first login: {took:?}");
    assert!(
        took <= GAP_MAX,
        "the promotion took longer than {GAP_MAX:?}"
    );
    cluster.end().await;
}
