//! Failover: this node's part in a promotion, and in reinstating the old primary.

pub mod dropped;
pub mod promotion;
pub mod standing;
