//! Cluster membership: joining, replacing and removing nodes, and switchover.

pub(crate) mod join;
pub(crate) mod seen;
pub(crate) mod switchover;
pub mod rollback;
