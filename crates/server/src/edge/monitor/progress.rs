//! Detects nodes that respond to their peers but have stopped applying a line's entries.
//!
//! The number of entries that a node is behind cannot show this: on a quiet line, a node that will
//! never catch up is only a few entries behind. So every node samples the positions of all nodes,
//! and times how long each one stays behind its leader without moving.

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus::Line;
use domain::schedule::session::Phase;
use domain::{LineId, LineRef, NodeId, SessionId};
use proto::operator::v1 as operator;
use tokio::time::Instant;

use super::service::Service;
use super::views::{self, LineView, NodeView};
use crate::convert;
use crate::edge::Edge;

/// A node that stays behind for this long without applying an entry is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

/// A node that is behind on a line.
#[derive(Debug, Clone)]
pub(crate) struct Lag {
    node: NodeId,
    pub(crate) line: LineRef,
    applied: u64,
    /// The number of entries that the node is behind.
    pub(crate) entries: u64,
    /// The first and the latest time at which the node was seen lagging with this `applied` index.
    first_seen: Instant,
    last_seen: Instant,
}

impl Lag {
    /// The time since the node last applied an entry.
    pub(crate) fn duration(&self) -> Duration {
        self.last_seen.saturating_duration_since(self.first_seen)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.duration() >= STALLED_AFTER
    }

    fn is_at(&self, node: NodeId, line: &LineRef, applied: u64) -> bool {
        self.node == node && self.line == *line && self.applied == applied
    }

    pub(crate) fn message(&self) -> operator::LineStall {
        operator::LineStall {
            line: Some(convert::line_reference(&self.line)),
            behind_count: self.entries,
            duration_ms: u64::try_from(self.duration().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// The nodes that were behind in the latest sample.
#[derive(Debug, Default)]
pub(crate) struct ProgressTracker(Mutex<Vec<Lag>>);

impl ProgressTracker {
    fn lags(&self) -> MutexGuard<'_, Vec<Lag>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records how far each node lags. `open_session` is the open session at the secondary, if any.
    /// A voter that has not started that session's branch counts as lagging.
    pub(crate) fn record(
        &self,
        nodes: &[NodeView],
        open_session: Option<&SessionId>,
        now: Instant,
    ) {
        let mut lags = self.lags();
        let mut current = Vec::new();
        for (leader, leader_line) in leaders(nodes) {
            for node in nodes.iter().filter(|node| node.is_reachable()) {
                let Some(applied) = applied_index(node, leader_line, open_session) else {
                    continue;
                };
                // A leader that can reach a quorum should commit its whole log, so compare it with
                // its last entry. Compare any other node with the leader's applied index.
                let target = match node.id == leader && reaches_quorum(nodes, leader_line) {
                    true => leader_line.last_index,
                    false => leader_line.applied_index(),
                };
                if applied >= target {
                    continue;
                }
                // Date the sample by the peer's last report, so that a silent peer does not look
                // stalled.
                let age = Duration::from_millis(node.last_contact_ms.unwrap_or(0));
                let seen = now.checked_sub(age).unwrap_or(now);
                let mut earlier = lags.iter();
                let earlier =
                    earlier.find(|lag| lag.is_at(node.id, &leader_line.reference, applied));
                current.push(Lag {
                    node: node.id,
                    line: leader_line.reference.clone(),
                    applied,
                    entries: target - applied,
                    first_seen: earlier.map_or(now, |lag| lag.first_seen),
                    last_seen: seen,
                });
            }
        }
        *lags = current;
    }

    /// The lines on which a node is stalled. Progress since the last sample clears a stall.
    pub(crate) fn stalls(&self, node: &NodeView) -> Vec<Lag> {
        let is_current = |lag: &Lag| {
            let applied = node.line(&lag.line).map_or(0, LineView::applied_index);
            node.is_reachable() && lag.is_at(node.id, &lag.line, applied)
        };
        let lags = self.lags();
        let stalled = lags
            .iter()
            .filter(|lag| lag.is_stalled() && is_current(lag));
        stalled.cloned().collect()
    }

    /// How far the local node was behind on one of its lines in the latest sample.
    pub(crate) fn lag(&self, node: NodeId, line: &Line) -> Option<Lag> {
        let reference = line.reference();
        let lags = self.lags();
        let mut lags = lags.iter();
        lags.find(|lag| lag.node == node && lag.line == reference)
            .cloned()
    }
}

/// Returns the reachable leader of each line. A deposed leader may still claim the role, so if
/// several nodes do, picks the one that has applied the most entries.
fn leaders(nodes: &[NodeView]) -> Vec<(NodeId, &LineView)> {
    let reachable = nodes.iter().filter(|node| node.is_reachable());
    let mut claims: Vec<(NodeId, &LineView)> = reachable
        .flat_map(|node| node.lines.iter().map(|line| (node.id, line)))
        .filter(|(_, line)| line.running && line.role == operator::LineRole::Leader)
        .collect();
    claims.sort_by_key(|(_, line)| Reverse(line.applied_index()));
    let mut leaders: Vec<(NodeId, &LineView)> = Vec::new();
    for (node, line) in claims {
        if leaders
            .iter()
            .all(|(_, leader_line)| leader_line.reference != line.reference)
        {
            leaders.push((node, line));
        }
    }
    leaders
}

/// Returns the index that the node has applied on a line. `None` if the node is not expected to
/// follow the line, or has stopped it: a stopped line is reported separately.
fn applied_index(
    node: &NodeView,
    leader_line: &LineView,
    open_session: Option<&SessionId>,
) -> Option<u64> {
    match (
        node.line(&leader_line.reference),
        &leader_line.reference.line,
    ) {
        (Some(line), _) => line.running.then(|| line.applied_index()),
        (None, LineId::Branch { session, .. }) => {
            (open_session == Some(session) && leader_line.voters.contains(&node.id)).then_some(0)
        }
        (None, LineId::Main) => None,
    }
}

fn reaches_quorum(nodes: &[NodeView], leader_line: &LineView) -> bool {
    let voters = nodes
        .iter()
        .filter(|node| leader_line.voters.contains(&node.id));
    voters.filter(|node| node.is_reachable()).count() > leader_line.voters.len() / 2
}

/// Samples every node's applied index at intervals, until this node stops.
pub(crate) async fn track(edge: Edge) {
    loop {
        let state = edge.node().main().state();
        let open = views::current_branch_plan(&state).filter(|plan| plan.phase == Phase::Open);
        let open = open.map(|plan| &plan.session.id);
        let nodes = views::nodes(&edge);
        edge.progress().record(&nodes, open, Instant::now());
        drop(state);
        edge.changeover().observe(Service::assess(&edge, &nodes));
        // The hooks must see the clock move, even while no front end calls.
        edge.dev_hooks();
        let stopped = edge.stopped();
        if tokio::time::timeout(SAMPLE_EVERY, stopped).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use super::*;

    fn cluster(applied: [u64; 3]) -> Vec<NodeView> {
        let nodes = (1..).zip(applied);
        nodes.map(|(id, at)| NodeView::example(id, at)).collect()
    }

    /// Takes two samples, with the time `apart` between them, and returns the stalled nodes.
    fn stalled(first: &[NodeView], second: &[NodeView], apart: Duration) -> Vec<u64> {
        let (tracker, start) = (ProgressTracker::default(), Instant::now());
        tracker.record(first, None, start);
        tracker.record(second, None, start + apart);
        let stalled = second
            .iter()
            .filter(|node| !tracker.stalls(node).is_empty());
        stalled.map(|node| node.id.0).collect()
    }

    #[test]
    fn a_node_that_stays_one_entry_behind_is_stalled_after_five_seconds() {
        let nodes = cluster([9, 9, 8]);
        assert_eq!(stalled(&nodes, &nodes, STALLED_AFTER), [3]);
        assert!(stalled(&nodes, &nodes, STALLED_AFTER / 2).is_empty());
    }

    #[test]
    fn a_node_that_is_idle_or_catching_up_is_not_stalled() {
        let long = 10 * STALLED_AFTER;
        assert!(stalled(&cluster([9, 9, 9]), &cluster([10, 10, 9]), long).is_empty());
        assert!(stalled(&cluster([900, 900, 1]), &cluster([999, 999, 2]), long).is_empty());
    }

    #[test]
    fn lagging_node_is_not_reported_as_stalled_if_it_is_unreachable_or_there_is_no_leader() {
        let mut silent = cluster([9, 9, 8]);
        silent[2].last_contact_ms = Some(4_000);
        assert!(stalled(&cluster([9, 9, 8]), &silent, STALLED_AFTER).is_empty());
        let mut leaderless = cluster([9, 9, 8]);
        leaderless[0].last_contact_ms = None;
        assert!(stalled(&leaderless, &leaderless, STALLED_AFTER).is_empty());
    }

    #[test]
    fn a_leader_that_reaches_its_voters_and_commits_nothing_is_stalled() {
        let mut nodes = cluster([9, 9, 9]);
        nodes[0].lines[0].last_index = 10;
        assert_eq!(stalled(&nodes, &nodes, STALLED_AFTER), [1]);
        (nodes[1].last_contact_ms, nodes[2].last_contact_ms) = (None, None);
        assert!(stalled(&nodes, &nodes, STALLED_AFTER).is_empty());
    }

    #[test]
    fn a_voter_that_never_starts_the_open_branch_is_stalled() {
        let session = SessionId::parse("S2").unwrap();
        let mut nodes = cluster([9, 9, 9]);
        for node in &mut nodes {
            node.lines[0].reference.line = LineId::Branch {
                session: session.clone(),
                genesis: domain::Digest::ZERO,
            };
        }
        nodes[2].lines.clear();
        for (open, stalls) in [(Some(&session), 1), (None, 0)] {
            let (tracker, start) = (ProgressTracker::default(), Instant::now());
            tracker.record(&nodes, open, start);
            tracker.record(&nodes, open, start + STALLED_AFTER);
            assert_eq!(tracker.stalls(&nodes[2]).len(), stalls);
        }
    }
}
