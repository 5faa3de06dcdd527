//! What `tidemark bench` is compared with, under the same load from the same engine: etcd's puts,
//! and a bare tonic service that answers a message of the same size. `scripts/bench` runs it.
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

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use tidemark::bench::{Arrivals, LoadPlan, Workload, offer};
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
    /// Puts of this many bytes under random keys.
    Etcd {
        #[arg(long, default_value_t = 256)]
        bytes: usize,
        #[command(flatten)]
        load: Load,
    },
    /// The answer of an introspection, from a service that looks nothing up.
    Echo(Load),
    /// That service.
    ServeEcho {
        /// The folder of a node, whose certificate it shows.
        #[arg(long)]
        node: PathBuf,
        #[arg(long)]
        address: String,
    },
    /// Adds generated records to the audit trail of a stopped single node.
    GrowTrail(trail::Growth),
    /// Measurements side by side, compared with the first.
    Table {
        #[arg(long)]
        title: String,
        files: Vec<PathBuf>,
    },
    /// The median ratio and the range of each `.rounds` file.
    Summary { files: Vec<PathBuf> },
    /// The same as an SVG plot.
    Plot { files: Vec<PathBuf> },
    /// A number of a measurement, by its place in the JSON.
    Number { file: PathBuf, place: String },
}

#[derive(clap::Args)]
struct Load {
    /// Whose identities are shown; its nodes are not asked.
    #[arg(long, env = "TIDEMARK_PROFILE")]
    profile: PathBuf,
    /// Where the rival listens.
    #[arg(long, value_delimiter = ',', required = true)]
    address: Vec<String>,
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Calls a second, evenly; without it each client asks again as soon as it is answered.
    #[arg(long)]
    rate: Option<f64>,
    #[arg(long, default_value_t = 5)]
    warm_up_s: u64,
    #[arg(long, default_value_t = 20)]
    for_s: u64,
}

impl Load {
    /// A connection to each address: as many as `tidemark bench` has to as many nodes.
    fn channels(&self) -> Vec<Channel> {
        let profile = Profile::read(&self.profile).unwrap();
        let (_, operator) = profile.operator(None).unwrap();
        let addresses = self.address.iter();
        addresses
            .map(|address| dial(&profile, operator, address).unwrap())
            .collect()
    }

    /// Prints what came of it; ends with 6 if a call failed, as `tidemark bench` does.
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

#[tokio::main]
async fn main() {
    match Flags::parse().rival {
        Rival::Etcd { bytes, load } => {
            let work = etcd::Put::new(load.channels(), bytes);
            load.offer("etcd", work).await;
        }
        Rival::Echo(load) => {
            let work = echo::Ask(load.channels());
            load.offer("echo", work).await;
        }
        Rival::ServeEcho { node, address } => echo::serve(&node, &address).await,
        Rival::GrowTrail(growth) => growth.run(),
        Rival::Table { title, files } => table::print(&title, &files),
        Rival::Summary { files } => rounds::print(&files),
        Rival::Plot { files } => println!("{}", rounds::plot(&files)),
        Rival::Number { file, place } => println!("{}", table::number(&file, &place)),
    }
}
