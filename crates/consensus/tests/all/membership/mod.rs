//! Nodes that join, return, are upgraded or start from a backup.

pub(crate) mod backfill;
pub(crate) mod nodes;
pub(crate) mod restore;
pub(crate) mod rollback;
pub(crate) mod upgrade;
