//! Flags of `revocation`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for certificate revocation lists (CRLs) of smartcards.
#[derive(Debug, Clone, Subcommand)]
pub enum Revocation {
    /// Show each card authority's revocation list and when it expires.
    #[command(after_help = "Example:\n  tidemark revocation show")]
    Show(Connection),
    /// Load a newer revocation list, on the main line and on any running branch.
    #[command(after_help = "Example:\n  tidemark revocation set cards.crl")]
    #[command(visible_alias = "load")]
    Set(Set),
}

/// Flags of `revocation set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The list, in DER or PEM. If its issuer is not a trust anchor, use PEM and include the
    /// intermediate certificates.
    pub list: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub lines: LineFlags,
}
