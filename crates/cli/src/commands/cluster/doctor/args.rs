//! Flags of `doctor`.

use std::path::PathBuf;

use clap::Args;

use crate::args::Connection;

/// Flags of `doctor`.
#[derive(Debug, Clone, Args)]
pub struct Doctor {
    /// Also list the checks that passed. JSON and CSV output always include them.
    #[arg(long)]
    pub all: bool,
    /// Also write a new ZIP file for support, with each node's status and the checks' results. It
    /// holds no secrets and no personal data.
    #[arg(long, value_name = "FILE")]
    pub support_archive: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
}
