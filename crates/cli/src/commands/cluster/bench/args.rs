//! Flags of `bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::args::duration;

/// What is measured.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Small committed changes: an operator changes administrators' titles.
    Change(Run),
    /// Checks of tokens, as back ends ask for them.
    Introspection(Introspection),
    /// Whole logins: password, one-time code, and out again.
    Login(Run),
    /// Apps set up with a mailed code, the way of the mail included.
    Initiation(Run),
    /// An ordinary day: 95 of 100 calls check a token, 4 are logins, 1 is a change.
    Mixed(Run),
    /// Checks of passwords on this machine alone: the limit of its logins. Needs no cluster.
    Hashing(Hashing),
}

/// Flags of a measurement of a cluster.
#[derive(Debug, Clone, Args)]
pub struct Run {
    /// The profile file that `tidemark init` wrote: it takes two operators, a front end, a back end
    /// and the folders of the mail. A firm is made for the run, and stays.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: PathBuf,
    /// How many ask at once at most.
    #[arg(long, value_name = "NUMBER", default_value_t = 16,
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=4096))]
    pub clients: usize,
    /// Calls a second, due by the clock whether or not the former ones were answered; with several,
    /// one measurement for each. Without it, each client asks again as soon as it is answered.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', value_parser = rate)]
    pub rate: Vec<f64>,
    /// Calls come at random distances, as those of people do.
    #[arg(long, requires = "rate")]
    pub poisson: bool,
    /// How many people there are to log in or to set up an app. Each logs in once in 30 seconds: a
    /// code counts once.
    #[arg(long, value_name = "NUMBER", default_value_t = 200,
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=100_000))]
    pub people: usize,
    /// Ask these nodes alone, not every node of the centre that serves.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    pub nodes: Vec<u64>,
    /// How long.
    #[command(flatten)]
    pub time: Time,
    /// Write charts of the latency over time, and over load, into this folder, as SVG.
    #[arg(long, value_name = "DIR")]
    pub charts: Option<PathBuf>,
}

/// How long is measured.
#[derive(Debug, Clone, Args)]
pub struct Time {
    /// How long calls are made before they are counted.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub warm_up: Duration,
    /// How long they are counted.
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = duration)]
    pub lasts: Duration,
}

/// Flags of `bench introspection`.
#[derive(Debug, Clone, Args)]
pub struct Introspection {
    /// The run.
    #[command(flatten)]
    pub run: Run,
    /// Ask for answers that may be up to a second old.
    #[arg(long)]
    pub local: bool,
}

/// Flags of `bench hashing`.
#[derive(Debug, Clone, Args)]
pub struct Hashing {
    /// How many threads hash; one for each core if it is not said.
    #[arg(long, value_name = "NUMBER",
          value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1024))]
    pub threads: Option<usize>,
    /// How long.
    #[command(flatten)]
    pub time: Time,
}

/// Reads calls a second.
fn rate(text: &str) -> Result<f64, String> {
    let read = text.parse().ok();
    read.filter(|rate| (0.1..=1e6).contains(rate))
        .ok_or_else(|| format!("\"{text}\" is no rate: write calls a second, 0.1 to 1000000"))
}
