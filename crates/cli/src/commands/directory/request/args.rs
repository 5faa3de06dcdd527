//! Flags of `request`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Acts on change requests: what gives access takes two people.
#[derive(Debug, Clone, Subcommand)]
pub enum Request {
    /// List requests, those that wait for a checker unless all are asked for.
    List(List),
    /// Show one request.
    Show(Show),
    /// Approve a request, which carries it out.
    Approve(Approve),
    /// Refuse a request; wants --reason.
    Reject(Decide),
    /// Take one's own request back.
    Withdraw(Decide),
}

/// Flags of `request list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// About this participant's accounts alone.
    #[arg(long, value_name = "ID")]
    pub participant: Option<String>,
    /// Those that were decided or have expired too.
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `request show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The request, as it was printed when it was made.
    pub request: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `request approve`.
#[derive(Debug, Clone, Args)]
pub struct Approve {
    /// The file with the verifier of the card's first password, as its issuer gave it to the
    /// checker: the request is approved only if it brings that one.
    #[arg(long, value_name = "FILE")]
    pub card_verifier_file: Option<PathBuf>,
    #[command(flatten)]
    pub decide: Decide,
}

/// Flags of the decisions.
#[derive(Debug, Clone, Args)]
pub struct Decide {
    /// The request, as it was printed when it was made.
    pub request: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
