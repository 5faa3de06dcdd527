//! `backup`: takes, verifies and shows backups.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use bytesize::ByteSize;
use domain::topology::backup::Backup;
use proto::operator::v1::TakeBackupRequest;

use self::args::{Backup as Flags, Show, Take, Verify};
use self::download::Download;
use super::format::listed;
use super::key::file::KeyFile;
use crate::commands::already;
use crate::commands::interrupt::Interrupts;
use crate::exit::{Failure, file_failure};
use crate::operator::Operator;
use crate::render::{Output, local_time};

pub mod args;
mod download;
pub(crate) mod drill;
mod export;
mod file;
mod keys;
mod piped;
mod recover;
mod removals;
mod restore;
mod settings;
mod upload;

/// Runs a backup command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Flags, output: Output) -> Result<(), Failure> {
    match flags {
        Flags::Take(flags) => take(flags, output).await,
        Flags::Verify(flags) if flags.online => verify_online(flags, output).await,
        Flags::Verify(flags) => verify(flags, output),
        Flags::Diff(flags) => recover::diff(flags, output).await,
        Flags::Recover(flags) => {
            already(&flags.change, recover::recover(flags, output).await, output)
        }
        Flags::Show(flags) => show(flags, output),
        Flags::Restore(flags) => restore::run(flags, output),
        Flags::Export(flags) => export::run(flags, output),
    }
}

fn document(backup: &Backup) -> serde_json::Value {
    serde_json::json!({
        "backup": backup.id.to_string(),
        "cluster": backup.cluster.to_string(),
        "title": backup.title,
        "line": "main",
        "epoch": backup.epoch,
        "log_id": backup.log.to_string(),
        "clock": local_time::format(backup.clock),
        "accounts": backup.accounts,
        "account_digest": backup.digests.account.to_string(),
        "full_digest": backup.digests.full.to_string(),
        "audit_records": backup.audit.sequence,
        "audit_head": backup.audit.hash.to_string(),
        "taken": local_time::format(backup.taken_at),
        "taken_by": backup.by,
        "node": backup.node.0,
        "keys": backup.keys,
    })
}

fn text(backup: &Backup) -> String {
    format!(
        "backup    {}\n\
         cluster   {} ({}), main line, epoch {}\n\
         entry     {}, at {}\n\
         accounts  {}\n\
         account   {}\n\
         full      {}\n\
         audit     {} records, head {}\n\
         taken     {} by {} at node {}\n\
         keys      {} (needed from the key file to restore)",
        backup.id,
        backup.cluster,
        backup.title,
        backup.epoch,
        backup.log,
        local_time::format(backup.clock),
        backup.accounts,
        backup.digests.account,
        backup.digests.full,
        backup.audit.sequence,
        backup.audit.hash,
        local_time::format(backup.taken_at),
        backup.by,
        backup.node,
        listed(&backup.keys),
    )
}

/// A temporary file beside the destination, deleted on drop unless it was renamed.
struct PartialFile {
    file: File,
    path: PathBuf,
    done: bool,
}

impl PartialFile {
    fn begin(out: &Path) -> Result<Self, Failure> {
        if out.exists() {
            let what = format!("{} already exists", out.display());
            return Err(Failure::pre_check(what).next("choose another file with --out"));
        }
        let mut name = out.as_os_str().to_owned();
        name.push(".part");
        let path = PathBuf::from(name);
        let opened = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path);
        let failed = |error: &io::Error| file_failure("write", &path, error);
        let file = opened.map_err(|error| failed(&error))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let what = format!(
                    "another backup is being written to {}; wait for it, or choose another --out",
                    path.display()
                );
                return Err(Failure::pre_check(what));
            }
            Err(TryLockError::Error(error)) => return Err(failed(&error)),
        }
        // Discard the remains of a run that was killed.
        let left = file.metadata().map_err(|error| failed(&error))?.len();
        if left > 0 {
            file.set_len(0).map_err(|error| failed(&error))?;
        }
        Ok(Self {
            file,
            path,
            done: false,
        })
    }

    fn failed(&self, error: &io::Error) -> Failure {
        let failure = file_failure("write", &self.path, error);
        if error.kind() == io::ErrorKind::StorageFull {
            return failure.next(
                "free disk space, or choose another disk with --out; the partial file was \
                     deleted",
            );
        }
        failure
    }

    /// Fsyncs and verifies the file, then renames it.
    fn end(mut self, out: &Path) -> Result<(), Failure> {
        self.file.sync_all().map_err(|error| self.failed(&error))?;
        file::verify_checksum(&self.path)?;
        consensus::storage::layout::rename(&self.path, out).map_err(|error| self.failed(&error))?;
        self.done = true;
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.done {
            // A partial backup is useless, and may have filled the disk.
            drop(fs::remove_file(&self.path));
        }
    }
}

/// Takes a backup. An interrupt deletes the partial file.
async fn take(flags: &Take, output: Output) -> Result<(), Failure> {
    let mut interrupts = Interrupts::catch()?;
    let is_piped = piped::is_pipe(&flags.out);
    tokio::select! {
        biased;
        () = interrupts.recv() => Err(Failure::internal(match is_piped {
            true => "interrupted; the backup is incomplete, so discard the output",
            false => "interrupted; no backup was taken, and the partial file was deleted",
        })),
        done = download(flags, is_piped, output) => done,
    }
}

async fn download(flags: &Take, is_piped: bool, output: Output) -> Result<(), Failure> {
    let reason = flags.change.reason.clone().unwrap_or_default();
    if reason.is_empty() {
        let what = "a backup requires a reason for the audit trail";
        return Err(Failure::usage(what).next("add --reason TEXT"));
    }
    // The parent directory must be known, to fsync it.
    let out = std::path::absolute(&flags.out);
    let out = &out.map_err(|error| file_failure("write", &flags.out, &error))?;
    crate::stream::refuse_terminal(out)?;
    let part = (!is_piped).then(|| PartialFile::begin(out)).transpose()?;
    let node = Operator::connect(&flags.connection).await?;
    let message = TakeBackupRequest {
        reason,
        ..Default::default()
    };
    let parts = node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        let document = serde_json::json!({ "dry_run": true, "file": flags.out });
        return output.data(&document, || {
            format!(
                "dry run: node {} can take a backup now; no file was written",
                node.node()
            )
        });
    }
    let mut download = Download::new(&node, parts);
    let backup = match part {
        Some(part) => save(&mut download, part, out).await?,
        None => piped::forward(&mut download, out).await?,
    };
    let bytes = download.finish();
    let mut document = document(&backup);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("file".to_owned(), serde_json::json!(out));
        fields.insert("bytes".to_owned(), serde_json::json!(bytes));
    }
    output.data(&document, || {
        let (file, size) = (out.display(), ByteSize(bytes));
        let saved = if is_piped {
            Path::new("FILE")
        } else {
            out.as_path()
        };
        format!(
            "{}\nfile      {file}, {size}\nnext: tidemark backup verify {} --online",
            text(&backup),
            saved.display()
        )
    })
}

/// Writes the download to a file, verifies it, and returns its header.
async fn save(
    download: &mut Download,
    mut part: PartialFile,
    out: &Path,
) -> Result<Backup, Failure> {
    while let Some(next) = download.receive().await? {
        let written = part.file.write_all(&next.chunk);
        written.map_err(|error| part.failed(&error))?;
    }
    part.end(out)?;
    file::header(out)
}

async fn verify_online(flags: &Verify, output: Output) -> Result<(), Failure> {
    let node = upload::connect(&flags.connection.get("verify offline with --keys FILE")?).await?;
    let (backup, secrets) = upload::send(&node, &flags.file, upload::Purpose::Record).await?;
    let mut document = document(&backup);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("verified".to_owned(), serde_json::json!("content"));
        fields.insert("sealed_values".to_owned(), serde_json::json!(secrets));
        fields.insert(
            "verified_by_node".to_owned(),
            serde_json::json!(node.node()),
        );
    }
    output.data(&document, || format!(
        "{}\nverified: by node {}; the digests of {} accounts match; all {secrets} secrets decrypt", text(&backup), node.node(), backup.accounts))
}

fn verify(flags: &Verify, output: Output) -> Result<(), Failure> {
    let Some(keys) = &flags.keys else {
        local_time::use_utc();
        let backup = file::verify_checksum(&flags.file)?;
        let mut document = document(&backup);
        if let Some(fields) = document.as_object_mut() {
            fields.insert("verified".to_owned(), serde_json::json!("checksum"));
        }
        return output.data(&document, || {
            format!(
                "{}\n\
                     verified: checksum only; add --keys FILE or --online to verify authenticity and contents",
                text(&backup)
            )
        });
    };
    let keys = KeyFile::read(keys, &flags.key_source)?;
    output.note("decrypting the backup and recomputing its digests");
    let opened = file::open(&flags.file, &keys)?;
    let mut document = document(&opened.backup);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("verified".to_owned(), serde_json::json!("content"));
        fields.insert(
            "sealed_values".to_owned(),
            serde_json::json!(opened.secret_count),
        );
    }
    output.data(&document, || {
        format!(
            "{}\n\
                 verified: authenticated with key {}; the digests of {} accounts match; all {} \
                 secrets decrypt",
            text(&opened.backup),
            opened.backup.keys.first().copied().unwrap_or_default(),
            opened.backup.accounts,
            opened.secret_count,
        )
    })
}

fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    local_time::use_utc();
    let backup = file::header(&flags.file)?;
    output.data(&document(&backup), || text(&backup))?;
    output.note("not verified; to verify it, run tidemark backup verify FILE --keys FILE");
    Ok(())
}
