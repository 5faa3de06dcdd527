//! Baselines for `tidemark bench`, driven by the same load generator: etcd puts, and a minimal
//! tonic service whose responses have the same size. `scripts/bench` runs them.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark may fail loudly, and prints"
)]

mod echo;
mod etcd;
mod rounds;
mod table;
mod trail;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use tidemark::bench::{Arrivals, LoadPlan, Population, Workload, offer};
use tidemark::operator::dial;
use tidemark::profile::Profile;
use tonic::transport::Channel;

#[derive(Parser)]
struct Flags {
    #[command(subcommand)]
    rival: Rival,
}

#[derive(Subcommand)]
enum Rival {
    /// Measures etcd puts with values of `--bytes` bytes.
    Etcd {
        #[arg(long, default_value_t = 256)]
        bytes: usize,
        #[command(flatten)]
        load: Load,
    },
    /// Measures introspection calls to the echo service, which does no look-up.
    Echo(Load),
    /// Measures logins when everybody starts at once. Exits with 6 if somebody never gets in, or a
    /// token check fails.
    Rush {
        #[arg(long, env = "TIDEMARK_PROFILE")]
        profile: PathBuf,
        #[arg(long)]
        people: usize,
    },
    /// Runs the echo service.
    ServeEcho {
        /// The folder of the node whose certificate the service uses.
        #[arg(long)]
        node: PathBuf,
        #[arg(long)]
        address: String,
    },
    /// Adds generated records to the audit trail of a stopped single node.
    GrowTrail(trail::Growth),
    /// Prints measurements side by side, with their ratio to the first.
    Table {
        #[arg(long)]
        title: String,
        files: Vec<PathBuf>,
    },
    /// Prints the median ratio and the range of each `.rounds` file.
    Summary { files: Vec<PathBuf> },
    /// Prints the summary as an SVG plot.
    Plot { files: Vec<PathBuf> },
    /// Prints one number of a measurement, selected by a JSON pointer.
    Number { file: PathBuf, json_pointer: String },
}

#[derive(clap::Args)]
struct Load {
    /// The profile that supplies the client certificate. Its nodes are not contacted.
    #[arg(long, env = "TIDEMARK_PROFILE")]
    profile: PathBuf,
    /// The addresses of the baseline service.
    #[arg(long, value_delimiter = ',', required = true)]
    address: Vec<String>,
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Calls per second. By default, each client calls again as soon as it has a response.
    #[arg(long)]
    rate: Option<f64>,
    #[arg(long, default_value_t = 5)]
    warm_up_s: u64,
    #[arg(long, default_value_t = 20)]
    for_s: u64,
}

impl Load {
    /// Opens one connection per address, as `tidemark bench` opens one per node.
    fn channels(&self) -> Vec<Channel> {
        let profile = Profile::read(&self.profile).unwrap();
        let (_, operator) = profile.operator(None).unwrap();
        let addresses = self.address.iter();
        addresses
            .map(|address| dial(&profile, operator, address).unwrap())
            .collect()
    }

    /// Runs the workload and prints the result. Exits with 6 if a call failed, as `bench` does.
    async fn offer<W: Workload>(&self, scenario: &str, work: W) {
        let plan = LoadPlan {
            clients: self.clients,
            arrivals: self.rate.map_or(Arrivals::Closed, Arrivals::Constant),
            warm_up: Duration::from_secs(self.warm_up_s),
            lasts: Duration::from_secs(self.for_s),
            seed: 1,
        };
        let measured = offer(&Arc::new(work), plan).await;
        let document = serde_json::json!({ "scenario": scenario, "runs": [&measured] });
        println!("{}", serde_json::to_string_pretty(&document).unwrap());
        if measured.lacking() > 0 {
            std::process::exit(6);
        }
    }
}

async fn rush(profile: &Path, people: usize) {
    let profile = Profile::read(profile).unwrap();
    let population = Arc::new(Population::connect(&profile, &[]).await.unwrap());
    population.import_users(people).await.unwrap();
    let measured = tidemark::bench::rush(&population).await.unwrap();
    let document = serde_json::json!({ "scenario": "rush", "runs": [&measured] });
    println!("{}", serde_json::to_string_pretty(&document).unwrap());
    if measured.gave_up > 0 || !measured.failed_checks.is_empty() {
        std::process::exit(6);
    }
}

#[tokio::main]
async fn main() {
    match Flags::parse().rival {
        Rival::Etcd { bytes, load } => {
            let work = etcd::Put::new(load.channels(), bytes);
            load.offer("etcd", work).await;
        }
        Rival::Echo(load) => {
            let work = echo::EchoWorkload(load.channels());
            load.offer("echo", work).await;
        }
        Rival::Rush { profile, people } => Box::pin(rush(&profile, people)).await,
        Rival::ServeEcho { node, address } => echo::serve(&node, &address).await,
        Rival::GrowTrail(growth) => growth.run(),
        Rival::Table { title, files } => table::print(&title, &files),
        Rival::Summary { files } => rounds::print(&files),
        Rival::Plot { files } => println!("{}", rounds::plot(&files)),
        Rival::Number { file, json_pointer } => println!("{}", table::number(&file, &json_pointer)),
    }
}
