//! `bench`: generates load, and reports throughput and latency.

pub mod args;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use proto::token::v1::Freshness;

use self::args::{Bench, Hashing as Threads, Run};
use crate::bench::{
    Arrivals, Change, Hashing, Initiation, Introspection, LoadMetrics, LoadPlan, Login, Mixed,
    PasskeyLogin, Population, Workload, offer, plot,
};
use crate::exit::{Exit, Failure};
use crate::profile::Profile;
use crate::render::{Output, Table};

/// The maximum number of tokens that a run introspects.
const TOKENS: usize = 64;
/// The seed for Poisson arrivals.
const SEED: u64 = 1;

/// Runs a benchmark.
///
/// # Errors
/// Exit code 6 if any request failed.
pub async fn run(flags: &Bench, output: Output) -> Result<(), Failure> {
    match flags {
        Bench::Hashing(flags) => hashing(flags, output).await,
        Bench::Change(run) => {
            let population = population(run, 0, output).await?;
            let work = Change::new(&population, run.clients).await?;
            measure("change", work, run, output).await
        }
        Bench::Introspection(flags) => {
            let run = &flags.run;
            let freshness = match flags.local {
                true => Freshness::Local,
                false => Freshness::Linearizable,
            };
            let people = run.clients.min(TOKENS);
            let population = population(run, people, output).await?;
            let work = Introspection::new(&population, people, freshness).await?;
            measure("introspection", work, run, output).await
        }
        Bench::Login(run) => {
            let population = population(run, run.people, output).await?;
            measure("login", Login::new(&population), run, output).await
        }
        Bench::Passkey(run) => {
            let population = population(run, 0, output).await?;
            // A passkey's counter must rise, so two clients cannot use one at the same time.
            let people = run.people.max(run.clients);
            let work = Box::pin(PasskeyLogin::new(&population, people, output)).await?;
            measure("passkey", work, run, output).await
        }
        Bench::Initiation(run) => {
            let population = population(run, 0, output).await?;
            let work = Initiation::new(&population, run.people).await?;
            measure("initiation", work, run, output).await
        }
        Bench::Mixed(run) => {
            let population = population(run, run.people, output).await?;
            let tokens = run.clients.min(TOKENS).min(run.people);
            let work = Mixed {
                introspection: Introspection::new(&population, tokens, Freshness::Linearizable)
                    .await?,
                login: Login::new(&population),
                change: Change::new(&population, run.clients).await?,
                calls: AtomicUsize::new(0),
            };
            measure("mixed", work, run, output).await
        }
    }
}

async fn population(run: &Run, people: usize, output: Output) -> Result<Arc<Population>, Failure> {
    let population =
        Arc::new(Population::connect(&Profile::read(&run.profile)?, &run.nodes).await?);
    output.note(&format!(
        "creating test participant {}; it remains after the run",
        population.firm()
    ));
    population.add_users(people, output).await?;
    Ok(population)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

async fn hashing(flags: &Threads, output: Output) -> Result<(), Failure> {
    let threads = flags.threads.unwrap_or_else(cores);
    let plan = LoadPlan {
        clients: threads,
        arrivals: Arrivals::Closed,
        warm_up: flags.time.warm_up,
        lasts: flags.time.lasts,
        seed: SEED,
    };
    let work = Arc::new(Hashing::new(threads)?);
    show("hashing", &[offer(&work, plan).await], output)
}

async fn measure<W: Workload>(
    scenario: &str,
    work: W,
    run: &Run,
    output: Output,
) -> Result<(), Failure> {
    let arrivals = match run.rate.as_slice() {
        [] => vec![Arrivals::Closed],
        rates if run.poisson => rates.iter().copied().map(Arrivals::Poisson).collect(),
        rates => rates.iter().copied().map(Arrivals::Constant).collect(),
    };
    let work = Arc::new(work);
    let mut runs = Vec::new();
    for arrivals in arrivals {
        let plan = LoadPlan {
            clients: run.clients,
            arrivals,
            warm_up: run.time.warm_up,
            lasts: run.time.lasts,
            seed: SEED,
        };
        runs.push(offer(&work, plan).await);
    }
    if let Some(folder) = &run.charts {
        for path in plot::write(folder, scenario, &runs)? {
            output.note(&format!("chart: {}", path.display()));
        }
    }
    show(scenario, &runs, output)
}

fn show(scenario: &str, runs: &[LoadMetrics], output: Output) -> Result<(), Failure> {
    let document = serde_json::json!({ "scenario": scenario, "cores": cores(), "runs": runs });
    output.data(&document, || {
        let mut table = Table::new(&[
            "OFFERED/S",
            "COMPLETED/S",
            "MEDIAN",
            "P90",
            "P99",
            "P99.9",
            "MAX",
            "GAP",
            "FAILED",
        ]);
        let ms = |time: f64| format!("{time:.1} ms");
        for run in runs {
            let offered = run.asked_a_second;
            table.row([
                offered.map_or_else(|| "-".to_owned(), |rate| format!("{rate}")),
                format!("{:.1}", run.answered_a_second),
                ms(run.median_ms),
                ms(run.p90_ms),
                ms(run.p99_ms),
                ms(run.p999_ms),
                ms(run.worst_ms),
                ms(run.longest_gap_ms),
                run.lacking().to_string(),
            ]);
        }
        table.text()
    })?;
    let lacking: u64 = runs.iter().map(LoadMetrics::lacking).sum();
    if lacking == 0 {
        return Ok(());
    }
    let why: Vec<String> = runs
        .iter()
        .flat_map(|run| &run.failed)
        .map(|(why, count)| format!("{count} {why}"))
        .collect();
    let never: u64 = runs.iter().map(|run| run.never_began).sum();
    Err(Failure::new(
        Exit::Loss,
        format!(
            "{lacking} requests failed: {}; {never} were never sent. Lower --rate, or check \
                 tidemark status",
            why.join(", ")
        ),
    ))
}
