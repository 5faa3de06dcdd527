//! Replication layer: one Raft group (a line), its state machine and its peer transport.
//!
//! Nothing here knows which lines a node runs, or why.

pub mod line;
pub mod machine;
pub mod transport;

pub(crate) use self::line::propose::Proposal;
pub(crate) use self::line::{Line, PATIENCE};
pub(crate) use self::machine::{Machine, Shared};
pub(crate) use self::transport::peers::Peers;
pub(crate) use self::transport::wire;
