//! Continuous invariants of promotions: each epoch has one main line, and fenced nodes stay
//! stopped.

use std::collections::BTreeMap;

use consensus::Node;
use domain::topology::promotion::Terms;

use crate::operator::Claim;
use crate::world::World;

/// The terms of each observed promotion, by its new epoch.
#[derive(Default)]
pub(crate) struct ObservedPromotions(BTreeMap<u64, Terms>);

impl ObservedPromotions {
    /// Checks one node against the observed promotions.
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn check_node(&mut self, world: &World, id: u64, node: &Node) -> Result<(), String> {
        let main = node.main();
        if let Some(order) = main.state().promotion_order() {
            let terms = &order.terms;
            let epoch = terms.epoch;
            if *self.0.entry(epoch).or_insert_with(|| terms.clone()) != *terms {
                return Err(format!(
                    "I12: node {id} has a different main line for epoch {epoch}"
                ));
            }
        }
        let operators = world.shared.operators();
        let stopped = operators.promotions.stopped.get(&node.id());
        match stopped {
            Some(epoch) if main.reference().epoch < *epoch && main.running().is_ok() => {
                Err(format!(
                    "I12: node {id} confirmed that it has stopped for epoch {epoch}, and goes on running"
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the claimed loss of each observed promotion, by its new epoch.
    ///
    /// # Errors
    /// If a line started with terms that the operators never decided on.
    pub(crate) fn claims(&self, world: &World) -> Result<BTreeMap<u64, Claim>, String> {
        let operators = world.shared.operators();
        let claims = self.0.iter().map(|(epoch, terms)| {
            let claim = operators.promotions.claims.get(&terms.line()).copied();
            let claim =
                claim.ok_or_else(|| format!("I12: no promotion was decided for epoch {epoch}"))?;
            Ok((*epoch, claim))
        });
        claims.collect()
    }
}
