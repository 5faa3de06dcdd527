//! Sessions at the secondary centre: boundaries, branches, unplanned opening and rollover.

pub(crate) mod branches;
pub(crate) mod genesis_transfer;
pub(crate) mod boundary;
pub mod mail;
pub mod unplanned;
pub mod reconcile;
