//! Rules for every log entry: encoding, clock, deduplication and versions.

pub(crate) mod clock_repair;
mod early_requests;
pub(crate) mod encoding;
mod facts;
pub(crate) mod request;
pub(crate) mod request_limits;
mod retries;
pub(crate) mod rules_version;
