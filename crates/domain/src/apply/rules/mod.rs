//! Rules versions. Each line stores a version number that selects how `apply` behaves.
//!
//! During an upgrade, nodes of two releases replicate one log, and old entries must replay to the
//! same digests. So `apply` follows the version in the state, and [`Rules`] names each difference.
//! Nothing else does: a line serves only from the [`FLOOR`] on.

mod admission;
mod behaviours;

pub use self::admission::{admit, is_below_floor};
pub use self::behaviours::Rules;

/// The rules of release 0.1.0.
pub const V1: u32 = 1;
/// The rules of stored format 2, between releases 0.1.0 and 0.2.0.
pub const V2: u32 = 2;
/// The rules of stored format 3, between releases 0.1.0 and 0.2.0.
pub const V3: u32 = 3;
/// The rules of release 0.2.0.
pub const V4: u32 = 4;
/// The rules of release 0.3.0.
pub const V5: u32 = 5;
/// The rules of release 0.4.0.
pub const V6: u32 = 6;
/// The rules of release 0.5.0.
pub const V7: u32 = 7;
/// The rules of release 0.6.0.
pub const V8: u32 = 8;
/// The rules of release 0.7.0.
pub const V9: u32 = 9;

/// The lowest version under which a line serves. It is always that of the last release, whose nodes
/// may run beside this one's.
pub const FLOOR: u32 = V8;
