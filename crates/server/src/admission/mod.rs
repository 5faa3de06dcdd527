//! Admission control: rate limits for unauthenticated calls, and the password hashing pool.

pub mod hashing;
pub(crate) mod rate_limit;
pub(crate) mod refused_attempts;
