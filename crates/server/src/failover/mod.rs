//! Failover: coordinates a promotion of the secondary centre.

pub(crate) mod verify;
