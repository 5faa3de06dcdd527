//! `account import`: imports files of any length, split into parts of one log entry each.
//!
//! All rows are validated, locally and by a node, before anything is signed. Two operators approve
//! the digest of the rows, and the second command imports them. Each part's request id derives from
//! the command's, so an interrupted import resumes when it is repeated with the same id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use domain::access::approval::Act;
use domain::directory::account::import::{PARTS_MAX, Terms};
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use proto::ErrorReason;
use proto::admin::v1::{
    AccountRow, ApproveImportRequest, ApproveImportResponse, ImportAccountsRequest,
    ImportAccountsResponse, ParticipantRow,
};
use uuid::Uuid;

mod administrators;
mod advice;
mod check;
mod pending;
mod report;
pub(super) mod roles;
mod withheld;

use crate::args::Change;
use crate::commands::directory::account::args::Import;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::render::{Output, progress};
use import_files::spreadsheet::Source;
use import_files::{AccountOptions, ImportFiles, Problem, ROWS_MAX, Rows};

/// Parts in flight at once, so that a node validates one while another waits for fsync.
const IN_FLIGHT: usize = 8;
/// The budget of `transfer_bytes` per part. A node accepts messages of 1 MiB.
const TRANSFER_BYTES_MAX: usize = 256 * 1024;
/// Parts between two progress lines.
const PARTS_PER_LINE: usize = 10;

/// Reads both files and prints the notes on them.
fn read_files(flags: &Import, output: Output) -> Result<ImportFiles, Failure> {
    let accounts = Source {
        path: &flags.accounts,
        encoding: flags.encoding,
        sheet: flags.sheet.as_deref(),
    };
    let participants = flags.participants.as_deref().map(|path| Source {
        path,
        encoding: flags.encoding,
        sheet: flags.participants_sheet.as_deref(),
    });
    let options = AccountOptions {
        participant: flags.participant.clone(),
        columns: flags.column.clone(),
        passkey_rp_id: flags.passkey_rp_id.clone(),
        drops_passkeys: false,
        realm: flags.realm.clone(),
        realm_roles: flags.realm_roles.clone(),
        role_mappings: flags.map_role.clone(),
        excluded: flags.exclude.clone(),
    };
    let mut files = ImportFiles::read_with(accounts, participants, &options)?;
    if !flags.change.dry_run && !files.findings.is_empty() {
        output.note(&format!(
            "warnings of suspensions, lost credentials, dropped data or costly hashes: {}; --dry-run lists them",
            files.findings.len()
        ));
    }
    for note in &files.notes {
        output.note(note);
    }
    fit_into_one_import(&mut files.rows, PARTS_MAX)?;
    Ok(files)
}

/// Each part repeats the participants that it names, so grouping accounts by participant saves
/// parts. It changes the signed digest, so it is done only for files that do not fit otherwise.
fn fit_into_one_import(rows: &mut Rows, parts_max: usize) -> Result<(), Failure> {
    if parts(rows).len() <= parts_max {
        return Ok(());
    }
    rows.accounts.sort_unstable_by(|one, other| {
        (&one.participant_id, one.line).cmp(&(&other.participant_id, other.line))
    });
    if parts(rows).len() <= parts_max {
        return Ok(());
    }
    let what = format!("too many rows: an import holds {parts_max} entries of {ROWS_MAX} rows");
    Err(Failure::pre_check(what).next("split the files into several imports"))
}

/// The failure that lists bad rows.
fn refused(problems: &[Problem]) -> Failure {
    import_files::refused(problems).next(advice::CORRECT_OR_EXCLUDE)
}

pub(super) async fn run(flags: &Import, output: Output) -> Result<(), Failure> {
    let mut files = read_files(flags, output)?;
    let problems = std::mem::take(&mut files.problems);
    // A retry would conflict with its own imported rows. The first run has checked them.
    let checks = flags.change.dry_run || flags.change.request_id.is_none();
    if !checks && !problems.is_empty() {
        return Err(refused(&problems));
    }
    // Problems that were found locally are reported even if no node can check the other rows.
    let with_local_problems = |failure: Failure| {
        if problems.is_empty() {
            return failure;
        }
        output.note(&format!(
            "the other rows were not checked against the cluster: {failure}"
        ));
        refused(&problems)
    };
    let node = Operator::connect(&flags.connection);
    let node = node.await.map_err(with_local_problems)?;
    let id = node.request_id(&flags.change);
    let mut importer = Importer {
        node: &node,
        flags,
        output,
        id,
        import: String::new(),
        warnings: files.warnings.clone(),
    };
    if checks {
        let checked = importer.check(&mut files).await;
        let mut checked = checked.map_err(with_local_problems)?;
        checked.problems.extend(problems);
        checked.problems.sort();
        files.skip(&checked.imported);
        if flags.change.dry_run {
            report::print(&files, &checked, output)?;
        }
        if !checked.problems.is_empty() {
            return Err(advice::refuse(&node, &checked.problems, &files.rows).await);
        }
        if flags.change.dry_run {
            return Ok(());
        }
        let rows = &files.rows;
        if !checked.imported.is_empty() {
            importer.note_skipped(checked.imported.len(), rows.accounts.len());
            if rows.accounts.is_empty() && checked.participants == 0 {
                return Err(Failure::new(Exit::Already, "all rows are already imported"));
            }
        }
    } else if check::depends_on_cluster(&files) {
        // The retry must send the rows that were approved.
        importer.check(&mut files).await?;
    }
    let rows = files.rows;
    let parts = parts(&rows);
    let terms = import_terms::terms(
        rows.participants.len(),
        parts
            .iter()
            .map(|part| (part.participants.as_slice(), part.accounts)),
    );
    importer.import = terms.id().to_string();
    let approved = approve(&node, (id, &flags.change), &terms, output).await?;
    if approved.approval_count < approved.needed_count {
        return importer.report_pending(&terms.act(), &approved);
    }
    importer.import(&parts, &rows.accounts).await
}

/// Prints the statement, signs it and submits the approval.
async fn approve(
    node: &Operator,
    (id, change): (Uuid, &Change),
    terms: &Terms,
    output: Output,
) -> Result<ApproveImportResponse, Failure> {
    let seen = node.seen().await?;
    let message = ApproveImportRequest {
        request_id: id.to_string(),
        participant_count: terms.participants,
        account_count: terms.accounts,
        part_digests: terms.parts.iter().map(|part| part.0.to_vec()).collect(),
        approval: Some(node.sign(&terms.act(), &seen, output)?),
    };
    node.change(id, change, message).await
}

/// The rows of one entry: some accounts, and the participants that they name.
#[derive(Debug, Clone, Default, PartialEq)]
struct Part<'a> {
    participants: Vec<ParticipantRow>,
    /// Borrowed, because a copy of a million rows would double the memory.
    accounts: &'a [AccountRow],
}

/// The size of a row's data from another system. Other rows count nothing. Both approvers must split
/// a file alike, also with the CLIs of two releases.
fn transfer_bytes(row: &AccountRow) -> usize {
    let keys = row.passkeys.iter().map(|key| {
        key.credential_id.len() + key.public_key.len() + key.rp_id.len() + key.user_handle.len()
    });
    let has_name = !row.login_name.is_empty() || !row.second_login_name.is_empty();
    let roles = row.roles.iter().filter(|_| has_name);
    let texts = roles.chain([&row.login_name, &row.password_hash, &row.totp_secret]);
    let texts = texts.chain([&row.second_login_name, &row.leaving_date]);
    texts.map(String::len).chain(keys).sum()
}

/// Splits the rows into self-contained parts, each small enough for one log entry.
fn parts(rows: &Rows) -> Vec<Part<'_>> {
    let firms: BTreeMap<&str, &ParticipantRow> = rows
        .participants
        .iter()
        .map(|row| (row.participant_id.as_str(), row))
        .collect();
    let mut parts = Vec::new();
    let mut part = Part::default();
    let mut named: BTreeSet<&str> = BTreeSet::new();
    let mut ever_named: BTreeSet<&str> = BTreeSet::new();
    let mut bytes = 0;
    for (index, row) in rows.accounts.iter().enumerate() {
        // An account may add two rows: its own and its participant's.
        if part.participants.len() + part.accounts.len() + 2 > ROWS_MAX
            || bytes > TRANSFER_BYTES_MAX
        {
            bytes = 0;
            parts.push(std::mem::take(&mut part));
            named.clear();
        }
        bytes += transfer_bytes(row);
        let firm = firms.get(row.participant_id.as_str());
        if let Some(firm) = firm.filter(|_| named.insert(&row.participant_id)) {
            ever_named.insert(&row.participant_id);
            part.participants.push((*firm).clone());
        }
        let first = index - part.accounts.len();
        part.accounts = rows.accounts.get(first..=index).unwrap_or_default();
    }
    for row in &rows.participants {
        if ever_named.contains(row.participant_id.as_str()) {
            continue;
        }
        if part.participants.len() + part.accounts.len() >= ROWS_MAX {
            parts.push(std::mem::take(&mut part));
        }
        part.participants.push(row.clone());
    }
    if part != Part::default() {
        parts.push(part);
    }
    parts
}

/// Derives a part's request id from the command's, and keeps its timestamp. The command's own id is
/// used for the approval.
pub(super) fn part_id(id: Uuid, part: usize) -> Uuid {
    let number = u64::try_from(part).unwrap_or(u64::MAX).to_be_bytes();
    let digest = domain::Digest::of("tidemark import", &[id.as_bytes(), &number]);
    let mut bytes = *id.as_bytes();
    // The first six bytes are the time; version and variant are set again below.
    for (byte, from) in bytes.iter_mut().skip(6).zip(digest.0) {
        *byte = from;
    }
    uuid::Builder::from_bytes(bytes)
        .with_version(uuid::Version::SortRand)
        .with_variant(uuid::Variant::RFC4122)
        .into_uuid()
}

struct Importer<'c> {
    node: &'c Operator,
    flags: &'c Import,
    output: Output,
    id: Uuid,
    /// The id of the import that operators approve.
    import: String,
    warnings: Vec<String>,
}

impl Importer<'_> {
    /// Reports that the import needs another operator's approval.
    fn report_pending(&self, act: &Act, approved: &ApproveImportResponse) -> Result<(), Failure> {
        let (have, need) = (approved.approval_count, approved.needed_count);
        let text = pending::for_accounts(self.flags, act, (have, need));
        self.output.note(&text);
        let document = serde_json::json!({
            "dry_run": false, "approvals": have, "needed": need, "done": false,
            "import": self.import, "participants": 0, "accounts": 0, "problems": [],
            "approval_id": act.id(), "warnings": self.warnings,
        });
        self.output.data(&document, || {
            report::headline("nothing was imported yet", &self.warnings)
        })
    }

    async fn send(
        &self,
        part: &Part<'_>,
        index: usize,
        id: Uuid,
        dry: bool,
    ) -> Result<ImportAccountsResponse, Failure> {
        let message = ImportAccountsRequest {
            request_id: id.to_string(),
            participants: part.participants.clone(),
            accounts: part.accounts.to_vec(),
            dry_run: dry,
            import_digest: self.import.clone(),
            part: u32::try_from(index).unwrap_or(u32::MAX),
        };
        // Errors name the command's id, because a retry repeats all parts.
        let change = &self.flags.change;
        self.node.change(self.id, change, message).await
    }

    fn note_skipped(&self, skipped: usize, left: usize) {
        self.output.note(&format!(
            "{skipped} accounts already exist and are skipped; the other {left} need a new approval"
        ));
    }

    async fn import(&self, parts: &[Part<'_>], rows: &[AccountRow]) -> Result<(), Failure> {
        let all = rows.len();
        if parts.len() > 1 {
            // Printed first: after an interruption, the operator needs this id to resume.
            self.output.note(&format!(
                "{all} accounts in {} entries under the request id {}",
                parts.len(),
                self.id
            ));
        }
        let (mut participants, mut accounts, mut done) = (0_u32, 0_u32, 0);
        let (bar, mut answered) = (progress::items("importing", all), 0);
        let stop = AtomicBool::new(false);
        let (mut failed, mut withheld) = (None, withheld::WithheldList::default());
        let mut answers = stream::iter(parts.iter().enumerate())
            .map(|(index, part)| {
                let stop = &stop;
                async move {
                    // After a failure, parts in flight are awaited, but no more are sent.
                    if stop.load(Ordering::Relaxed) {
                        return None;
                    }
                    let id = part_id(self.id, index);
                    let answer = self.send(part, index, id, false).await;
                    if answer.is_err() {
                        stop.store(true, Ordering::Relaxed);
                    }
                    Some((part.accounts, answer))
                }
            })
            .buffer_unordered(IN_FLIGHT);
        while let Some(answer) = answers.next().await {
            match answer {
                None => {}
                Some((rows, Ok(answer))) => {
                    let count = rows.len();
                    withheld.add(answer.withheld, rows);
                    participants = participants.saturating_add(answer.participant_count);
                    accounts = accounts.saturating_add(answer.account_count);
                    done += count;
                    bar.inc(count as u64);
                    self.log_progress(
                        &bar,
                        answered,
                        parts.len(),
                        &format!("{done} of {all} accounts"),
                    );
                    answered += 1;
                }
                Some((_, Err(failure))) => failed = worse(failed, failure),
            }
        }
        bar.finish_and_clear();
        if let Some(failure) = failed {
            withheld
                .lines()
                .iter()
                .for_each(|line| self.output.note(line));
            return Err(self.cut_off(failure, done));
        }
        let firms = administrators::missing(self.node, rows, self.output).await;
        let document = serde_json::json!({
            "dry_run": false,
            "done": true,
            "import": self.import,
            "participants": participants,
            "accounts": accounts,
            "entries": parts.len(),
            "problems": [],
            "firms_without_administrator": firms,
            "withheld": withheld,
            "warnings": self.warnings,
        });
        self.output.data(&document, || {
            let result = format!("{participants} participants and {accounts} accounts imported");
            let result = report::headline(&result, &self.warnings);
            let lines = std::iter::once(result)
                .chain(withheld.lines())
                .chain(administrators::advice(&firms));
            lines.collect::<Vec<_>>().join("\n")
        })
    }

    /// Without a terminal there is no bar, so print a line now and then, and after the last part.
    fn log_progress(&self, bar: &ProgressBar, before: usize, parts: usize, text: &str) {
        let last = before + 1 == parts;
        if bar.is_hidden() && parts > 1 && (last || (before + 1).is_multiple_of(PARTS_PER_LINE)) {
            self.output.note(text);
        }
    }

    /// Reports a partial import: the parts that succeeded stay imported.
    fn cut_off(&self, failure: Failure, done: usize) -> Failure {
        if let Some(failure) = approvals_ended(&failure, done) {
            return failure;
        }
        if done == 0 {
            return failure;
        }
        let exit = if failure.exit == Exit::Unknown {
            Exit::Unknown
        } else {
            Exit::Loss
        };
        Failure {
            exit,
            what: format!(
                "{done} accounts were imported; the rest are not confirmed: {}",
                failure.what
            ),
            next: Some(format!(
                "repeat the command with --request-id {} within 10 minutes to resume; after \
                 that, use --skip-imported",
                self.id
            )),
            reason: failure.reason,
            details: failure.details,
        }
    }
}

/// A promotion ends the approvals. The same request id cannot resume the import after that.
fn approvals_ended(failure: &Failure, done: usize) -> Option<Failure> {
    failure.is(ErrorReason::NotApproved).then(|| Failure {
        exit: if done == 0 { failure.exit } else { Exit::Loss },
        what: format!("{done} accounts were imported; the approvals for the rest have ended"),
        next: Some(
            "both operators import the files with --skip-imported, and no --request-id".to_owned(),
        ),
        reason: failure.reason.clone(),
        details: failure.details.clone(),
    })
}

/// Keeps the first failure, unless only the second has an unknown outcome.
fn worse(former: Option<Failure>, failure: Failure) -> Option<Failure> {
    match former {
        Some(former) if former.exit == Exit::Unknown || failure.exit != Exit::Unknown => {
            Some(former)
        }
        Some(_) | None => Some(failure),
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

    fn rows(firms: usize, accounts: usize) -> Rows {
        Rows {
            participants: (0..firms)
                .map(|firm| ParticipantRow {
                    line: 0,
                    participant_id: format!("C{firm}"),
                    title: "A firm".to_owned(),
                })
                .collect(),
            accounts: (0..accounts)
                .map(|account| AccountRow {
                    user_id: format!("U{account}"),
                    participant_id: format!("C{}", account % firms.max(1)),
                    ..AccountRow::default()
                })
                .collect(),
        }
    }

    #[test]
    fn every_account_is_in_one_part_together_with_its_participant() {
        let rows = rows(700, 3 * ROWS_MAX);
        let parts = parts(&rows);
        let mut ids = BTreeSet::new();
        for part in &parts {
            assert!(part.participants.len() + part.accounts.len() <= ROWS_MAX);
            let firms: BTreeSet<&str> = part
                .participants
                .iter()
                .map(|row| row.participant_id.as_str())
                .collect();
            assert_eq!(firms.len(), part.participants.len());
            for row in part.accounts {
                assert!(firms.contains(row.participant_id.as_str()));
                assert!(ids.insert(row.user_id.clone()));
            }
        }
        assert_eq!(ids.len(), rows.accounts.len());
    }

    #[test]
    fn rows_with_large_passkeys_are_split_by_size() {
        let mut rows = rows(1, 400);
        let key = proto::admin::v1::ImportedPasskey {
            credential_id: vec![1; 1_000],
            ..Default::default()
        };
        for row in &mut rows.accounts {
            row.passkeys = vec![key.clone(); 3];
        }
        let counts: Vec<usize> = parts(&rows)
            .iter()
            .map(|part| part.accounts.len())
            .collect();
        assert_eq!(counts, [88, 88, 88, 88, 48]);
    }

    #[test]
    fn participants_without_accounts_are_imported_too() {
        let rows = rows(ROWS_MAX + 1, 0);
        let parts = parts(&rows);
        let counts: Vec<usize> = parts.iter().map(|part| part.participants.len()).collect();
        assert_eq!(counts, [ROWS_MAX, 1]);
    }

    #[test]
    fn accounts_are_grouped_by_participant_only_if_they_do_not_fit_otherwise() {
        let mixed = rows(400, 1_500);
        let mut kept = mixed.clone();
        fit_into_one_import(&mut kept, 7).unwrap();
        assert_eq!(kept.accounts, mixed.accounts);
        assert!(parts(&mixed).len() > 4);
        let mut grouped = mixed.clone();
        fit_into_one_import(&mut grouped, 4).unwrap();
        assert_eq!(parts(&grouped).len(), 4);
        assert!(fit_into_one_import(&mut grouped, 3).is_err());
    }

    #[test]
    fn a_small_file_is_one_part_whose_request_id_differs_from_the_approvals() {
        assert_eq!(parts(&rows(3, 11)).len(), 1);
        let id = Uuid::now_v7();
        assert_ne!(part_id(id, 0), id);
    }

    #[test]
    fn the_ids_of_parts_are_the_same_when_the_command_is_repeated() {
        let id = Uuid::now_v7();
        let ids: Vec<Uuid> = (0..50).map(|part| part_id(id, part)).collect();
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 50);
        for (part, made) in ids.iter().enumerate() {
            assert_eq!(*made, part_id(id, part));
            assert_eq!(made.get_version_num(), 7);
            assert_eq!(made.as_bytes()[..6], id.as_bytes()[..6]);
        }
    }

    #[test]
    fn an_import_whose_approvals_ended_is_not_resumed_by_request_id() {
        let mut failure = Failure::new(Exit::Refused, "refused");
        assert!(approvals_ended(&failure, 7).is_none());
        failure.reason = Some("NOT_APPROVED".to_owned());
        let reported = approvals_ended(&failure, 7).unwrap();
        assert!(reported.exit == Exit::Loss);
        assert!(reported.next.unwrap().starts_with("both operators"));
    }
}
