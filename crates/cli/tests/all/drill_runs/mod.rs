//! The demo, drills and their evidence.

pub(crate) mod annex;
pub(crate) mod demo;
pub(crate) mod evidence;
pub(crate) mod killed_nodes;
pub(crate) mod live_drills;
pub(crate) mod restore;
pub(crate) mod scripts;
pub(crate) mod time_zone;
