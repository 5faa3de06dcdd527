//! Flags of `request`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Commands for change requests. A change that grants access needs a maker and a checker.
#[derive(Debug, Clone, Subcommand)]
pub enum Request {
    /// List pending change requests.
    #[command(after_help = "Example:\n  tidemark request list")]
    List(List),
    /// Show one change request.
    #[command(after_help = "Example:\n  tidemark request show REQUEST")]
    Show(Show),
    /// Approve and apply another person's request. For an access review, this approves all its accounts.
    #[command(after_help = "Example:\n  tidemark request approve REQUEST --as bob")]
    Approve(Approve),
    /// Reject a request. Requires --reason.
    #[command(
        after_help = "Example:\n  tidemark request reject REQUEST --as bob --reason \"wrong \
         address\""
    )]
    Reject(Decide),
    /// Withdraw your own request.
    #[command(after_help = "Example:\n  tidemark request withdraw REQUEST")]
    Withdraw(Decide),
}

/// Flags of `request list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Only requests about this participant's accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// Include decided and expired requests.
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `request show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The request id, as `request list` shows it.
    pub request: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `request approve`.
#[derive(Debug, Clone, Args)]
pub struct Approve {
    /// Approve only if the request has the card password hash in this file, which you got from the
    /// card's issuer.
    #[arg(long, value_name = "FILE")]
    pub card_verifier_file: Option<PathBuf>,
    #[command(flatten)]
    pub decide: Decide,
}

/// Flags of the decisions.
#[derive(Debug, Clone, Args)]
pub struct Decide {
    /// The request id, as `request list` shows it.
    pub request: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
