//! Flags of `policy`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Policy commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Policy {
    /// Print the current policy as TOML, ready to edit.
    #[command(after_help = "Example:\n  tidemark policy show > policy.toml")]
    Show(Connection),
    /// Replace the policy with a file. Two operators must run this.
    #[command(after_help = "Example:\n  tidemark policy set policy.toml --as alice")]
    Set(Set),
}

/// Flags of `policy set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The complete policy, as TOML.
    pub file: PathBuf,
    /// Apply only if the current policy still has this etag.
    #[arg(long, value_name = "ETAG")]
    pub etag: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
