//! Flags of `revocation`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Acts on the revocation lists of smartcards.
#[derive(Debug, Clone, Subcommand)]
pub enum Revocation {
    /// Show the list of each authority: its number, its times, and until when it is relied on.
    Show(Show),
    /// Replace the list of the same authority and distribution point with a newer one; on the branch
    /// too, while a session is on one.
    #[command(visible_alias = "load")]
    Set(Set),
}

/// Flags of `revocation show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `revocation set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The list as the card authority publishes it, DER or PEM; with the certificates between the
    /// authority and a card anchor, in the same PEM, if it is none itself.
    pub list: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
