//! Files on simulated disks, with the API of `std::fs`.
//!
//! Each file and folder has a visible copy and a durable copy, and a sync makes them equal. After a
//! power cut, a random part of the unsynced changes survives.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use super::dice;
use crate::runtime::locks::lock;

mod file;

pub use file::{File, FileExt, Metadata, OpenOptions};
pub use std::fs::TryLockError;

/// A fault injected into the disk that holds a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Nothing can be written or synced.
    Failing,
    /// Writes fail, but syncs and deletions succeed.
    Full,
    /// A sync takes up to this many extra milliseconds.
    Stalling(u64),
    /// No sync of the log or of the witness's record ends.
    Hung,
}

/// The kind of disk operation, which decides whether a fault affects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    Write,
    Sync,
}

enum Inode {
    Folder {
        now: BTreeMap<OsString, usize>,
        durable: BTreeMap<OsString, usize>,
    },
    File {
        now: Vec<u8>,
        durable: Vec<u8>,
        locked: bool,
    },
}

struct Disks {
    inodes: Vec<Inode>,
    faults: BTreeMap<PathBuf, Fault>,
    off: BTreeSet<PathBuf>,
}

static DISKS: Mutex<Disks> = Mutex::new(Disks {
    inodes: Vec::new(),
    faults: BTreeMap::new(),
    off: BTreeSet::new(),
});

const ROOT: usize = 0;

fn disks() -> MutexGuard<'static, Disks> {
    let mut disks = lock(&DISKS);
    if disks.inodes.is_empty() {
        disks.inodes.push(folder());
    }
    disks
}

fn folder() -> Inode {
    Inode::Folder {
        now: BTreeMap::new(),
        durable: BTreeMap::new(),
    }
}

fn missing() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

fn no_folder() -> io::Error {
    io::Error::from(io::ErrorKind::NotADirectory)
}

/// Simulates the death of the process that uses this folder. All its later I/O fails, so that its
/// destructors cannot write to the disk.
pub fn turn_off(folder: &Path) {
    disks().off.insert(folder.to_owned());
}

/// Lets a new process use the disk under this folder.
pub fn turn_on(folder: &Path) {
    let mut disks = disks();
    disks.off.remove(folder);
    // The old process's locks end with it.
    if let Ok(inode) = disks.find(folder) {
        disks.unlock_all(inode);
    }
}

/// Simulates a power cut of the disk under this folder.
pub fn cut_power(folder: &Path) {
    let mut disks = disks();
    if let Ok(inode) = disks.find(folder) {
        disks.cut(inode);
    }
}

/// Replaces the disk under this folder with an empty one. No process may be using it.
pub fn replace_disk(folder: &Path) {
    let mut disks = disks();
    if let Ok((parent, name)) = disks.parent(folder)
        && let Ok(names) = disks.names(parent)
    {
        names.remove(name);
    }
}

/// Sets the fault of the disk under this folder, or clears it with `None`.
pub fn set_fault(folder: &Path, fault: Option<Fault>) {
    let mut disks = disks();
    match fault {
        Some(fault) => drop(disks.faults.insert(folder.to_owned(), fault)),
        None => drop(disks.faults.remove(folder)),
    }
}

/// Waits for the simulated duration of a sync under this folder.
pub(crate) async fn sync_delay(folder: &Path) {
    while disks().fault(folder) == Some(Fault::Hung) {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let fault = disks().fault(folder);
    let stall_ms = match fault {
        Some(Fault::Stalling(ms)) if ms > 0 => dice::below(ms),
        Some(Fault::Stalling(_) | Fault::Hung | Fault::Failing | Fault::Full) | None => 0,
    };
    let ms = dice::between(1, 4) + stall_ms;
    tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
}

impl Disks {
    fn fault(&self, path: &Path) -> Option<Fault> {
        let mut faults = self.faults.iter();
        faults
            .find(|(folder, _)| path.starts_with(folder))
            .map(|(_, fault)| *fault)
    }

    fn allow(&self, path: &Path, change: Change) -> io::Result<()> {
        if self.off.iter().any(|folder| path.starts_with(folder)) {
            return Err(io::Error::other("the power is off"));
        }
        match (self.fault(path), change) {
            (Some(Fault::Failing), Change::Write | Change::Sync) => {
                Err(io::Error::other("the disk fails"))
            }
            (Some(Fault::Full), Change::Write) => Err(io::Error::from(io::ErrorKind::StorageFull)),
            _ => Ok(()),
        }
    }

    fn inode(&mut self, inode: usize) -> io::Result<&mut Inode> {
        self.inodes.get_mut(inode).ok_or_else(missing)
    }

    fn names(&mut self, inode: usize) -> io::Result<&mut BTreeMap<OsString, usize>> {
        match self.inode(inode)? {
            Inode::Folder { now, .. } => Ok(now),
            Inode::File { .. } => Err(no_folder()),
        }
    }

    fn bytes(&mut self, inode: usize) -> io::Result<&mut Vec<u8>> {
        match self.inode(inode)? {
            Inode::File { now, .. } => Ok(now),
            Inode::Folder { .. } => Err(io::Error::from(io::ErrorKind::IsADirectory)),
        }
    }

    fn find(&mut self, path: &Path) -> io::Result<usize> {
        let mut at = ROOT;
        for part in path.components() {
            if let Component::Normal(name) = part {
                at = *self.names(at)?.get(name).ok_or_else(missing)?;
            }
        }
        Ok(at)
    }

    /// Returns the inode of the path's parent folder, and the path's file name.
    fn parent<'a>(&mut self, path: &'a Path) -> io::Result<(usize, &'a OsStr)> {
        let name = path.file_name().ok_or_else(missing)?;
        let parent = self.find(path.parent().ok_or_else(missing)?)?;
        Ok((parent, name))
    }

    fn put(&mut self, path: &Path, inode: Inode) -> io::Result<usize> {
        let (parent, name) = self.parent(path)?;
        let number = self.inodes.len();
        self.names(parent)?.insert(name.to_owned(), number);
        self.inodes.push(inode);
        Ok(number)
    }

    fn sync(&mut self, inode: usize) -> io::Result<()> {
        match self.inode(inode)? {
            Inode::Folder { now, durable } => durable.clone_from(now),
            Inode::File { now, durable, .. } => durable.clone_from(now),
        }
        Ok(())
    }

    fn cut(&mut self, inode: usize) {
        let below: Vec<usize> = match self.inode(inode) {
            Err(_) => return,
            Ok(Inode::File { now, durable, .. }) => {
                *durable = after_power_cut(now, durable);
                now.clone_from(durable);
                return;
            }
            Ok(Inode::Folder { now, durable }) => {
                if now != durable && dice::once_in(2) {
                    durable.clone_from(now);
                }
                now.clone_from(durable);
                now.values().copied().collect()
            }
        };
        for inode in below {
            self.cut(inode);
        }
    }

    fn unlock_all(&mut self, inode: usize) {
        let below: Vec<usize> = match self.inode(inode) {
            Err(_) => return,
            Ok(Inode::File { locked, .. }) => {
                *locked = false;
                return;
            }
            Ok(Inode::Folder { now, .. }) => now.values().copied().collect(),
        };
        for inode in below {
            self.unlock_all(inode);
        }
    }
}

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// A file's contents after a power cut. An appended file ends at any sector of the new data, or is
/// padded with zeros. An overwritten file has any mix of old and new sectors.
fn after_power_cut(now: &[u8], durable: &[u8]) -> Vec<u8> {
    let all = dice::once_in(2);
    if all || now.len() < durable.len() {
        return if all { now } else { durable }.to_vec();
    }
    if !now.starts_with(durable) {
        let mut left = durable.to_vec();
        for (old, new) in left.chunks_mut(SECTOR_BYTES).zip(now.chunks(SECTOR_BYTES)) {
            if !new.starts_with(old) && dice::once_in(2) {
                old.iter_mut().zip(new).for_each(|(old, new)| *old = *new);
            }
        }
        return left;
    }
    let added = now.len().saturating_sub(durable.len());
    let arrived = usize::try_from(dice::below(added as u64 + 1)).unwrap_or(0);
    let end = (durable.len() + arrived) / SECTOR_BYTES * SECTOR_BYTES;
    if dice::once_in(4) {
        let mut left = durable.to_vec();
        left.resize(now.len(), 0);
        return left;
    }
    now.iter().take(end.max(durable.len())).copied().collect()
}

/// An entry of a folder.
#[derive(Debug)]
pub struct DirEntry {
    path: PathBuf,
    name: OsString,
}

impl DirEntry {
    /// The entry's full path.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// The entry's name.
    #[must_use]
    pub fn file_name(&self) -> OsString {
        self.name.clone()
    }
}

/// Lists a folder's entries, sorted by name.
///
/// # Errors
/// When the path does not exist or is not a folder, or on a simulated disk fault.
pub fn read_dir(path: impl AsRef<Path>) -> io::Result<std::vec::IntoIter<io::Result<DirEntry>>> {
    let path = path.as_ref();
    let mut disks = disks();
    disks.allow(path, Change::Nothing)?;
    let inode = disks.find(path)?;
    let names = disks.names(inode)?.keys();
    let entry = |name: &OsString| {
        Ok(DirEntry {
            path: path.join(name),
            name: name.clone(),
        })
    };
    Ok(names.map(entry).collect::<Vec<_>>().into_iter())
}

/// Creates a folder.
///
/// # Errors
/// When the path already exists, or on a simulated disk fault.
pub fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    let mut disks = disks();
    disks.allow(path, Change::Write)?;
    if disks.find(path).is_ok() {
        return Err(io::Error::from(io::ErrorKind::AlreadyExists));
    }
    disks.put(path, folder()).map(drop)
}

/// Creates a folder and any missing parents.
///
/// # Errors
/// On a simulated disk fault.
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    if is_dir(path) {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_dir_all(parent)?;
    }
    create_dir(path)
}

/// Renames a file or folder, replacing `to` if it exists.
///
/// # Errors
/// When `from` does not exist, or on a simulated disk fault.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (from, to) = (from.as_ref(), to.as_ref());
    let mut disks = disks();
    disks.allow(from, Change::Write)?;
    let (old, name) = disks.parent(from)?;
    let (new, new_name) = disks.parent(to)?;
    let inode = disks.names(old)?.remove(name).ok_or_else(missing)?;
    disks.names(new)?.insert(new_name.to_owned(), inode);
    Ok(())
}

/// Deletes a file.
///
/// # Errors
/// When the path does not exist, or on a simulated disk fault.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    let mut disks = disks();
    // Treat a deletion as a sync, not a write, so that it succeeds on a full disk.
    disks.allow(path, Change::Sync)?;
    let (parent, name) = disks.parent(path)?;
    disks.names(parent)?.remove(name).ok_or_else(missing)?;
    Ok(())
}

/// Deletes a folder and its contents.
///
/// # Errors
/// When the path does not exist, or on a simulated disk fault.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    remove_file(path)
}

/// Returns the path unchanged, because the simulation has no symbolic links.
///
/// # Errors
/// When the path does not exist, or on a simulated disk fault.
pub fn canonicalize(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = path.as_ref();
    let mut disks = disks();
    disks.allow(path, Change::Nothing)?;
    disks.find(path)?;
    Ok(path.to_owned())
}

/// Whether the path exists.
#[must_use]
pub fn exists(path: &Path) -> bool {
    disks().find(path).is_ok()
}

/// Whether the path is a folder.
#[must_use]
pub fn is_dir(path: &Path) -> bool {
    let mut disks = disks();
    let Ok(inode) = disks.find(path) else {
        return false;
    };
    disks.names(inode).is_ok()
}
