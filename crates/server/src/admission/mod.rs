//! Admission control: rate limits for unauthenticated calls, and the password hashing pool.

pub(crate) mod client_address;
pub mod hashing;
pub(crate) mod rate_limit;
pub(crate) mod refused_attempts;
