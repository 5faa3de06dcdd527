//! Runtime support for all layers: clocks, supervised tasks and blocking work.

pub(crate) mod blocking;
pub mod clock;
pub mod tasks;
