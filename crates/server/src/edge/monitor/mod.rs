//! This node's view of the cluster: peers' reports, replication lag, and a branch's changes.

pub(crate) mod callers;
pub(crate) mod changeover;
pub(crate) mod halt;
pub(crate) mod login_report;
pub(crate) mod logouts;
pub(crate) mod lowered;
pub(crate) mod progress;
pub(crate) mod revocation_fetches;
pub(crate) mod service;
pub(crate) mod signs_of_life;
pub(crate) mod tally;
pub(crate) mod uncovered_cards;
pub(crate) mod views;
pub(crate) mod witness;
