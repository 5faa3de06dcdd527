//! Output files that replace an earlier file only once they are complete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::stdout;
use crate::exit::{Failure, file_failure};
use crate::stream;

/// A file that a command streams into. Dropping it before `finish` leaves the path unchanged.
pub enum OutputFile {
    /// A temporary file, and the path that it will replace.
    Staged(NamedTempFile, PathBuf),
    /// Stdout, a pipe, a device, or a file in a folder that is not writable.
    InPlace(File),
}

impl OutputFile {
    pub fn create(path: &Path) -> Result<Self, Failure> {
        Self::open(path).map_err(|error| file_failure("write", path, &error))
    }

    fn open(path: &Path) -> io::Result<Self> {
        // Opening stdout by name would truncate a file that the shell appends to.
        if stream::is_stdout(path) {
            return stdout::open().map(Self::InPlace);
        }
        let earlier = fs::metadata(path).ok();
        if earlier.as_ref().is_some_and(|earlier| !earlier.is_file()) {
            return File::create(path).map(Self::InPlace);
        }
        // A symbolic link keeps pointing at the new content.
        let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let file = match temporary(target.parent().unwrap_or(&target)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return File::create(path).map(Self::InPlace);
            }
            created => created?,
        };
        if let Some(earlier) = earlier {
            // A rename would replace a write-protected file.
            File::options().write(true).open(path)?;
            file.as_file().set_permissions(earlier.permissions())?;
        }
        Ok(Self::Staged(file, target))
    }

    /// Syncs the content and moves it into place.
    pub fn finish(self, path: &Path) -> Result<(), Failure> {
        match self {
            Self::Staged(file, target) => persist(file, &target),
            Self::InPlace(file) => match file.sync_all() {
                // Pipes and terminals cannot be synced.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
                synced => synced.map_err(|error| file_failure("write", path, &error)),
            },
        }
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Staged(file, _) => file.as_file_mut().write(bytes),
            Self::InPlace(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A temporary file that gets the usual permissions, so that a scheduler can read the result.
pub fn temporary(folder: &Path) -> io::Result<NamedTempFile> {
    let usual = fs::Permissions::from_mode(0o666);
    tempfile::Builder::new()
        .permissions(usual)
        .tempfile_in(folder)
}

/// Syncs a temporary file and renames it.
pub fn persist(file: NamedTempFile, path: &Path) -> Result<(), Failure> {
    let synced = file.as_file().sync_all();
    synced
        .and_then(|()| file.persist(path).map(drop).map_err(|error| error.error))
        .map_err(|error| file_failure("write", path, &error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_file_replaces_the_earlier_one_and_keeps_its_mode_and_links() {
        let folder = tempfile::tempdir().unwrap();
        let (path, link) = (folder.path().join("file"), folder.path().join("link"));
        fs::write(&path, "earlier").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let written = || {
            let mut file = OutputFile::create(&link).unwrap();
            file.write_all(b"later").unwrap();
            file
        };

        drop(written());
        assert_eq!(fs::read_to_string(&path).unwrap(), "earlier");
        written().finish(&link).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "later");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(link.is_symlink());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_pipe_is_written_in_place() {
        use std::os::fd::AsRawFd as _;
        let (reader, writer) = io::pipe().unwrap();
        let path = PathBuf::from(format!("/dev/fd/{}", writer.as_raw_fd()));
        let mut file = OutputFile::create(&path).unwrap();
        file.write_all(b"text").unwrap();
        file.finish(&path).unwrap();
        drop(writer);
        assert_eq!(io::read_to_string(reader).unwrap(), "text");
    }
}
