//! Verifies the signatures on a promotion. The state machine does not check them.

use domain::State;
use domain::topology::promotion::PromotionOrder;

/// Verifies each operator's signature, and the witness's. The state machine has already checked who signed, and that
/// the promotion itself is valid.
///
/// # Errors
/// Names the operator whose signature is invalid.
pub(crate) fn verify_signatures(state: &State, order: &PromotionOrder) -> Result<(), String> {
    if let (Some(claim), Some(cluster)) = (&order.claim, state.cluster())
        && !credential::witness::verify(cluster, &claim.grant)
    {
        return Err("the signature of the witness is invalid".to_owned());
    }
    for (operator, approval) in &order.by {
        credential::approval::verify_signature(approval)
            .map_err(|error| format!("the signature of {operator} is invalid: {error}"))?;
    }
    Ok(())
}
