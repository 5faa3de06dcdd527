//! Flags of `doctor`.

use clap::Args;

use crate::args::Connection;

/// Flags of `doctor`.
#[derive(Debug, Clone, Args)]
pub struct Doctor {
    #[command(flatten)]
    pub connection: Connection,
}
