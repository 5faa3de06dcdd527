//! Operators reinstate an old primary, and record which of its test writes the promotion lost.

use std::collections::BTreeSet;

use consensus::Node;
use domain::State;
use domain::audit::Verdict;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::Change;
use server::failover::membership;

use super::{ActionResult, propose_as_both, refused};
use crate::client::Mark;
use crate::world::Shared;

/// The maximum number of lost audit records to read from an old primary. Clients write fewer than
/// this in one run.
const RECORDS_MAX: usize = 100_000;

/// Reinstates the old primary's nodes, if the secondary has none.
pub(super) async fn reinstate(node: &Node, shared: &Shared, state: &State) -> ActionResult {
    let Some(centres) = state.centres() else {
        return Ok(None);
    };
    let gone = centres.secondary.as_ref();
    let Some(centre) = gone.filter(|centre| centre.nodes.is_empty()) else {
        return Ok(None);
    };
    let dead = BTreeSet::new();
    let plan = membership::assess_reinstatement(node, state, &centre.name, &dead, RECORDS_MAX);
    let plan = plan.await.map_err(refused)?;
    let tail = plan.found.tail;
    let done = plan
        .records
        .iter()
        .filter(|row| row.verdict == Verdict::Done);
    let marks: BTreeSet<Mark> = done.filter_map(Mark::from_audit_row).collect();
    let dropped = marks.len();
    shared
        .operators()
        .promotions
        .dropped
        .insert(tail.epoch, marks);
    shared.note(&format!(
        "{} records of epoch {} were dropped, including {dropped} marks",
        tail.records(),
        tail.epoch
    ));
    let change = Change {
        centre: centre.name.clone(),
        add: plan.add,
        remove: BTreeSet::new(),
        tail: Some(Box::new(tail)),
        moved: None,
    };
    membership::check_quorum(node, state, &change).map_err(refused)?;
    Box::pin(membership::hold_removals(node, state, &change))
        .await
        .map_err(refused)?;
    membership::check_returning(node, &node.main().state(), &change).map_err(refused)?;
    let reason = "chance".to_owned();
    let change = Box::new(change);
    let command = domain::Command::Centre(Command::ChangeNodes { change, reason });
    let epoch = state.header().epoch;
    shared.operators().witness.reinstated.insert(epoch);
    propose_as_both(node, &command).await?;
    Ok(Some("brought an old primary back"))
}
