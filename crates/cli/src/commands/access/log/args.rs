//! Flags of `log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::Connection;

/// Raft log commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Log {
    /// Write the log of the main line or a branch to a file.
    #[command(after_help = "Example:\n  tidemark log export main.log")]
    Export(Export),
    /// List the entries of an exported log, or of an old primary's `entries.log`. Works offline,
    /// without keys.
    #[command(after_help = "Example:\n  tidemark log list main.log --from 100")]
    List(List),
    /// Replay an exported log and print the digests of the resulting state.
    #[command(after_help = "Example:\n  tidemark log replay main.log")]
    Replay(Replay),
}

/// Flags of `log export`.
#[derive(Debug, Clone, Args)]
pub struct Export {
    /// `main`, or a session id for that session's branch.
    #[arg(long, default_value = "main", value_parser = crate::value::line)]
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
    /// Start at this log index.
    #[arg(long, value_name = "INDEX", default_value_t = 0, value_parser = crate::value::log_index)]
    pub from: u64,
    /// The maximum number of entries.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
}

/// Flags of `log replay`.
#[derive(Debug, Clone, Args)]
pub struct Replay {
    /// The exported log.
    pub file: PathBuf,
    /// The node's newest snapshot if its log was cut, or else a restored cluster's `restored.image`.
    #[arg(long, value_name = "FILE")]
    pub restored_from: Option<PathBuf>,
}
