//! Records latency, throughput and failures during a run. The field names are released JSON keys.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::load::{Arrivals, LoadPlan};

/// Longer latencies are recorded as this value.
const LONGEST_US: u64 = 120_000_000;
/// The histograms' significant digits.
const DIGITS: u8 = 3;

/// Times in microseconds.
type Times = Histogram<u64>;

/// Collects the results of calls.
pub(super) struct MetricsRecorder {
    warm_up: Duration,
    until: Duration,
    times: Times,
    seconds: Vec<Times>,
    failed: BTreeMap<String, u64>,
    never_began: u64,
    /// Successful responses received during the measurement.
    within: u64,
    last_good: Duration,
    longest_gap: Duration,
}

fn times() -> Times {
    // Only invalid bounds or digits can fail, and these are constants.
    Histogram::new_with_bounds(1, LONGEST_US, DIGITS)
        .unwrap_or_else(|never| unreachable!("{never}"))
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl MetricsRecorder {
    pub(super) fn new(warm_up: Duration, lasts: Duration) -> Self {
        Self {
            warm_up,
            until: warm_up + lasts,
            times: times(),
            seconds: Vec::new(),
            failed: BTreeMap::new(),
            never_began: 0,
            within: 0,
            last_good: warm_up,
            longest_gap: Duration::ZERO,
        }
    }

    /// Records a call. Both times are relative to the start of the run.
    pub(super) fn note(&mut self, due: Duration, ended: Duration, result: Result<(), String>) {
        if result.is_ok() && (self.warm_up..self.until).contains(&ended) {
            self.within += 1;
            self.longest_gap = self.longest_gap.max(ended.saturating_sub(self.last_good));
            self.last_good = self.last_good.max(ended);
        }
        if due < self.warm_up {
            return;
        }
        if let Err(why) = result {
            *self.failed.entry(why).or_default() += 1;
            return;
        }
        let took = micros(ended.saturating_sub(due)).max(1);
        self.times.saturating_record(took);
        let second = usize::try_from((due - self.warm_up).as_secs()).unwrap_or(usize::MAX);
        while self.seconds.len() <= second {
            self.seconds.push(times());
        }
        if let Some(times) = self.seconds.get_mut(second) {
            times.saturating_record(took);
        }
    }

    /// Records a scheduled call that no client was free to send.
    pub(super) fn never_began(&mut self, due: Duration) {
        if (self.warm_up..self.until).contains(&due) {
            self.never_began += 1;
        }
    }

    pub(super) fn measured(&self, plan: &LoadPlan) -> LoadMetrics {
        let at = |times: &Times, part: f64| ms(times.value_at_quantile(part));
        let lasts_s = (self.until - self.warm_up).as_secs_f64();
        let last_gap = self.until.saturating_sub(self.last_good);
        LoadMetrics {
            clients: plan.clients,
            arrivals: match plan.arrivals {
                Arrivals::Closed => "closed",
                Arrivals::Constant(_) => "constant",
                Arrivals::Poisson(_) => "poisson",
            },
            asked_a_second: plan.arrivals.rate(),
            lasts_s,
            answered: self.times.len(),
            answered_a_second: float(self.within) / lasts_s,
            median_ms: at(&self.times, 0.5),
            p90_ms: at(&self.times, 0.9),
            p99_ms: at(&self.times, 0.99),
            p999_ms: at(&self.times, 0.999),
            worst_ms: ms(self.times.max()),
            longest_gap_ms: ms(micros(self.longest_gap.max(last_gap))),
            failed: self.failed.clone(),
            never_began: self.never_began,
            seconds: self
                .seconds
                .iter()
                .map(|times| Second {
                    answered: times.len(),
                    median_ms: at(times, 0.5),
                    p99_ms: at(times, 0.99),
                })
                .collect(),
        }
    }
}

/// Converts a count to a float.
#[allow(
    clippy::cast_precision_loss,
    reason = "exact below 2^53, which no run reaches"
)]
fn float(count: u64) -> f64 {
    count as f64
}

fn ms(micros: u64) -> f64 {
    float(micros) / 1_000.0
}

/// The results of one run.
#[derive(Debug, Clone, Serialize)]
pub struct LoadMetrics {
    /// The maximum number of concurrent calls.
    pub clients: usize,
    /// `closed`, `constant` or `poisson`.
    pub arrivals: &'static str,
    /// The target rate in calls per second, if there was one.
    pub asked_a_second: Option<f64>,
    /// The duration of the measurement.
    pub lasts_s: f64,
    /// Successful calls among those scheduled during the measurement.
    pub answered: u64,
    /// Throughput: successful responses per second during the measurement.
    pub answered_a_second: f64,
    /// The median latency.
    pub median_ms: f64,
    /// The 90th percentile of latency.
    pub p90_ms: f64,
    /// The 99th percentile of latency.
    pub p99_ms: f64,
    /// The 99.9th percentile of latency.
    pub p999_ms: f64,
    /// The maximum latency.
    pub worst_ms: f64,
    /// The longest time without a successful response.
    pub longest_gap_ms: f64,
    /// Failed calls by reason.
    pub failed: BTreeMap<String, u64>,
    /// Scheduled calls that no client was free to send.
    pub never_began: u64,
    /// Metrics for each second, by the calls' scheduled times.
    pub seconds: Vec<Second>,
}

/// The metrics of one second.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Second {
    /// Successful calls among those scheduled in this second.
    pub answered: u64,
    /// The median latency.
    pub median_ms: f64,
    /// The 99th percentile of latency.
    pub p99_ms: f64,
}

impl LoadMetrics {
    /// Returns the number of calls that failed or were never sent.
    #[must_use]
    pub fn lacking(&self) -> u64 {
        self.never_began + self.failed.values().sum::<u64>()
    }
}
