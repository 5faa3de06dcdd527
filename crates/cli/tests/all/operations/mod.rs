//! Running nodes: membership, restarts, backups and monitoring.

pub(crate) mod addresses;
pub(crate) mod backup;
pub(crate) mod kubernetes;
pub(crate) mod leaving;
pub(crate) mod nodes;
pub(crate) mod power_cuts;
pub(crate) mod rollback;
pub(crate) mod rolling_restart;
pub(crate) mod service;
pub(crate) mod set_up;
pub(crate) mod sizes;
pub(crate) mod status_and_doctor;
