//! Prints the checks: the problems and notes for people, and every check as JSON or CSV.

use std::path::Path;
use std::time::Duration;

use super::args::Doctor;
use super::{Check, Level, summary};
use crate::commands::cluster::format::counted;
use crate::commands::cluster::status::screen::{profile_flag, step_lines, wrapped};
use crate::exit::Failure;
use crate::render::{Output, Table};

const NEXT: &str = "  Next: ";

pub(super) fn print(
    checks: &[Check],
    took: Duration,
    flags: &Doctor,
    output: Output,
) -> Result<(), Failure> {
    if output.csv() {
        return output.rows(&table(checks));
    }
    let all: Vec<_> = checks.iter().map(check_document).collect();
    let document = serde_json::json!({
        "verdict": verdict(checks), "summary": summary(checks), "checks": all,
        "took_ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
    });
    let profile = profile_flag(&flags.connection);
    output.data(&document, || text(checks, took, flags.all, profile))
}

fn verdict(checks: &[Check]) -> &'static str {
    let worst = checks.iter().map(|check| check.level).max();
    worst.unwrap_or(Level::Error).word()
}

fn check_document(check: &Check) -> serde_json::Value {
    serde_json::json!({
        "verdict": check.level.word(), "check": check.name,
        "found": check.found, "next": check.next,
        "code": check.code(), "note": check.is_note(),
    })
}

fn table(checks: &[Check]) -> Table {
    let mut table = Table::new(&["VERDICT", "CHECK", "FOUND"]);
    for check in checks {
        let next = check.next.as_ref();
        let next = next.map_or_else(String::new, |next| format!("; next: {next}"));
        table.row([
            check.level.word().to_owned(),
            check.name.clone(),
            format!("{}{next}", check.found),
        ]);
    }
    table
}

fn text(checks: &[Check], took: Duration, shows_all: bool, profile: Option<&Path>) -> String {
    let heading = format!(
        "{}  {}   (took {:.1} s)",
        verdict(checks),
        summary(checks),
        took.as_secs_f32()
    );
    let (passed, others): (Vec<&Check>, Vec<&Check>) = checks
        .iter()
        .partition(|check| check.level == Level::Ok && !check.is_note());
    let mut parts = vec![heading];
    parts.extend(others.iter().map(|check| entry(check, profile)));
    if shows_all {
        let entries: Vec<String> = passed.iter().map(|check| entry(check, profile)).collect();
        parts.push(entries.join("\n"));
    } else if !passed.is_empty() {
        let count = counted(passed.len(), "check");
        parts.push(format!(
            "{count} found nothing to report; --all lists them."
        ));
    }
    parts.join("\n\n")
}

fn entry(check: &Check, profile: Option<&Path>) -> String {
    let word = if check.is_note() {
        "NOTE"
    } else {
        check.level.word()
    };
    let found = format!("{}: {}", check.name, check.found);
    let mut lines = vec![wrapped(&format!("{word:<9}"), &found)];
    let finding = check.finding.as_ref();
    match finding.and_then(|finding| finding.next.as_ref()) {
        Some(step) => lines.extend(step_lines(NEXT, step, profile)),
        None => lines.extend(check.next.iter().map(|next| wrapped(NEXT, next))),
    }
    if let Some(finding) = finding.filter(|it| check.level != Level::Ok && !it.runbook.is_empty()) {
        lines.push(format!("  Runbook: {}", finding.runbook));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::cluster::status::screen::WIDTH;

    #[test]
    fn passed_checks_are_counted_in_text_and_kept_in_csv() {
        let long = "a rather long observation ".repeat(28);
        let mut checks = vec![
            Check::problem(Level::Warning, "grants", long, "renew it"),
            Check::problem(Level::Ok, "scripts", "one is not limited", "limit it"),
        ];
        checks.extend((0..38).map(|_| Check::ok("reached", "it responded")));
        let shown = text(&checks, Duration::ZERO, false, None);
        assert!(shown.lines().count() <= 24, "{shown}");
        assert!(shown.lines().all(|line| line.len() <= WIDTH), "{shown}");
        for part in ["WARNING  grants: a", "NOTE     scripts: one", "\n38 checks"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(!shown.contains("it responded"), "{shown}");

        let all = text(&checks, Duration::ZERO, true, None);
        assert_eq!(all.matches("OK       reached: it responded").count(), 38);
        assert_eq!(table(&checks).csv().unwrap().lines().count(), 41);
    }
}
