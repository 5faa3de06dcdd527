//! Participants and accounts from CSV files, as an import takes them. Every bad row is listed
//! with its line; what the cluster knows better (ids that exist, participants that do not) is
//! left to it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use domain::{AccountId, CardNumber, ParticipantId};
use proto::account::v1::AccountClass;
use proto::admin::v1::{AccountRow, ParticipantRow};
use serde::Deserialize;

use crate::exit::Failure;

/// Most rows that one import takes.
pub const ROWS_MAX: usize = domain::account::IMPORT_ROWS_MAX;

/// The rows of both files.
#[derive(Debug, Clone, Default)]
pub struct Rows {
    /// Participants.
    pub participants: Vec<ParticipantRow>,
    /// Accounts.
    pub accounts: Vec<AccountRow>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Participant {
    participant: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Account {
    participant: String,
    id: String,
    class: String,
    name: String,
    email: String,
    card: String,
    card_password_phc: String,
}

/// What is wrong with a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The file.
    pub path: PathBuf,
    /// The line, from 1.
    pub line: u32,
    /// What is wrong, with its column.
    pub text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, line, text } = self;
        write!(f, "{}:{line}: {text}", path.display())
    }
}

/// What there is in both files.
#[derive(Debug, Clone, Default)]
pub struct Sifted {
    /// The rows with which nothing is wrong, as far as the files tell. A participant whose own row
    /// is wrong is among them by its id: its accounts are not wrong for that.
    pub rows: Rows,
    /// What is wrong with the others.
    pub problems: Vec<Problem>,
}

/// Reads both files.
///
/// # Errors
/// Every bad row of both, with its line.
pub fn read(accounts: &Path, participants: Option<&Path>) -> Result<Rows, Failure> {
    let sifted = sift(accounts, participants)?;
    match sifted.problems.as_slice() {
        [] => Ok(sifted.rows),
        problems => Err(refused(problems)),
    }
}

/// Reads both files, and tells the good rows from the bad ones.
///
/// # Errors
/// If a file cannot be read.
pub fn sift(accounts: &Path, participants: Option<&Path>) -> Result<Sifted, Failure> {
    let mut problems = Vec::new();
    let participants = match participants {
        Some(path) => firms(path, &mut problems)?,
        None => Vec::new(),
    };
    let accounts = people(accounts, &mut problems)?;
    Ok(Sifted {
        rows: Rows {
            participants,
            accounts,
        },
        problems,
    })
}

/// That rows are bad, each with what is wrong.
#[must_use]
pub fn refused(problems: &[Problem]) -> Failure {
    let told: Vec<String> = problems.iter().map(ToString::to_string).collect();
    Failure::pre_check(format!("nothing was imported:\n  {}", told.join("\n  ")))
        .next("correct the rows; the whole file can be imported again")
}

fn firms(path: &Path, problems: &mut Vec<Problem>) -> Result<Vec<ParticipantRow>, Failure> {
    let read = parsed::<Participant>(path, problems)?;
    let mut known = BTreeSet::new();
    let mut rows = Vec::new();
    for (line, row) in read.rows {
        let text = match ParticipantId::parse(&row.participant) {
            Ok(id) if known.insert(id.clone()) => {
                rows.push(ParticipantRow {
                    line,
                    participant_id: row.participant,
                    title: row.name,
                });
                continue;
            }
            Ok(id) => format!("{id} is there twice"),
            Err(error) => error.to_string(),
        };
        problems.push(Problem {
            path: path.to_owned(),
            line,
            text,
        });
    }
    for (line, participant) in read.unread {
        if let Ok(id) = ParticipantId::parse(&participant)
            && known.insert(id)
        {
            rows.push(ParticipantRow {
                line,
                title: participant.clone(),
                participant_id: participant,
            });
        }
    }
    Ok(rows)
}

fn people(path: &Path, problems: &mut Vec<Problem>) -> Result<Vec<AccountRow>, Failure> {
    let read = parsed::<Account>(path, problems)?;
    let mut rows = Vec::new();
    let mut ids = BTreeSet::new();
    let mut cards = BTreeSet::new();
    for (line, row) in read.rows {
        let before = problems.len();
        let mut wrong = |text: String| {
            problems.push(Problem {
                path: path.to_owned(),
                line,
                text,
            });
        };
        let class = class(&row.class);
        if class.is_none() {
            wrong(format!("class: \"{}\" is neither user nor da", row.class));
        }
        if let Err(error) = ParticipantId::parse(&row.participant) {
            wrong(format!("participant: {error}"));
        }
        match AccountId::parse(&row.id) {
            Ok(id) if !ids.insert(id.clone()) => wrong(format!("id: {id} is there twice")),
            Ok(_) => {}
            Err(error) => wrong(format!("id: {error}")),
        }
        server::mail::address::validate_cell(&row.email).unwrap_or_else(&mut wrong);
        if row.card.is_empty() != row.card_password_phc.is_empty() {
            wrong("card and card_password_phc go together".to_owned());
        }
        if !row.card.is_empty() {
            match CardNumber::parse(&row.card) {
                Ok(card) if !cards.insert(card.clone()) => {
                    wrong(format!("card: {card} is there twice"));
                }
                Ok(_) => {}
                Err(error) => wrong(format!("card: {error}")),
            }
        }
        if !row.card_password_phc.is_empty()
            && let Err(error) = credential::password::Verifier::parse(&row.card_password_phc)
        {
            wrong(format!("card_password_phc: {error}"));
        }
        if problems.len() > before {
            continue;
        }
        rows.push(AccountRow {
            line,
            user_id: row.id,
            participant_id: row.participant,
            account_class: class.unwrap_or_default().into(),
            title: row.name,
            email: row.email,
            card_number: row.card,
            card_verifier: row.card_password_phc,
        });
    }
    Ok(rows)
}

fn class(text: &str) -> Option<AccountClass> {
    match text.to_ascii_lowercase().as_str() {
        "user" => Some(AccountClass::User),
        "da" => Some(AccountClass::DelegatedAdmin),
        _ => None,
    }
}

/// The rows of a file, with their lines.
struct Parsed<T> {
    rows: Vec<(u32, T)>,
    /// The participants of the rows that cannot be read, where that much can be told.
    unread: Vec<(u32, String)>,
}

/// Reads the rows of a file; those that cannot be read are among the problems.
fn parsed<T: for<'de> Deserialize<'de>>(
    path: &Path,
    problems: &mut Vec<Problem>,
) -> Result<Parsed<T>, Failure> {
    let mut reader = csv::ReaderBuilder::new()
        .trim(csv::Trim::All)
        .from_path(path)
        .map_err(|error| Failure::pre_check(format!("cannot read {}: {error}", path.display())))?;
    let headers = reader
        .headers()
        .map_err(|error| Failure::pre_check(format!("{}: {error}", path.display())))?
        .clone();
    let participant = headers.iter().position(|name| name == "participant");
    let mut parsed = Parsed {
        rows: Vec::new(),
        unread: Vec::new(),
    };
    let mut record = csv::StringRecord::new();
    loop {
        let (line, error) = match reader.read_record(&mut record) {
            Ok(false) => return Ok(parsed),
            Ok(true) => {
                let line = line_at(record.position());
                match record.deserialize::<T>(Some(&headers)) {
                    Ok(row) => {
                        parsed.rows.push((line, row));
                        continue;
                    }
                    Err(error) => (line, error),
                }
            }
            Err(error) => (line_at(error.position()), error),
        };
        problems.push(Problem {
            path: path.to_owned(),
            line,
            text: said(&error),
        });
        if matches!(error.kind(), csv::ErrorKind::Io(_)) {
            return Ok(parsed);
        }
        if let Some(participant) = participant.and_then(|at| record.get(at)) {
            parsed.unread.push((line, participant.to_owned()));
        }
    }
}

fn line_at(position: Option<&csv::Position>) -> u32 {
    let line = position.map_or(0, csv::Position::line);
    u32::try_from(line).unwrap_or(u32::MAX)
}

/// What is wrong with a row, without the place, which is told already.
fn said(error: &csv::Error) -> String {
    if let csv::ErrorKind::Deserialize { err, .. } = error.kind() {
        err.to_string()
    } else if let csv::ErrorKind::UnequalLengths {
        expected_len, len, ..
    } = error.kind()
    {
        format!("{len} columns, not {expected_len}")
    } else {
        error.to_string()
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Rows, Failure> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("accounts.csv");
        std::fs::write(&path, text).unwrap();
        read(&path, None)
    }

    #[test]
    fn the_demo_s_files_are_read_whole() {
        let demo = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/demo");
        let rows = read(
            &demo.join("accounts.csv"),
            Some(&demo.join("participants.csv")),
        )
        .unwrap();
        assert_eq!(rows.participants.len(), 3);
        assert_eq!(rows.accounts.len(), 11);
        assert_eq!(rows.accounts[0].line, 2);
        assert!(rows.accounts[0].card_verifier.starts_with("$argon2id$"));
    }

    #[test]
    fn all_bad_rows_are_listed_with_their_lines() {
        let refused = read_text(
            "participant,id,class,name,email,card,card_password_phc\n\
             C1,U1,user,A,a@example,,\n\
             C1,U1,user,A,a@example,,\n\
             C1,U2,boss,A,nowhere,,\n\
             C1,U 3,user,A,,K1,\n\
             C1,U4\n\
             C1,U5,da,A,,K2,plain words\n\
             C1,U6,da,A,,K2,plain words\n",
        )
        .unwrap_err();
        for expected in [
            "csv:3: id: U1 is there twice",
            "csv:4: class: \"boss\"",
            "csv:4: email: \"nowhere\"",
            "csv:5: id: ",
            "csv:5: card and card_password_phc go together",
            "csv:6: 2 columns, not 7",
            "csv:7: card_password_phc",
            "csv:8: card: K2 is there twice",
        ] {
            assert!(refused.what.contains(expected), "{expected}: {refused}");
        }
    }

    #[test]
    fn good_rows_are_kept_beside_bad_ones_and_people_beside_their_firm_s_bad_row() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        let firms = file("p.csv", "participant,name\nC1,One\nC2,Two, Limited\n");
        let people = file(
            "a.csv",
            "participant,id,class,name,email,card,card_password_phc\n\
             C1,U1,boss,A,,,\n\
             C2,U2,user,B,,,\n",
        );
        let sifted = sift(&people, Some(&firms)).unwrap();
        let rows = sifted.rows;
        let firms = rows.participants.iter().map(|row| &row.participant_id);
        assert_eq!(firms.collect::<Vec<_>>(), ["C1", "C2"]);
        let people = rows.accounts.iter().map(|row| &row.user_id);
        assert_eq!(people.collect::<Vec<_>>(), ["U2"]);
        let told = refused(&sifted.problems).what;
        for expected in ["p.csv:3: 3 columns, not 2", "a.csv:2: class: \"boss\""] {
            assert!(told.contains(expected), "{expected}: {told}");
        }
        assert_eq!(sifted.problems.len(), 2, "{told}");
    }

    #[test]
    fn an_unknown_column_is_refused() {
        let refused = read_text(
            "participant,id,class,name,email,card,card_password_phc,admin\nC1,U1,user,A,,,,yes\n",
        );
        assert!(refused.unwrap_err().what.contains("admin"));
    }
}
