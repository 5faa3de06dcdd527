//! The layout of a node's data folder, and durable file operations.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use domain::topology::centre::nodes::DroppedTail;
use domain::{LineId, LineRef, NodeId, SessionId};

use crate::storage::files::{self, File, FileExt as _};

/// The name of a line in paths.
#[must_use]
pub fn line_name(line: &LineRef) -> String {
    match &line.line {
        LineId::Main => format!("main.e{}", line.epoch),
        LineId::Branch { session, genesis } => {
            // A prefix of the digest distinguishes branches. The store keeps the full digest.
            let digest: String = genesis.to_string().chars().take(16).collect();
            format!("branch.{session}.{digest}.e{}", line.epoch)
        }
    }
}

/// The lock file that keeps a second process out of the data folder.
#[must_use]
pub fn lock(data: &Path) -> PathBuf {
    data.join("lock")
}

/// The folder of the write-ahead log.
#[must_use]
pub fn wal(data: &Path) -> PathBuf {
    data.join("wal")
}

/// The folder in which releases up to 0.2.0 kept the log.
#[must_use]
pub fn old_store(data: &Path) -> PathBuf {
    data.join("store")
}

/// The work folder in which the log of a release up to 0.2.0 is converted to the current format.
#[must_use]
pub fn migration(data: &Path) -> PathBuf {
    data.join("migration")
}

/// The file that holds the number of write batches that the store has acknowledged.
#[must_use]
pub fn acknowledged(data: &Path) -> PathBuf {
    data.join("acknowledged")
}

/// The folder of a line's snapshots.
#[must_use]
pub fn snapshots(data: &Path, line: &LineRef) -> PathBuf {
    data.join("snapshots").join(line_name(line))
}

/// The size of the largest snapshot of any line in the data folder; 0 without one.
#[must_use]
pub fn largest_snapshot_bytes(data: &Path) -> u64 {
    let paths = |folder: PathBuf| {
        let entries = files::read_dir(folder).into_iter().flatten().flatten();
        entries.map(|entry| entry.path())
    };
    paths(data.join("snapshots"))
        .flat_map(paths)
        .filter_map(|path| Some(File::open(&path).ok()?.metadata().ok()?.len()))
        .max()
        .unwrap_or(0)
}

/// Lists the snapshot folders of a session's branches, for any genesis and epoch.
#[must_use]
pub fn branch_snapshots(data: &Path, session: &SessionId) -> Vec<PathBuf> {
    let start = format!("branch.{session}.");
    let matches_session = |name: &str| {
        let rest = name.strip_prefix(&start);
        let parts = rest.and_then(|rest| rest.split_once(".e"));
        parts.is_some_and(|(digest, epoch)| !digest.contains('.') && epoch.parse::<u64>().is_ok())
    };
    let folders = files::read_dir(data.join("snapshots"));
    let folders = folders.into_iter().flatten().flatten();
    folders
        .map(|folder| folder.path())
        .filter(|path| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(matches_session)
        })
        .collect()
}

/// The genesis file of a session's branch. It is outside `snapshots/`, where old files are deleted.
#[must_use]
pub fn genesis(data: &Path, session: &SessionId) -> PathBuf {
    data.join("genesis").join(format!("{session}.genesis"))
}

/// The file that holds the main line's initial state in an epoch after a promotion.
#[must_use]
pub fn epoch_genesis(data: &Path, line: &LineRef) -> PathBuf {
    data.join("genesis").join(line_name(line))
}

/// The folder that holds all audit trails.
#[must_use]
pub fn audit_root(data: &Path) -> PathBuf {
    data.join("audit")
}

/// The folder of the audit trails' index, which can be rebuilt from them.
#[must_use]
pub fn audit_index(data: &Path) -> PathBuf {
    data.join("audit-index")
}

/// The folder of a line's audit trail.
#[must_use]
pub fn audit(data: &Path, line: &LineRef) -> PathBuf {
    audit_root(data).join(line_name(line))
}

/// Extracts the session id from a branch's [`line_name`]. Returns `None` for any other name.
#[must_use]
pub fn branch_session(name: &str) -> Option<SessionId> {
    let mut parts = name.strip_prefix("branch.")?.rsplitn(3, '.');
    let (epoch, digest, session) = (parts.next()?, parts.next()?, parts.next()?);
    epoch.strip_prefix('e')?.parse::<u64>().ok()?;
    let is_digest = digest.len() == 16 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    SessionId::parse(session).ok().filter(|_| is_digest)
}

/// The name prefix of trails that hold rows dropped by a promotion. No line name starts with it.
const DROPPED: &str = "dropped.";

/// The name of the audit trail that holds an old main line's rows that a promotion dropped.
#[must_use]
pub fn dropped_name(tail: &DroppedTail) -> String {
    let head: String = tail.head.hash.to_string().chars().take(16).collect();
    format!("{DROPPED}e{}.{head}", tail.epoch)
}

/// Whether `name` is a valid name for an audit trail of rows that a promotion dropped.
#[must_use]
pub fn is_dropped(name: &str) -> bool {
    let allowed = |one: char| one.is_ascii_alphanumeric() || one == '.';
    name.starts_with(DROPPED) && name.chars().all(allowed)
}

/// The folder of the named audit trail of rows that a promotion dropped.
#[must_use]
pub fn dropped(data: &Path, name: &str) -> PathBuf {
    data.join("audit").join(name)
}

/// The file of the log entries that a promotion dropped. It is in the folder of their audit trail.
#[must_use]
pub fn dropped_log(data: &Path, name: &str) -> PathBuf {
    dropped(data, name).join("entries.log")
}

/// The name of a node's local audit trail of read requests. No line has this name.
pub const READS: &str = "reads";

/// The folder of the node's audit trail of read requests.
#[must_use]
pub fn reads(data: &Path) -> PathBuf {
    data.join("audit").join(READS)
}

/// The name prefix of folders that hold the audit trails of a former node id.
const FORMER: &str = "audit.";

/// The folder of the audit trails that this node wrote under a former node id.
#[must_use]
pub fn former_audit(data: &Path, former: NodeId) -> PathBuf {
    data.join(format!("{FORMER}{former}"))
}

/// Lists the former node ids that have audit trails in this data folder.
///
/// # Errors
/// If the folder cannot be read.
pub fn former_node_ids(data: &Path) -> io::Result<BTreeSet<NodeId>> {
    let entries = match files::read_dir(data) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        Err(error) => return Err(error),
    };
    let mut ids = BTreeSet::new();
    for entry in entries {
        let name = entry?.file_name();
        let id = name.to_str().and_then(|name| name.strip_prefix(FORMER));
        ids.extend(id.and_then(|id| id.parse().ok()).map(NodeId));
    }
    Ok(ids)
}

/// The file in which signed statements of an audit trail's latest hash (checkpoints) are kept.
#[must_use]
pub fn checkpoints(trail: &Path) -> PathBuf {
    trail.join("checkpoints")
}

/// Fsyncs a folder, so that new and renamed entries in it survive a power cut.
///
/// # Errors
/// If a file system operation fails.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Rewrites and fsyncs the last `bytes` of a file that an earlier process wrote.
///
/// If that process's fsync failed, Linux has marked the pages clean. They can still be read, but
/// another fsync would skip them unless they are written again.
///
/// # Errors
/// If a file system operation fails.
pub fn resync_tail(path: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    let start = length.saturating_sub(bytes);
    let mut tail = vec![0; usize::try_from(length - start).map_err(io::Error::other)?];
    file.read_exact_at(&mut tail, start)?;
    file.write_all_at(&tail, start)?;
    file.sync_data()
}

/// Durably creates the folder and any missing parents.
///
/// # Errors
/// If a file system operation fails.
pub fn create_folder(folder: &Path) -> io::Result<()> {
    if files::is_dir(folder) {
        return Ok(());
    }
    if let Some(parent) = folder.parent().filter(|p| !p.as_os_str().is_empty()) {
        create_folder(parent)?;
        match files::create_dir(folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        return sync_folder(parent);
    }
    files::create_dir_all(folder)
}

/// Renames `from` to `to`, and fsyncs the folder. Both paths must be in the same folder.
///
/// # Errors
/// If a file system operation fails.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    files::rename(from, to)?;
    match to.parent() {
        Some(folder) => sync_folder(folder),
        None => Ok(()),
    }
}

/// Removes the folder and its contents, if it exists.
///
/// # Errors
/// If a file system operation fails.
pub fn remove_folder(folder: &Path) -> io::Result<()> {
    match files::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes the file, if it exists.
///
/// # Errors
/// If a file system operation fails.
pub fn remove_file(file: &Path) -> io::Result<()> {
    match files::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

pub(crate) fn create_parent(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), create_folder)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn size_of_the_largest_snapshot_file_is_taken_over_the_main_line_and_all_branches() {
        let data = tempfile::tempdir().unwrap();
        assert_eq!(largest_snapshot_bytes(data.path()), 0);
        for (name, bytes) in [("main/1", 3), ("main/2", 5), ("branch/1", 7)] {
            let path = data.path().join("snapshots").join(name);
            create_parent(&path).unwrap();
            let mut file = File::create(&path).unwrap();
            file.write_all(&vec![0; bytes]).unwrap();
        }
        assert_eq!(largest_snapshot_bytes(data.path()), 7);
    }
}
