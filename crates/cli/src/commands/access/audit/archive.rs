//! `audit archive`, and the folder of archives that `audit verify` joins to the live trail.
//!
//! An archive is an export, named after its first record. It is never overwritten, because it may
//! be the only copy.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use credential::keys::checkpoint::PublicKey;
use evidence::counted;
use evidence::export::{ExportVerifier, Fault};
use proto::audit::v1::{
    AuditGapKind, ExportArchiveRequest, ListAuditTrailsRequest, PruneAuditRequest,
};
use tokio::sync::mpsc;

use super::args::Archive;
use super::{PART_BYTES, retention};
use crate::exit::{Failure, file_failure};
use crate::operator::{Operator, read_response, write_response};
use crate::render::refusal::read_failure;
use crate::render::{Output, output_file, progress};

/// The time to send one archive, besides `--timeout`.
const TRANSFER_TIME: Duration = Duration::from_secs(900);
/// The most files that one run writes.
const FILES_MAX: usize = 1_000;
/// A run starts no further file for fewer records. On a busy cluster, some expire all the time.
const FURTHER_ROWS_MIN: u64 = 100_000;

pub(super) async fn run(flags: &Archive, output: Output) -> Result<(), Failure> {
    let stored = list(&flags.folder)?;
    let node = Operator::connect(&flags.connection)
        .await?
        .with_extra_time(TRANSFER_TIME);
    if stored.is_empty() && archived_end(&node).await? > 0 {
        let what = format!(
            "{} has none of the earlier archives",
            flags.folder.display()
        );
        return Err(Failure::pre_check(what).next("mount the archives' storage, or copy them here"));
    }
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
        let path = flags.folder.join(format!("main-{first:020}.audit"));
        // An interrupted run may have stored the file already.
        if !stored.contains_key(&first) {
            Box::pin(download(&node, first, &flags.folder, &path)).await?;
            rows_min = FURTHER_ROWS_MIN;
        }
        for written in [&path, &flags.folder] {
            let synced = File::open(written).and_then(|file| file.sync_all());
            synced.map_err(|error| file_failure("write", written, &error))?;
        }
        rows += upload(&node, &path).await?;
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

/// The number of the first record after the archives; zero if there is none.
async fn archived_end(node: &Operator) -> Result<u64, Failure> {
    let request = node.request(ListAuditTrailsRequest {}, None);
    let trails = read_response(node.audit().list_audit_trails(request).await)?.trails;
    let mut gaps = trails.iter().flat_map(|trail| &trail.gaps);
    let archived = gaps.find(|gap| gap.kind() == AuditGapKind::Archived);
    Ok(archived.map_or(0, |gap| gap.end_sequence()))
}

async fn download(
    node: &Operator,
    first_sequence: u64,
    folder: &Path,
    path: &Path,
) -> Result<(), Failure> {
    let failed = |error: io::Error| file_failure("write", path, &error);
    let mut file = output_file::temporary(folder).map_err(failed)?;
    let request = node.request(ExportArchiveRequest { first_sequence }, None);
    let mut parts = read_response(node.retention().export_archive(request).await)?;
    let mut chain = ExportVerifier::default();
    while let Some(part) = parts.message().await.map_err(read_failure)? {
        chain
            .take(&part.chunk)
            .map_err(|fault| file_fault(path, &fault))?;
        file.write_all(&part.chunk).map_err(failed)?;
    }
    chain.end().map_err(|fault| file_fault(path, &fault))?;
    file.as_file().sync_all().map_err(failed)?;
    file.persist_noclobber(path)
        .map(drop)
        .map_err(|error| failed(error.error))
}

/// Reads the stored file back for the node, and returns its number of records.
async fn upload(node: &Operator, path: &Path) -> Result<u64, Failure> {
    let (sender, mut receiver) = mpsc::channel(4);
    let (report, reported) = std::sync::mpsc::sync_channel(1);
    let (mut file, name) = (crate::stream::open_binary(path)?, path.to_owned());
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
        Failure { what, ..failure }
            .next("correct that cause, and repeat the command; move the file away only if it is reported as damaged")
    })?;
    Ok(pruned.event_count)
}

/// The folder's archives, by their first record.
fn list(folder: &Path) -> Result<BTreeMap<u64, PathBuf>, Failure> {
    let failed = |error: io::Error| file_failure("read", folder, &error);
    let mut archives = BTreeMap::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let first = name.and_then(|name| {
            name.strip_prefix("main-")?
                .strip_suffix(".audit")?
                .parse::<u64>()
                .ok()
        });
        archives.extend(first.map(|first| (first, path)));
    }
    Ok(archives)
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
pub(super) fn verify_rest(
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

/// Verifies a folder's archives, once for all the trails that continue them.
pub(super) struct ArchiveJoiner<'a> {
    folder: Option<&'a Path>,
    keys: &'a [PublicKey],
    verified: BTreeMap<u64, ExportVerifier>,
}

impl<'a> ArchiveJoiner<'a> {
    /// Without a folder, each trail is verified on its own.
    pub(super) fn new(folder: Option<&'a Path>, keys: &'a [PublicKey]) -> Self {
        Self {
            folder,
            keys,
            verified: BTreeMap::new(),
        }
    }

    /// Returns a verifier that has read the archives before record `first`.
    pub(super) fn verifier_at(&mut self, first: u64) -> Result<ExportVerifier, Failure> {
        let Some(folder) = self.folder else {
            return Ok(ExportVerifier::trusting(self.keys));
        };
        if let Some(chain) = self.verified.get(&first) {
            return Ok(chain.clone());
        }
        let mut chain = ExportVerifier::joining(self.keys);
        for (_, path) in list(folder)?.range(..first) {
            verify_rest(&mut chain, crate::stream::open_binary(path)?, path)?;
            chain
                .next_file()
                .map_err(|fault| file_fault(path, &fault))?;
        }
        self.verified.insert(first, chain.clone());
        Ok(chain)
    }

    /// Returns a verifier for the node's trail.
    pub(super) async fn verifier_for(
        &mut self,
        node: &Operator,
    ) -> Result<ExportVerifier, Failure> {
        if self.folder.is_none() {
            return self.verifier_at(0);
        }
        self.verifier_at(archived_end(node).await?)
    }
}
