//! Prints durations and suggested commands, so that people can read and paste them.

mod duration;
mod shell;

pub use duration::{duration, duration_rounded_up};
pub use shell::shell_word;
