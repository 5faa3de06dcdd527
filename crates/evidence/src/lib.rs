//! Everything that an auditor has to trust: the formats of signed evidence, and their verifier.
//!
//! This crate uses no network and knows no node. Start at [`Assessment::from_bundle`], which checks
//! a [`bundle`]'s signature, derives the proofs from the nodes' [`statements`], and recomputes the
//! other claims from the audit records. [`view`] renders the result. [`export`] verifies a whole
//! audit trail.

pub mod bundle;
mod detail;
pub mod export;
pub mod markdown;
mod periods;
mod plural;
mod proof;
pub mod rows;
pub mod run;
pub mod statements;
pub mod summary;
mod verify;
pub mod view;

#[cfg(test)]
mod tests;

pub use detail::{concerns_session, ended_epoch};
pub use periods::Periods;
pub use plural::counted;
pub use proof::{Proof, Severity, Verdict};
pub use verify::claims::{Basis, Claim};
pub use verify::history;
pub use verify::protection::RestoredProtection;
pub use verify::restore;
pub use verify::signers::{Signer, Signers};
pub use verify::timestamp::{Timestamp, TimestampStatus};
pub use verify::witness::WitnessedPromotion;
pub use verify::{Anchors, Assessment};
