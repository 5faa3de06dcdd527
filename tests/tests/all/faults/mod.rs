//! Faults of disks, links, clocks and processes under client load.

pub(crate) mod partition;
pub(crate) mod power;
pub(crate) mod random;
