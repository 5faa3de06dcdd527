//! Renders a drill report as Markdown, in nine numbered sections.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use domain::primitives::text::is_misleading;

use super::{Report, Verdict};
use crate::markdown::markdown_text as escape;

pub(super) fn render(report: &Report) -> String {
    let mut text = String::new();
    head(&mut text, report);
    timeline(&mut text, report);
    changes(&mut text, report);
    proofs(&mut text, report);
    people(&mut text, report);
    text
}

/// Adds a line; writing to a string cannot fail.
macro_rules! line {
    ($text:expr) => { $text.push('\n') };
    ($text:expr, $($what:tt)*) => {{
        let _infallible = writeln!($text, $($what)*);
    }};
}

/// Prepares text for a code span, in which a backslash escapes nothing.
fn code(text: &str) -> String {
    text.replace(|letter| letter == '`' || is_misleading(letter), " ")
}

fn head(text: &mut String, report: &Report) {
    line!(
        text,
        "# Drill report {}: {}",
        escape(&report.drill),
        report.result.word()
    );
    line!(text);
    line!(
        text,
        "{} (source: {})",
        escape(&report.title),
        escape(&report.source)
    );
    line!(
        text,
        "Cluster {}. Verify with `tidemark drill verify report.json`.",
        escape(&report.cluster)
    );
    line!(text);
    line!(text, "## 1 Approved by");
    line!(text);
    if report.approved_by.is_empty() {
        line!(text, "Nobody; no session was opened at the secondary.");
    } else {
        line!(
            text,
            "{} ({} people)",
            escape(&report.approved_by.join(", ")),
            report.approved_by.len()
        );
    }
    line!(text);
}

fn timeline(text: &mut String, report: &Report) {
    line!(text, "## 2 Timeline");
    line!(text);
    line!(
        text,
        "| Session | Centre | Opens | Closes | Source | Final stage |"
    );
    line!(text, "|---|---|---|---|---|---|");
    for session in &report.timetable {
        line!(
            text,
            "| {} | {} ({}) | {} | {} | {} | {} |",
            escape(&session.session),
            escape(&session.centre),
            session.role,
            session.opens,
            session.closes,
            escape(&session.source),
            session.stage
        );
    }
    line!(text);
    if let Some(boundary) = &report.boundary {
        line!(
            text,
            "Boundary: entry {}, epoch {}, digest `{}`.",
            boundary.log_id,
            boundary.epoch,
            boundary.digest
        );
        line!(text);
    }
    line!(
        text,
        "| Part | Time | Step | Requirements | Result | Duration | Details |"
    );
    line!(text, "|---|---|---|---|---|---|---|");
    for step in &report.steps {
        line!(
            text,
            "| {} | {} | {} | {} | {} | {} ms | {} |",
            step.part,
            escape(&step.at),
            escape(&step.title),
            escape(&step.shows.join(" ")),
            step.result.word(),
            step.took_ms,
            escape(&step.told)
        );
    }
    line!(text);
    line!(text, "## 3 Measured times");
    line!(text);
    for (what, ms) in &report.measured_ms {
        line!(text, "- {}: {ms} ms", escape(what));
    }
    line!(text);
}

fn changes(text: &mut String, report: &Report) {
    let found = report.carried.iter().filter(|row| row.found_after).count();
    line!(text, "## 4 Carried forward");
    line!(text);
    line!(
        text,
        "2FA set-ups from session 1 that worked after the rollover: {found} of {}.",
        report.carried.len()
    );
    line!(text);
    for row in &report.carried {
        let after = if row.found_after {
            "worked"
        } else {
            "NOT CONFIRMED"
        };
        line!(
            text,
            "- {} at {}: {after}",
            escape(&row.account),
            escape(&row.acknowledged)
        );
    }
    line!(text);

    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    for change in &report.forgotten {
        *kinds.entry(&change.kind).or_default() += 1;
    }
    let counts: Vec<String> = kinds
        .iter()
        .map(|(kind, count)| format!("{count} {kind}"))
        .collect();
    line!(text, "## 5 Discarded at rollover");
    line!(text);
    line!(
        text,
        "{} changes: {}.",
        report.forgotten.len(),
        counts.join(", ")
    );
    line!(text);
    line!(text, "| Change | Account | Time | Made by |");
    line!(text, "|---|---|---|---|");
    for change in &report.forgotten {
        line!(
            text,
            "| {} | {} | {} | {} |",
            escape(&change.kind),
            escape(&change.account),
            escape(&change.at),
            escape(&change.by)
        );
    }
    line!(text);
}

fn proofs(text: &mut String, report: &Report) {
    line!(text, "## 6 Proofs");
    line!(text);
    for proof in &report.proofs {
        line!(
            text,
            "- **{} {}**: {}",
            escape(&proof.id),
            proof.result.word(),
            escape(&proof.what)
        );
        for (from, value) in &proof.equal {
            line!(text, "  - {}: `{}`", escape(from), code(value));
        }
    }
    line!(text);
    line!(text, "## 7 Must-repeat items");
    line!(text);
    if report.must_repeat.is_empty() {
        line!(text, "Nothing had to be repeated.");
    }
    for item in &report.must_repeat {
        let why = if item.reason.is_empty() {
            String::new()
        } else {
            format!(" ({})", escape(&item.reason))
        };
        line!(
            text,
            "- item {}: {} of {} by {} at {}: **{}**{why}",
            item.item,
            escape(&item.change.kind),
            escape(&item.change.account),
            escape(&item.change.by),
            escape(&item.change.at),
            item.answer
        );
    }
    line!(text);
}

fn people(text: &mut String, report: &Report) {
    line!(text, "## 8 Completion matrix");
    line!(text);
    line!(text, "Built from the audit records only.");
    line!(text);
    line!(
        text,
        "| Session | Participant | Class | Account | Method | Tried | Passed | Completed |"
    );
    line!(text, "|---|---|---|---|---|---|---|---|");
    for row in &report.matrix {
        line!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} | {} |",
            escape(&row.session),
            escape(&row.participant),
            row.class,
            escape(&row.account),
            row.method,
            row.tried,
            row.passed,
            if row.completed { "yes" } else { "no" }
        );
    }
    line!(text);
    line!(text, "## 9 Anomalies");
    line!(text);
    let failed = report
        .steps
        .iter()
        .filter(|step| step.result == Verdict::Fail)
        .count();
    if failed > 0 {
        line!(text, "- {failed} steps failed");
    }
    for anomaly in &report.anomalies {
        line!(text, "- {}", escape(anomaly));
    }
    if failed == 0 && report.anomalies.is_empty() {
        line!(text, "None.");
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::report;
    use super::*;

    #[test]
    fn markdown_report_has_its_sections() {
        let text = render(&report());
        for part in [
            "# Drill report annex-1: PASS",
            "## 1 Approved by\n\nalice, bob (2 people)",
            "## 2 Timeline",
            "Boundary: entry 1-1-57, epoch 1, digest `9f3c`.",
            "- opening: 210 ms",
            "worked after the rollover: 1 of 1.",
            "1 changes: 1 AccountSuspended.",
            "- **I4 PASS**",
            "**repeated**",
            "| smartcard | 2 | 2 | yes |",
            "## 9 Anomalies\n\nNone.",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }

    #[test]
    fn users_text_cannot_add_markup() {
        let hostile = "<img src=x>\n# [a](b)".to_owned();
        let mut report = report();
        report.title.clone_from(&hostile);
        report.anomalies.push(hostile.clone());
        report.approved_by.push(hostile.clone());
        for item in &mut report.must_repeat {
            item.reason.clone_from(&hostile);
        }
        for change in &mut report.forgotten {
            change.by.clone_from(&hostile);
        }
        let text = render(&report);
        assert_eq!(
            text.matches(r"\<img src=x\> \# \[a\](b)").count(),
            5,
            "{text}"
        );
        assert_eq!(text.matches("<img").count(), 5, "{text}");
    }
}
