//! Flags of `status`.

use std::time::Duration;

use clap::Args;

use crate::args::{Connection, duration};

/// Flags of `status`.
#[derive(Debug, Clone, Args)]
pub struct Status {
    /// Also show the centres, the session, the witness, and one row per node and line. JSON output
    /// always includes them.
    #[arg(long)]
    pub nodes: bool,
    /// Exit with 6 on a WARNING too, such as degraded replication. By default only an ERROR fails.
    #[arg(long)]
    pub fail_on_warning: bool,
    /// Refresh until Ctrl-C, and exit with the code of the last refresh. A terminal is redrawn in
    /// place; JSON output is one document per line.
    #[arg(long)]
    pub watch: bool,
    /// Time between refreshes.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = duration, requires = "watch")]
    pub interval: Duration,
    /// Stop after this many refreshes.
    #[arg(long, value_name = "NUMBER", requires = "watch", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    #[command(flatten)]
    pub connection: Connection,
}
