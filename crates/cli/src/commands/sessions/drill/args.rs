//! Flags of `drill`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Drill commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Drill {
    /// Run a drill file against a test cluster that has a simulated clock.
    #[command(
        after_help = "Example:\n  tidemark drill run annex-1.toml --profile cluster/profile.toml --report \
             report"
    )]
    Run(Run),
    /// Validate a drill file without running it.
    #[command(after_help = "Example:\n  tidemark drill check annex-1.toml")]
    Check(Check),
    /// Verify the proofs in a drill report.
    #[command(after_help = "Example:\n  tidemark drill verify report/report.json")]
    Verify(Verify),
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

/// Flags of `drill verify`.
#[derive(Debug, Clone, Args)]
pub struct Verify {
    /// The report.json of a drill.
    pub report: PathBuf,
}
