//! Tests the witness with real processes: one node in each centre, and the witness.

mod former_nodes;
mod harness;
mod membership;
mod overrides;
mod promotion;
