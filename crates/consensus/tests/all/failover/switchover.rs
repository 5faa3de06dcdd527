//! Switchover of the primary to the other centre and back (replication.md, "Switchover"; I11, I12).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::failover::promotion::six;
use crate::harness::{Cluster, mark_proposal, operator_proposal, until};
use consensus::Line;
use domain::apply::outcome::Result as ApplyResult;
use domain::topology::centre::Command;
use domain::topology::protection::Mode;
use domain::{CentreName, NodeId, ParticipantId};

fn centre(name: &str) -> CentreName {
    CentreName::parse(name).unwrap()
}

pub(crate) fn switchover_command(to: &str) -> domain::Command {
    domain::Command::Centre(Command::SwitchStart {
        to: centre(to),
        reason: "a test".to_owned(),
    })
}

/// Changes the voters as if the west had failed just after the leader saw it catch up.
pub(crate) async fn enter_joint_phase(cluster: &Cluster) {
    let main = cluster.main(cluster.wait_leader().await);
    let (group, west) = (main.group(), BTreeSet::from([4, 5, 6].map(NodeId)));
    tokio::select! {
        result = group.change_voters(&west) => panic!("the change ended without the west: {result:?}"),
        () = until("the membership is joint", async || group.membership().joint) => {}
    }
}

fn primary_of(line: &Line) -> String {
    let state = line.state();
    state.primary().unwrap().name.to_string()
}

pub(crate) fn has_primary(line: &Line, name: &str, voters: &[u64]) -> bool {
    let state = line.state();
    let members = line.group().membership();
    let wanted: BTreeSet<NodeId> = voters.iter().map(|id| NodeId(*id)).collect();
    let centres = state
        .centres()
        .filter(|_| !members.joint && members.voters == wanted);
    centres.is_some_and(|centres| centres.switch.is_none() && centres.primary.name == centre(name))
}

/// A client that writes marks through all nodes in turn. It records the acknowledged marks, and the
/// longest gap between acknowledgements.
struct Client {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<(Vec<u64>, Duration)>,
}

impl Client {
    fn start(lines: Vec<Line>, from: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopping = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            let mut mark = from;
            while !stopping.load(Ordering::SeqCst) {
                let line = &lines[usize::try_from(mark).unwrap() % lines.len()];
                if let Ok(outcome) = line.propose(mark_proposal(mark)).await
                    && let ApplyResult::Done(_) = outcome.result
                {
                    acknowledged.push(mark);
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                }
                mark += 1;
            }
            (acknowledged, longest)
        });
        Self { stop, task }
    }

    async fn end(self) -> (Vec<u64>, Duration) {
        self.stop.store(true, Ordering::SeqCst);
        self.task.await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_in_both_directions_loses_no_acknowledged_write() {
    let cluster = six(Mode::Sync).await;
    let lines: Vec<Line> = (1..=6).map(|id| cluster.main(id)).collect();
    let client = Client::start(lines, 1);
    for (to, voters) in [
        ("west", [4, 5, 6]),
        ("east", [1, 2, 3]),
        ("west", [4, 5, 6]),
    ] {
        let main = cluster.main(2);
        until("replication is not degraded", async || {
            main.state().header().protection.degraded_since.is_none()
        })
        .await;
        let outcome = main
            .propose(operator_proposal(&main, "op1", switchover_command(to)))
            .await
            .unwrap();
        assert!(
            matches!(outcome.result, ApplyResult::Done(_)),
            "{outcome:?}"
        );
        until("the switchover has completed on every node", async || {
            (1..=6).all(|id| has_primary(&cluster.main(id), to, &voters))
        })
        .await;
        until("the leader is in the new primary", async || {
            cluster
                .leader()
                .is_some_and(|leader| voters.contains(&leader))
        })
        .await;
        // From here on, the former primary protects the writes.
        until("a write is acknowledged", async || {
            main.propose(mark_proposal(9_000)).await.is_ok()
        })
        .await;
    }
    let (acknowledged, longest) = client.end().await;
    assert!(longest < Duration::from_secs(10), "{longest:?}");
    cluster.assert_nodes_agree().await;
    let state = cluster.main(5).state();
    for mark in acknowledged {
        let id = ParticipantId::parse(&format!("MARK{mark:04}")).unwrap();
        assert!(state.participant(&id).is_some(), "mark {mark} is lost");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_completes_a_switchover_after_the_leader_stops() {
    let mut cluster = six(Mode::Sync).await;
    let leader = cluster.wait_leader().await;
    let main = cluster.main(leader);
    let outcome = main
        .propose(operator_proposal(&main, "op1", switchover_command("west")))
        .await;
    assert!(matches!(outcome.unwrap().result, ApplyResult::Done(_)));
    // A `Line` handle keeps the data folder locked.
    drop(main);
    cluster.stop(leader).await;
    until("the switchover has completed", async || {
        (4..=6).all(|id| has_primary(&cluster.main(id), "west", &[4, 5, 6]))
    })
    .await;
    cluster.start(leader).await;
    until("the restarted node knows the new primary", async || {
        has_primary(&cluster.main(leader), "west", &[4, 5, 6])
    })
    .await;
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_to_a_lagging_centre_is_cancelled() {
    let mut cluster = six(Mode::Async).await;
    cluster.assert_nodes_agree().await;
    // They miss only the entry that starts the switchover.
    for id in 5..=6 {
        cluster.stop(id).await;
    }
    let main = cluster.main(2);
    let outcome = main
        .propose(operator_proposal(&main, "op1", switchover_command("west")))
        .await;
    assert!(matches!(outcome.unwrap().result, ApplyResult::Done(_)));
    assert!(main.state().centres().unwrap().switch.is_some());
    until("the switchover is cancelled", async || {
        (1..=3).all(|id| has_primary(&cluster.main(id), "east", &[1, 2, 3]))
    })
    .await;
    main.propose(mark_proposal(101)).await.unwrap();
    assert_eq!(primary_of(&main), "east");
    // The west is still the secondary, and catches up.
    for id in 5..=6 {
        cluster.start(id).await;
    }
    cluster.assert_nodes_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_completes_after_the_target_centre_was_down_during_raft_joint_consensus() {
    let mut cluster = six(Mode::Async).await;
    let main = cluster.main(2);
    main.propose(mark_proposal(1)).await.unwrap();
    until("the west has applied every entry", async || {
        (4..=6).all(|id| {
            cluster
                .main(id)
                .applied()
                .borrow()
                .is_some_and(|at| Some(at) == *main.applied().borrow())
        })
    })
    .await;
    for id in 4..=6 {
        cluster.stop(id).await;
    }
    let outcome = main
        .propose(operator_proposal(&main, "op1", switchover_command("west")))
        .await;
    assert!(matches!(outcome.unwrap().result, ApplyResult::Done(_)));
    enter_joint_phase(&cluster).await;
    for id in 4..=6 {
        cluster.start(id).await;
    }
    until("the switchover has completed", async || {
        (1..=6).all(|id| has_primary(&cluster.main(id), "west", &[4, 5, 6]))
    })
    .await;
    cluster.assert_nodes_agree().await;
}
