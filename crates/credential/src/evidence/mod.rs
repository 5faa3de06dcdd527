//! Signed and encrypted artefacts that leave a node: approvals, audit exports and backups.

pub mod approval;
pub mod backup;
pub mod export;
