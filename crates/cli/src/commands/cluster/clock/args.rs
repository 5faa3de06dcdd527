//! Flags of `clock`.

use clap::{Args, Subcommand};

use crate::args::Connection;

/// Operations on the cluster's clock.
#[derive(Debug, Clone, Subcommand)]
pub enum Clock {
    /// Restore logins after wrong machine clocks moved the cluster's clock ahead.
    ///
    /// Correct the machines' clocks first. The cluster's clock is then set back to theirs.
    /// Everybody is logged out, and no used code or token becomes valid again.
    #[command(after_help = "Example:\n  tidemark clock repair --dry-run")]
    Repair(Repair),
}

/// Flags of `clock repair`.
#[derive(Debug, Clone, Args)]
pub struct Repair {
    /// Show what would be repaired, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The reason, recorded in the audit trail.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "the machines' clocks were wrong"
    )]
    pub reason: String,
    /// Exit with 0, not 8, if the clock needs no repair.
    #[arg(long)]
    pub ok_if_done: bool,
    #[command(flatten)]
    pub connection: Connection,
}
