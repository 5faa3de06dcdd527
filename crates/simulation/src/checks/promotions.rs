//! What holds of promotions all along: one main line begins in an epoch, and who said to have stopped
//! for good has.

use std::collections::BTreeMap;

use consensus::Node;
use domain::topology::promotion::Terms;

use crate::operator::Claim;
use crate::world::World;

/// What the main lines began with that were seen to have begun after the first: by their epoch.
#[derive(Default)]
pub(crate) struct Begun(BTreeMap<u64, Terms>);

impl Begun {
    /// Looks at a node.
    ///
    /// # Errors
    /// What does not hold.
    pub(super) fn look(&mut self, world: &World, id: u64, node: &Node) -> Result<(), String> {
        let main = node.main();
        if let Some(certificate) = main.state().certificate() {
            let terms = &certificate.terms;
            let epoch = terms.epoch;
            if *self.0.entry(epoch).or_insert_with(|| terms.clone()) != *terms {
                return Err(format!(
                    "I12: node {id} has another main line of epoch {epoch}"
                ));
            }
        }
        let desk = world.shared.desk();
        let stopped = desk.promotions.stopped.get(&node.id());
        match stopped {
            Some(epoch) if main.reference().epoch < *epoch && main.running().is_ok() => Err(
                format!("I12: node {id} said that it has stopped for epoch {epoch}, and goes on"),
            ),
            Some(_) | None => Ok(()),
        }
    }

    /// What was claimed of the promotion that each of these lines began with.
    ///
    /// # Errors
    /// When a line began with terms that nobody decided on.
    pub(crate) fn claims(&self, world: &World) -> Result<BTreeMap<u64, Claim>, String> {
        let desk = world.shared.desk();
        let claims = self.0.iter().map(|(epoch, terms)| {
            let claim = desk.promotions.claims.get(&terms.line()).copied();
            let claim = claim.ok_or_else(|| format!("I12: nobody decided on epoch {epoch}"))?;
            Ok((*epoch, claim))
        });
        claims.collect()
    }
}
