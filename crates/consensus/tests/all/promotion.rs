//! Promotion of the secondary when the primary is lost (replication.md, "Promotion"; I11, I12).

use std::collections::BTreeMap;

use crate::harness::hindrance::Hindrance;
use crate::harness::{Cluster, approved_by, asked, marking, purged, until};
use consensus::Proposal;
use consensus::cluster::failover::promotion::{Report, best};
use domain::access::approval::{Act, LIFE_MS_MAX};
use domain::access::policy::Policy;
use domain::apply::outcome::Result as Came;
use domain::topology::promotion::{Certificate, Loss, SealId, Terms};
use domain::topology::protection::{self, Mode};
use domain::{Actor, CentreName, NodeId, ParticipantId};

pub(crate) async fn six(mode: Mode) -> Cluster {
    running(3, 3, mode).await
}

/// Starts a cluster of the given size, and waits until replication is not degraded.
pub(crate) async fn running(east: u64, west: u64, mode: Mode) -> Cluster {
    let mut cluster = Cluster::of(east, west).await;
    cluster.founding.policy.protection = mode;
    cluster.founding.policy.degrade_after_ms = 1_000;
    for id in 1..=east + west {
        cluster.start(id).await;
    }
    cluster.founded().await;
    until("the secondary is relied on", async || {
        let main = cluster.main(1);
        main.read_index().await.is_ok() && main.state().header().protection.degraded_since.is_none()
    })
    .await;
    cluster
}

fn west(cluster: &Cluster) -> impl Iterator<Item = NodeId> {
    let west = cluster.founding.secondary.as_ref().unwrap();
    west.nodes.iter().map(|node| node.id)
}

/// Freezes the west's running nodes through node `at`, and returns their reports.
pub(crate) async fn seal(cluster: &Cluster, at: u64) -> BTreeMap<NodeId, Report> {
    seal_of(cluster, at, west(cluster).collect()).await
}

/// Freezes those of `nodes` that are running, and returns their reports.
pub(crate) async fn seal_of(
    cluster: &Cluster,
    at: u64,
    nodes: Vec<NodeId>,
) -> BTreeMap<NodeId, Report> {
    let epoch = cluster.main(at).reference().epoch + 1;
    let said = cluster
        .node(at)
        .failover_client()
        .collect_seals(nodes, epoch, SealId([u8::try_from(at).unwrap(); 16]))
        .await;
    said.into_iter()
        .filter_map(|(node, report)| {
            let refused = |error: &_| eprintln!("node {node} was not frozen: {error}");
            Some((node, report.inspect_err(refused).ok()?))
        })
        .collect()
}

/// Builds the west's promotion order from the freeze reports, approved by two operators.
pub(crate) fn certified(
    cluster: &Cluster,
    at: u64,
    found: &BTreeMap<NodeId, Report>,
) -> Certificate {
    let nodes: Vec<NodeId> = west(cluster).collect();
    certified_for(cluster, at, "west", &nodes, found)
}

/// Builds a promotion order for any centre with these nodes.
pub(crate) fn certified_for(
    cluster: &Cluster,
    at: u64,
    centre: &str,
    nodes: &[NodeId],
    found: &BTreeMap<NodeId, Report>,
) -> Certificate {
    let best = best(found.values()).unwrap();
    let left_out = nodes.iter().filter(|node| !found.contains_key(node));
    let terms = Terms {
        centre: CentreName::parse(centre).unwrap(),
        epoch: best.seal.epoch,
        boundary: best.last,
        genesis: best.digest,
        voters: found
            .iter()
            .map(|(node, report)| (*node, report.seal.id))
            .collect(),
        left_out: left_out.copied().collect(),
        accepted_loss: Loss::Unknown,
        accepts_split_brain: true,
        old: cluster.node(at).main_named(),
        reason: "a test".to_owned(),
    };
    let act = Act::Promotion(Box::new(terms.clone()));
    let main = cluster.main(at);
    let by = ["op1", "op2"].map(|name| {
        let (operator, mut approval) = approved_by(&main, name, &act);
        // Use the node's time, because an idle line's clock does not advance.
        approval.statement.expires_at = cluster.node(at).time().plus(LIFE_MS_MAX / 2);
        (operator, approval)
    });
    Certificate {
        terms,
        by: by.into_iter().collect(),
    }
}

pub(crate) async fn show(cluster: &Cluster, at: u64, certificate: &Certificate) {
    for voter in certificate.terms.voters.keys() {
        cluster
            .node(at)
            .failover_client()
            .show_certificate(*voter, certificate)
            .await
            .unwrap();
    }
}

pub(crate) async fn serves(cluster: &Cluster, nodes: &[u64], epoch: u64) {
    until("the new main line has begun", async || {
        nodes.iter().all(|id| {
            let main = cluster.main(*id);
            main.reference().epoch == epoch && main.state().header().epoch == epoch
        })
    })
    .await;
}

pub(crate) fn has_mark(cluster: &Cluster, id: u64, mark: u64) -> bool {
    let firm = ParticipantId::parse(&format!("MARK{mark:04}")).unwrap();
    cluster.main(id).state().participant(&firm).is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_writes_survive_promotion_after_the_primary_is_lost() {
    let mut cluster = six(Mode::Strict).await;
    for mark in 1..=20 {
        let done = cluster.main(2).propose(marking(mark)).await.unwrap();
        assert!(matches!(done.result, Came::Done(_)));
    }
    let generation = cluster.main(4).state().header().generation;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let found = seal(&cluster, 5).await;
    assert_eq!(found.len(), 3);
    let certificate = certified(&cluster, 5, &found);
    show(&cluster, 5, &certificate).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    for mark in 1..=20 {
        assert!(has_mark(&cluster, 6, mark), "mark {mark} is lost");
    }
    let state = cluster.main(4).state();
    assert_eq!(state.primary().unwrap().name.as_str(), "west");
    assert!(
        state.header().generation > generation,
        "what is short-lived has ended"
    );
    assert_eq!(state.certificate(), Some(&certificate));
    assert!(state.header().protection.degraded_since.is_some());
    let done = cluster.main(4).propose(marking(21)).await.unwrap();
    assert!(matches!(done.result, Came::Done(_)), "{done:?}");
    // A restarted node continues in the new epoch.
    cluster.stop(6).await;
    cluster.start(6).await;
    until("the restarted node has it", async || {
        has_mark(&cluster, 6, 21)
    })
    .await;
    assert_eq!(cluster.main(6).reference().epoch, 2);
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_stops_permanently_after_receiving_the_promotion_order() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    let found = seal(&cluster, 4).await;
    // The east briefly continues alone, because the frozen west ignores it.
    let alone = cluster.main(1).propose(marking(2)).await;
    assert!(alone.is_ok(), "{alone:?}");
    let certificate = certified(&cluster, 4, &found);
    show(&cluster, 4, &certificate).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    until("the old primary has stopped", async || {
        (1..=3).all(|id| cluster.main(id).running().is_err())
    })
    .await;
    assert!(cluster.main(1).propose(marking(3)).await.is_err());
    assert!(
        !has_mark(&cluster, 4, 2),
        "what it did alone is not of the new line"
    );
    cluster.stop(1).await;
    cluster.start(1).await;
    assert!(
        cluster.main(1).running().is_err(),
        "a restart does not bring it back"
    );
    assert!(cluster.main(5).propose(marking(4)).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn releasing_a_freeze_resumes_the_line_and_invalidates_the_promotion_order() {
    let cluster = six(Mode::Sync).await;
    let found = seal(&cluster, 4).await;
    let certificate = certified(&cluster, 4, &found);
    for (node, report) in &found {
        cluster
            .node(4)
            .failover_client()
            .ask_to_release(*node, report.seal.id)
            .await
            .unwrap();
    }
    let done = cluster.main(1).propose(marking(1)).await.unwrap();
    assert!(matches!(done.result, Came::Done(_)));
    until("the west follows again", async || {
        (4..=6).all(|id| has_mark(&cluster, id, 1))
    })
    .await;
    for node in 4..=6 {
        let shown = cluster
            .node(4)
            .failover_client()
            .show_certificate(NodeId(node), &certificate)
            .await;
        assert!(shown.is_err(), "what was answered since would be lost");
    }
    assert_eq!(cluster.main(4).reference().epoch, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_keeps_the_latest_write_and_a_lagging_node_joins_later() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    // Node 6 misses the last write, and is down while the other two are frozen.
    cluster.stop(6).await;
    cluster.main(1).propose(marking(2)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let found = seal(&cluster, 4).await;
    assert_eq!(found.len(), 2);
    let certificate = certified(&cluster, 4, &found);
    show(&cluster, 4, &certificate).await;
    serves(&cluster, &[4, 5], 2).await;
    assert!(has_mark(&cluster, 4, 2));
    cluster.start(6).await;
    serves(&cluster, &[6], 2).await;
    until("it votes", async || {
        cluster
            .main(4)
            .group()
            .membership()
            .voters
            .contains(&NodeId(6))
    })
    .await;
    assert!(has_mark(&cluster, 6, 2));
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_reports_degraded_even_if_that_entry_is_unapplied_i11() {
    let mut cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let found = seal(&cluster, 4).await;
    let certificate = certified(&cluster, 4, &found);
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    // Without a quorum, the leader logs entries but never applies them. It stops leading before it
    // would degrade by itself, so the test proposes the degradation.
    let main = cluster.main(leader);
    let before = main.last_log_index().unwrap();
    let gives_up = Proposal {
        actor: Actor::Node(NodeId(leader)),
        request: None,
        command: domain::Command::Protection(protection::Command::Degrade),
    };
    let alone = tokio::join!(main.propose(marking(1)), main.propose(gives_up));
    assert!(alone.0.is_err() && alone.1.is_err(), "{alone:?}");
    assert!(main.last_log_index() >= Some(before + 2));
    let applied = main.state();
    assert!(applied.header().protection.degraded_since.is_none());
    drop((applied, main));
    for _ in 0..2 {
        let shown = cluster
            .node(4)
            .failover_client()
            .show_certificate(NodeId(leader), &certificate);
        let shown = shown.await.unwrap();
        assert!(shown.fenced && shown.degraded, "{shown:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn freeze_report_lists_entries_not_known_to_be_committed() {
    let mut cluster = six(Mode::Async).await;
    let leader = cluster.wait_leader().await;
    cluster.main(leader).propose(marking(1)).await.unwrap();
    cluster.agree().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    // The next entry reaches the west, but is never committed.
    let before = cluster.main(leader).last_log_index().unwrap();
    let alone = cluster.main(leader).propose(marking(2)).await;
    assert!(alone.is_err(), "{alone:?}");
    until("the west has it in its logs", async || {
        (4..=6).all(|id| cluster.main(id).last_log_index() > Some(before))
    })
    .await;
    let found = seal(&cluster, 4).await;
    for report in found.values() {
        let told = report.uncommitted.iter();
        let told: Vec<String> = told
            .filter_map(|used| used.participant.as_ref().map(ToString::to_string))
            .collect();
        assert_eq!(told, ["MARK0002"]);
        assert_eq!(report.uncommitted_count, 1);
        assert!(report.applied < report.last);
    }
    cluster.stop(leader).await;
    show(&cluster, 4, &certified(&cluster, 4, &found)).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 6, 2), "the tail is replayed");
}

#[tokio::test(flavor = "multi_thread")]
async fn freeze_report_ignores_an_uncommitted_change_to_a_stricter_mode_i11() {
    let mut cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let main = cluster.main(leader);
    let policy = Policy {
        protection: Mode::Strict,
        ..main.state().policy().clone()
    };
    let strict = domain::Command::SetPolicy { policy, seen: None };
    let first = main.propose(asked(&main, "op1", strict.clone())).await;
    assert!(first.is_ok(), "{first:?}");
    cluster.agree().await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &rest {
        cluster.stop(*id).await;
    }
    // The second approval reaches the west, but is never committed.
    let before = main.last_log_index().unwrap();
    let alone = main.propose(asked(&main, "op2", strict)).await;
    assert!(alone.is_err(), "{alone:?}");
    drop(main);
    until("the west has it in its logs", async || {
        (4..=6).all(|id| cluster.main(id).last_log_index() > Some(before))
    })
    .await;
    let found = seal(&cluster, 4).await;
    cluster.stop(leader).await;
    for report in found.values() {
        assert!(report.applied < report.last);
        assert_eq!(report.mode, Mode::Sync, "node {}", report.node);
    }
    // The other two voters stay in `sync` mode, degrade, and accept writes without the west.
    for id in &rest {
        cluster.start(*id).await;
    }
    until("a change is answered", async || {
        cluster.main(rest[0]).propose(marking(1)).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_prefers_a_higher_term_to_a_longer_log() {
    let mut cluster = six(Mode::Async).await;
    let old = cluster.wait_leader().await;
    cluster.main(old).propose(marking(1)).await.unwrap();
    cluster.agree().await;
    let rest: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for id in [rest[0], rest[1], 5, 6] {
        cluster.stop(id).await;
    }
    // The old leader's entries reach node 4, but are never committed.
    let before = cluster.main(old).last_log_index().unwrap();
    let line = cluster.main(old);
    let alone = (100..140).map(|mark| line.propose(marking(mark)));
    let written = async {
        until("node 4 has it in its log", async || {
            cluster.main(4).last_log_index() >= Some(before + 40)
        })
        .await;
    };
    let (_, alone) = tokio::join!(written, futures::future::join_all(alone));
    assert!(alone.iter().all(Result::is_err));
    drop(line);
    cluster.stop(old).await;
    cluster.stop(4).await;
    // The other voters elect a leader with a higher term and a shorter log.
    for id in [rest[0], rest[1], 5, 6] {
        cluster.start(id).await;
    }
    until("a change is answered", async || {
        cluster.main(5).propose(marking(2)).await.is_ok()
    })
    .await;
    cluster.agree().await;
    for id in rest {
        cluster.stop(id).await;
    }
    cluster.start(4).await;
    let found = seal(&cluster, 6).await;
    assert_eq!(found.len(), 3);
    let (long, short) = (found[&NodeId(4)].last, found[&NodeId(5)].last);
    assert!(
        long.index > short.index && long.term < short.term,
        "{long} {short}"
    );
    let chosen = best(found.values()).unwrap();
    assert_eq!(
        chosen.last,
        found[&NodeId(5)].last.max(found[&NodeId(6)].last)
    );
    show(&cluster, 6, &certified(&cluster, 6, &found)).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    until("a change is answered", async || {
        cluster.main(4).propose(marking(3)).await.is_ok()
    })
    .await;
    cluster.agree().await;
    for id in 4..=6 {
        assert!(
            (1..=3).all(|mark| has_mark(&cluster, id, mark)),
            "node {id}"
        );
        assert!(
            (100..140).all(|mark| !has_mark(&cluster, id, mark)),
            "node {id}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn line_can_be_promoted_after_an_idle_hour() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    cluster.agree().await;
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(3_600_000);
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let found = seal(&cluster, 4).await;
    let certificate = certified(&cluster, 4, &found);
    show(&cluster, 4, &certificate).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    assert!(cluster.main(5).propose(marking(2)).await.is_ok());
    until("node 4 has both", async || {
        has_mark(&cluster, 4, 1) && has_mark(&cluster, 4, 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_node_installs_no_snapshot_from_the_old_line() {
    let mut cluster = six(Mode::Sync).await;
    cluster.stop(6).await;
    for mark in 1..=3 {
        cluster.main(1).propose(marking(mark)).await.unwrap();
    }
    let upto = cluster.agree().await;
    // Purge the entries on all other nodes, so that node 6 needs a snapshot.
    for id in 1..=5 {
        purged(&cluster.main(id), upto.index).await;
    }
    for method in ["Append", "InstallSnapshot"] {
        cluster.hinder(6, method, Hindrance::Refuses);
    }
    cluster.start(6).await;
    let told = async |cluster: &Cluster| {
        let mut told = None;
        until("node 6 says what it has", async || {
            let found = seal_of(cluster, 4, vec![NodeId(6)]).await;
            told = found.into_values().next();
            told.is_some()
        })
        .await;
        told.map(|report| (report.seal, report.last, report.digest))
            .unwrap()
    };
    let before = told(&cluster).await;
    assert!(before.1 < upto);
    cluster.clear(6);
    cluster.hinder(6, "InstallSnapshot", Hindrance::StallsAfter(2));
    until("the leader has sent it twice", async || {
        let hindrances = cluster.hindrances[&6].lock().unwrap();
        matches!(hindrances["InstallSnapshot"], Hindrance::StallsAfter(0))
    })
    .await;
    // Restart node 6, so that its report comes from its disk.
    cluster.stop(6).await;
    cluster.start(6).await;
    assert_eq!(told(&cluster).await, before);

    cluster.clear(6);
    let released = cluster
        .node(4)
        .failover_client()
        .ask_to_release_any(NodeId(6))
        .await;
    assert!(released.unwrap());
    until("it has what it lacked", async || has_mark(&cluster, 6, 3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_order_with_expired_signatures_must_be_signed_again() {
    let mut cluster = six(Mode::Sync).await;
    cluster.main(1).propose(marking(1)).await.unwrap();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let found = seal(&cluster, 4).await;
    let late = certified(&cluster, 4, &found);
    for clock in cluster.clocks.values() {
        clock.set_offset_ms(i64::try_from(LIFE_MS_MAX).unwrap());
    }
    for node in 4..=6 {
        let shown = cluster
            .node(4)
            .failover_client()
            .show_certificate(NodeId(node), &late)
            .await;
        let why = shown.unwrap_err().to_string();
        assert!(why.contains("sign it again"), "node {node}: {why}");
        assert_eq!(cluster.node(node).failover().standing().accepted, None);
    }
    show(&cluster, 4, &certified(&cluster, 4, &found)).await;
    serves(&cluster, &[4, 5, 6], 2).await;
    assert!(has_mark(&cluster, 5, 1));
}
