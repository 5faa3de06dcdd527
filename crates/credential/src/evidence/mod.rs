//! Signed and encrypted artefacts that leave a node: approvals, audit exports, evidence bundles
//! and backups.

pub mod approval;
pub mod backup;
pub mod bundle;
pub mod export;
