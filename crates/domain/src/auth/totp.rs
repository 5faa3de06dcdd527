//! TOTP time steps (RFC 6238 §4.2). The `credential` crate computes the codes.

use crate::primitives::time::UnixMs;

/// The length of a time step.
pub const STEP_MS: u64 = 30_000;

/// The step that a time falls in.
#[must_use]
pub fn step(at: UnixMs) -> u64 {
    at.0 / STEP_MS
}

/// How many steps old a code may be and still be accepted. The server accepts the previous step
/// (S8), and one more step may pass before the log entry is applied.
pub const STEPS_BACK: u64 = 2;
