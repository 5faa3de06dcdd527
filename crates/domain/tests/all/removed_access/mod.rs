//! Removing access, and keeping it removed when history is dropped (I13).

pub(crate) mod by_one_person;
mod early;
pub(crate) mod effect;
pub(crate) mod labels;
mod lost_changes;
pub(crate) mod must_repeat;
pub(crate) mod thief;
