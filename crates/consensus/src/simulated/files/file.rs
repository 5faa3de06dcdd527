//! An open file or folder of a simulated disk.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::{Change, Disks, Inode, TryLockError, disks};
use crate::runtime::locks::lock;

/// An open file or folder.
#[derive(Debug)]
pub struct File {
    path: PathBuf,
    inode: usize,
    at: Mutex<u64>,
    append: bool,
    holds_lock: Mutex<bool>,
}

/// The options for opening a file, like `std::fs::OpenOptions`.
#[derive(Debug, Clone, Default)]
pub struct OpenOptions {
    write: bool,
    append: bool,
    create: bool,
    truncate: bool,
}

impl OpenOptions {
    /// Has no effect, because reading is always allowed.
    pub fn read(&mut self, _read: bool) -> &mut Self {
        self
    }

    /// Sets the write option, which the simulation does not enforce.
    pub fn write(&mut self, write: bool) -> &mut Self {
        self.write = write;
        self
    }

    /// Sets whether writes go to the end of the file.
    pub fn append(&mut self, append: bool) -> &mut Self {
        self.append = append;
        self
    }

    /// Sets whether a missing file is created.
    pub fn create(&mut self, create: bool) -> &mut Self {
        self.create = create;
        self
    }

    /// Sets whether the file is emptied when it is opened.
    pub fn truncate(&mut self, truncate: bool) -> &mut Self {
        self.truncate = truncate;
        self
    }

    /// Opens the file or folder with these options.
    ///
    /// # Errors
    /// When the path does not exist, or on a simulated disk fault.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let path = path.as_ref();
        let mut disks = disks();
        disks.allow(path, Change::Nothing)?;
        let inode = match disks.find(path) {
            Ok(inode) => inode,
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.create => {
                disks.allow(path, Change::Write)?;
                disks.put(
                    path,
                    Inode::File {
                        now: Vec::new(),
                        durable: Vec::new(),
                        locked: false,
                    },
                )?
            }
            Err(error) => return Err(error),
        };
        if self.truncate {
            disks.allow(path, Change::Write)?;
            disks.bytes(inode)?.clear();
        }
        drop(disks);
        Ok(File {
            path: path.to_owned(),
            inode,
            at: Mutex::new(0),
            append: self.append,
            holds_lock: Mutex::new(false),
        })
    }
}

/// A file's metadata, which has only its length.
#[derive(Debug, Clone, Copy)]
pub struct Metadata {
    length: u64,
}

impl Metadata {
    /// The file's length in bytes.
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "as in std")]
    pub fn len(&self) -> u64 {
        self.length
    }
}

impl File {
    /// Opens an existing file or folder.
    ///
    /// # Errors
    /// When the path does not exist, or on a simulated disk fault.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        OpenOptions::default().open(path)
    }

    /// Creates or truncates a file.
    ///
    /// # Errors
    /// On a simulated disk fault.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        let mut options = OpenOptions::default();
        options.write(true).create(true).truncate(true).open(path)
    }

    /// Returns the default open options.
    #[must_use]
    pub fn options() -> OpenOptions {
        OpenOptions::default()
    }

    fn on_disk<T>(
        &self,
        change: Change,
        work: impl FnOnce(&mut Disks) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut disks = disks();
        disks.allow(&self.path, change)?;
        work(&mut disks)
    }

    /// Makes the contents survive a simulated power cut.
    ///
    /// # Errors
    /// On a simulated disk fault.
    pub fn sync_all(&self) -> io::Result<()> {
        self.on_disk(Change::Sync, |disks| disks.sync(self.inode))
    }

    /// The same as `sync_all`.
    ///
    /// # Errors
    /// On a simulated disk fault.
    pub fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    /// Truncates the file, or extends it with zeros.
    ///
    /// # Errors
    /// On a simulated disk fault.
    pub fn set_len(&self, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).map_err(io::Error::other)?;
        self.on_disk(Change::Write, |disks| {
            disks.bytes(self.inode)?.resize(length, 0);
            Ok(())
        })
    }

    /// Returns the file's metadata.
    ///
    /// # Errors
    /// On a simulated disk fault.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.on_disk(Change::Nothing, |disks| {
            let length = disks.bytes(self.inode)?.len() as u64;
            Ok(Metadata { length })
        })
    }

    /// Opens another handle to the file. Unlike in `std`, it has its own position.
    ///
    /// # Errors
    /// Never.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            path: self.path.clone(),
            inode: self.inode,
            at: Mutex::new(self.position()),
            append: self.append,
            holds_lock: Mutex::new(false),
        })
    }

    /// Takes the file's exclusive lock without waiting.
    ///
    /// # Errors
    /// `WouldBlock` when another handle holds the lock.
    pub fn try_lock(&self) -> Result<(), TryLockError> {
        let mut disks = disks();
        match disks.inode(self.inode).map_err(TryLockError::Error)? {
            Inode::File { locked, .. } if !*locked => *locked = true,
            Inode::File { .. } | Inode::Folder { .. } => return Err(TryLockError::WouldBlock),
        }
        *lock(&self.holds_lock) = true;
        Ok(())
    }

    /// Releases the lock, if this handle holds it.
    ///
    /// # Errors
    /// Never.
    pub fn unlock(&self) -> io::Result<()> {
        if std::mem::take(&mut *lock(&self.holds_lock))
            && let Inode::File { locked, .. } = disks().inode(self.inode)?
        {
            *locked = false;
        }
        Ok(())
    }

    fn position(&self) -> u64 {
        *lock(&self.at)
    }

    fn move_to(&self, at: u64) {
        *lock(&self.at) = at;
    }

    fn read_from(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.on_disk(Change::Nothing, |disks| {
            let offset = usize::try_from(offset).unwrap_or(usize::MAX);
            let mut contents = disks.bytes(self.inode)?.get(offset..).unwrap_or_default();
            contents.read(buffer)
        })
    }

    fn write_to(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.on_disk(Change::Write, |disks| {
            let offset = usize::try_from(offset).map_err(io::Error::other)?;
            let contents = disks.bytes(self.inode)?;
            let end = offset.saturating_add(bytes.len());
            if contents.len() < end {
                contents.resize(end, 0);
            }
            if let Some(position) = contents.get_mut(offset..end) {
                position.copy_from_slice(bytes);
            }
            Ok(())
        })
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _never_fails = self.unlock();
    }
}

impl Read for &File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let at = self.position();
        let count = self.read_from(at, buffer)?;
        self.move_to(at + count as u64);
        Ok(count)
    }
}

impl Write for &File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let at = if self.append {
            self.metadata()?.len()
        } else {
            self.position()
        };
        self.write_to(at, bytes)?;
        self.move_to(at + bytes.len() as u64);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for &File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => at,
            SeekFrom::End(by) => self.metadata()?.len().saturating_add_signed(by),
            SeekFrom::Current(by) => self.position().saturating_add_signed(by),
        };
        self.move_to(at);
        Ok(at)
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        (&*self).seek(to)
    }
}

/// Positioned reads and writes, like `std::os::unix::fs::FileExt`.
pub trait FileExt {
    /// Reads at an offset, and returns the number of bytes read.
    ///
    /// # Errors
    /// On a simulated disk fault.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills the whole buffer from an offset.
    ///
    /// # Errors
    /// `UnexpectedEof`, or a simulated disk fault.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all bytes at an offset.
    ///
    /// # Errors
    /// On a simulated disk fault.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_from(offset, buffer)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_from(offset, buffer)? < buffer.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_to(offset, bytes)
    }
}
