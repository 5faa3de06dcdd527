//! Switchover and promotion.

pub(crate) mod audit_gap;
pub(crate) mod disaster;
pub(crate) mod joint_consensus;
pub(crate) mod left_behind;
pub(crate) mod promotion;
pub(crate) mod released_freezes;
pub(crate) mod rival_promotions;
pub(crate) mod switchover;
pub(crate) mod witness;
