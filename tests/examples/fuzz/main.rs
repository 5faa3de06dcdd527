//! Fuzzes the service with randomly mutated messages, CSV files, certificates and stored records.
//!
//! `cargo run -p tests --example fuzz -- SECONDS [SEED] [TARGET]` runs each target for `SECONDS`.
//! The printed seed reproduces the inputs.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a fuzzer fails loudly, and prints"
)]

mod cards;
mod csv;
mod exports;
mod messages;
mod oidc;
mod peers;
mod records;

use std::time::{Duration, Instant};

use fuzz::{FuzzRng, TARGETS};

/// The number of accepted inputs that a run needs, however short it is.
const ACCEPTED_MIN: u64 = 20;
/// After this many inputs, a run stops waiting for `ACCEPTED_MIN`.
const TRIED_MAX: u64 = 10_000;

/// One target's run: its deadline, random generator and counters.
struct Run {
    until: Instant,
    rng: FuzzRng,
    /// The number of inputs tried, and the number accepted.
    tried: u64,
    accepted: u64,
}

impl Run {
    /// A short run on a busy machine continues past its time until enough inputs were accepted.
    fn should_continue(&self) -> bool {
        Instant::now() < self.until || (self.accepted < ACCEPTED_MIN && self.tried < TRIED_MAX)
    }

    fn count(&mut self, accepted: bool) {
        self.tried += 1;
        self.accepted += u64::from(accepted);
    }
}

/// Runs a target on its stored corpus, and then on mutations of the corpus.
fn fuzz_corpus(target: &str, run: &mut Run) {
    let target = TARGETS.iter().find(|one| one.name == target).unwrap();
    let corpus = target.corpus();
    for input in &corpus {
        run.count((target.read)(input));
    }
    while run.should_continue() {
        let input: &Vec<u8> = run.rng.choose(&corpus);
        run.count((target.read)(&(target.mutate)(&run.rng, input)));
    }
}

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip(1);
    let seconds = arguments.next().map_or(30, |text| text.parse().unwrap());
    let seed = arguments.next().filter(|text| text != "-");
    let seed: u64 = seed.map_or_else(fuzz::random_seed, |text| text.parse().unwrap());
    let only = arguments.next();
    let read = TARGETS.each_ref().map(|target| target.name);
    let all = [
        "messages",
        "peers",
        "csv",
        "keycloak",
        "directories",
        "cards",
        "oidc",
        "records",
    ];
    for target in all.into_iter().chain(read) {
        if only.as_deref().is_some_and(|only| only != target) {
            continue;
        }
        println!("{target}: seed {seed}");
        let mut cluster = match target {
            "messages" | "peers" | "records" => Some(Box::pin(tests::Cluster::start()).await),
            _ => None,
        };
        let mut run = Run {
            until: Instant::now() + Duration::from_secs(seconds),
            rng: FuzzRng::new(seed),
            tried: 0,
            accepted: 0,
        };
        match (target, &mut cluster) {
            ("messages", Some(cluster)) => messages::fuzz_messages(cluster, &mut run).await,
            ("peers", Some(cluster)) => peers::fuzz_peers(cluster, &mut run).await,
            ("records", Some(cluster)) => records::fuzz_records(cluster, &mut run).await,
            ("csv", _) => csv::fuzz_csv(&mut run),
            ("keycloak", _) => exports::fuzz_keycloak(&mut run),
            ("directories", _) => exports::fuzz_directories(&mut run),
            ("cards", _) => cards::fuzz_cards(&mut run),
            ("oidc", _) => oidc::fuzz_oidc(&mut run),
            _ => fuzz_corpus(target, &mut run),
        }
        let Run {
            tried, accepted, ..
        } = run;
        println!("{target}: {tried} inputs, {accepted} accepted, the others rejected");
        assert!(tried > 0, "the fuzzer ran no input");
        assert!(
            accepted > 0,
            "every input was rejected, so the run tested too little"
        );
        if let Some(cluster) = cluster {
            cluster.end().await;
        }
    }
}
