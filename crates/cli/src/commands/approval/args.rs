//! Flags of `approval`.

use clap::Subcommand;

use crate::args::Connection;
use crate::commands::signing::args::Sign;

/// Commands for the second operator.
#[derive(Debug, Clone, Subcommand)]
pub enum Approval {
    /// List everything that waits for another operator, with the command that signs it.
    #[command(after_help = "Example:\n  tidemark approval list")]
    List(Connection),
    /// Show one waiting operation, and sign it. The last signature carries it out.
    #[command(
        after_help = "Examples:\n  tidemark approval sign 5be2d47788c1e06a4d92b3f05c7e18a6 --dry-run\n  \
        tidemark approval sign 5be2d47788c1e06a4d92b3f05c7e18a6 --confirm C00001 --as bob"
    )]
    Sign(Box<Sign>),
}
