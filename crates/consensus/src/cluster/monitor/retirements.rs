//! Lets the primary refuse a caller that only a branch has retired.
//!
//! Operators retire a leaked key on the branch while the primary is away. Nothing of a branch reaches
//! the main line before the rollover, so the branch's nodes name such callers in their status reports.

use domain::access::registration::{self, CallerId};
use domain::schedule::session::Plan;
use domain::{LineId, SessionId, State, UnixMs};
use proto::peer::v1 as peer;

use super::PeerMonitor;
use crate::cluster::Node;

/// Lists the callers that the node's branch has retired, and that its main line still accepts.
pub(super) fn report(node: &Node) -> Vec<peer::BranchRetirement> {
    let Some(branch) = node.branch() else {
        return Vec::new();
    };
    let LineId::Branch { session, .. } = branch.reference().line else {
        return Vec::new();
    };
    let (main, branch) = (node.main().state(), branch.state());
    let retirements = branch.registrations().filter_map(|known| {
        let retired = known.retired.as_ref()?;
        main.registered(&known.holder)?;
        Some(peer::BranchRetirement {
            session: session.to_string(),
            caller: known.holder.to_string(),
            time_ms: retired.at.0,
        })
    });
    retirements.collect()
}

impl PeerMonitor {
    /// Whether a peer has reported that its branch retired the caller. A report of any age counts
    /// until the branch is over, when a hold or an answer takes its place.
    #[must_use]
    pub fn is_retired_at_peer(&self, main: &State, holder: &CallerId) -> bool {
        self.statuses().any(|report| {
            report.retirements.iter().any(|one| {
                let session = SessionId::parse(&one.session).ok();
                let plan = session.and_then(|session| main.plan(&session));
                one.caller == holder.to_string()
                    && !plan.is_some_and(Plan::branch_is_over)
                    && registration::is_registered_before(main, holder, UnixMs(one.time_ms))
            })
        })
    }
}
