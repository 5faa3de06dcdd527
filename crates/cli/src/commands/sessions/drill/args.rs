//! Flags of `drill`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use domain::drill::DrillKind;
use drill::live::Start;
use drill::report::Verify;

use crate::args::Connection;

/// Drill commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Drill {
    /// Run a drill on a cluster in service, prove the result and write the evidence.
    ///
    /// Run it as a script with a grant. If it stops or is killed, run it again to resume. It never
    /// decides a must-repeat item. It exits with 7 if a proof fails, and with 6 if a target is missed
    /// or your own check fails. A restore drill works on a temporary copy, and starts again instead.
    #[command(
        after_help = "Examples:\n  tidemark drill start --kind shadow --via https://drill.example.com\n  \
        tidemark drill start S2-2023-06-10 --junit drill.xml\n  \
        tidemark drill start S2-2023-06-10 --check ./drill_check.py\n  \
        tidemark drill start S2-2023-06-10 --kind primary-off --wait-for-off 15m\n  \
        tidemark drill start --kind failover-and-return --to west --dir june\n  \
        tidemark drill start --kind restore --store /mnt/backups --keys keys.toml --audit feed.jsonl"
    )]
    Start(Box<Start>),
    /// List past drills and their verdicts.
    #[command(after_help = "Example:\n  tidemark drill list")]
    List(Connection),
    /// Run a drill file against a test cluster that has a simulated clock.
    #[command(
        after_help = "Example:\n  tidemark drill run annex-1.toml --profile cluster/profile.toml --report \
             report"
    )]
    Run(Run),
    /// Validate a drill file without running it.
    #[command(after_help = "Example:\n  tidemark drill check annex-1.toml")]
    Check(Check),
    /// Verify an evidence bundle or a drill report, offline.
    #[command(
        after_help = "Examples:\n  tidemark drill verify report/report.json\n  tidemark drill verify \
             evidence.tmk --key 3b6a27bcceb6a42d62a3a8d02a6f0d73653215771de243a63ac048a18b59da29"
    )]
    Verify(Verify),
}

impl Drill {
    /// Whether this starts a restore drill, which runs nodes in its own process.
    #[must_use]
    pub fn is_restore(&self) -> bool {
        matches!(self, Self::Start(flags) if flags.kind == DrillKind::Restore)
    }
}

/// Flags of `drill run`.
#[derive(Debug, Clone, Args)]
pub struct Run {
    /// The drill file.
    pub file: PathBuf,
    /// The profile file that `tidemark init` wrote, with front ends, back ends and operators.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: PathBuf,
    /// Write the evidence report to this directory.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}

/// Flags of `drill check`.
#[derive(Debug, Clone, Args)]
pub struct Check {
    /// The drill file.
    pub file: PathBuf,
}
