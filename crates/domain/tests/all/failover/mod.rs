//! Switchover, promotion, membership and restore.

pub(crate) mod backup;
pub(crate) mod centre;
pub(crate) mod disaster;
mod leased_drills;
pub(crate) mod node_move;
mod outages;
pub(crate) mod promotion_logins;
mod restored_access;
mod safeguards;
mod shape;
pub(crate) mod unattended;
pub(crate) mod witness;
