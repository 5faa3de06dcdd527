//! Collects the people of one import, and settles the names that depend on the whole file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use domain::Digest;
use domain::directory::account::login_name::{self, LoginName};
use people_table::{Cause, UNKNOWN_STATUS};

use super::person::{AccountValidator, Finding, FindingKind, Person, printable, without_secrets};
use super::spreadsheet::ReadError;
use super::{ImportFiles, PendingExpiry};

/// Identifies a name as a login would.
fn key(name: &str) -> Digest {
    login_name::digest(&typed_text::identifier(name))
}

pub(super) struct People<'a> {
    files: &'a mut ImportFiles,
    path: &'a Path,
    validator: AccountValidator,
    /// The names of `--exclude`, in lower case, and whether a row has matched each.
    excluded: BTreeMap<String, bool>,
    /// People whose name is not ASCII. It may equal a later one, as `straße` equals `strasse`, and
    /// the order of the file must not decide who keeps it.
    deferred: Vec<Person>,
    /// How often each name occurs as an address, or as the name of a row that is left out.
    claims: BTreeMap<Digest, u32>,
    /// The login names of the rows that are left out, which must not lead to somebody else.
    left_out: BTreeSet<Digest>,
    /// The login names of the excluded rows that are not active.
    barred: BTreeSet<Digest>,
}

impl<'a> People<'a> {
    pub(super) fn new(files: &'a mut ImportFiles, path: &'a Path, excluded: &[String]) -> Self {
        let excluded = excluded.iter().map(|name| (name.to_lowercase(), false));
        Self {
            files,
            path,
            validator: AccountValidator::default(),
            excluded: excluded.collect(),
            deferred: Vec::new(),
            claims: BTreeMap::new(),
            left_out: BTreeSet::new(),
            barred: BTreeSet::new(),
        }
    }

    /// Lists the row and returns true, if operators exclude it or it is not a person.
    pub(super) fn leave_out(&mut self, person: &Person) -> bool {
        let row = &person.row;
        let mut reason = person.other_object.clone();
        let names = [&row.login_name, &row.user_id, &row.sub, &person.source_id];
        let has_exclusions = !self.excluded.is_empty();
        for name in names
            .iter()
            .filter(|name| has_exclusions && !name.is_empty())
        {
            // Errors show the printable form, so it must match too.
            for form in [name.to_lowercase(), printable(name).to_lowercase()] {
                if let Some(is_used) = self.excluded.get_mut(&form) {
                    *is_used = true;
                    reason = Some("is named by --exclude".to_owned());
                }
            }
        }
        let Some(text) = reason else {
            return false;
        };
        self.left_out.insert(key(&row.login_name));
        if row.suspended && person.other_object.is_none() && !row.login_name.is_empty() {
            self.barred.insert(key(&row.login_name));
        }
        self.claim(&row.login_name);
        self.claim_address(person);
        self.list_as_left_out(person, text);
        true
    }

    pub(super) fn list_as_left_out(&mut self, person: &Person, text: String) {
        let line = person.row.line;
        self.files.findings.push(Finding {
            kind: FindingKind::LeftOut,
            line,
            about: person.name().unwrap_or_else(|| format!("line {line}")),
            text,
        });
    }

    /// Reports the statuses that turned out to be unknown after their rows were added.
    pub(super) fn report_unknown(&mut self, unknown: &[(u32, Cause)]) {
        let deferred = self.deferred.iter().map(|person| &person.row);
        let rows = self.files.rows.accounts.iter().chain(deferred);
        let names: BTreeMap<u32, String> = rows
            .filter(|_| !unknown.is_empty())
            .map(|row| {
                (
                    row.line,
                    format!(" ({})", printable(self.files.name_of(row))),
                )
            })
            .collect();
        for (line, cause) in unknown {
            let name = names.get(line).map_or("", String::as_str);
            // Another header may stand above a secret.
            let cause = without_secrets(&cause.to_string());
            let text = format!("{cause} {UNKNOWN_STATUS}{name}");
            self.files.report(self.path, *line, text);
        }
    }

    fn claim(&mut self, name: &str) {
        if !name.is_empty() {
            *self.claims.entry(key(name)).or_default() += 1;
        }
    }

    /// An address that two people share is nobody's name, even if only one of them needs it.
    fn claim_address(&mut self, person: &Person) {
        if person.is_foreign {
            self.claim(&person.row.email);
        }
    }

    pub(super) fn warn(&mut self, warnings: Vec<String>) {
        self.files.warnings.extend(warnings);
    }

    pub(super) fn add(&mut self, person: Person) {
        self.claim_address(&person);
        if person.is_foreign && !person.row.login_name.is_ascii() {
            self.deferred.push(person);
        } else {
            self.validate(person);
        }
    }

    fn validate(&mut self, mut person: Person) {
        let (line, name) = (person.row.line, person.name());
        let expiries = std::mem::take(&mut person.expiries);
        match self.validator.validate(person) {
            Ok((mut row, findings)) => {
                let is_renamed = |name: &String| {
                    row.login_name.is_empty() && !name.eq_ignore_ascii_case(&row.user_id)
                };
                if let Some(name) = name.clone().filter(is_renamed) {
                    self.files.former_names.insert(line, name);
                }
                if !expiries.is_empty() {
                    let is_suspended = std::mem::replace(&mut row.suspended, true);
                    let pending = PendingExpiry {
                        name: name.unwrap_or_else(|| row.user_id.clone()),
                        is_suspended,
                        expiries,
                    };
                    self.files.expiries.insert(line, pending);
                }
                self.files.rows.accounts.push(row);
                self.files.findings.extend(findings);
            }
            Err(problems) => {
                for text in problems {
                    self.files.report(self.path, line, text);
                }
            }
        }
    }

    /// Adds the deferred people, and removes the second login names that are not unique.
    pub(super) fn finish(mut self) -> Result<(), ReadError> {
        let unused = self.excluded.iter().filter(|(_, is_used)| !**is_used);
        let unused: Vec<String> = unused.map(|(name, _)| printable(name)).collect();
        if !unused.is_empty() {
            return Err(ReadError::new(
                format!("--exclude matches no row: {}", unused.join(", ")),
                "give each login name or id as the file has it",
            ));
        }
        self.add_deferred();
        self.check_second_names();
        self.suspend_twins();
        Ok(())
    }

    /// Two rows with one login name may be one person, whose block an exclusion must not drop.
    fn suspend_twins(&mut self) {
        let rows = self.files.rows.accounts.iter_mut();
        let is_twin = |name: &str| !self.barred.is_empty() && self.barred.contains(&key(name));
        for row in rows.filter(|row| is_twin(&row.login_name)) {
            row.suspended = true;
            if let Some(pending) = self.files.expiries.get_mut(&row.line) {
                pending.is_suspended = true;
            }
            self.files.warnings.push(format!(
                "{} arrives suspended, because the excluded row with that name is not active",
                printable(&row.login_name)
            ));
        }
    }

    fn add_deferred(&mut self) {
        let deferred = std::mem::take(&mut self.deferred);
        if deferred.is_empty() {
            return;
        }
        let mut spellings = BTreeMap::<Digest, BTreeSet<String>>::new();
        for name in deferred.iter().map(|person| &person.row.login_name) {
            let all = spellings.entry(key(name)).or_default();
            all.insert(name.to_lowercase());
        }
        spellings.retain(|key, all| {
            all.len() > 1 || self.validator.has_name(key) || self.left_out.contains(key)
        });
        for mut person in deferred {
            person.is_name_shared = spellings.contains_key(&key(&person.row.login_name));
            self.validate(person);
        }
        self.files
            .rows
            .accounts
            .sort_unstable_by_key(|row| row.line);
        self.files.problems.sort_by_key(|problem| problem.line);
    }

    fn check_second_names(&mut self) {
        let mut dropped = BTreeMap::new();
        for row in &self.files.rows.accounts {
            let name = &row.second_login_name;
            if name.is_empty() {
                continue;
            }
            let key = key(name);
            if LoginName::parse(&typed_text::identifier(name)).is_err() {
                dropped.insert(row.line, "it is not a valid login name");
            } else if self.claims.get(&key) > Some(&1) || self.validator.has_name(&key) {
                dropped.insert(row.line, "somebody else in the export has it too");
            }
        }
        self.files.drop_second_names(&dropped);
    }
}
