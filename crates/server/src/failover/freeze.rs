//! Freezes a centre's nodes before a promotion, and collects a report on each node's log. A frozen
//! node accepts no new entries until it is released.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Node;
use consensus::cluster::failover::promotion::{self, FreezeReport};
use credential::Entropy;
use domain::NodeId;
use domain::topology::promotion::FreezeId;
use domain::topology::witness::SignedRecord;

use super::not_promoted;
use crate::convert::status::Refusal;

/// The maximum number of attempts to freeze a centre. Another attempt is needed if the most
/// up-to-date log lists other members than were frozen.
const ROUNDS_MAX: usize = 3;

/// Each node's report on its log, or the reason why the node could not be frozen for the promotion.
#[derive(Debug, Default)]
pub struct FreezeReports(pub BTreeMap<NodeId, Result<FreezeReport, String>>);

impl FreezeReports {
    /// Freezes `members` and reads their logs; nodes that are already frozen are only read. If the
    /// most up-to-date log lists other members, repeats with those, because this node may have
    /// missed a membership change.
    pub(super) async fn collect(
        node: &Node,
        entropy: &dyn Entropy,
        mut members: BTreeSet<NodeId>,
        claim: Option<&SignedRecord>,
    ) -> Self {
        let mut reports = Self::default();
        for _ in 0..ROUNDS_MAX {
            let epoch = node.main().reference().epoch.saturating_add(1);
            let mut id = FreezeId([0; 16]);
            entropy.fill(&mut id.0);
            let targets = members.iter().copied().collect();
            let replies = node
                .failover_client()
                .freeze_nodes(targets, epoch, id, claim)
                .await
                .into_iter();
            reports.0 = replies
                .map(|(member, reply)| (member, reply.map_err(|error| error.to_string())))
                .collect();
            match promotion::best(reports.frozen()) {
                Some(best) if best.nodes != members => members = best.nodes.clone(),
                Some(_) | None => break,
            }
        }
        reports
    }

    pub(super) fn frozen(&self) -> Vec<&FreezeReport> {
        self.0.values().flatten().collect()
    }

    /// Returns the id under which each node was frozen. A node that is released and frozen again
    /// has a new id.
    pub(super) fn ids(&self) -> BTreeMap<NodeId, FreezeId> {
        let frozen = self.0.values().flatten();
        frozen.map(|report| (report.node, report.seal.id)).collect()
    }

    /// Whether a majority of the centre is frozen.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.frozen().len() > self.0.len() / 2
    }

    /// The report with the most up-to-date log.
    pub(super) fn best(&self) -> Result<&FreezeReport, Refusal> {
        promotion::best(self.frozen()).ok_or_else(|| {
            let problems = self.0.values().filter_map(|reply| reply.as_ref().err());
            let problems = problems.cloned().collect::<Vec<_>>().join("; ");
            not_promoted(format!(
                "no node of this centre could be frozen ({problems})"
            ))
        })
    }
}
