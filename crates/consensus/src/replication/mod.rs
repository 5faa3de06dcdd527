//! Replication layer: one Raft group (a line), its state machine and its peer transport.
//!
//! Nothing here knows which lines a node runs, or why.

pub mod line;
pub mod machine;
pub mod transport;
