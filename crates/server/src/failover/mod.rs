//! Failover: promotes the secondary centre, and reinstates the old primary afterwards.
//!
//! The RPC handlers and the simulation both call this code. It knows nothing about gRPC requests,
//! so its callers must verify approvals and audit reads.

use consensus::Node;
use domain::{NodeId, Rejection, State};
use failover_rules::freeze::NoneFrozen;
use failover_rules::terms::StaleTerms;

use crate::convert::status::Refusal;

pub mod automatic;
mod claim;
mod fence;
mod freeze;
pub mod membership;
mod promotion;
mod reinstater;
mod removed_nodes;
mod terms;
pub(crate) mod verify;

pub use failover_rules::freeze::FreezeReports;
pub use failover_rules::terms::declares_dead_nodes;
pub use fence::Fencing;
pub(crate) use fence::run_fence_hook;
pub use promotion::{Assessment, Coordinator, Decision, PendingPromotion, Progress};

fn rejected(node: &Node, state: &State, rejection: Rejection) -> Refusal {
    let clock = node.time().max(state.header().clock);
    Refusal::Rejected { rejection, clock }
}

fn not_promoted(why: impl Into<String>) -> Refusal {
    Refusal::NotPromoted { why: why.into() }
}

impl From<NoneFrozen> for Refusal {
    fn from(error: NoneFrozen) -> Self {
        not_promoted(error.to_string())
    }
}

impl From<StaleTerms> for Refusal {
    fn from(error: StaleTerms) -> Self {
        not_promoted(error.to_string())
    }
}

fn join_ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>, separator: &str) -> String {
    let ids: Vec<String> = nodes.into_iter().map(ToString::to_string).collect();
    ids.join(separator)
}
