//! Runs drills and publishes their signed evidence.
//!
//! [`live`] drills a cluster in service. [`scenario`] plays a drill file against a test cluster, as
//! the demo does. Both use only the gRPC API, take their proofs from the nodes' signed
//! statements, and end with the bundle and reports that [`report`] writes.

pub mod canary;
pub mod live;
pub mod prober;
pub mod report;
pub mod scenario;
pub mod statements;

/// Converts a duration to whole milliseconds, as reports show them.
fn millis(time: std::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
