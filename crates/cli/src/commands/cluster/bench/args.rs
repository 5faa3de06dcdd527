//! Flags of `bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::args::duration;

/// Benchmark scenarios.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Measure small committed writes: an operator edits administrators' titles.
    #[command(after_help = "Example:\n  tidemark bench change --clients 32")]
    Change(Run),
    /// Measure token introspection by back ends.
    #[command(after_help = "Example:\n  tidemark bench introspection --rate 1000,2000 --for 30s")]
    Introspection(Introspection),
    /// Measure complete logins: password, code and logout.
    #[command(after_help = "Example:\n  tidemark bench login --people 600 --rate 10")]
    Login(Run),
    /// Measure passkey logins without a password: challenge, signature and logout.
    #[command(after_help = "Example:\n  tidemark bench passkey --clients 128")]
    Passkey(Run),
    /// Measure set-ups with an authenticator app, including delivery of the activation code.
    #[command(after_help = "Example:\n  tidemark bench initiation --people 100")]
    Initiation(Run),
    /// Measure a typical day: 95% introspection, 4% logins and 1% writes.
    #[command(after_help = "Example:\n  tidemark bench mixed --rate 500 --poisson --charts charts")]
    Mixed(Run),
    /// Measure password hashing on this machine, which limits login throughput. Needs no cluster.
    #[command(after_help = "Example:\n  tidemark bench hashing --threads 4")]
    Hashing(Hashing),
}

/// Flags of a measurement of a cluster.
#[derive(Debug, Clone, Args)]
pub struct Run {
    /// The profile from `tidemark init`, with two operators, a front end, a back end and the mail
    /// directories. The run creates a participant and does not delete it.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: PathBuf,
    /// Maximum number of concurrent requests.
    #[arg(long, value_name = "NUMBER", default_value_t = 16,
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=4096))]
    pub clients: usize,
    /// Requests per second, sent on schedule regardless of responses (open loop). Each rate is a
    /// separate run. Default: closed loop.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', value_parser = rate)]
    pub rate: Vec<f64>,
    /// Use Poisson arrivals instead of even spacing.
    #[arg(long, requires = "rate")]
    pub poisson: bool,
    /// Number of test accounts. Each can log in once per 30 seconds, because codes are single-use.
    #[arg(long, value_name = "NUMBER", default_value_t = 200,
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=100_000))]
    pub people: usize,
    /// Send requests only to these nodes. Default: every node of the serving centre.
    #[arg(long, value_name = "NODE", value_delimiter = ',', value_parser = crate::value::node)]
    pub nodes: Vec<u64>,
    /// How long.
    #[command(flatten)]
    pub time: Time,
    /// Write SVG charts of latency over time and over load to this directory.
    #[arg(long, value_name = "DIR")]
    pub charts: Option<PathBuf>,
}

/// How long is measured.
#[derive(Debug, Clone, Args)]
pub struct Time {
    /// Warm-up time, which is not measured.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub warm_up: Duration,
    /// Measurement time.
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = duration)]
    pub lasts: Duration,
}

/// Flags of `bench introspection`.
#[derive(Debug, Clone, Args)]
pub struct Introspection {
    /// The run.
    #[command(flatten)]
    pub run: Run,
    /// Use local reads, which may be up to a second stale.
    #[arg(long)]
    pub local: bool,
}

/// Flags of `bench hashing`.
#[derive(Debug, Clone, Args)]
pub struct Hashing {
    /// Number of hashing threads. Default: one per core.
    #[arg(long, value_name = "NUMBER",
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1024))]
    pub threads: Option<usize>,
    /// How long.
    #[command(flatten)]
    pub time: Time,
}

/// Parses a rate in requests per second.
fn rate(text: &str) -> Result<f64, String> {
    let read = text.parse().ok();
    read.filter(|rate| (0.1..=1e6).contains(rate))
        .ok_or_else(|| {
            format!("\"{text}\" is not a rate: expected 0.1 to 1000000 requests per second")
        })
}
