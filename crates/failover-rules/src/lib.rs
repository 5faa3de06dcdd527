//! The decisions of promotion, fencing and reinstatement, without I/O (replication.md, "Promotion").
//!
//! A caller collects facts from its disk and its peers, passes them to a function here, and carries
//! out the result. The nodes and the model checker call the same functions.

pub mod fence;
pub mod freeze;
pub mod membership;
pub mod order;
pub mod promise;
pub mod reinstatement;
pub mod report;
pub mod standing;
pub mod terms;
