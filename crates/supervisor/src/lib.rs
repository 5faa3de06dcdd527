//! Runs the institution's own programs: checks, hooks and stores.
//!
//! Killing a process group misses any descendant that leaves it, as `timeout`, `setsid` and daemons
//! do. So each program runs below a supervisor, which is this binary started again. Linux makes it
//! the parent of every orphan below it, and it kills them all when the program exits, when it is
//! stopped, or when the process that started it has died.

mod inspect;
mod program;
mod subreaper;

pub use inspect::{Defect, inspect, shell_syntax};
pub use program::{Program, RunningProgram};
pub use subreaper::run_if_supervisor;
