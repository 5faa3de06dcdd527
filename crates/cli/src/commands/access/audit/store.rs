//! The storage of audit archives: a folder, or one of the backup job's store programs.
//!
//! It needs only to list, create and read files. Write-once storage and mounted buckets allow no more.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use supervisor::Program;

use crate::exit::{Failure, file_failure};

/// The variable in which store programs expect their location.
const LOCATION: &str = "TIDEMARK_BACKUP_TO";
/// The time limit of one call of a store program, as in the backup job.
const CALL_MINUTES: u64 = 20;
/// Enough for a million archives.
const LIST_BYTES_MAX: u64 = 64 << 20;

/// The place that keeps a cluster's archives.
pub(super) struct ArchiveStore<'a> {
    /// A folder, or whatever the program understands, such as an rclone remote.
    pub(super) location: &'a Path,
    /// A program that takes `put NAME`, `get NAME` and `list`.
    pub(super) program: Option<&'a Path>,
}

impl ArchiveStore<'_> {
    /// A stored file's full name.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.location.join(name)
    }

    /// The names of all stored files.
    pub(super) async fn list(&self) -> Result<Vec<String>, Failure> {
        let Some(program) = self.program else {
            return names_in(self.location);
        };
        let failed = |error: io::Error| file_failure("list", self.location, &error);
        let printed = self.output(program, &["list"]).await.map_err(failed)?;
        let mut bytes = Vec::new();
        let read = printed.take(LIST_BYTES_MAX).read_to_end(&mut bytes);
        if read.map_err(failed)? as u64 == LIST_BYTES_MAX {
            return Err(failed(io::Error::other("the list is longer than 64 MiB")));
        }
        let text = String::from_utf8_lossy(&bytes);
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Stores a new file under its final name. An interruption may leave a part of it there.
    pub(super) async fn put(&self, name: &str, mut content: File) -> Result<(), Failure> {
        let path = self.path(name);
        let failed = |error: io::Error| file_failure("write", &path, &error);
        content.rewind().map_err(failed)?;
        let Some(program) = self.program else {
            // Mounted buckets cannot open a file for both reading and writing.
            let created = File::options().write(true).create_new(true).open(&path);
            let mut file = created.map_err(failed)?;
            if let Err(error) = io::copy(&mut content, &mut file) {
                // On a full volume, each run would leave one more part, until no copy may be added.
                let _write_once = fs::remove_file(&path);
                return Err(failed(error));
            }
            return file.sync_all().map_err(failed);
        };
        let arguments = ["put", name];
        let called = self.call(program, &arguments, content.into(), Stdio::null());
        called.await.map_err(failed)
    }

    /// Reads a stored file back. Nodes delete records on the strength of it, so a folder's file is
    /// fsynced first: an interrupted run may have left it in the page cache only.
    pub(super) async fn get(&self, name: &str) -> Result<File, Failure> {
        let path = self.path(name);
        let failed = |error: io::Error| file_failure("read", &path, &error);
        if let Some(program) = self.program {
            return self.output(program, &["get", name]).await.map_err(failed);
        }
        for written in [path.as_path(), self.location] {
            sync(written).map_err(|error| file_failure("write", written, &error))?;
        }
        File::open(&path).map_err(failed)
    }

    /// Runs the program, and returns a temporary file with its stdout.
    async fn output(&self, program: &Path, arguments: &[&str]) -> io::Result<File> {
        let mut file = tempfile::tempfile()?;
        let stdout = Stdio::from(file.try_clone()?);
        self.call(program, arguments, Stdio::null(), stdout).await?;
        file.rewind()?;
        Ok(file)
    }

    /// The program shares this command's stderr, where it explains a failure.
    async fn call(
        &self,
        program: &Path,
        arguments: &[&str],
        stdin: Stdio,
        stdout: Stdio,
    ) -> io::Result<()> {
        let failed = |problem: String| io::Error::other(format!("{} {problem}", program.display()));
        // It stays in this process group, because it may ask for a password at the terminal. Its next
        // call may need an agent or a mount that this one starts.
        let mut store = Program::leaving_descendants_on_success(program);
        store.command().args(arguments).env(LOCATION, self.location);
        store.command().stdin(stdin).stdout(stdout);
        let started = store.start();
        let mut running = started.map_err(|error| failed(format!("cannot be started: {error}")))?;
        let limit = Duration::from_secs(CALL_MINUTES * 60);
        let ended = tokio::time::timeout(limit, running.wait()).await;
        let problem = match ended {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => match running.start_failure() {
                Some(cause) => format!("cannot be started: {cause}"),
                None => format!("failed ({status})"),
            },
            Ok(Err(error)) => return Err(error),
            Err(_) => format!("did not end within {CALL_MINUTES} minutes"),
        };
        running.stop().await;
        Err(failed(problem))
    }
}

/// The names in a folder.
fn names_in(folder: &Path) -> Result<Vec<String>, Failure> {
    let failed = |error: io::Error| file_failure("read", folder, &error);
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        names.extend(name.into_string().ok());
    }
    Ok(names)
}

/// Fsyncs a file or a folder. Some network file systems cannot fsync a folder, and need not.
fn sync(path: &Path) -> io::Result<()> {
    let unsupported = [ErrorKind::InvalidInput, ErrorKind::Unsupported];
    match File::open(path)?.sync_all() {
        Err(error) if unsupported.contains(&error.kind()) && path.is_dir() => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn content(text: &str) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    #[tokio::test]
    async fn folder_and_store_program_create_a_file_once_and_never_replace_it() {
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
        let shipped = manifest.join("../../deploy/backup/store-folder");
        for program in [None, Some(shipped.as_path())] {
            let folder = tempfile::tempdir().unwrap();
            let location = folder.path();
            let store = ArchiveStore { location, program };
            store.put("a", content("first")).await.unwrap();
            let refused = store.put("a", content("second")).await.unwrap_err();
            assert!(refused.what.starts_with("cannot write"), "{refused}");
            let stored = store.get("a").await.unwrap();
            assert_eq!(io::read_to_string(stored).unwrap(), "first");
            assert_eq!(store.list().await.unwrap(), ["a"]);
            assert!(store.get("b").await.is_err());
        }
    }

    #[tokio::test]
    async fn failed_store_program_is_named_and_is_not_taken_for_an_empty_store() {
        for (program, cause) in [("false", "failed"), ("/absent", "cannot be started")] {
            let store = ArchiveStore {
                location: Path::new("s3:bucket"),
                program: Some(Path::new(program)),
            };
            let what = store.list().await.unwrap_err().what;
            let expected = format!("cannot list s3:bucket: {program} {cause}");
            assert!(what.starts_with(&expected), "{what}");
        }
    }
}
