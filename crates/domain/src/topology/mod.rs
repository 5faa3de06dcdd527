//! The shape of the cluster: centres, nodes, replication mode, promotion, witness and backups.

pub mod backup;
pub mod centre;
pub mod cluster;
pub mod promotion;
pub mod protection;
pub mod safeguards;
pub mod shape;
pub mod witness;
