//! Promotes the secondary while the primary is cut off but running, then heals the link and
//! reinstates the old primary. Clients call both centres throughout, and their responses must
//! satisfy I11 and I12 (replication.md, "Promotion", "Reinstate").

use std::time::{Duration, Instant};

use client::Endpoint;
use domain::access::policy::Policy;
use domain::topology::protection::Mode;
use proto::operator::v1::{Fence, Loss, PromotionTerms};
use tests::cast::{CARD, CHAN, NG, Person};
use tests::cluster::{EAST, WEST, refused, until};
use tests::login::By;
use tests::record::{ClientAttempt, Durability};
use tests::{Cluster, Recorder};

use super::{link, primary, wait_until_healthy};
use crate::failover::centres::assess;
use crate::failover::under_load::{
    assert_losses_listed, both_reinstate, list_dropped, promote_west, start_clients_per_centre,
    switch_with_retry,
};

/// The time limit for the first login at a promoted centre.
const PROMOTION_MAX: Duration = Duration::from_secs(10);
/// The seconds for which the link flaps: longer than a promotion takes.
const FLAPS_S: &str = "15";

fn login_at(centre: &str) -> impl Fn(&ClientAttempt) -> bool {
    move |one| one.is_login() && one.is_at(centre)
}

/// Switches over to `centre`, unless it is already the primary.
pub(super) async fn ensure_primary(cluster: &Cluster, centre: &str) {
    if primary(cluster).await != centre {
        switch_with_retry(cluster, centre).await;
        wait_until_healthy(cluster, "the cluster is healthy after the switchover").await;
    }
    cluster.send_to(centre);
}

/// Waits until every node of east rejects logins.
async fn wait_until_east_stops_serving(cluster: &Cluster) {
    for node in 1..=3 {
        until("the old primary rejects logins", async || {
            let endpoints = cluster.front_at(EAST);
            let endpoint: Vec<Endpoint> = endpoints
                .into_iter()
                .filter(|endpoint| endpoint.node == node)
                .collect();
            let login = cluster.log_in_at(&endpoint, &CHAN, CHAN.card_option(), CARD, By::Card);
            login.await.is_err().then_some(())
        })
        .await;
    }
}

/// Reinstates east, and switches back to it.
async fn reinstate_and_switch_back(cluster: &Cluster, clients: &Recorder, out: &std::path::Path) {
    let began = Instant::now();
    both_reinstate(cluster, out).await;
    wait_until_healthy(cluster, "the old primary is the secondary").await;
    println!(
        "  back after {} ms, from the first signature",
        began.elapsed().as_millis()
    );
    clients
        .acknowledged("logins continue at west", 5, login_at(WEST))
        .await;
    ensure_primary(cluster, EAST).await;
    clients
        .acknowledged("logins succeed at east again", 5, login_at(EAST))
        .await;
}

/// Promotes west while the link is cut or flapping, then reinstates east. Every write that the old
/// primary acknowledged alone must be listed as dropped.
pub(super) async fn promote_and_reinstate(
    cluster: &Cluster,
    cut_kind: &str,
    person: &'static Person,
) {
    let clients = start_clients_per_centre(cluster, person).await;
    if cut_kind == "both" {
        cluster.suspend_serving(&NG).await.unwrap();
    }
    let flapping = match cut_kind {
        "flap" => Some(std::thread::spawn(|| link(&["flap", FLAPS_S]))),
        cut_kind => {
            link(&["cut", cut_kind]);
            None
        }
    };
    let began = Instant::now();
    let found = assess(cluster, 4).await.unwrap();
    let frozen_at = Instant::now();
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: format!("east is unreachable: {cut_kind}"),
        ..found.terms.unwrap()
    };
    let done = promote_west(cluster, &terms).await;
    let since = Instant::now();
    clients
        .acknowledged("logins succeed at west", 1, login_at(WEST))
        .await;
    let took = began.elapsed();
    assert!(took <= PROMOTION_MAX, "{took:?}");
    println!(
        "promoted, {cut_kind}: first login after {} ms, fence {:?}",
        took.as_millis(),
        done.fence()
    );
    let alone =
        |one: &ClientAttempt| one.is_at(EAST) && one.durability() == Some(Durability::PrimaryOnly);
    // If west can still reach east, east may get the promotion order and stop without confirming.
    let east_keeps_serving = flapping.is_none() && cut_kind != "east-west";
    if east_keeps_serving {
        // The operators accepted this with `accept_split_brain`.
        assert_eq!(done.fence(), Fence::None);
        for kind in [ClientAttempt::is_firm, ClientAttempt::is_login] {
            let kind = |one: &ClientAttempt| alone(one) && kind(one);
            clients
                .acknowledged("the old primary serves requests", 5, kind)
                .await;
        }
    }
    if cut_kind == "both" {
        let there = cluster.log_in(&NG, NG.card_option(), CARD, By::Card);
        assert_eq!(refused(there.await), "CREDENTIALS_REJECTED", "I11");
    }

    if let Some(flapping) = flapping {
        flapping.join().unwrap();
    }
    link(&["heal"]);
    wait_until_east_stops_serving(cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let (listed, out) = list_dropped(cluster, folder.path()).await;
    let record = clients.so_far();
    assert_losses_listed(cluster, &record, &listed).await;
    // West stayed frozen, so no later write was replicated, even over a flapping link.
    let missing = record.unlisted(&listed, |one| alone(one) && one.began >= frozen_at);
    assert!(missing.is_empty(), "I12: {missing:?}");
    let late = record.acknowledged();
    let late = late.filter(|one| one.is_at(EAST) && one.began >= since);
    let (late, unflagged): (Vec<&ClientAttempt>, Vec<&ClientAttempt>) =
        late.partition(|one| alone(one));
    assert!(
        unflagged.is_empty(),
        "I11: unreplicated writes were not flagged: {unflagged:?}"
    );
    println!(
        "  {} responses from the old primary after the promotion, {} dropped records",
        late.len(),
        listed.len()
    );
    assert!(!(east_keeps_serving && late.is_empty()), "{cut_kind}");
    let protected = |one: &ClientAttempt| one.durability() == Some(Durability::Protected);
    let endpoints = cluster.front_at(WEST);
    record
        .assert_passwords_survive(cluster, &endpoints, protected)
        .await;

    reinstate_and_switch_back(cluster, &clients, &out).await;
    let record = clients.end().await;
    assert_losses_listed(cluster, &record, &listed).await;
}

/// In `strict` mode, only one main line serves at a time during a partition, and nothing is lost.
pub(super) async fn promote_and_reinstate_strict(cluster: &Cluster, person: &'static Person) {
    let sync = cluster.policy().await;
    let strict = Policy {
        protection: Mode::Strict,
        ..sync.clone()
    };
    cluster.apply_policy(&strict).await;
    wait_until_healthy(cluster, "the cluster is healthy in strict mode").await;
    let clients = start_clients_per_centre(cluster, person).await;
    link(&["cut", "both"]);
    let found = assess(cluster, 4).await.unwrap();
    let frozen_at = Instant::now();
    let terms = PromotionTerms {
        accepted_loss: Loss::None.into(),
        accept_split_brain: true,
        reason: "east is unreachable".to_owned(),
        ..found.terms.unwrap()
    };
    let done = promote_west(cluster, &terms).await;
    assert_eq!((done.fence(), done.loss()), (Fence::None, Loss::None));
    clients
        .acknowledged("logins succeed at west", 20, login_at(WEST))
        .await;
    link(&["heal"]);
    wait_until_east_stops_serving(cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let (_, out) = list_dropped(cluster, folder.path()).await;
    let record = clients.so_far();
    assert_eq!(record.centre_changes(EAST), 1, "I12");
    let late = record.acknowledged();
    let late: Vec<&ClientAttempt> = late
        .filter(|one| one.is_at(EAST) && one.began >= frozen_at)
        .collect();
    assert!(
        late.is_empty(),
        "I12: east acknowledged unreplicated writes: {late:?}"
    );
    assert_losses_listed(cluster, &record, &[]).await;
    let endpoints = cluster.front_at(WEST);
    record
        .assert_passwords_survive(cluster, &endpoints, |_| true)
        .await;
    reinstate_and_switch_back(cluster, &clients, &out).await;
    clients.end().await;
    cluster.apply_policy(&sync).await;
    wait_until_healthy(cluster, "the cluster is healthy in its original mode").await;
}
