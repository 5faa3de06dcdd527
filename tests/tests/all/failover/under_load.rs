//! Moves the primary while clients log in, change passwords and create participants. The checks use
//! the responses that the clients received, not the service's own reports (replication.md,
//! "Switchover", "Promotion", "Reinstate"; I11, I12).

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::Endpoint;
use domain::access::policy::Policy;
use domain::topology::protection::Mode;
use proto::operator::v1::{Fence, Loss, PromotionTerms};
use server::node::Fault;
use tests::cast::{CARD, CHAN, LAU, Person, TAM, WONG};
use tests::cluster::{EAST, WEST, until};
use tests::record::{
    self, AuditSummary, ClientAttempt, ClientHistory, ClientOperation, Durability,
};
use tests::search::{Search, Secrets};
use tests::{Cluster, Recorder};
use tidemark::args::{Change, Confirm, Connection};
use tidemark::commands;
use tidemark::commands::cluster::centre::args::{Centre, Reinstate};
use tidemark::render::refusal;
use tidemark::render::{Format, Output};

use crate::failover::centres::{assess, promote, switch, wait_until_protected};

/// The longest time that a retrying client may go without a response while the primary moves.
const GAP_MAX: Duration = Duration::from_secs(10);
/// The time limit for a reinstated node to learn that it must restart as a new incarnation.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn all_fronts(cluster: &Cluster) -> Vec<Endpoint> {
    [cluster.front_at(EAST), cluster.front_at(WEST)].concat()
}

/// Starts clients of every kind, each with both centres' endpoints.
async fn start_clients(cluster: &Cluster) -> Recorder {
    let mut clients = Recorder::start(cluster).await;
    clients.logs_in(&CHAN, all_fronts(cluster));
    clients.logs_in(&WONG, all_fronts(cluster));
    clients.changes_password(&LAU, all_fronts(cluster));
    clients.changes_password(&TAM, all_fronts(cluster));
    clients.creates_firms('S', cluster.operators(1).to_vec());
    for kind in [
        ClientAttempt::is_login,
        ClientAttempt::is_password,
        ClientAttempt::is_firm,
    ] {
        clients
            .acknowledged("each kind of client is served", 3, kind)
            .await;
    }
    clients
}

/// Starts clients that use only one centre, as with a stale address. One more client has both
/// centres' endpoints, and stays with the centre that responds.
pub(crate) async fn start_clients_per_centre(
    cluster: &Cluster,
    changes: &'static Person,
) -> Recorder {
    let mut clients = Recorder::start(cluster).await;
    clients.logs_in(&CHAN, all_fronts(cluster));
    clients.logs_in(&TAM, cluster.front_at(EAST));
    clients.logs_in(&WONG, cluster.front_at(WEST));
    clients.changes_password(changes, cluster.front_at(EAST));
    clients.creates_firms('E', cluster.operators_at(EAST));
    clients.creates_firms('W', cluster.operators_at(WEST));
    let kinds: [fn(&ClientAttempt) -> bool; 4] = [
        |one| one.is_login() && one.is_at(EAST),
        |one| one.is_password() && one.is_at(EAST),
        |one| one.is_firm() && one.is_at(EAST),
        |one| one.is_firm() && one.is_at(WEST),
    ];
    for kind in kinds {
        clients
            .acknowledged("each kind of client is served", 3, kind)
            .await;
    }
    clients
}

async fn with_protection(cluster: &Cluster, mode: Mode) {
    let policy = Policy {
        protection: mode,
        ..cluster.policy().await
    };
    cluster.apply_policy(&policy).await;
    wait_until_protected(cluster).await;
}

/// Switches over to `to`, retrying if a check fails under load.
pub(crate) async fn switch_with_retry(cluster: &Cluster, to: &str) {
    until("the switchover is done", async || {
        match switch(cluster, 3, to).await {
            Ok(_) => Some(()),
            Err(status) => {
                let reason = refusal::reason(&status);
                (reason.as_deref() == Some("ALREADY_SO")).then_some(())
            }
        }
    })
    .await;
}

async fn switch_over_and_back(mode: Mode) {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    with_protection(&cluster, mode).await;
    let clients = start_clients(&cluster).await;
    let mut moves = Vec::new();
    for to in [WEST, EAST, WEST, EAST] {
        wait_until_protected(&cluster).await;
        let began = Instant::now();
        switch_with_retry(&cluster, to).await;
        let is_new_login = |one: &ClientAttempt| one.is_login() && one.is_at(to);
        clients
            .acknowledged("logins succeed at the new primary", 5, is_new_login)
            .await;
        moves.push((began, Instant::now()));
    }
    let record = clients.end().await;
    for (began, ended) in &moves {
        let gap = record.longest_gap(*began, *ended);
        assert!(gap <= GAP_MAX, "nobody could log in for {gap:?}");
    }
    assert_eq!(record.centre_changes(EAST), moves.len(), "I12");
    for centre in [EAST, WEST] {
        let firms = cluster.firms_at(&cluster.operators_at(centre)).await;
        let lost = record.lost_firms(&firms, |_| true);
        assert!(lost.is_empty(), "I11: {centre}: {lost:?}");
    }
    let endpoints = cluster.front_at(EAST);
    record
        .assert_passwords_survive(&cluster, &endpoints, |_| true)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_mode_switchovers_lose_no_write_and_never_let_both_centres_serve_i11_i12() {
    switch_over_and_back(Mode::Sync).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_mode_switchovers_lose_no_write_and_never_let_both_centres_serve_i11_i12() {
    switch_over_and_back(Mode::Strict).await;
}

/// The arguments of `centre reinstate`, run as `operator`.
pub(crate) fn reinstate(cluster: &Cluster, operator: &str, out: &Path, dry_run: bool) -> Centre {
    Centre::Reinstate(Reinstate {
        pause: false,
        centre: EAST.to_owned(),
        name_dead: Vec::new(),
        out: Some(out.to_owned()),
        connection: Connection {
            profile: cluster.profile_path(),
            operator: Some(operator.to_owned()),
            node: Some(5),
            timeout: Duration::from_secs(20),
        },
        change: Change {
            dry_run,
            request_id: None,
            reason: Some("east is repaired".to_owned()),
            ok_if_done: false,
        },
        confirm: Confirm {
            confirm: Some(EAST.to_owned()),
        },
    })
}

async fn run_command(flags: &Centre) {
    let result = commands::cluster::centre::run(flags, Output::new(Format::Json)).await;
    result.unwrap();
}

/// Dry-runs east's reinstatement. Returns the records that it would drop, and their list file.
pub(crate) async fn list_dropped(cluster: &Cluster, folder: &Path) -> (Vec<AuditSummary>, PathBuf) {
    let out = folder.join("dropped.json");
    let flags = reinstate(cluster, "alice", &out, true);
    until("the dry run lists the dropped records", async || {
        let result = commands::cluster::centre::run(&flags, Output::new(Format::Json)).await;
        result.ok()
    })
    .await;
    let text = std::fs::read_to_string(&out).unwrap();
    (record::listed(&text), out)
}

/// Reinstates east as both operators. The second command waits until all nodes have rejoined.
pub(crate) async fn both_reinstate(cluster: &Cluster, out: &Path) {
    run_command(&reinstate(cluster, "alice", out, false)).await;
    run_command(&reinstate(cluster, "bob", out, false)).await;
}

/// Reinstates east, and restarts its in-process nodes. A real node process restarts by itself.
async fn reinstate_and_restart(cluster: &mut Cluster, out: &Path) {
    run_command(&reinstate(cluster, "alice", out, false)).await;
    let second = reinstate(cluster, "bob", out, false);
    let nodes = async {
        for node in 1..=3 {
            let fault = tokio::time::timeout(REJOIN_TIMEOUT, cluster.node(node).failed());
            let fault = fault.await.unwrap();
            assert!(matches!(fault, Fault::Replaced(_)), "{fault}");
            cluster.stop(node).await;
            cluster.restart(node).await;
        }
    };
    tokio::join!(run_command(&second), nodes);
    wait_until_east_is_in_sync(cluster).await;
    // Each replaced node registers a new signing key, and its former key stays listed.
    cluster.wait_for_node_keys().await;
    let state = cluster.node(1).lines().main().state();
    assert_eq!(state.node_keys().count(), 9);
}

async fn wait_until_east_is_in_sync(cluster: &Cluster) {
    until("replication to east is not degraded", async || {
        let status = crate::failover::centres::status(cluster, 4).await;
        status.protection?.degraded_time.is_none().then_some(())
    })
    .await;
}

/// Asserts that the new primary has every protected write, and that every lost write is in `listed`
/// (I11, I12).
pub(crate) async fn assert_losses_listed(
    cluster: &Cluster,
    record: &ClientHistory,
    listed: &[AuditSummary],
) {
    let firms = cluster.firms_at(&cluster.operators_at(WEST)).await;
    let lost = record.lost_firms(&firms, |one| {
        one.durability() == Some(Durability::Protected)
    });
    assert!(lost.is_empty(), "I11: protected writes were lost: {lost:?}");
    let on_list = |one: &&ClientAttempt| {
        let (kind, about) = one.operation.row();
        let mut rows = listed.iter();
        rows.any(|row| row.kind == kind && row.about == about)
    };
    let mut lost = record.lost_firms(&firms, |_| true);
    lost.retain(|one| !on_list(one));
    assert!(
        lost.is_empty(),
        "I12: lost writes are not listed as dropped: {lost:?}"
    );
}

/// Two operators promote the west at node 4, on these terms.
pub(crate) async fn promote_west(
    cluster: &Cluster,
    terms: &PromotionTerms,
) -> proto::operator::v1::PromoteResponse {
    promote(cluster, 1, 4, terms).await.unwrap();
    let done = promote(cluster, 2, 4, terms).await.unwrap();
    assert_eq!(done.primary, WEST);
    cluster.send_to(WEST);
    done
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_after_the_primary_dies_restores_logins_within_ten_seconds_i11_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let clients = start_clients(&cluster).await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let began = Instant::now();
    let found = assess(&cluster, 4).await.unwrap();
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: "the east is lost".to_owned(),
        ..found.terms.unwrap()
    };
    promote_west(&cluster, &terms).await;
    let is_new_login = |one: &ClientAttempt| one.is_login() && one.is_at(WEST);
    clients
        .acknowledged("logins succeed at the new primary", 1, is_new_login)
        .await;
    let took = began.elapsed();
    assert!(took <= GAP_MAX, "the first login came after {took:?}");

    for node in 1..=3 {
        cluster.restart(node).await;
    }
    let folder = tempfile::tempdir().unwrap();
    let (listed, out) = list_dropped(&cluster, folder.path()).await;
    assert_losses_listed(&cluster, &clients.so_far(), &listed).await;
    reinstate_and_restart(&mut cluster, &out).await;
    clients
        .acknowledged("logins continue at west", 10, is_new_login)
        .await;
    switch_with_retry(&cluster, EAST).await;
    let is_east_login = |one: &ClientAttempt| one.is_login() && one.is_at(EAST);
    clients
        .acknowledged("logins succeed at east again", 5, is_east_login)
        .await;
    let record = clients.end().await;
    assert_eq!(record.centre_changes(EAST), 2, "I12");
    assert_losses_listed(&cluster, &record, &listed).await;
    cluster.agreed_digests().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_write_lost_by_fencing_a_live_primary_is_listed_i11_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let clients = start_clients_per_centre(&cluster, &LAU).await;
    // The assessment freezes west, so east degrades and acknowledges writes alone.
    let found = assess(&cluster, 4).await.unwrap();
    let frozen_at = Instant::now();
    let alone =
        |one: &ClientAttempt| one.durability() == Some(Durability::PrimaryOnly) && one.is_at(EAST);
    for kind in [ClientAttempt::is_firm, ClientAttempt::is_login] {
        let kind = |one: &ClientAttempt| alone(one) && kind(one);
        clients
            .acknowledged("east acknowledges unreplicated writes", 5, kind)
            .await;
    }
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        reason: "planned failover from east".to_owned(),
        ..found.terms.unwrap()
    };
    let done = promote_west(&cluster, &terms).await;
    let promoted_at = Instant::now();
    assert_eq!(done.fence(), Fence::Acknowledged);
    let is_new_login = |one: &ClientAttempt| one.is_login() && one.is_at(WEST);
    clients
        .acknowledged("logins succeed at the new primary", 5, is_new_login)
        .await;

    let folder = tempfile::tempdir().unwrap();
    let (listed, out) = list_dropped(&cluster, folder.path()).await;
    let record = clients.so_far();
    let late = record.acknowledged();
    let mut late = late.filter(|one| one.is_at(EAST) && one.began >= promoted_at);
    assert_eq!(late.next().map(|one| &one.operation), None, "I12");
    assert_losses_listed(&cluster, &record, &listed).await;
    // Nothing was replicated after the freeze, so all of east's later writes must be listed.
    let missing = record.unlisted(&listed, |one| alone(one) && one.began >= frozen_at);
    assert!(missing.is_empty(), "I12: {missing:?}");
    let protected = |one: &ClientAttempt| one.durability() == Some(Durability::Protected);
    let endpoints = cluster.front_at(WEST);
    record
        .assert_passwords_survive(&cluster, &endpoints, protected)
        .await;

    reinstate_and_restart(&mut cluster, &out).await;
    clients
        .acknowledged("logins continue at west", 10, is_new_login)
        .await;
    let record = clients.end().await;
    assert_eq!(record.centre_changes(EAST), 1, "I12");
    assert_losses_listed(&cluster, &record, &listed).await;
    cluster.agreed_digests().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_mode_promotion_loses_no_acknowledged_write_i11_i12() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    with_protection(&cluster, Mode::Strict).await;
    let clients = start_clients_per_centre(&cluster, &LAU).await;
    let found = assess(&cluster, 4).await.unwrap();
    let frozen_at = Instant::now();
    let terms = PromotionTerms {
        accepted_loss: Loss::None.into(),
        reason: "planned failover from east".to_owned(),
        ..found.terms.unwrap()
    };
    let done = promote_west(&cluster, &terms).await;
    assert_eq!(
        (done.fence(), done.loss()),
        (Fence::Acknowledged, Loss::None)
    );
    let is_new_login = |one: &ClientAttempt| one.is_login() && one.is_at(WEST);
    clients
        .acknowledged("logins succeed at the new primary", 5, is_new_login)
        .await;
    let record = clients.end().await;
    assert_eq!(record.centre_changes(EAST), 1, "I12");
    let late = record.acknowledged();
    let mut late = late.filter(|one| one.is_at(EAST) && one.began >= frozen_at);
    assert_eq!(
        late.next().map(|one| &one.operation),
        None,
        "east acknowledged a write in strict mode while west was frozen"
    );
    let firms = cluster.firms_at(&cluster.operators_at(WEST)).await;
    let lost = record.lost_firms(&firms, |_| true);
    assert!(lost.is_empty(), "I11: {lost:?}");
    let endpoints = cluster.front_at(WEST);
    record
        .assert_passwords_survive(&cluster, &endpoints, |one| one.is_at(EAST))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn report_of_over_a_thousand_writes_lost_in_a_promotion_is_complete_i12() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    wait_until_protected(&cluster).await;
    let mut clients = start_clients_per_centre(&cluster, &LAU).await;
    let found = assess(&cluster, 4).await.unwrap();
    let frozen_at = Instant::now();
    for letter in 'F'..'L' {
        clients.creates_firms(letter, cluster.operators_at(EAST));
    }
    let alone =
        |one: &ClientAttempt| one.durability() == Some(Durability::PrimaryOnly) && one.is_at(EAST);
    // Each wait has its own deadline, so small steps also pass on a busy machine.
    for _ in 0..35 {
        let firms = |one: &ClientAttempt| alone(one) && one.is_firm();
        clients
            .acknowledged("east acknowledges unreplicated writes", 30, firms)
            .await;
    }
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        reason: "planned failover from east".to_owned(),
        ..found.terms.unwrap()
    };
    promote_west(&cluster, &terms).await;
    let record = clients.end().await;
    let folder = tempfile::tempdir().unwrap();
    let (listed, out) = list_dropped(&cluster, folder.path()).await;
    assert!(listed.len() > 1_000, "{}", listed.len());
    let missing = record.unlisted(&listed, |one| alone(one) && one.began >= frozen_at);
    assert!(missing.is_empty(), "I12: {missing:?}");

    let mut secrets = Secrets::default();
    for (what, value) in [("a password", CARD), ("a verifier", "$argon2id$")] {
        secrets.add(what, value);
    }
    for one in &record.0 {
        if let ClientOperation::Password(_, password) = &one.operation {
            secrets.add("a password", password);
        }
    }
    secrets.add_keys(&std::fs::read_to_string(cluster.key_file(4)).unwrap());
    let text = std::fs::read(&out).unwrap();
    let found = Search::new(&secrets).find(&text);
    assert!(found.is_empty(), "{found:?}");

    // After the reinstatement, operators can still read the dropped records under their line name.
    reinstate_and_restart(&mut cluster, &out).await;
    let document: serde_json::Value = serde_json::from_slice(&text).unwrap();
    let line = document.get("line").unwrap().as_str().unwrap();
    let endpoints = cluster.operators_at(WEST);
    let kept = cluster.audit(&endpoints, line).await;
    let hashes: Vec<&str> = kept.iter().map(|event| event.hash.as_str()).collect();
    let records = document.get("records").unwrap().as_array().unwrap();
    let listed_hashes = records.iter().map(|record| record.get("hash"));
    let listed_hashes: Vec<&str> = listed_hashes
        .map(|hash| hash.unwrap().as_str().unwrap())
        .collect();
    assert_eq!(hashes, listed_hashes);
}
