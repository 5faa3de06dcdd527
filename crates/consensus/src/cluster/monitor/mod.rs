//! Peer monitoring: status reports, clock comparison and replication lag.

pub mod clock_check;
pub(crate) mod canary;
pub mod facts;
pub(crate) mod status;
