//! Copies the audit trails that this node lacks: earlier epochs of the main line, finished
//! branches, and records that a promotion dropped. Raft sends none of them to a new or returning
//! node.
//!
//! For an earlier epoch or a branch with recorded evidence, the replicated state holds the trail's
//! last hash, and the copy is verified against it. The other trails come only from members.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::NodeId;
use domain::audit::{Head, Row, retention};
use tokio::time::Instant;

use super::transfer::{PAGE, TrailId, TrailSource};
use super::{TrailCatalog, reclaim};
use crate::cluster::audit::audit_error;
use crate::cluster::failover::old_epochs;
use crate::cluster::{Error, Node, blocking};
use crate::storage::audit::{MainHistory, history};
use crate::storage::layout;

/// How often the node checks whether it is time to look for missing audit records again.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// The first pause after an attempt that left some records missing. It doubles up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// When any of these values changes, the node looks for missing audit records at once.
#[derive(PartialEq, Eq)]
struct PassTrigger {
    epoch: u64,
    floor: u64,
    finalised: Vec<u64>,
    reachable: Vec<NodeId>,
    has_branch: bool,
}

impl PassTrigger {
    /// Returns `None` if the main line has stopped, or has not applied its epoch's first entry.
    fn read(node: &Node) -> Option<Self> {
        let main = node.main();
        let (epoch, state) = (main.reference().epoch, main.state());
        let has_begun = state.founding().is_some() && state.header().epoch == epoch;
        let finalised = state.plans().filter_map(|plan| plan.final_record.as_ref());
        let peers = node.peers().other_and_removed_ids();
        (has_begun && main.running().is_ok()).then(|| Self {
            epoch,
            floor: retention::floor_sequence(&state),
            finalised: finalised.map(|record| record.log.index).collect(),
            reachable: peers
                .filter(|peer| node.monitor().is_reachable(*peer))
                .collect(),
            has_branch: node.branch().is_some(),
        })
    }
}

/// Keeps copying the audit records that this node lacks, and deleting those that it no longer needs.
pub(crate) async fn run(node: Node) {
    let (mut last, mut due, mut pause) = (None, Instant::now(), PAUSE_MIN);
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let Some(trigger) = PassTrigger::read(&node) else {
            continue;
        };
        if last.as_ref() != Some(&trigger) {
            pause = PAUSE_MIN;
        } else if Instant::now() < due {
            continue;
        }
        match BackfillPass::run(&node, &trigger.reachable).await {
            Ok(()) => pause = PAUSE_MAX,
            Err(error) if (PAUSE_MAX / 8..PAUSE_MAX / 4).contains(&pause) => {
                tracing::warn!(%error, "audit records are missing at this node; retrying");
            }
            Err(error) => tracing::debug!(%error, "audit records are missing at this node"),
        }
        if let Err(error) = reclaim::run(&node).await {
            tracing::warn!(%error, "cannot delete archived or duplicate audit records; retrying");
        }
        if let Err(error) = old_epochs::delete_files(&node).await {
            tracing::warn!(%error, "cannot delete the files of earlier epochs; retrying");
        }
        (last, due) = (Some(trigger), Instant::now() + pause);
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// One attempt to copy everything that is missing.
struct BackfillPass<'n> {
    node: &'n Node,
    catalog: TrailCatalog<'n>,
    /// The sources to try, nearest first.
    sources: Vec<TrailSource>,
}

impl<'n> BackfillPass<'n> {
    /// Tries every trail even if one fails, and returns the first error.
    async fn run(node: &'n Node, reachable: &[NodeId]) -> Result<(), Error> {
        let data = node.data().to_owned();
        let former = blocking(move || Ok(layout::former_node_ids(&data)?)).await?;
        let centre_of = |id| node.peers().get(id).map(|peer| peer.centre);
        let mut peers = reachable.to_vec();
        peers.sort_by_key(|peer| centre_of(*peer) != centre_of(node.id()));
        let former = former.into_iter().map(TrailSource::FormerNode);
        let pass = Self {
            node,
            catalog: TrailCatalog::new(node.audit()),
            sources: former
                .chain(peers.into_iter().map(TrailSource::Peer))
                .collect(),
        };
        let mut result = pass.earlier_epochs().await;
        let mut finalised = BTreeSet::new();
        for trail in pass.catalog.finalised() {
            let id = TrailId::Line(trail.line);
            finalised.insert(id.name());
            result = result.and(
                pass.complete(&pass.sources, &id, trail.first, trail.head)
                    .await,
            );
        }
        for source in &pass.sources {
            if matches!(source, TrailSource::Peer(peer) if !node.peers().is_trusted(*peer)) {
                continue;
            }
            result = result.and(pass.unfinalised_trails(*source, &finalised).await);
        }
        result
    }

    async fn earlier_epochs(&self) -> Result<(), Error> {
        loop {
            let history = self.catalog.main_history().await?;
            if let Some(damage) = history.damage {
                // Overwriting a damaged trail would destroy the evidence of the damage.
                return Err(Error::AuditTrail(damage));
            }
            if history.missing_prefix().is_none() {
                return Ok(());
            }
            self.page_before(&history).await?;
        }
    }

    /// Copies the page of audit rows that comes just before the oldest row that this node stores.
    async fn page_before(&self, history: &MainHistory) -> Result<(), Error> {
        let end = history.start();
        let page_start = end.sequence.saturating_sub(PAGE.into());
        let from = page_start.max(history.origin.sequence);
        let count = u32::try_from(end.sequence - from).unwrap_or(PAGE);
        for line in history.candidates_for_prefix() {
            let id = TrailId::Line(line.clone());
            for source in &self.sources {
                let rows = source.read(self.node.audit(), &id, from, count).await;
                let rows = chain_ending_at(rows.unwrap_or_default(), end);
                if !rows.is_empty() {
                    let trails = self.node.trails.clone();
                    let store = move || history::store_earlier(&trails, &line, &rows);
                    return blocking(move || store().map_err(audit_error)).await;
                }
            }
        }
        Err(Error::RecordsMissing(format!(
            "no reachable node has the main line's audit records before {}",
            end.sequence
        )))
    }

    /// Copies the source's finished trails, except those in `finalised`. The caller copies those, and
    /// verifies them against the replicated state.
    async fn unfinalised_trails(
        &self,
        source: TrailSource,
        finalised: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        for trail in source.finished(self.node.audit()).await? {
            if !finalised.contains(&trail.name) && self.catalog.is_finished(&trail.name) {
                let id = TrailId::Folder(trail.name);
                result = result.and(self.complete(&[source], &id, trail.first, trail.head).await);
            }
        }
        result
    }

    /// Copies a trail from the first source that has it, unless it is stored here already.
    async fn complete(
        &self,
        sources: &[TrailSource],
        id: &TrailId,
        first: u64,
        head: Head,
    ) -> Result<(), Error> {
        let name = id.name();
        let stored = self.catalog.stored(&name).await?;
        if let Some(damage) = stored.damage {
            return Err(Error::AuditTrail(damage));
        }
        if stored.missing(first..head.sequence).is_empty() {
            return Ok(());
        }
        let running = self.node.branch();
        if running.is_some_and(|branch| layout::line_name(&branch.reference()) == name) {
            return Err(Error::BranchConflict(format!(
                "{name} is still being applied"
            )));
        }
        let mut error =
            Error::RecordsMissing(format!("no reachable node has the audit trail {name}"));
        for source in sources {
            match source.copy(self.node.audit(), id, first, head).await {
                Ok(()) => {
                    tracing::info!(trail = %name, %source, "copied an audit trail");
                    return Ok(());
                }
                Err(failed) => error = Error::AuditTrail(format!("{name}: {failed}")),
            }
        }
        Err(error)
    }
}

/// Returns the longest run of rows whose hash chain is unbroken and ends at `head`.
fn chain_ending_at(mut rows: Vec<Row>, mut head: Head) -> Vec<Row> {
    rows.retain(|row| row.sequence < head.sequence);
    let mut start = rows.len();
    for row in rows.iter().rev() {
        if row.head() != head {
            break;
        }
        head = Head {
            sequence: row.sequence,
            hash: row.previous,
        };
        start -= 1;
    }
    rows.split_off(start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::audit::tests::rows;

    #[test]
    fn fetched_audit_rows_are_accepted_only_if_their_hash_chain_ends_at_the_known_hash() {
        let all = rows(8);
        assert_eq!(chain_ending_at(all.clone(), all[5].head()), all[..6]);
        assert_eq!(chain_ending_at(all[..5].to_vec(), all[5].head()), []);
        let mut altered = all.clone();
        altered[2].by = "somebody else".to_owned();
        assert_eq!(chain_ending_at(altered, all[5].head()), all[3..6]);
    }
}
