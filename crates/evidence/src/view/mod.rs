//! Renders an assessment as a self-contained HTML page and as JUnit XML.

mod chart;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::bundle::BundleSubject;
use askama::Template;
use domain::UnixMs;
use domain::primitives::id::CANARY;
use domain::primitives::text::is_misleading;
use printed_text::duration;

use self::chart::Chart;
use crate::counted;
use crate::proof::Verdict;
use crate::rows::{Change, ClientLogouts};
use crate::run::{Probe, RunCheck};
use crate::verify::Assessment;
use crate::verify::claims::{Basis, Claim, LossList};
use crate::verify::contents::{LocalTime, ParticipantRow, Participation};
use crate::verify::impact::Impact;
use crate::verify::recovery::Objective;

/// The most rows of a list of changes. `report.json` has all of them.
const ROWS_MAX: usize = 100;
/// The most events on the timeline.
const EVENTS_MAX: usize = 36;

/// A list of changes under its heading.
struct ChangeList<'a> {
    heading: &'static str,
    explanation: &'static str,
    count: usize,
    /// The canaries' set-ups, which would crowd out those of people.
    canaries: usize,
    rows: Vec<&'a Change>,
}

/// The prober's calls of one kind.
struct LatencyRow {
    name: &'static str,
    calls: usize,
    failed: usize,
    /// The median, the 99th percentile and the maximum of the successful calls.
    latencies: [String; 3],
}

#[derive(Template)]
#[template(path = "evidence.html")]
struct HtmlReport<'a> {
    a: &'a Assessment,
    time: LocalTime,
    /// The dates of the first and the last event or step.
    dates: [String; 2],
    chart: Chart,
}

impl HtmlReport<'_> {
    fn failed(&self) -> Vec<&Claim> {
        self.a.failed().collect()
    }

    fn basis_counts(&self) -> String {
        let passed = || {
            self.a
                .claims
                .iter()
                .filter(|claim| claim.result == Verdict::Pass)
        };
        let count = |basis| passed().filter(|claim| claim.basis == basis).count();
        format!(
            "{} recomputed from signed records, {} signed by nodes, {} observed by the runner only",
            count(Basis::Recomputed),
            count(Basis::Nodes),
            count(Basis::Runner)
        )
    }

    fn effects(&self) -> Vec<(&'static str, String)> {
        self.a.impact.iter().flat_map(Impact::lines).collect()
    }

    fn objectives(&self) -> Vec<(&'static str, &Objective)> {
        let [rto, rpo] = match self.a.restore {
            Some(_) => ["Restore (RTO)", "Backup's age (RPO)"],
            None => ["Outage (RTO)", "Data loss (RPO)"],
        };
        vec![(rto, &self.a.rto), (rpo, &self.a.rpo)]
    }

    fn days(&self) -> String {
        let [first, last] = &self.dates;
        match first == last {
            true => first.clone(),
            false => format!("{first} to {last}"),
        }
    }

    /// Formats a time of day, after its date if the report covers several days.
    fn clock_time(&self, at: UnixMs, pattern: &str) -> String {
        let [first, last] = &self.dates;
        let date = if first == last { "" } else { "%Y-%m-%d " };
        self.time.format(at, &format!("{date}{pattern}"))
    }

    /// Each event's time, name, line and actor.
    fn events(&self) -> Vec<(String, &str, &str, &str)> {
        let milestones = self.a.timeline.milestones.iter().take(EVENTS_MAX);
        milestones
            .map(|event| {
                let at = self.clock_time(event.at, "%H:%M:%S%.3f");
                (at, event.name, event.line, event.by.as_str())
            })
            .collect()
    }

    /// Each step's time, title, duration, result and detail.
    fn steps(&self) -> Vec<(String, &str, String, Verdict, &str)> {
        let steps = self.a.run.steps.iter();
        steps
            .map(|step| {
                let (at, took) = (self.clock_time(step.at, "%H:%M:%S"), duration(step.took_ms));
                (
                    at,
                    step.title.as_str(),
                    took,
                    step.result,
                    step.detail.as_str(),
                )
            })
            .collect()
    }

    /// When a check began and how long it ran; a dash if it has no recorded run.
    fn check_time(&self, check: &RunCheck) -> String {
        match check.at.filter(|_| !check.sha256.is_empty()) {
            Some(at) => {
                let began = self.clock_time(at, "%H:%M:%S");
                format!("{began}, for {}", duration(check.took_ms))
            }
            None => "–".to_owned(),
        }
    }

    /// Each of the institution's checks, with its time.
    fn checks(&self) -> Vec<(&RunCheck, String)> {
        let checks = self.a.checks.iter();
        checks.map(|it| (it, self.check_time(it))).collect()
    }

    fn latencies(&self) -> Vec<LatencyRow> {
        let row = |(probe, name)| {
            let samples = self.a.run.samples.iter();
            let calls = samples.filter(|sample| sample.probe == probe);
            let good = calls.clone().filter(|sample| sample.error.is_none());
            let mut good: Vec<u64> = good.map(|sample| sample.latency_us).collect();
            good.sort_unstable();
            let percentile = |percent: usize| {
                let us = good.get((good.len() * percent).div_ceil(100).saturating_sub(1));
                us.map_or("–".to_owned(), |us| {
                    format!("{}.{} ms", us / 1_000, us % 1_000 / 100)
                })
            };
            let calls = calls.count();
            LatencyRow {
                name,
                calls,
                failed: calls - good.len(),
                latencies: [50, 99, 100].map(percentile),
            }
        };
        [
            (Probe::Login, "Login ●"),
            (Probe::TokenCheck, "Token check ▫"),
        ]
        .map(row)
        .into()
    }

    /// The most frequent errors of the failed calls, with their counts.
    fn errors(&self) -> Vec<(&str, String)> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for sample in &self.a.run.samples {
            if let Some(error) = &sample.error {
                *counts.entry(error.as_str()).or_default() += 1;
            }
        }
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| Reverse(*count));
        let top = counts.into_iter().take(5);
        top.map(|(error, count)| (error, counted(count, "call")))
            .collect()
    }

    /// The participants that tried to log in, or those that did not.
    fn participants(&self, tried: bool) -> Vec<&ParticipantRow> {
        let all = self.a.contents.participants.iter();
        all.filter(|row| (row.result != Participation::NoAttempt) == tried)
            .collect()
    }

    fn logged_in(&self) -> usize {
        let all = self.a.contents.participants.iter();
        all.filter(|row| row.result >= Participation::LoggedIn)
            .count()
    }

    fn logout_headings(&self) -> Vec<&'static str> {
        ClientLogouts::HEADINGS.to_vec()
    }

    fn logout_caveat(&self) -> &'static str {
        ClientLogouts::CAVEAT
    }

    fn is_session(&self) -> bool {
        matches!(self.a.facts.subject, BundleSubject::Session(_))
    }

    /// False for a restore drill, and for a branch without evidence. Empty lists would wrongly say that nothing happened.
    fn has_records(&self) -> bool {
        let plan = self.a.facts.plan();
        self.a.restore.is_none()
            && plan.is_none_or(|plan| {
                plan.final_record
                    .iter()
                    .any(|record| record.evidence.is_some())
            })
    }

    fn lists(&self) -> Vec<ChangeList<'_>> {
        let contents = &self.a.contents;
        let plan = self.a.facts.plan();
        let has_evidence = self.is_session() && self.has_records();
        let is_shadow = plan.is_some_and(|plan| plan.shadow.is_some());
        let loss = match self.a.loss_list {
            None => {
                "The branch started from these changes, but the main line never committed them."
            }
            Some(LossList::NotListed) => {
                "The old primary has not been read yet, so the loss is unknown."
            }
            Some(LossList::NothingLost) => {
                "None of these changes had been acknowledged to a client."
            }
            Some(LossList::Provisional) => {
                "Only the old primary has these changes. The list may be incomplete."
            }
            Some(LossList::Final) => {
                "Only the old primary had these changes. The last of them may not have been acknowledged."
            }
        };
        let is_loss_open = self
            .a
            .loss_list
            .is_some_and(|list| list != LossList::NothingLost);
        let all = [
            (
                is_loss_open || !contents.lost.is_empty(),
                "Lost",
                loss,
                &contents.lost,
            ),
            (
                plan.is_some_and(|plan| plan.boundary.is_some()) && !is_shadow,
                "Carried forward",
                "Two-factor set-ups at the primary, from its last session to the boundary, except archived ones. The rollover keeps them, but the proof counts only those that nobody has revoked since.",
                &contents.carried,
            ),
            (
                has_evidence,
                "Discarded at rollover",
                "Changes made during the test session. None of them reached the main line.",
                &contents.discarded,
            ),
            (
                has_evidence,
                "Changed on the main line",
                "Changes between the boundary and the rollover, including the repeated ones.",
                &contents.main_line_changes,
            ),
        ];
        let shown = all.into_iter().filter(|(is_shown, ..)| *is_shown);
        let is_listed = |row: &&Change| row.kind != "Initiated" || !row.account.starts_with(CANARY);
        shown
            .map(|(_, heading, explanation, rows)| ChangeList {
                heading,
                explanation,
                count: rows.len(),
                canaries: rows.len() - rows.iter().filter(is_listed).count(),
                rows: rows.iter().filter(is_listed).take(ROWS_MAX).collect(),
            })
            .collect()
    }
}

#[derive(Template)]
#[template(path = "junit.xml")]
struct JunitReport<'a> {
    a: &'a Assessment,
    failures: usize,
}

/// Renders a template. Askama escapes markup. Control and bidirectional characters, which XML
/// forbids or which could disguise text, are written out.
fn render(template: &impl Template) -> askama::Result<String> {
    let text = template.render()?;
    let mut safe = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter != '\n' && (is_misleading(letter) || matches!(letter, '\u{fffe}' | '\u{ffff}')) {
            safe.extend(letter.escape_default());
        } else {
            safe.push(letter);
        }
    }
    Ok(safe)
}

/// Renders `report.html`.
///
/// # Errors
/// If a value cannot be formatted.
pub fn html(a: &Assessment) -> askama::Result<String> {
    let time = LocalTime::new(&a.facts.zone);
    let chart = Chart::new(&a.timeline, &a.run.samples, &time);
    let events = a.timeline.milestones.iter().map(|event| event.at);
    let times = events.chain(a.run.steps.iter().map(|step| step.at));
    let dates = [times.clone().min(), times.max()]
        .map(|at| time.format(at.unwrap_or(a.timeline.start), "%-d %B %Y"));
    render(&HtmlReport {
        a,
        time,
        dates,
        chart,
    })
}

/// Renders `junit.xml`.
///
/// # Errors
/// If a value cannot be formatted.
pub fn junit(a: &Assessment) -> askama::Result<String> {
    let failures = a.failed().count();
    render(&JunitReport { a, failures })
}
