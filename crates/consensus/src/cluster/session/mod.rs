//! Sessions at the secondary centre: boundaries, branches, unplanned opening and rollover.

pub(crate) mod boundary;
pub mod branches;
pub(crate) mod genesis_transfer;
pub mod mail;
pub mod orders;
pub mod reconcile;
pub mod replay;
pub mod unplanned;
