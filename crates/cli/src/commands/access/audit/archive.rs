//! `audit archive`: stores the expired records, and reads them back for a node.
//!
//! An archive is an export, named after its first record. It is never overwritten, because it may
//! be the only copy. Nor is it renamed, so an interrupted run may leave a part of one, which
//! write-once storage keeps. The next run stores a numbered copy beside it, and only the last copy
//! counts.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use evidence::counted;
use evidence::export::{ExportVerifier, Fault};
use proto::ErrorReason;
use proto::audit::v1::{
    AuditGapKind, ExportArchiveRequest, ListAuditTrailsRequest, PruneAuditRequest,
};
use tokio::sync::mpsc;

use super::args::Archive;
use super::store::ArchiveStore;
use super::{PART_BYTES, retention};
use crate::commands::trail_files::parse_archive_name;
use crate::exit::{Exit, Failure, file_failure};
use crate::operator::{Operator, read_response, write_response};
use crate::render::refusal::read_failure;
use crate::render::{Output, progress};

/// The time to send one archive, besides `--timeout`.
const TRANSFER_TIME: Duration = Duration::from_secs(900);
/// The most files that one run writes.
const FILES_MAX: usize = 1_000;
/// A run starts no further file for fewer records. On a busy cluster, some expire all the time.
const FURTHER_ROWS_MIN: u64 = 100_000;
/// The most copies of one archive. A store that damages every file would get one at each run.
const COPIES_MAX: usize = 100;

pub(super) async fn run(flags: &Archive, output: Output) -> Result<(), Failure> {
    let _lock = lock_profile(&flags.connection.profile)?;
    let store = ArchiveStore {
        location: &flags.folder,
        program: flags.store.as_deref(),
    };
    let stored = last_copies(Box::pin(store.list()).await?);
    let node = Operator::connect(&flags.connection)
        .await?
        .with_extra_time(TRANSFER_TIME);
    let floor = archived_end(&node).await?;
    if stored.is_empty() && floor > 0 {
        let what = format!(
            "{} has none of the earlier archives",
            flags.folder.display()
        );
        return Err(Failure::pre_check(what).next("mount the archives' storage, or copy them here"));
    }
    let archiver = Archiver {
        cluster: node.status().await?.cluster,
        node: &node,
        store,
        output,
    };
    let (mut files, mut rows, mut rows_min) = (Vec::new(), 0, 1);
    while files.len() < FILES_MAX {
        let next = retention::read(&node).await?;
        if !next.obstacle.is_empty() {
            let what = format!("cannot archive: {}", next.obstacle);
            return Err(Failure::pre_check(what).next("tidemark audit retention"));
        }
        if next.due_count < rows_min {
            break;
        }
        let first = next.first_sequence;
        if let Some((_, newest)) = stored.range(..first).next_back()
            && files.is_empty()
        {
            Box::pin(archiver.check_newest(newest, floor)).await?;
        }
        // An interrupted run may have stored the file already, or a part of it.
        let earlier = stored.get(&first);
        let (count, path) = match Box::pin(archiver.reuse(earlier)).await? {
            Some(pruned) => pruned,
            None => {
                rows_min = FURTHER_ROWS_MIN;
                Box::pin(archiver.write(first, earlier)).await?
            }
        };
        rows += count;
        output.note(&format!("node {} verified {}", node.node(), path.display()));
        files.push(path);
    }
    output.data(
        &serde_json::json!({ "rows": rows, "files": files }),
        || match rows {
            0 => "no record is due; see tidemark audit retention".to_owned(),
            _ => format!(
                "archived {}; the nodes now delete them",
                counted(rows, "record")
            ),
        },
    )
}

/// Keeps a second run of the script out. It would take this run's unfinished file for a damaged
/// one. The store itself cannot hold a lock, because nothing is deleted.
fn lock_profile(profile: &Path) -> Result<Option<File>, Failure> {
    // Connecting reports a missing profile.
    let Some(file) = profile
        .is_file()
        .then(|| File::open(profile).ok())
        .flatten()
    else {
        return Ok(None);
    };
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        let what = format!("another run is archiving with {}", profile.display());
        return Err(Failure::pre_check(what).next("wait until it has ended"));
    }
    Ok(Some(file))
}

/// The number of the first record after the archives; zero if there is none.
async fn archived_end(node: &Operator) -> Result<u64, Failure> {
    let request = node.request(ListAuditTrailsRequest {}, None);
    let trails = read_response(node.audit().list_audit_trails(request).await)?.trails;
    let mut gaps = trails.iter().flat_map(|trail| &trail.gaps);
    let archived = gaps.find(|gap| gap.kind() == AuditGapKind::Archived);
    Ok(archived.map_or(0, |gap| gap.end_sequence()))
}

/// An intact archive, as the store returned it.
struct StoredArchive {
    file: File,
    path: PathBuf,
    /// The number after its last record.
    end: u64,
}

/// Moves one cluster's records from a node to the store.
struct Archiver<'a> {
    node: &'a Operator,
    store: ArchiveStore<'a>,
    cluster: String,
    output: Output,
}

impl Archiver<'_> {
    /// Warns if the store's newest archive does not reach the `floor`. A refusal would not bring
    /// those records back, and would let the nodes' disks fill.
    async fn check_newest(&self, newest: &StoredCopy, floor: u64) -> Result<(), Failure> {
        let problem = match self.read_back(&newest.name).await {
            Ok(found) if found.end >= floor => return Ok(()),
            Ok(found) => format!("no file has records {} to {}", found.end, floor - 1),
            Err(damage) if damage.exit == Exit::Mismatch => damage.what,
            Err(failure) => return Err(failure),
        };
        self.output.note(&format!(
            "warning: {problem}; the nodes have deleted them, so check that {} is the right store",
            self.store.location.display()
        ));
        Ok(())
    }

    /// Has the node verify the copy that an earlier run stored. Returns its number of records and its
    /// name, or `None` if a new copy is needed.
    async fn reuse(&self, earlier: Option<&StoredCopy>) -> Result<Option<(u64, PathBuf)>, Failure> {
        let Some(earlier) = earlier else {
            return Ok(None);
        };
        // Only the node can check the signatures, and that the records are due.
        let is_bad = |failure: &Failure| {
            failure.exit == Exit::Mismatch || failure.is(ErrorReason::BadValues)
        };
        match self.prune(&earlier.name).await {
            Err(failure) if is_bad(&failure) && earlier.count < COPIES_MAX => {
                self.output
                    .note(&format!("{}; storing another copy", failure.what));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Stores a new copy of the archive that starts with record `first`, and has the node verify it.
    async fn write(
        &self,
        first: u64,
        earlier: Option<&StoredCopy>,
    ) -> Result<(u64, PathBuf), Failure> {
        let mut copy = earlier.map_or(1, |earlier| earlier.number.saturating_add(1));
        let path = self.store.path(&file_name(first, copy));
        let (content, end) = Box::pin(download(self.node, first, &path)).await?;
        // In a bucket, the upload of a killed run may end later, and replace the file of that name.
        // So the name must differ whenever the records do, and the longest copy must be the last.
        if self.store.program.is_some() {
            copy = copy.max(end);
        }
        let name = file_name(first, copy);
        self.store.put(&name, content).await?;
        self.prune(&name).await
    }

    async fn prune(&self, name: &str) -> Result<(u64, PathBuf), Failure> {
        let found = self.read_back(name).await?;
        let count = upload(self.node, found.file, &found.path).await?;
        Ok((count, found.path))
    }

    /// Fails with `Exit::Mismatch` only if the file is damaged.
    async fn read_back(&self, name: &str) -> Result<StoredArchive, Failure> {
        let (mut file, path) = (self.store.get(name).await?, self.store.path(name));
        let mut chain = ExportVerifier::default();
        let verified = verify_rest(&mut chain, &mut file, &path)
            .and_then(|()| chain.end().map_err(|fault| file_fault(&path, &fault)));
        let summary = verified.map_err(|failure| {
            if failure.exit != Exit::Mismatch {
                return failure;
            }
            failure.next("the nodes keep these records; repair the storage, and repeat")
        })?;
        let cluster = summary.trail.map(|trail| trail.cluster().to_string());
        if let Some(other) = cluster.filter(|other| *other != self.cluster) {
            let what = format!("{} is an archive of cluster {other}", path.display());
            let next = "give each cluster, also a restored one, its own folder or prefix";
            return Err(Failure::pre_check(what).next(next));
        }
        file.rewind()
            .map_err(|error| file_failure("read", &path, &error))?;
        let end = summary.head.unwrap_or_default().sequence;
        Ok(StoredArchive { file, path, end })
    }
}

/// Receives an archive in a temporary file, so that a lost node leaves nothing in the store. Also
/// returns the number after its last record.
async fn download(
    node: &Operator,
    first_sequence: u64,
    path: &Path,
) -> Result<(File, u64), Failure> {
    let failed = |error: io::Error| {
        file_failure("write a temporary file in", &std::env::temp_dir(), &error)
            .next("set TMPDIR to a folder with room for one archive")
    };
    let mut file = tempfile::tempfile().map_err(failed)?;
    let request = node.request(ExportArchiveRequest { first_sequence }, None);
    let mut parts = read_response(node.retention().export_archive(request).await)?;
    let mut chain = ExportVerifier::default();
    while let Some(part) = parts.message().await.map_err(read_failure)? {
        chain
            .take(&part.chunk)
            .map_err(|fault| file_fault(path, &fault))?;
        file.write_all(&part.chunk).map_err(failed)?;
    }
    let summary = chain.end().map_err(|fault| file_fault(path, &fault))?;
    Ok((file, summary.head.unwrap_or_default().sequence))
}

/// Sends the stored file to the node, and returns its number of records.
async fn upload(node: &Operator, mut file: File, path: &Path) -> Result<u64, Failure> {
    let (sender, mut receiver) = mpsc::channel(4);
    let (report, reported) = std::sync::mpsc::sync_channel(1);
    let name = path.to_owned();
    std::thread::spawn(move || {
        loop {
            let chunk = match read_part(&mut file, &name) {
                Ok(chunk) => chunk,
                Err(failure) => break drop(report.send(failure)),
            };
            let last = chunk.is_empty();
            // If the node ended the upload, its response has the reason.
            if sender
                .blocking_send(PruneAuditRequest { chunk, last })
                .is_err()
                || last
            {
                break;
            }
        }
    });
    let chunks = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    let response = node
        .retention()
        .prune_audit(node.request(chunks, None))
        .await;
    if let Ok(failure) = reported.try_recv() {
        return Err(failure);
    }
    let pruned = write_response(response).map_err(|failure| {
        let what = format!("{}: {}", path.display(), failure.what);
        Failure { what, ..failure }.next("correct that cause, and repeat the command")
    })?;
    Ok(pruned.event_count)
}

/// The last stored copy of an archive.
#[derive(Default)]
struct StoredCopy {
    /// Each copy has a greater number than the earlier ones. The plain name is copy 1.
    number: u64,
    name: String,
    /// The number of copies, including this one.
    count: usize,
}

fn file_name(first: u64, copy: u64) -> String {
    match copy {
        1 => format!("main-{first:020}.audit"),
        _ => format!("main-{first:020}.{copy}.audit"),
    }
}

/// The last copy of each archive among these names, by its first record.
fn last_copies(names: Vec<String>) -> BTreeMap<u64, StoredCopy> {
    let mut copies: BTreeMap<u64, StoredCopy> = BTreeMap::new();
    for name in names {
        if let Some((first, number)) = parse_archive_name(&name) {
            let last = copies.entry(first).or_default();
            last.count += 1;
            if last.number <= number {
                (last.number, last.name) = (number, name);
            }
        }
    }
    copies
}

pub(super) fn file_fault(path: &Path, fault: &Fault) -> Failure {
    let what = format!("{}: {fault}", path.display());
    if fault.is_newer() {
        return Failure::newer(what);
    }
    Failure::mismatch(what)
}

/// Reads the next part of a file; it is empty at the end.
pub(super) fn read_part(file: impl Read, path: &Path) -> Result<Vec<u8>, Failure> {
    let mut part = Vec::with_capacity(PART_BYTES);
    let read = file.take(PART_BYTES as u64).read_to_end(&mut part);
    read.map(|_| part)
        .map_err(|error| file_failure("read", path, &error))
}

/// Passes the rest of a file to the verifier.
fn verify_rest(
    chain: &mut ExportVerifier,
    mut file: impl Read,
    path: &Path,
) -> Result<(), Failure> {
    let progress = progress::bytes("verifying");
    loop {
        let part = read_part(&mut file, path)?;
        if part.is_empty() {
            progress.finish_and_clear();
            return Ok(());
        }
        chain
            .take(&part)
            .map_err(|fault| file_fault(path, &fault))?;
        progress.inc(part.len() as u64);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_copy_of_each_archive_counts() {
        let mut names = [(0, 1), (0, 10), (0, 2), (57, 1)]
            .map(|(first, copy)| file_name(first, copy))
            .to_vec();
        names.extend(["main-57.old.audit", "main-9.audit.part"].map(str::to_owned));
        let copies = last_copies(names);
        let found: Vec<&str> = copies.values().map(|copy| copy.name.as_str()).collect();
        assert_eq!(
            found,
            [
                "main-00000000000000000000.10.audit",
                "main-00000000000000000057.audit"
            ]
        );
    }

    #[test]
    fn second_run_with_the_same_profile_is_refused() {
        let profile = tempfile::NamedTempFile::new().unwrap();
        let _running = lock_profile(profile.path()).unwrap();
        let refused = lock_profile(profile.path()).unwrap_err();
        assert!(refused.what.starts_with("another run"), "{refused}");
    }
}
