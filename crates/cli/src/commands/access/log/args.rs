//! Flags of `log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::Connection;

/// Acts on a line's log.
#[derive(Debug, Clone, Subcommand)]
pub enum Log {
    /// Write a line's log to a file.
    Export(Export),
    /// List the entries of an exported log, or of `entries.log` beside what was dropped of an old
    /// primary: when, what, by and about whom. Needs no node and no key.
    List(List),
    /// Apply an exported log from nothing, and print the digests of the state that it gives.
    Replay(Replay),
}

/// Flags of `log export`.
#[derive(Debug, Clone, Args)]
pub struct Export {
    /// `main`, or the session whose branch is meant.
    #[arg(long, default_value = "main")]
    pub line: String,
    /// The file to write.
    pub file: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `log list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// The exported log.
    pub file: PathBuf,
    /// From the entry of this index on.
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    pub from: u64,
    /// At most so many.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
}

/// Flags of `log replay`.
#[derive(Debug, Clone, Args)]
pub struct Replay {
    /// The exported log.
    pub file: PathBuf,
    /// Of a cluster that was restored from a backup: `restored.image` of a node's folder, which the
    /// line began with.
    #[arg(long, value_name = "FILE")]
    pub restored_from: Option<PathBuf>,
}
