//! Prints a dry run: the totals, the roles, and then the findings.
//!
//! The text stays short for any number of people. JSON has every finding and every holder.

use std::collections::BTreeMap;

use proto::admin::v1::AccountRow;
use serde::Serialize;

use super::check::Checked;
use crate::exit::Failure;
use crate::render::Output;
use import_files::{Finding, FindingKind, ImportFiles, RoleSummary, first_names};

/// Most people who are listed with the same finding.
const SAME_FINDING_MAX: usize = 20;
/// Most lines for the roles, and for each kind of finding.
const SECTION_LINES_MAX: usize = 500;

/// The counts of a file's valid rows.
#[derive(Serialize)]
struct Totals {
    passwords: usize,
    apps: usize,
    passkeys: usize,
    second_login_names: usize,
    roles: usize,
    /// The number of findings of each kind.
    findings: BTreeMap<FindingKind, usize>,
}

impl Totals {
    fn count(files: &ImportFiles, roles: usize) -> Self {
        let count = |has: fn(&AccountRow) -> bool| {
            let rows = files.rows.accounts.iter();
            rows.filter(|row| has(row)).count()
        };
        let mut findings = BTreeMap::new();
        for finding in &files.findings {
            *findings.entry(finding.kind).or_default() += 1;
        }
        Self {
            passwords: count(|row| !row.password_hash.is_empty()),
            apps: count(|row| !row.totp_secret.is_empty()),
            passkeys: count(|row| !row.passkeys.is_empty()),
            second_login_names: count(|row| !row.second_login_name.is_empty()),
            roles,
            findings,
        }
    }

    fn lines(&self) -> [String; 2] {
        let findings = self.findings.iter();
        let findings = findings.map(|(kind, count)| format!(", {} {count}", kind.label()));
        [
            format!(
                "people with a password {}, an app {}, a passkey {}, a second login name {}",
                self.passwords, self.apps, self.passkeys, self.second_login_names
            ),
            format!(
                "listed below: roles {}{}",
                self.roles,
                findings.collect::<String>()
            ),
        ]
    }
}

pub(super) fn unlisted(label: &str, count: usize) -> Option<String> {
    (count > 0).then(|| format!("and {count} more ({label}); --output json lists all"))
}

fn role_lines(roles: &[RoleSummary<'_>]) -> impl Iterator<Item = String> {
    let lines = roles.iter().take(SECTION_LINES_MAX).map(|one| {
        let count = one.holders.len();
        let names = first_names(&one.holders, count);
        format!(
            "role: {}: held by {count} ({names}), from {}",
            one.role, one.origin
        )
    });
    let more = roles.len().saturating_sub(SECTION_LINES_MAX);
    lines.chain(unlisted("roles", more))
}

/// Lists findings that are sorted by kind. A common one cannot crowd a rare one out.
fn finding_lines(findings: &[Finding]) -> Vec<String> {
    let mut lines = Vec::new();
    for section in findings.chunk_by(|one, other| one.kind == other.kind) {
        let mut seen = BTreeMap::<&str, usize>::new();
        let listed = section.iter().filter(|finding| {
            let count = seen.entry(&finding.text).or_default();
            *count += 1;
            *count <= SAME_FINDING_MAX
        });
        let start = lines.len();
        lines.extend(listed.take(SECTION_LINES_MAX).map(ToString::to_string));
        let more = section.len() - (lines.len() - start);
        lines.extend(
            section
                .first()
                .and_then(|one| unlisted(one.kind.label(), more)),
        );
    }
    lines
}

/// Puts the warnings right under a result, where nobody can miss them.
pub(super) fn headline(result: &str, warnings: &[String]) -> String {
    let warnings = warnings.iter().map(|text| format!("WARNING: {text}"));
    let lines: Vec<_> = std::iter::once(result.to_owned()).chain(warnings).collect();
    lines.join("\n")
}

pub(super) fn print(files: &ImportFiles, checked: &Checked, output: Output) -> Result<(), Failure> {
    let roles = RoleSummary::all(files);
    let totals = Totals::count(files, roles.len());
    let problems: Vec<String> = checked.problems.iter().map(ToString::to_string).collect();
    let document = serde_json::json!({
        "dry_run": true,
        "participants": checked.participants,
        "accounts": checked.accounts,
        "skipped": checked.imported.len(),
        "problems": problems,
        "notes": files.notes,
        "warnings": files.warnings,
        "findings": files.findings,
        "withheld": checked.withheld,
        "totals": totals,
        "roles": roles,
    });
    output.data(&document, || {
        let mut result = if problems.is_empty() {
            format!(
                "{} participants and {} accounts would be imported",
                checked.participants, checked.accounts
            )
        } else {
            "the import would be refused".to_owned()
        };
        if !checked.imported.is_empty() {
            let skipped = checked.imported.len();
            result = format!("{result}; {skipped} accounts already exist and are skipped");
        }
        let mut lines = vec![headline(&result, &files.warnings)];
        lines.extend(checked.withheld.lines());
        if !roles.is_empty() || !files.findings.is_empty() {
            lines.extend(totals.lines());
        }
        lines.extend(role_lines(&roles));
        lines.extend(finding_lines(&files.findings));
        lines.join("\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_bounded_and_keeps_a_rare_finding() {
        let finding = |kind, text: String| Finding {
            kind,
            line: 2,
            about: "ann".to_owned(),
            text,
        };
        let renamed = (0..5_000).map(|at| finding(FindingKind::Renamed, at.to_string()));
        let common = (0..5_000).map(|_| finding(FindingKind::Dropped, "common".to_owned()));
        let rare = finding(FindingKind::Dropped, "rare".to_owned());
        let findings: Vec<_> = renamed.chain(common).chain([rare]).collect();
        let lines = finding_lines(&findings);
        assert_eq!(lines.len(), SECTION_LINES_MAX + SAME_FINDING_MAX + 3);
        assert!(lines.contains(&"dropped: ann: rare".to_owned()));
        assert!(lines.last().unwrap().starts_with("and 4980 more (dropped)"));
    }
}
