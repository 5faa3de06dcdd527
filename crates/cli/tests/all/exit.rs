//! The exit codes that scripts rely on. They are duplicated here on purpose, so that changing a
//! code in the binary fails a test.

/// Success.
pub(crate) const DONE: i32 = 0;
/// Wrong usage, or a confirmation is missing.
pub(crate) const USAGE: i32 = 2;
/// A check failed before the operation started.
pub(crate) const PRE_CHECK: i32 = 3;
/// A node rejected the request.
pub(crate) const REFUSED: i32 = 4;
/// The outcome is unknown.
pub(crate) const UNKNOWN: i32 = 5;
/// Success, but with data loss or without protection by the secondary.
pub(crate) const LOSS: i32 = 6;
/// Values that must be equal differ.
pub(crate) const MISMATCH: i32 = 7;
/// The requested state already holds.
pub(crate) const ALREADY: i32 = 8;
