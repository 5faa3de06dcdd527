//! Replication layer: one Raft group (a line), its state machine and its peer transport.
//!
//! Nothing here knows which lines a node runs, or why.

pub mod line;
pub mod machine;
pub mod transport;

pub(crate) use self::line::proposal::Proposal;
pub(crate) use self::line::{DEFAULT_TIMEOUT, Line};
pub(crate) use self::machine::{Machine, Shared};
pub(crate) use self::transport::peers::Peers;
pub(crate) use self::transport::wire;
