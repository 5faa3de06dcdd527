//! Replication, switchover, promotion and restore.

pub(crate) mod backup;
pub(crate) mod centres;
pub(crate) mod conflicts;
pub(crate) mod disaster;
pub(crate) mod distance;
pub(crate) mod interrupted;
pub(crate) mod node_rules;
pub(crate) mod one_client;
pub(crate) mod promotion;
pub(crate) mod protection;
mod retries;
pub(crate) mod steering;
mod stock_channel;
pub(crate) mod under_load;
