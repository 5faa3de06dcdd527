//! Decides which frozen nodes of a centre count, and what their logs show.

use std::collections::{BTreeMap, BTreeSet};

use domain::NodeId;
use domain::topology::promotion::{FreezeId, LossEvidence};

use crate::report::{self, FreezeReport};

/// The maximum number of attempts to freeze a centre. Another attempt is needed if the most
/// up-to-date log lists other members than were frozen.
pub const ROUNDS_MAX: usize = 3;

/// Replaces one unusable report with an error, and returns its node and freeze id. A report is
/// unusable if the machine answered under an unexpected node id. The report with the newest log is
/// also unusable if that log does not list the reporting node as a member.
pub fn exclude_unusable_report<E>(
    reports: &mut [(NodeId, Result<FreezeReport, E>)],
    to_error: impl Fn(String) -> E,
) -> Option<(NodeId, FreezeId)> {
    let best = report::best(reports.iter().flat_map(|(_, report)| report))?.node;
    reports.iter_mut().find_map(|(target, response)| {
        let report = response.as_ref().ok()?;
        let (node, freeze, last) = (report.node, report.freeze.id, report.last);
        let why = if node != *target {
            format!("its host is running as node {node}")
        } else if node == best && !report.nodes.contains(&node) {
            "its own log does not list it in any centre".to_owned()
        } else {
            return None;
        };
        *response = Err(to_error(format!(
            "node {target}: {why}, with entries to {last}"
        )));
        Some((*target, freeze))
    })
}

/// Each node's report on its log, or the reason why the node could not be frozen for the promotion.
#[derive(Debug, Default)]
pub struct FreezeReports(pub BTreeMap<NodeId, Result<FreezeReport, String>>);

impl FreezeReports {
    /// The reports of the nodes that were frozen.
    #[must_use]
    pub fn frozen(&self) -> Vec<&FreezeReport> {
        self.0.values().flatten().collect()
    }

    /// Returns the id under which each node was frozen. A node that is released and frozen again
    /// has a new id.
    #[must_use]
    pub fn ids(&self) -> BTreeMap<NodeId, FreezeId> {
        let frozen = self.0.values().flatten();
        frozen
            .map(|report| (report.node, report.freeze.id))
            .collect()
    }

    /// Whether a majority of the centre is frozen.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.frozen().len() > self.0.len() / 2
    }

    /// Whether the nodes that were not frozen are a quorum of the best log's voters.
    #[must_use]
    pub fn leaves_voting_quorum(&self) -> bool {
        let frozen = self.ids();
        let is_frozen = |id| frozen.contains_key(&id);
        report::best(self.frozen())
            .is_some_and(|best| best.voters.quorum_without(is_frozen).is_some())
    }

    /// The report with the most up-to-date log.
    ///
    /// # Errors
    /// If there is no report.
    pub fn best(&self) -> Result<&FreezeReport, NoneFrozen> {
        report::best(self.frozen()).ok_or_else(|| {
            let problems = self.0.values().filter_map(|reply| reply.as_ref().err());
            NoneFrozen(problems.cloned().collect::<Vec<_>>().join("; "))
        })
    }

    /// The centre's members according to the most up-to-date log, if they are not the nodes that were
    /// called. The coordinator has then missed a membership change, and must freeze those.
    #[must_use]
    pub fn other_members(&self) -> Option<BTreeSet<NodeId>> {
        let best = report::best(self.frozen())?;
        (!best.nodes.iter().eq(self.0.keys())).then(|| best.nodes.clone())
    }

    /// Summarises the promoted centre: the facts that determine the data loss, and the report with the
    /// most up-to-date log. `contested` is true if a rival main line started in the same epoch.
    ///
    /// # Errors
    /// If there is no report.
    pub fn summarise(&self, contested: bool) -> Result<(LossEvidence, FreezeReport), NoneFrozen> {
        let best = self.best()?;
        let loss_evidence = LossEvidence {
            nodes: self.0.len(),
            frozen: self.frozen().len(),
            mode: best.mode,
            degraded: best.degraded,
            stopped: None,
            contested,
            claimed: false,
            behind: false,
        };
        // A fence stops every node, so one that has kept running rules it out.
        let best = FreezeReport {
            may_miss_override: self.frozen().iter().all(|one| one.may_miss_override),
            ..best.clone()
        };
        Ok((loss_evidence, best))
    }
}

/// No node of a centre could be frozen. Holds each node's problem.
#[derive(Debug, thiserror::Error)]
#[error("no node of this centre could be frozen ({0})")]
pub struct NoneFrozen(String);
