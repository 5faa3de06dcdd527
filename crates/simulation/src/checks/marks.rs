//! Checks which of the clients' test writes (`Mark`) are in the main line's final state. This runs
//! once all nodes have the same main line.

use std::collections::{BTreeMap, BTreeSet};

use domain::topology::promotion::Loss;

use crate::client::{Mark, MarkStatus};
use crate::operator::Claim;
use crate::world::World;

/// Checks every test write of the clients, and returns how many acknowledged ones promotions lost.
///
/// A write that the main line acknowledged must be present. It may be missing only if a promotion
/// reported possible loss and reinstatement listed the write as lost (I3, I11, I12). A write that
/// was not executed, or was sent to a branch, must be absent (I2, I4).
///
/// # Errors
/// The violated invariant.
pub(crate) fn marks(world: &World, claims: &BTreeMap<u64, Claim>) -> Result<usize, String> {
    let record = world.shared.record();
    let mut lost = BTreeMap::<u64, BTreeSet<Mark>>::new();
    for (id, node) in world.shared.nodes() {
        let state = node.main().state();
        for (line, line_marks) in record.main_lines() {
            for (mark, status) in &line_marks.marks {
                match (status, mark.is_in(&state)) {
                    (MarkStatus::Done, false) => {
                        may_be_lost(world, line_marks.epoch, *mark, claims).map_err(|why| {
                            format!("{why}: {mark:?} was acknowledged on {line} but is missing on node {id}")
                        })?;
                        lost.entry(line_marks.epoch).or_default().insert(*mark);
                    }
                    (MarkStatus::NotExecuted, true) => {
                        return Err(format!(
                            "wrong response: {mark:?} was reported as not executed on {line}, but is present on node {id}"
                        ));
                    }
                    _ => {}
                }
            }
        }
        for (line, mark, _) in record.on_branches() {
            if mark.is_in(&state) {
                return Err(format!(
                    "I2: {mark:?} was sent to {line}, but is on the main line of node {id}"
                ));
            }
        }
    }
    for (epoch, marks) in &lost {
        if let Some(Loss::AtMost(most)) = claims.get(&(epoch + 1)).map(|claim| claim.loss)
            && marks.len() as u64 > most
        {
            return Err(format!(
                "I11: {} acknowledged marks of epoch {epoch} are lost, but the promotion reported at most {most}",
                marks.len()
            ));
        }
    }
    Ok(lost.values().map(BTreeSet::len).sum())
}

/// Checks that a write acknowledged in `epoch` may be missing: the promotion that ended the epoch
/// must have reported possible loss, and reinstatement must have listed the write.
fn may_be_lost(
    world: &World,
    epoch: u64,
    mark: Mark,
    claims: &BTreeMap<u64, Claim>,
) -> Result<(), &'static str> {
    let Some(claim) = claims.get(&(epoch + 1)) else {
        return Err("I3, I11");
    };
    if claim.is_zero() {
        return Err("I11, no loss was claimed");
    }
    let operators = world.shared.operators();
    let dropped = operators.promotions.dropped.get(&epoch);
    if dropped.is_some_and(|dropped| dropped.contains(&mark)) {
        Ok(())
    } else {
        Err("I12, it is not on the list of the old primary's dropped records")
    }
}
