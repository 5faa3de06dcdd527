//! Verifies the signatures on a promotion order, which the state machine does not check.

use domain::State;
use domain::topology::promotion::PromotionOrder;

/// Verifies each operator's signature. The state has already checked the signers and the terms.
///
/// # Errors
/// Names the operator whose signature is invalid.
pub(crate) fn verify_signatures(_state: &State, order: &PromotionOrder) -> Result<(), String> {
    for (operator, approval) in &order.by {
        credential::approval::verify_signature(approval)
            .map_err(|error| format!("the signature of {operator} is invalid: {error}"))?;
    }
    Ok(())
}
