//! The audit trail, metrics and status.

pub(crate) mod audit;
pub(crate) mod audited_reads;
pub(crate) mod metrics;
pub(crate) mod true_status;
