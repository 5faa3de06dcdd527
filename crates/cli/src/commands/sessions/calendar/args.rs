//! Flags of `calendar`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use crate::args::{Change, Connection, MaybeConnection};

/// Timetable and holiday commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Calendar {
    /// Check the current calendar, or timetable and holidays files, for problems.
    #[command(
        after_help = "Example:\n  tidemark calendar lint --offline --timetable timetable.toml"
    )]
    Lint(Lint),
    /// Show the business day and the upcoming sessions.
    #[command(after_help = "Examples:\n  tidemark calendar show\n  \
        tidemark calendar show --timetable")]
    Show(Show),
    /// Replace the timetable, the holidays or both from files.
    #[command(
        after_help = "Example:\n  tidemark calendar set timetable.toml --holidays holidays.txt --reason \
             \"new year\""
    )]
    Set(Set),
    /// Move one centre's upcoming sessions to the other centre. An open session is not moved.
    #[command(
        after_help = "Example:\n  tidemark calendar move --from east --to west --reason failover"
    )]
    Move(Move),
}

/// Flags of `calendar lint`.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("files").args(["timetable", "holidays"]).multiple(true))]
pub struct Lint {
    /// Check this file instead of the current timetable.
    #[arg(long, value_name = "FILE")]
    pub timetable: Option<PathBuf>,
    /// Check this holidays file, and list its holidays and the entries that it skips.
    #[arg(long, value_name = "FILE")]
    pub holidays: Option<PathBuf>,
    /// Check the files without contacting a node. Needs no profile.
    #[arg(long, requires = "files")]
    pub offline: bool,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// Flags of `calendar show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// Print the timetable as a file for `calendar set`, or a template if there is none.
    #[arg(long)]
    pub timetable: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `calendar set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The timetable file. Without it, the timetable is unchanged.
    #[arg(required_unless_present_any = ["holidays", "reopen"])]
    pub timetable: Option<PathBuf>,
    /// The holidays file: dates and ranges, or iCalendar. Without it, the holidays are unchanged.
    #[arg(long, value_name = "FILE")]
    pub holidays: Option<PathBuf>,
    /// Reopen an always-open service after `session close`.
    #[arg(long)]
    pub reopen: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `calendar move`.
#[derive(Debug, Clone, Args)]
pub struct Move {
    /// The centre to move sessions from.
    #[arg(long, value_name = "CENTRE")]
    pub from: String,
    /// The centre to move sessions to.
    #[arg(long, value_name = "CENTRE")]
    pub to: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
