//! Everybody logs in at once, as after a pausing drill, while a back end checks tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::token::v1::Freshness;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::load::Workload as _;
use super::population::{Person, Population};
use super::scenario::{Introspection, log_in_as};
use crate::exit::Failure;

/// A person who sees no page for this long reloads it.
const PATIENCE: Duration = Duration::from_secs(10);
/// The range of the time, in milliseconds, after which a person who sees an error tries again.
const RETRY_MS: std::ops::Range<u64> = 1_000..5_000;
/// People give up after this time.
const RUSH_MAX: Duration = Duration::from_secs(1_800);
/// The pause between two token checks.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The result of a rush.
#[derive(Debug, Default, Serialize)]
pub struct RushMetrics {
    /// How many people logged in.
    pub answered: u32,
    /// Logins per second, until the last person was in.
    pub answered_a_second: f64,
    /// How many people never got in.
    pub gave_up: u32,
    /// The failed attempts, by cause.
    pub retried: BTreeMap<String, u64>,
    /// The number of token checks.
    pub checks: u64,
    /// The failed token checks, by cause.
    pub failed_checks: BTreeMap<String, u64>,
    /// The slowest token check.
    pub worst_check_ms: f64,
}

/// Logs in all of the population's users at the same moment. Each retries until it is in.
///
/// # Errors
/// If the token for the checks cannot be obtained.
pub async fn rush(population: &Arc<Population>) -> Result<RushMetrics, Failure> {
    let checker = Introspection::new(population, 1, Freshness::Linearizable).await?;
    let mut people = Vec::new();
    while let Ok(person) = population.next().await {
        people.push(person);
    }
    let began = Instant::now();
    let mut logins = JoinSet::new();
    for (number, person) in people.into_iter().enumerate() {
        logins.spawn(persist(Arc::clone(population), number, person));
    }
    let mut metrics = RushMetrics::default();
    for client in 0.. {
        let sent = Instant::now();
        let checked = tokio::time::timeout(PATIENCE, checker.once(client)).await;
        metrics.checks += 1;
        metrics.worst_check_ms = metrics
            .worst_check_ms
            .max(sent.elapsed().as_secs_f64() * 1e3);
        if let Err(why) = checked.unwrap_or_else(|_| Err("TIMEOUT".to_owned())) {
            *metrics.failed_checks.entry(why).or_default() += 1;
        }
        while let Some(ended) = logins.try_join_next() {
            let (is_in, failures) = ended.unwrap_or_default();
            metrics.answered += u32::from(is_in);
            metrics.gave_up += u32::from(!is_in);
            for why in failures {
                *metrics.retried.entry(why).or_default() += 1;
            }
        }
        if logins.is_empty() {
            break;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    metrics.answered_a_second = f64::from(metrics.answered) / began.elapsed().as_secs_f64();
    Ok(metrics)
}

/// Tries to log in until it works. Returns whether it did, and the cause of each failed attempt.
async fn persist(
    population: Arc<Population>,
    number: usize,
    mut person: Person,
) -> (bool, Vec<String>) {
    let (began, mut failures) = (Instant::now(), Vec::new());
    while began.elapsed() < RUSH_MAX {
        let attempt = log_in_as(&population, number, &mut person);
        match tokio::time::timeout(PATIENCE, attempt).await {
            Ok(Ok(_token)) => return (true, failures),
            Ok(Err(why)) => failures.push(why),
            Err(_) => failures.push("TIMEOUT".to_owned()),
        }
        let pause = Duration::from_millis(rand::random_range(RETRY_MS));
        tokio::time::sleep(pause).await;
    }
    (false, failures)
}
