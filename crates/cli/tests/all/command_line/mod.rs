//! Behaviour that all commands share, and the manual's commands.

pub(crate) mod documents;
pub(crate) mod dry_runs;
pub(crate) mod file_kinds;
pub(crate) mod getting_started;
pub(crate) mod long_lists;
pub(crate) mod programs;
pub(crate) mod reference;
pub(crate) mod refusals;
pub(crate) mod streams;
pub(crate) mod unix;
