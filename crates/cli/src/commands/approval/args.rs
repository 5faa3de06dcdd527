//! Flags of `approval`.

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};
use crate::commands::signing::args::{Sign, parse_id};

/// Commands for operations that wait for another operator.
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
    /// Take back your own approval of an operation that has not run.
    #[command(
        after_help = "Example:\n  tidemark approval withdraw 5be2d47788c1e06a4d92b3f05c7e18a6 --reason \
        \"wrong firm\""
    )]
    Withdraw(Box<Withdraw>),
}

/// Flags of `approval withdraw`.
#[derive(Debug, Clone, Args)]
pub struct Withdraw {
    /// The operation's id, from `approval list` or from your own command.
    #[arg(value_parser = parse_id)]
    pub id: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
