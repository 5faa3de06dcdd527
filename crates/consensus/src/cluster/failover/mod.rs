//! Failover: this node's part in a promotion, at the witness, and in reinstating the old primary.

pub mod dropped;
pub(crate) mod old_epochs;
pub mod promotion;
pub mod standing;
pub mod witness;
