//! Cuts the link between the centres: in both directions, in one, and repeatedly.
//!
//! Logins must continue at the primary, and report whether they are protected (replication.md,
//! "Protection"). Also covers switchover, promotion, reinstatement and a drill. These tests need
//! network namespaces, so `scripts/netns test` runs them.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
#![allow(clippy::print_stdout, reason = "the tests print their timings")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use crate::failover::centres::switch;
use crate::failover::under_load::all_fronts;
use client::request;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::{
    CentreRole, CentreStatus, FindingImpact, GetStatusRequest, GetStatusResponse, HealthFinding,
    Verdict,
};
use tests::cast::{CARD, CHAN, CHEUNG, HO, LAU, LEE, MAK, SIT, TAM, WONG};
use tests::cluster::{EAST, WEST, until, until_ok};
use tests::login::By;
use tests::record::ClientAttempt;
use tests::{Cluster, Recorder};

mod back;
mod drill;

/// The delay before replication degrades (`T_degrade`), and the test's upper bound for it.
const DEGRADE: Duration = Duration::from_secs(3);
const DEGRADE_MAX: Duration = Duration::from_secs(8);
/// Link failures during a switchover: the kind of failure, and its delay in milliseconds.
const SWITCHOVER_CUTS: [(&str, u64); 10] = [
    ("both", 0),
    ("both", 20),
    ("both", 60),
    ("both", 150),
    ("both", 300),
    ("east-west", 20),
    ("west-east", 20),
    ("east-west", 150),
    ("west-east", 150),
    ("flap", 0),
];
/// The seconds for which the link flaps: longer than a switchover waits for the other centre.
const FLAPS_S: &str = "6";

/// Runs a script from `scripts/`, which must succeed.
pub(crate) fn script(name: &str, words: &[&str]) {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    let output = Command::new(scripts.join(name)).args(words).output();
    let output = output.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {words:?}: {stderr}");
}

/// Controls the link with `scripts/netns`.
pub(crate) fn link(words: &[&str]) {
    script("netns", words);
}

async fn status(cluster: &Cluster, node: u64) -> Option<GetStatusResponse> {
    let endpoint = cluster
        .operators(1)
        .iter()
        .find(|endpoint| endpoint.node == node);
    let response = ClusterServiceClient::new(endpoint?.channel.clone())
        .get_status(request(GetStatusRequest::default()))
        .await;
    Some(response.ok()?.into_inner())
}

async fn is_degraded(cluster: &Cluster) -> Option<bool> {
    let protection = status(cluster, 1).await?.protection?;
    Some(protection.degraded_time.is_some())
}

/// Waits until all nodes are reachable and caught up, and replication is synchronous.
pub(crate) async fn wait_until_healthy(cluster: &Cluster, after: &str) {
    until_ok(after, async || {
        for node in 1..=6 {
            let status = status(cluster, node).await;
            let status = status.ok_or_else(|| format!("node {node} does not respond"))?;
            // Ignore notes, calendar warnings, which persist after the primary moves, pending
            // reviews, and the pause of codes after a promotion.
            let is_ignorable = |finding: &HealthFinding| {
                finding.impact() == FindingImpact::Note
                    || finding.code == "CODES_PAUSED"
                    || finding.observed.starts_with("calendar: ")
                    || finding.observed.contains("of access await")
            };
            let findings = &status.assessment.as_ref().unwrap().findings;
            let is_healthy = findings.iter().all(is_ignorable) && !status.digests_differ;
            if !is_healthy || status.nodes.iter().any(|node| !node.reachable) {
                return Err(format!("node {node} reports {:?}", status.reasons));
            }
        }
        match is_degraded(cluster).await {
            Some(false) => Ok(()),
            degraded => Err(format!("degraded: {degraded:?}")),
        }
    })
    .await;
}

/// Logs people in until replication degrades. Returns the time taken and the number of logins.
async fn until_degraded(cluster: &Cluster) -> (Duration, usize) {
    let began = Instant::now();
    let mut logins = 0;
    while is_degraded(cluster).await == Some(false) {
        // Every login succeeds, including the one that waits for the degradation.
        for person in [&CHAN, &LAU, &TAM] {
            cluster.with_card(person).await;
            logins += 1;
        }
        assert!(
            began.elapsed() < DEGRADE_MAX,
            "replication has not degraded in time"
        );
    }
    (began.elapsed(), logins)
}

async fn check_flapping_link(cluster: &Cluster) {
    let flapping = std::thread::spawn(|| link(&["flap", "10"]));
    let mut logins = 0;
    while !flapping.is_finished() {
        cluster.with_card(&CHAN).await;
        logins += 1;
    }
    flapping.join().unwrap();
    println!("{logins} logins while the link flapped");
    assert!(logins > 0);
    wait_until_healthy(cluster, "the cluster is healthy after the flapping").await;
}

async fn check_cut_link(cluster: &Cluster, cut_kind: &str) {
    let before = status(cluster, 1).await.unwrap().protection.unwrap();
    link(&["cut", cut_kind]);
    let (took, logins) = until_degraded(cluster).await;
    println!(
        "cut {cut_kind}: degraded after {} ms, {logins} logins by then",
        took.as_millis()
    );
    // The timeout counts from the last confirmation, which may be before the cut.
    assert!(took + Duration::from_secs(1) >= DEGRADE, "{took:?}");

    for person in [&CHAN, &LAU, &TAM] {
        let began = Instant::now();
        cluster.with_card(person).await;
        assert!(
            began.elapsed() < DEGRADE,
            "a login still waits for the secondary"
        );
    }
    let cut = status(cluster, 1).await.unwrap();
    assert_eq!(cut.verdict(), Verdict::Warning, "{:?}", cut.reasons);
    // A secondary that gets no heartbeats from the leader reports an error.
    if cut_kind != "west-east" {
        until("the secondary reports an error", async || {
            let there = status(cluster, 4).await?;
            (there.verdict() == Verdict::Error).then_some(())
        })
        .await;
    }

    link(&["heal"]);
    let began = Instant::now();
    wait_until_healthy(cluster, "replication recovers").await;
    println!(
        "healed: protected again after {} ms",
        began.elapsed().as_millis()
    );
    let after = status(cluster, 1).await.unwrap().protection.unwrap();
    assert_eq!(after.degraded_count, before.degraded_count + 1);
}

/// Cuts the link in this direction, or makes it flap for a while.
async fn fail_link(cut_kind: &'static str) {
    let args = match cut_kind {
        "flap" => [cut_kind, FLAPS_S],
        cut_kind => ["cut", cut_kind],
    };
    let done = tokio::task::spawn_blocking(move || link(&args));
    done.await.unwrap();
}

/// Starts a switchover, and fails the link after `after`. Once the link heals, all nodes must agree
/// on one primary, and it must serve logins. Returns whether the primary moved.
async fn switch_with_link_failure(
    cluster: &Cluster,
    clients: &Recorder,
    cut_kind: &'static str,
    after: Duration,
) -> bool {
    let from = primary(cluster).await;
    let to = if from == EAST { WEST } else { EAST };
    let node = if from == EAST { 2 } else { 5 };
    let (result, ()) = tokio::join!(switch(cluster, node, to), async {
        // The delay selects the step of the switchover that is interrupted.
        tokio::time::sleep(after).await;
        fail_link(cut_kind).await;
    });
    let outcome = match &result {
        Ok(done) => {
            assert_eq!(
                done.primary, to,
                "the response must name the requested centre"
            );
            "done"
        }
        Err(_) => "timed out or rejected",
    };
    link(&["heal"]);
    wait_until_healthy(cluster, "the link is back").await;
    // A switchover that had started completes by itself.
    let now = until("people log in at the primary", async || {
        let now = primary(cluster).await;
        cluster.send_to(&now);
        let login = cluster.log_in(&CHAN, CHAN.card_option(), CARD, By::Card);
        login.await.ok().map(|_| now)
    })
    .await;
    if result.is_ok() {
        assert_eq!(now, to, "an acknowledged switchover must not be undone");
    }
    println!(
        "switchover from {from}, link {cut_kind} after {} ms: {outcome}; the primary is {now}",
        after.as_millis()
    );
    let there = |one: &ClientAttempt| !one.is_firm() && one.is_at(&now);
    clients
        .acknowledged("clients are served at the primary", 5, there)
        .await;
    now != from
}

/// Runs a switchover for each link failure. No acknowledged write may be lost, and only one centre
/// may serve at a time.
async fn switch_with_each_link_failure(cluster: &Cluster) {
    let first = primary(cluster).await;
    let mut clients = Recorder::start(cluster).await;
    clients.logs_in(&WONG, all_fronts(cluster));
    clients.logs_in(&TAM, all_fronts(cluster));
    clients.changes_password(&CHEUNG, all_fronts(cluster));
    clients.creates_firms('M', cluster.operators(1).to_vec());
    let there = |one: &ClientAttempt| !one.is_firm() && one.is_at(&first);
    clients.acknowledged("clients are served", 5, there).await;
    let mut moves = 0;
    for (cut_kind, after_ms) in SWITCHOVER_CUTS {
        let after = Duration::from_millis(after_ms);
        let moved = switch_with_link_failure(cluster, &clients, cut_kind, after).await;
        moves += usize::from(moved);
    }
    let record = clients.end().await;
    assert_eq!(record.centre_changes(&first), moves, "I12");
    let firms = cluster.firms_at(cluster.operators(1)).await;
    let lost = record.lost_firms(&firms, |_| true);
    assert!(lost.is_empty(), "I11: {lost:?}");
    // Check at whichever centre ended up as the primary.
    let endpoints = cluster.front_at(&primary(cluster).await);
    record
        .assert_passwords_survive(cluster, &endpoints, |_| true)
        .await;
}

/// Waits until all nodes agree on the primary, and returns it.
async fn primary(cluster: &Cluster) -> String {
    until("all nodes name one primary", async || {
        let mut named = BTreeSet::new();
        for node in 1..=6 {
            let status = status(cluster, node).await?;
            let is_primary = |centre: &CentreStatus| centre.role() == CentreRole::Primary;
            let centre = status.centres.into_iter().find(is_primary)?;
            named.insert(centre.centre);
        }
        named.pop_first().filter(|_| named.is_empty())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces: scripts/netns test"]
async fn logins_continue_during_partitions_and_failovers_i11_i12() {
    let folder = std::env::var_os("TIDEMARK_CLUSTER").map(PathBuf::from);
    let cluster = Box::pin(Cluster::external(&folder.unwrap())).await;
    cluster.at("2023-06-10 18:00").await;
    wait_until_healthy(&cluster, "the new cluster is healthy").await;

    let cuts = std::env::var("TIDEMARK_CUTS").unwrap_or_default();
    match cuts.as_str() {
        "drill" => return drill::while_the_primary_is_cut_off(&cluster).await,
        "one-way" => return check_promotions_over_one_way_cuts(&cluster).await,
        _ => {}
    }
    check_flapping_link(&cluster).await;
    for cut_kind in ["both", "east-west", "west-east"] {
        check_cut_link(&cluster, cut_kind).await;
    }

    switch_with_each_link_failure(&cluster).await;
    let kinds = cluster.audited_kinds().await;
    for kind in ["ProtectionDegraded", "ProtectionRecovered"] {
        assert!(
            kinds.get(kind).is_some_and(|count| *count >= 3),
            "{kinds:?}"
        );
    }
    back::ensure_primary(&cluster, EAST).await;
    for (cut_kind, person) in [("both", &LAU), ("flap", &MAK)] {
        back::promote_and_reinstate(&cluster, cut_kind, person).await;
    }
    // `scripts/soak network` runs the short form; `scripts/netns test all` goes on.
    if cuts != "all" {
        return;
    }
    check_promotions_over_one_way_cuts(&cluster).await;
    back::promote_and_reinstate_strict(&cluster, &SIT).await;
    drill::while_the_primary_is_cut_off(&cluster).await;
}

async fn check_promotions_over_one_way_cuts(cluster: &Cluster) {
    for (cut_kind, person) in [("west-east", &HO), ("east-west", &LEE)] {
        back::promote_and_reinstate(cluster, cut_kind, person).await;
    }
}
