//! Flags of `token`.

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for access tokens. Tokens are identified by digest and never printed.
#[derive(Debug, Clone, Subcommand)]
pub enum Token {
    /// List an account's active tokens.
    #[command(after_help = "Example:\n  tidemark token list C00001U1")]
    List(List),
    /// Look up a token, read from a hidden prompt or stdin. Only its digest is sent.
    #[command(after_help = "Example:\n  tidemark token introspect < token.txt")]
    Introspect(Introspect),
    /// End one or all of an account's tokens immediately.
    #[command(after_help = "Example:\n  tidemark token end C00001U1 --all")]
    End(End),
    /// Print each token that ends, until interrupted.
    #[command(after_help = "Example:\n  tidemark token watch")]
    Watch(Watch),
}

/// Flags of `token list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// The account's user id, a login name, or its resource name.
    pub account: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `token introspect`.
#[derive(Debug, Clone, Args)]
pub struct Introspect {
    /// Look up this digest instead of reading a token.
    #[arg(long, value_name = "HEX")]
    pub digest: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `token end`.
#[derive(Debug, Clone, Args)]
pub struct End {
    /// The account's user id, a login name, or its resource name.
    pub account: String,
    /// The digest of the token to end.
    #[arg(long, value_name = "HEX", required_unless_present = "all")]
    pub token: Option<String>,
    /// End all of the account's tokens.
    #[arg(long, conflicts_with = "token")]
    pub all: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Flags of `token watch`.
#[derive(Debug, Clone, Args)]
pub struct Watch {
    /// Resume at a position that an earlier watch printed.
    #[arg(long, value_name = "POSITION")]
    pub position: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}
