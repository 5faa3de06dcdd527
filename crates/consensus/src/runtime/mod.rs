//! Runtime support for all layers: clocks, supervised tasks, locks and blocking work.

pub(crate) mod blocking;
pub mod clock;
pub(crate) mod locks;
pub mod tasks;
