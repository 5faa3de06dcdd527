//! Validates an import against the cluster's state, before anything is signed.

use std::collections::BTreeSet;
use std::path::Path;

use domain::apply::rules;
use futures::{StreamExt as _, stream};
use proto::admin::v1::{AccountRow, RowProblem};
use server::convert::import::has_transfer;

use super::{IN_FLIGHT, Importer, Part};
use crate::exit::Failure;
use crate::import::{PROBLEMS_MAX, Problem, ROWS_MAX, Rows, derived_id};

/// The result of the check.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) participants: u32,
    pub(super) accounts: u32,
    pub(super) problems: Vec<Problem>,
    /// The lines that are skipped because their accounts already exist.
    pub(super) imported: BTreeSet<u32>,
}

impl Importer<'_> {
    /// Has a node validate every part, and collects the problems.
    pub(super) async fn check(&self, rows: &Rows, parts: &[Part<'_>]) -> Result<Checked, Failure> {
        require_rules(
            &rows.accounts,
            self.node.status().await?.rules_version >= rules::V6,
        )?;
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
            for found in account_problems(part, answer.problems, &firms) {
                if found.imported && self.flags.skip_imported {
                    checked.imported.insert(found.line);
                } else if checked.problems.len() < PROBLEMS_MAX {
                    let found = with_login_name(found, part.accounts);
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

/// An older node would ignore the new fields, pass the check, and then report a wrong signature.
fn require_rules(rows: &[AccountRow], is_upgraded: bool) -> Result<(), Failure> {
    if is_upgraded || !rows.iter().any(has_transfer) {
        return Ok(());
    }
    let problem = "login names, subs, statuses and credentials from another system need every \
                   node to run release 0.4.0 or later";
    Err(Failure::pre_check(problem).next("finish the upgrade, then import the file"))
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

    #[test]
    fn only_rows_from_another_system_wait_for_the_upgrade() {
        let moved = [AccountRow {
            suspended: true,
            ..AccountRow::default()
        }];
        assert!(require_rules(&moved, false).is_err());
        assert!(require_rules(&moved, true).is_ok());
        assert!(require_rules(&[AccountRow::default()], false).is_ok());
    }
}
