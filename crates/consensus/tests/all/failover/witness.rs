//! A cluster with a witness: the outcome of each loss, the read lease and unused claims.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::failover::promotion::{
    freeze_west, has_mark, send_order, signed_order, six, wait_for_epoch,
};
use crate::harness::fault::{FaultyService, RpcFaults};
use crate::harness::{Cluster, mark_proposal, operator_proposal, until};
use consensus::cluster::failover::promotion::FreezeReport;
use consensus::cluster::failover::witness::secondary::{self, ClaimOptions};
use consensus::cluster::failover::witness::service::{RecordSigner, Witness};
use consensus::replication::line::lease::CACHED_READ_MAX;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::schedule::session::Fencing;
use domain::topology::promotion::FreezeId;
use domain::topology::protection::Mode;
use domain::topology::witness::{
    self, Appointment, Change, Claim, Grant, Record, Refusal, Settings, SignedRecord, WitnessKey,
    WitnessMode,
};
use domain::{ClusterId, Command, NodeId};
use tempfile::TempDir;
use testkit::ports::free_address;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

const KEY: WitnessKey = WitnessKey([1; 32]);
/// The policy's `degrade_after_ms` in tests that wait for it.
const QUICK_MS: u64 = 1_000;
/// The same in tests that a busy machine must not degrade.
const PATIENT_MS: u64 = 4_000;

/// A witness's folder and address, which outlast its restarts.
struct Site {
    cluster: ClusterId,
    folder: TempDir,
    address: String,
    running: Option<(Witness, Arc<AtomicBool>, JoinHandle<()>)>,
}

impl Site {
    async fn start(&mut self) {
        let signer: RecordSigner = Box::new(|record: &Record| SignedRecord {
            witness: KEY,
            record: record.clone(),
            signature: Vec::new(),
        });
        let witness = Witness::open(self.folder.path(), self.cluster, KEY, signer).await;
        let witness = witness.unwrap();
        let mut listener = None;
        until("the address is free", async || {
            listener = TcpListener::bind(self.address.clone()).await.ok();
            listener.is_some()
        })
        .await;
        let incoming = TcpListenerStream::new(listener.unwrap());
        let stopped = Arc::new(AtomicBool::new(false));
        let service = FaultyService {
            service: witness.server(),
            faults: RpcFaults::default(),
            stopped: Arc::clone(&stopped),
        };
        let served = tokio::spawn(async move {
            let router = Server::builder().add_service(service);
            router.serve_with_incoming(incoming).await.unwrap();
        });
        self.running = Some((witness, stopped, served));
    }

    async fn stop(&mut self) {
        let (_, stopped, served) = self.running.take().unwrap();
        stopped.store(true, Ordering::SeqCst);
        served.abort();
        let _ended = served.await;
    }

    async fn record(&self) -> Result<Record, Refusal> {
        self.running.as_ref().unwrap().0.record().await
    }
}

async fn witnessed(degrade_after_ms: u64) -> (Cluster, Site) {
    let mut cluster = Cluster::six().await;
    let mut site = Site {
        cluster: cluster.founding.cluster,
        folder: tempfile::tempdir().unwrap(),
        address: free_address().to_string(),
        running: None,
    };
    site.start().await;
    cluster.founding.policy.degrade_after_ms = degrade_after_ms;
    cluster.founding.witness = Some(Box::new(Appointment {
        settings: Settings {
            key: KEY,
            address: site.address.clone(),
            mode: WitnessMode::Automatic,
            unattended: true,
            protects_drills: false,
        },
        by: BTreeMap::new(),
    }));
    for id in 1..=6 {
        cluster.start(id).await;
    }
    cluster.wait_bootstrapped().await;
    wait_in_sync(&cluster).await;
    (cluster, site)
}

/// Waits until every running node has seen the witness without a grant.
async fn wait_in_sync(cluster: &Cluster) {
    until("the witness has no grant in force", async || {
        cluster.running.values().all(|running| {
            let (node, state) = (&running.node, running.node.main().state());
            let signed = node.witness().contact().and_then(Result::ok);
            let record = signed.map(|signed| signed.record);
            record.is_some_and(|record| record.tenure.is_some() && record.grant.is_none())
                && witness::blocker(&state).is_none()
        })
    })
    .await;
}

fn is_degraded(cluster: &Cluster, id: u64) -> bool {
    let state = cluster.main(id).state();
    state.header().protection.degraded_since.is_some()
}

async fn write(cluster: &Cluster, id: u64, mark: u64) {
    let outcome = cluster.main(id).propose(mark_proposal(mark)).await.unwrap();
    assert!(
        matches!(outcome.result, ApplyResult::Done(_)),
        "{outcome:?}"
    );
}

async fn approve(cluster: &Cluster, command: Command) {
    let main = cluster.main(1);
    for name in ["op1", "op2"] {
        let proposal = operator_proposal(&main, name, command.clone());
        let outcome = main.propose(proposal).await.unwrap();
        assert!(
            matches!(outcome.result, ApplyResult::Done(_)),
            "{outcome:?}"
        );
    }
}

/// Claims the witness through a node of the west.
async fn claim(cluster: &Cluster, id: u64, automatic: bool) -> Result<SignedRecord, String> {
    let state = cluster.main(id).state();
    let settings = state.witness().unwrap().settings();
    let tenure = witness::tenure(&state).unwrap();
    let options = ClaimOptions {
        automatic,
        dry_run: false,
    };
    secondary::claim(cluster.node(id), settings, &tenure, options).await
}

async fn freeze_under(cluster: &Cluster, grant: &SignedRecord) -> BTreeMap<NodeId, FreezeReport> {
    let (west, id) = ([4, 5, 6].map(NodeId).to_vec(), FreezeId([4; 16]));
    let client = cluster.node(4).failover_client();
    let reports = client.freeze_nodes(west, 2, id, Some(grant)).await;
    let reports = reports.into_iter();
    reports
        .map(|(node, report)| (node, report.unwrap()))
        .collect()
}

/// Waits until node 4 may coordinate an automatic promotion, and has the witness's grant.
async fn wait_for_automatic_claim(cluster: &Cluster) -> SignedRecord {
    let mut grant = None;
    until("node 4 has claimed the witness", async || {
        if secondary::should_coordinate(cluster.node(4)).await {
            grant = claim(cluster, 4, true).await.ok();
        }
        grant.is_some()
    })
    .await;
    grant.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_serves_without_the_witness_and_needs_an_override_without_the_secondary_too() {
    let (mut cluster, mut site) = witnessed(QUICK_MS).await;
    site.stop().await;
    until("the node reports the lost witness", async || {
        matches!(cluster.node(1).witness().contact(), Some(Err(_)))
    })
    .await;
    write(&cluster, 1, 1).await;
    cluster.main(2).read_index().await.unwrap();

    cluster.stop(5).await;
    cluster.stop(6).await;
    let main = cluster.main(1);
    let limit = Duration::from_millis(2 * QUICK_MS);
    let stalled = timeout(limit, main.propose(mark_proposal(2))).await;
    assert!(!matches!(stalled, Ok(Ok(_))), "{stalled:?}");
    assert!(!is_degraded(&cluster, 1));

    let command = witness::Command::Change {
        change: Change::Override(Fencing::SplitBrainAccepted),
        reason: "a test".to_owned(),
        is_fenced: false,
    };
    approve(&cluster, Command::Witness(Box::new(command))).await;
    write(&cluster, 1, 3).await;
    cluster.main(2).read_index().await.unwrap();

    site.start().await;
    cluster.start(5).await;
    wait_in_sync(&cluster).await;
    assert!(has_mark(&cluster, 5, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_primary_degrades_without_the_secondary_and_the_witness_then_refuses_every_claim() {
    let (mut cluster, site) = witnessed(QUICK_MS).await;
    // The west's nodes now accept nothing from the leader, but still reach the witness.
    for id in 4..=6 {
        cluster.main(id).stop().await;
    }
    claim(&cluster, 4, true).await.unwrap_err();
    until("the line has degraded", async || is_degraded(&cluster, 1)).await;
    assert_eq!(site.record().await.unwrap().grant, Some(Grant::Degrade));
    write(&cluster, 1, 1).await;
    cluster.main(2).read_index().await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let refused = claim(&cluster, 4, false).await.unwrap_err();
    assert!(refused.contains("let the primary degrade"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_primary_is_replaced_without_loss_by_one_coordinator() {
    let (mut cluster, site) = witnessed(PATIENT_MS).await;
    write(&cluster, 1, 1).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let grant = wait_for_automatic_claim(&cluster).await;
    let second = claim(&cluster, 5, true).await.unwrap_err();
    assert!(second.contains("has claimed it"), "{second}");
    let reports = freeze_under(&cluster, &grant).await;
    assert!(reports.values().all(|report| report.witness.is_some()));
    let mut order = signed_order(&cluster, 4, &reports);
    order.claim = Some(Box::new(Claim {
        grant,
        standing_order: None,
        served_until: None,
    }));
    send_order(&cluster, 4, &order).await;
    wait_for_epoch(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 6, 1));
    write(&cluster, 5, 2).await;
    let tenure = witness::tenure(&cluster.main(5).state()).unwrap();
    until("the new primary has begun its tenure", async || {
        site.record().await.unwrap().grants(Grant::Degrade, &tenure)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_without_a_quorum_does_not_hold_up_an_automatic_promotion_but_operators_do() {
    let (mut cluster, _site) = witnessed(PATIENT_MS).await;
    let leader = cluster.wait_leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    wait_for_automatic_claim(&cluster).await;
    assert_eq!(freeze_west(&cluster, 4).await.len(), 3);
    assert!(!secondary::is_ready_to_promote(cluster.node(4)));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_isolated_primary_stops_confirming_reads_before_a_claimed_freeze_returns_i12() {
    let (cluster, _site) = witnessed(QUICK_MS).await;
    let main = cluster.main(cluster.wait_leader().await);
    // The start of the last read that was confirmed.
    let confirmed = Cell::new(Instant::now());
    main.read_index().await.unwrap();
    let grant = claim(&cluster, 4, false).await.unwrap();
    let read = async || {
        let started = Instant::now();
        let result = timeout(Duration::from_millis(300), main.read_index()).await;
        if matches!(result, Ok(Ok(_))) {
            confirmed.set(started);
        }
    };
    let returned = Cell::new(None);
    let freeze = async {
        freeze_under(&cluster, &grant).await;
        returned.set(Some(Instant::now()));
    };
    let reader = async {
        while returned.get().is_none() {
            read().await;
            sleep(Duration::from_millis(20)).await;
        }
        read().await;
    };
    tokio::join!(freeze, reader);
    assert!(confirmed.get() + CACHED_READ_MAX < returned.get().unwrap());
    assert_eq!(main.state().header().protection.degraded_since, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_on_an_old_copy_is_refused_and_certifies_nothing() {
    let (mut cluster, mut site) = witnessed(QUICK_MS).await;
    let file = site.folder.path().join("record");
    let in_sync = std::fs::read(&file).unwrap();
    cluster.stop(5).await;
    cluster.stop(6).await;
    until("the line has degraded", async || is_degraded(&cluster, 4)).await;
    site.stop().await;
    std::fs::write(&file, in_sync).unwrap();
    site.start().await;
    until("the node refuses the witness", async || {
        let contact = cluster.node(4).witness().contact();
        contact == Some(Err(Refusal::WentBack.to_string()))
    })
    .await;
    let refused = claim(&cluster, 4, false).await.unwrap_err();
    assert!(refused.contains("old copy"), "{refused}");
    assert_eq!(site.record().await, Err(Refusal::WentBack));
    write(&cluster, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_claim_is_given_back_and_its_order_is_void() {
    let (cluster, _site) = witnessed(QUICK_MS).await;
    let grant = claim(&cluster, 4, false).await.unwrap();
    let reports = freeze_under(&cluster, &grant).await;
    let mut order = signed_order(&cluster, 4, &reports);
    order.claim = Some(Box::new(Claim {
        grant,
        standing_order: None,
        served_until: None,
    }));
    until("the west has left its freeze", async || {
        (4..=6).all(|id| cluster.node(id).failover().standing().freeze.is_none())
    })
    .await;
    wait_in_sync(&cluster).await;
    write(&cluster, 1, 1).await;
    let client = cluster.node(4).failover_client();
    client.send_order(NodeId(5), &order).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_degrades_after_strict_mode_has_ended() {
    let mut cluster = six(Mode::Strict).await;
    let policy = Policy {
        protection: Mode::Sync,
        ..cluster.main(1).state().policy().clone()
    };
    approve(&cluster, Command::SetPolicy { policy, seen: None }).await;
    until("the log records that the secondary knows", async || {
        cluster.main(1).state().header().protection.strict_until == 0
    })
    .await;
    for id in [5, 6, cluster.wait_leader().await] {
        cluster.stop(id).await;
    }
    let leader = cluster.wait_leader().await;
    write(&cluster, leader, 1).await;
    assert!(is_degraded(&cluster, leader));
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_of_a_dead_coordinator_is_given_back_well_before_it_times_out() {
    let (mut cluster, site) = witnessed(PATIENT_MS).await;
    claim(&cluster, 4, false).await.unwrap();
    let claimed = Instant::now();
    cluster.stop(4).await;
    until("the claim is released", async || {
        site.record().await.unwrap().grant.is_none()
    })
    .await;
    assert!(claimed.elapsed() < Duration::from_secs(14));
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_covers_a_primary_that_dies_as_a_switchover_starts() {
    let (mut cluster, _site) = witnessed(PATIENT_MS).await;

    let main = cluster.main(cluster.wait_leader().await);
    for id in 1..=3 {
        // Nothing then moves the switchover on.
        cluster.node(id).tasks().abort();
    }
    let start = domain::topology::centre::Command::SwitchStart {
        to: "west".parse().unwrap(),
        reason: "a test".to_owned(),
    };
    main.propose(operator_proposal(&main, "op1", Command::Centre(start)))
        .await
        .unwrap();
    drop(main);
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let grant = wait_for_automatic_claim(&cluster).await;
    let reports = freeze_under(&cluster, &grant).await;
    let best = consensus::cluster::failover::promotion::best(reports.values()).unwrap();
    assert!(best.switching);
    assert_eq!(
        best.witness.as_ref().map(|known| &known.tenure),
        grant.record.tenure.as_ref()
    );
}
