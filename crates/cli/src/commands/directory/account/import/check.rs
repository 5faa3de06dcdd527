//! Validates an import against the cluster's state, before anything is signed.

use std::collections::BTreeSet;
use std::path::Path;

use futures::{StreamExt as _, stream};
use proto::admin::v1::RowProblem;

use super::{IN_FLIGHT, Importer, Part};
use crate::exit::Failure;
use crate::import::{PROBLEMS_MAX, Problem, ROWS_MAX, Rows};

/// What the check found.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) participants: u32,
    pub(super) accounts: u32,
    pub(super) problems: Vec<Problem>,
    /// The lines that are left out, for what they say is there already.
    pub(super) imported: BTreeSet<u32>,
}

impl Importer<'_> {
    /// Everything that a node finds wrong, of all parts.
    pub(super) async fn check(&self, rows: &Rows, parts: &[Part<'_>]) -> Result<Checked, Failure> {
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
        let (bar, mut looked_at) = (crate::render::progress::items("checking", all), 0);
        let mut answers = stream::iter(parts)
            .map(|part| async move { (part, self.send(part, 0, self.id, true).await) })
            .buffered(IN_FLIGHT)
            .enumerate();
        while let Some((index, (part, answer))) = answers.next().await {
            let answer = answer?;
            checked.accounts = checked.accounts.saturating_add(answer.account_count);
            for found in of_accounts(part, answer.problems, &firms) {
                if found.imported && self.flags.skip_imported {
                    checked.imported.insert(found.line);
                } else if checked.problems.len() < PROBLEMS_MAX {
                    let problem = problem(&self.flags.accounts, &found);
                    checked.problems.push(problem);
                }
            }
            looked_at += part.accounts.len();
            bar.inc(part.accounts.len() as u64);
            self.log_progress(
                &bar,
                index,
                parts.len(),
                &format!("checked {looked_at} of {all}"),
            );
        }
        let skipped = u32::try_from(checked.imported.len()).unwrap_or(u32::MAX);
        checked.accounts = checked.accounts.saturating_sub(skipped);
        Ok(checked)
    }
}

/// What is wrong with the accounts of a part: its participants, which go with each part that names
/// them, were told of before.
fn of_accounts(
    part: &Part<'_>,
    mut found: Vec<RowProblem>,
    firms: &[RowProblem],
) -> Vec<RowProblem> {
    let lines: BTreeSet<u32> = part.participants.iter().map(|row| row.line).collect();
    for told in firms.iter().filter(|told| lines.contains(&told.line)) {
        // Once: an account on the same line of its own file may lack the same.
        if let Some(at) = found.iter().position(|found| found == told) {
            found.remove(at);
        }
    }
    found
}

/// What a node found, in the words of the file.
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
    fn a_name_that_both_files_lack_on_one_line_is_told_of_both() {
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
        assert!(of_accounts(&part, vec![lacks.clone()], &firms).is_empty());
        let both = vec![lacks.clone(), lacks.clone()];
        assert_eq!(
            of_accounts(&part, both, &firms),
            std::slice::from_ref(&lacks)
        );
        // Of a part without that participant it is the account's.
        let other = of_accounts(&Part::default(), vec![lacks.clone()], &firms);
        assert_eq!(other, [lacks]);
    }
}
