//! Tests the witness with real processes: one node in each centre, and the witness.

mod former_nodes;
pub(crate) mod harness;
mod matrix;
mod membership;
mod overrides;
mod promotion;
mod restore;
mod unattended;
