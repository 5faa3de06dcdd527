//! Sessions at the secondary centre: boundaries, branches, opening without the primary, and
//! rollover.

pub(crate) mod boundary;
pub mod branches;
pub(crate) mod genesis_transfer;
pub mod mail;
pub mod orders;
pub mod reconcile;
pub mod replay;
pub mod unplanned;
