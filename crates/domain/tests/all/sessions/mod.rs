//! Sessions at the secondary: the boundary rule, drills and rollover.

pub(crate) mod canary;
pub(crate) mod carry;
pub(crate) mod drill_records;
pub(crate) mod plan;
pub(crate) mod resume;
pub(crate) mod rollover;
pub(crate) mod shadow;
pub(crate) mod unplanned;
mod withdrawn;
