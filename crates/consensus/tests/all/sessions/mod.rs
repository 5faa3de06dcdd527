//! Branches, from their boundary to their rollover.

pub(crate) mod boundary;
pub(crate) mod branch;
pub(crate) mod interrupted_opening;
pub(crate) mod resume;
pub(crate) mod session;
pub(crate) mod shadow;
pub(crate) mod unknown_branch;
pub(crate) mod unplanned;
pub(crate) mod unsent_mail;
