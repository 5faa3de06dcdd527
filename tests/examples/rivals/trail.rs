//! Lengthens the audit trail of a stopped single node, far faster than a load could.
//!
//! The records are inserted at the node's snapshot, which is rewritten with the new head. The node
//! replays the rest of its log on top of them.

use std::fs;
use std::path::Path;

use consensus::storage::audit::Trail;
use consensus::storage::snapshot::Folder;
use consensus::storage::{image, layout};
use domain::audit::help_desk::{Attempt, Cause, LoginTag, Reference};
use domain::audit::{Head, Kind, Row, Verdict};
use domain::{AccountId, ParticipantId, State};

const ACCOUNTS: u64 = 100_000;
const ACCOUNTS_PER_PARTICIPANT: u64 = 1_000;
const BATCH_ROWS: u64 = 100;
/// The time between records. Ten million then span 58 days.
const INTERVAL_MS: u64 = 500;

/// The arguments of `rivals grow-trail`.
#[derive(clap::Args)]
pub(crate) struct Growth {
    /// The node's data folder. It must hold a snapshot.
    #[arg(long)]
    data: std::path::PathBuf,
    /// The minimum number of records afterwards.
    #[arg(long)]
    records: u64,
    /// An account that gets a fixed number of the new records, evenly spread.
    #[arg(long)]
    account: AccountId,
    /// The number of new records for that account.
    #[arg(long)]
    matches: u64,
}

fn entries(folder: &Path) -> impl Iterator<Item = std::path::PathBuf> + use<> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path())
}

impl Growth {
    /// Extends the trail, and prints its new number of records.
    pub(crate) fn run(&self) {
        let snapshots = entries(&self.data.join("snapshots/main.e1"));
        let path = snapshots.filter(|path| path.extension().is_some_and(|it| it == "snapshot"));
        let path = path.max().expect("the node has no snapshot");
        let snapshot = image::read(&path).unwrap();
        let line = &snapshot.header.reference;
        // Delete older snapshots, which refer to the old head.
        Folder::open(&self.data, line).unwrap().sweep(&[]).unwrap();

        let kept = 0..snapshot.state.header().audit.sequence;
        let kept = Trail::open(&self.data, line)
            .unwrap()
            .rows(kept, usize::MAX);
        let (kept, folder) = (kept.unwrap(), layout::audit(&self.data, line));
        fs::remove_dir_all(&folder).unwrap();
        let trail = Trail::open(&self.data, line).unwrap();
        for batch in kept.chunks(BATCH_ROWS.try_into().unwrap()) {
            trail.append(batch).unwrap();
        }
        self.extend(&trail, &folder, kept.last().unwrap());
        trail.sync().unwrap();

        let rows = snapshot.state.rows().map(|mut row| {
            if let domain::Row::Header(header) = &mut row {
                header.audit = trail.head();
            }
            row
        });
        image::write(&path, &snapshot.header, &State::from_rows(rows).unwrap()).unwrap();
        println!("{}", trail.head().sequence);
    }

    fn extend(&self, trail: &Trail, folder: &Path, last: &Row) {
        let start = trail.head().sequence;
        let spacing = self.records.saturating_sub(start) / self.matches;
        assert!(spacing > 0, "the trail has {start} records already");
        let append_batch = || {
            let mut head = trail.head();
            let batch = (0..BATCH_ROWS).map(|_| {
                let mut row = login(last, head);
                row.at = last
                    .at
                    .minus(self.records.saturating_sub(head.sequence) * INTERVAL_MS);
                let added = head.sequence - start;
                if added.is_multiple_of(spacing) && added / spacing < self.matches {
                    row.account = Some(self.account.clone());
                    row.verdict = Verdict::Failed;
                    row.attempt = Some(Box::new(Attempt {
                        reference: Some(Reference::new(row.at, &head.hash.0)),
                        login: Some(LoginTag::from_nonce(&u128::from(added).to_le_bytes())),
                        cause: Some(Cause::WrongPassword),
                        ..Attempt::default()
                    }));
                }
                head = row.head();
                row
            });
            trail.append(&batch.collect::<Vec<_>>()).unwrap();
        };
        while trail.head().sequence < self.records {
            append_batch();
        }
        // A start and a search both read the newest segment in full. It begins here in every trail,
        // so that two trails differ only in their length.
        let files = entries(folder).count();
        while entries(folder).count() == files {
            append_batch();
        }
    }
}

/// A login record that follows `head`. Successive ones name different accounts and participants.
fn login(template: &Row, head: Head) -> Row {
    let number = head.sequence * 7_919 % ACCOUNTS;
    let participant = format!("C{:05}", number / ACCOUNTS_PER_PARTICIPANT);
    let account = format!("{participant}U{number}");
    Row {
        sequence: head.sequence,
        previous: head.hash,
        kind: Kind::LoginVerified,
        verdict: Verdict::Done,
        account: Some(AccountId::parse(&account).unwrap()),
        participant: Some(ParticipantId::parse(&participant).unwrap()),
        by: account,
        ..template.clone()
    }
}
