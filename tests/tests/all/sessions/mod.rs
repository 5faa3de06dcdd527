//! Sessions at the secondary: the boundary rule, drills and rollover.

pub(crate) mod canaries;
mod early_requests;
pub(crate) mod leaders;
pub(crate) mod links;
mod machines;
pub(crate) mod must_repeat;
mod opening;
pub(crate) mod requirements;
pub(crate) mod resume;
mod reviews;
pub(crate) mod shadow;
pub(crate) mod unplanned;
pub(crate) mod writes;
