//! Builds the witness's part of the status.

use domain::State;
use domain::topology::witness::{self, Grant};
use proto::operator::v1::{self as operator, WitnessGrant};

use crate::convert;
use crate::edge::Edge;
use crate::edge::monitor::witness::WitnessView;

pub(super) fn message(
    edge: &Edge,
    state: &State,
    view: &WitnessView<'_>,
) -> Option<operator::WitnessStatus> {
    let witnessing = state.witness()?;
    let grant = match view.current_record().map(|record| record.grant) {
        None => WitnessGrant::Unspecified,
        Some(None) => WitnessGrant::None,
        Some(Some(Grant::Degrade)) => WitnessGrant::Degrade,
        Some(Some(Grant::Promote)) => WitnessGrant::Promote,
    };
    let own = view.nodes.iter().find(|node| node.id == edge.node().id());
    let problem = own.and_then(|own| own.witness_problem.clone());
    let logged = || witnessing.ledger.seen();
    let order = witness::standing_order(state).into_iter();
    let signers = order.flat_map(|order| order.by.into_keys());
    let obstacle = view.obstacle().map(|obstacle| obstacle.to_string());
    Some(operator::WitnessStatus {
        settings: Some(convert::witness::settings(witnessing.settings())),
        problem: problem.unwrap_or_default(),
        grant: grant.into(),
        sequence: (view.record.as_ref()).map_or_else(logged, |record| record.sequence),
        standing_order_signers: signers.map(|signer| signer.to_string()).collect(),
        automatic_blocker: obstacle.unwrap_or_default(),
        overridden: witnessing.is_overridden,
        observed_time: witnessing.would_have_promoted.map(convert::time),
    })
}
