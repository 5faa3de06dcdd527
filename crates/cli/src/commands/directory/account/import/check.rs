//! Validates an import against the cluster's state, before anything is signed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use domain::schedule::calendar::Zone;
use futures::{StreamExt as _, stream};
use proto::admin::v1::{AccountRow, RowProblem};

use super::withheld::WithheldList;
use super::{IN_FLIGHT, Importer, Part, parts};
use crate::exit::Failure;
use import_files::{ImportFiles, PROBLEMS_MAX, Problem, ROWS_MAX, derived_id};

/// The result of the check.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) participants: u32,
    pub(super) accounts: u32,
    pub(super) problems: Vec<Problem>,
    /// The lines that are skipped because their accounts already exist.
    pub(super) imported: BTreeSet<u32>,
    pub(super) withheld: WithheldList,
    /// The lines whose second login name is not free, each with the reason to report.
    taken_names: BTreeMap<u32, &'static str>,
}

/// Whether the check may change the rows.
pub(super) fn depends_on_cluster(files: &ImportFiles) -> bool {
    let mut rows = files.rows.accounts.iter();
    files.has_expiries() || rows.any(|row| !row.second_login_name.is_empty())
}

impl Importer<'_> {
    /// Sets the leaving dates, removes the second login names that are taken, and validates the rows.
    pub(super) async fn check(&self, files: &mut ImportFiles) -> Result<Checked, Failure> {
        if files.has_expiries() {
            let zone = cluster_zone(&self.node.status().await?.time_zone)?;
            files.set_leaving_dates(&self.flags.accounts, &zone, self.node.now());
        }
        let mut checked = self.check_parts(files).await?;
        if !checked.taken_names.is_empty() {
            files.drop_second_names(&checked.taken_names);
            self.output.note(&format!(
                "addresses that are taken, and do not become login names: {}",
                checked.taken_names.len()
            ));
            checked = self.check_parts(files).await?;
        }
        checked.problems.append(&mut files.problems);
        Ok(checked)
    }

    /// Has a node validate every part, and collects the problems.
    async fn check_parts(&self, files: &ImportFiles) -> Result<Checked, Failure> {
        let (rows, parts) = (&files.rows, &parts(&files.rows));
        let mut checked = Checked::default();
        let mut firms = Vec::new();
        for chunk in rows.participants.chunks(ROWS_MAX) {
            let part = Part {
                participants: chunk.to_vec(),
                accounts: &[],
            };
            let answer = self.send(&part, 0, self.id, true).await?;
            checked.participants = checked
                .participants
                .saturating_add(answer.participant_count);
            firms.extend(answer.problems);
        }
        if let Some(path) = &self.flags.participants {
            let found = firms.iter().map(|found| problem(path, found));
            checked.problems.extend(found);
        }
        let all: usize = parts.iter().map(|part| part.accounts.len()).sum();
        let (bar, mut checked_rows) = (crate::render::progress::items("checking", all), 0);
        let mut answers = stream::iter(parts)
            .map(|part| async move { (part, self.send(part, 0, self.id, true).await) })
            .buffered(IN_FLIGHT)
            .enumerate();
        while let Some((index, (part, answer))) = answers.next().await {
            let answer = answer?;
            checked.accounts = checked.accounts.saturating_add(answer.account_count);
            checked.withheld.add(answer.withheld, part.accounts);
            for found in account_problems(part, answer.problems, &firms) {
                if found.imported && self.flags.skip_imported {
                    checked.imported.insert(found.line);
                } else if found.column == "second_login_name" {
                    let reason =
                        "another account has or had that name, or this one exists without it";
                    checked.taken_names.insert(found.line, reason);
                } else if checked.problems.len() < PROBLEMS_MAX {
                    let mut found = with_login_name(found, part.accounts);
                    if self.flags.participant.is_some() {
                        add_name(&mut found, part.accounts, files);
                    }
                    let problem = problem(&self.flags.accounts, &found);
                    checked.problems.push(problem);
                }
            }
            checked_rows += part.accounts.len();
            bar.inc(part.accounts.len() as u64);
            self.log_progress(
                &bar,
                index,
                parts.len(),
                &format!("checked {checked_rows} of {all}"),
            );
        }
        let skipped = u32::try_from(checked.imported.len()).unwrap_or(u32::MAX);
        checked.accounts = checked.accounts.saturating_sub(skipped);
        Ok(checked)
    }
}

fn cluster_zone(name: &str) -> Result<Zone, Failure> {
    Zone::named(name).map_err(|_| {
        Failure::pre_check(format!("this version does not know the time zone {name}"))
            .next("run the import with the version that the nodes run")
    })
}

/// Adds the name that `--exclude` takes, unless the problem starts with it.
fn add_name(found: &mut RowProblem, rows: &[AccountRow], files: &ImportFiles) {
    let row = rows.iter().find(|row| row.line == found.line);
    let name = row.map(|row| files.name_of(row));
    if let Some(name) = name.filter(|name| !found.text.starts_with(name)) {
        found.text = format!("{} ({name})", found.text);
    }
}

/// Removes the problems of a part's participants. Those are repeated in every part that names them,
/// and have already been reported.
fn account_problems(
    part: &Part<'_>,
    mut found: Vec<RowProblem>,
    firms: &[RowProblem],
) -> Vec<RowProblem> {
    let lines: BTreeSet<u32> = part.participants.iter().map(|row| row.line).collect();
    for reported in firms
        .iter()
        .filter(|reported| lines.contains(&reported.line))
    {
        // Remove only one: an account on the same line of the other file may have the same problem.
        if let Some(at) = found.iter().position(|found| found == reported) {
            found.remove(at);
        }
    }
    found
}

/// Names the person as the file does: a derived id appears nowhere in it.
fn with_login_name(mut found: RowProblem, rows: &[AccountRow]) -> RowProblem {
    let named = rows.iter().filter(|row| !row.login_name.is_empty());
    for row in named.filter(|row| row.line == found.line) {
        let rest = found.text.strip_prefix(row.user_id.as_str());
        let Some(rest) = rest.filter(|rest| rest.starts_with([' ', ':'])) else {
            continue;
        };
        if found.column == "login_name"
            || row
                .user_id
                .eq_ignore_ascii_case(&derived_id(&row.login_name))
        {
            found.text = format!("{}{rest}", row.login_name);
            found.column = found.column.replace("user_id", "login_name");
            break;
        }
    }
    found
}

/// Converts a node's problem to the file's column names.
fn problem(path: &Path, found: &RowProblem) -> Problem {
    let column = match found.column.as_str() {
        "participant_id" => "participant",
        "user_id" => "id",
        "account_class" => "class",
        "title" => "name",
        "card_number" => "card",
        "card_verifier" => "card_password_phc",
        other => other,
    };
    Problem {
        path: path.to_owned(),
        line: found.line,
        text: format!("{column}: {}", found.text),
    }
}

#[cfg(test)]
mod tests {
    use proto::admin::v1::ParticipantRow;

    use super::*;

    #[test]
    fn the_same_problem_on_the_same_line_of_both_files_is_reported_for_both() {
        let lacks = RowProblem {
            line: 2,
            column: "title".to_owned(),
            text: "must have 1 to 128 bytes".to_owned(),
            imported: false,
        };
        let part = Part {
            participants: vec![ParticipantRow {
                line: 2,
                ..ParticipantRow::default()
            }],
            accounts: &[],
        };
        let firms = [lacks.clone()];
        assert!(account_problems(&part, vec![lacks.clone()], &firms).is_empty());
        let both = vec![lacks.clone(), lacks.clone()];
        assert_eq!(
            account_problems(&part, both, &firms),
            std::slice::from_ref(&lacks)
        );
        // In a part without that participant, the problem belongs to the account.
        let other = account_problems(&Part::default(), vec![lacks.clone()], &firms);
        assert_eq!(other, [lacks]);
    }

    #[test]
    fn a_clash_is_reported_by_the_value_in_the_file() {
        let name = "ann@firm.example";
        let reported = |id: &str, column: &str| {
            let row = AccountRow {
                user_id: id.to_owned(),
                login_name: name.to_owned(),
                ..AccountRow::default()
            };
            let found = RowProblem {
                column: column.to_owned(),
                text: format!("{id} is taken"),
                ..RowProblem::default()
            };
            problem(Path::new("a.csv"), &with_login_name(found, &[row])).text
        };
        let by_name = "login_name: ann@firm.example is taken";
        assert_eq!(
            reported(&derived_id(name).to_uppercase(), "user_id"),
            by_name
        );
        assert_eq!(reported("ALEE", "login_name"), by_name);
        assert_eq!(reported("ALEE", "user_id"), "id: ALEE is taken");
    }
}
