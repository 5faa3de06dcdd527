//! Flags of the `participant` commands that act on one participant.

use clap::{Args, Subcommand};

use crate::args::{Change, Confirm, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for one participant.
#[derive(Debug, Clone, Subcommand)]
pub enum Firm {
    /// Show one participant.
    #[command(after_help = "Example:\n  tidemark participant show C00001")]
    Show(Show),
    /// Create a participant.
    #[command(after_help = "Example:\n  tidemark participant create C00001 \"Harbour Securities\"")]
    Create(Named),
    /// Change a participant's name.
    #[command(after_help = "Example:\n  tidemark participant rename C00001 \"Harbour Clearing\"")]
    Rename(Named),
    /// Block all of a participant's accounts and end their tokens immediately.
    #[command(
        after_help = "Example:\n  tidemark participant suspend C00001 --reason \"membership \
         suspended\""
    )]
    Suspend(Suspend),
    /// Lift a suspension. Two operators must run this.
    #[command(
        after_help = "Example:\n  tidemark participant resume C00001 --reason \"membership \
         restored\""
    )]
    Resume(ParticipantFlags),
    /// Permanently delete a participant and its accounts. Two operators must run this.
    #[command(
        after_help = "Example:\n  tidemark participant delete C00001 --reason \"membership ended\""
    )]
    Delete(Delete),
}

/// Flags of `participant show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The participant's id.
    #[arg(value_parser = crate::value::participant)]
    pub participant: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `participant suspend`.
#[derive(Debug, Clone, Args)]
pub struct Suspend {
    /// Apply to the main line, so that the change survives rollover. Default: the line that is
    /// serving, which may be a branch.
    #[arg(long, conflicts_with = "both_lines")]
    pub main_line: bool,
    #[command(flatten)]
    pub of: ParticipantFlags,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// A change to one participant.
#[derive(Debug, Clone, Args)]
pub struct ParticipantFlags {
    /// The participant's id.
    #[arg(value_parser = crate::value::participant)]
    pub participant: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `participant delete`.
#[derive(Debug, Clone, Args)]
pub struct Delete {
    #[command(flatten)]
    pub of: ParticipantFlags,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `participant create` and `participant rename`.
#[derive(Debug, Clone, Args)]
pub struct Named {
    /// The participant's id.
    #[arg(value_parser = crate::value::participant)]
    pub participant: String,
    /// The firm's name.
    pub title: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
