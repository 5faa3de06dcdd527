//! TOTP time steps (RFC 6238 §4.2). The `credential` crate computes the codes.

use crate::primitives::time::UnixMs;

/// The length of a time step.
pub const STEP_MS: u64 = 30_000;

/// The step that a time falls in.
#[must_use]
pub fn step(at: UnixMs) -> u64 {
    at.0 / STEP_MS
}

/// The maximum age of an accepted step: one for the server's tolerance (S8), and one for the delay
/// until the entry is applied.
pub const STEPS_BACK: u64 = 2;
