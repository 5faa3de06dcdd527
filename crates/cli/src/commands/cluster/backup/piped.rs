//! Writes a backup to stdout or a pipe. It cannot be read back, so it is verified on the way.

use std::io::{self, Cursor, Read, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use credential::backup::Error;
use domain::topology::backup::Backup;
use tokio::sync::mpsc;

use super::download::Download;
use crate::exit::{Failure, file_failure};
use crate::render::output_file::OutputFile;
use crate::stream;

/// The parts that may wait for a slow reader.
const QUEUED_MAX: usize = 4;
const DISCARD: &str = "discard the output, and take the backup again";

/// Whether the path is stdout or a pipe. A device is neither: a backup never overwrites data.
pub(super) fn is_pipe(out: &Path) -> bool {
    stream::is_stdout(out) || out.metadata().is_ok_and(|it| it.file_type().is_fifo())
}

/// Writes the download to `out`, and returns its header.
pub(super) async fn forward(download: &mut Download, out: &Path) -> Result<Backup, Failure> {
    let (sender, parts) = mpsc::channel(QUEUED_MAX);
    let path = out.to_owned();
    // A pipe can block for any time, and an interrupt must still end the command.
    let writer = tokio::task::spawn_blocking(move || write(parts, &path));
    let incomplete = |failure: Failure| Failure {
        what: format!("{}; the output is incomplete", failure.what),
        ..failure
    };
    while let Some(part) = download.receive().await.map_err(incomplete)? {
        if sender.send(part.chunk).await.is_err() {
            break;
        }
    }
    drop(sender);
    let written = writer.await;
    written.map_err(|error| Failure::internal(format!("cannot write the backup: {error}")))?
}

fn write(parts: mpsc::Receiver<Vec<u8>>, path: &Path) -> Result<Backup, Failure> {
    let mut tee = Tee {
        parts,
        current: Cursor::default(),
        out: OutputFile::create(path)?,
    };
    let backup = credential::backup::check(&mut tee).map_err(|error| match error {
        Error::File(error) => file_failure("write", path, &error).next(DISCARD),
        Error::NewerFormat => Failure::newer(error.to_string()),
        Error::NotABackup | Error::Damaged { .. } | Error::Key { .. } => {
            Failure::mismatch(format!("the node sent an invalid backup: {error}")).next(DISCARD)
        }
    })?;
    tee.out.finish(path)?;
    Ok(backup)
}

/// Reads the parts, and writes each one to `out` as it arrives.
struct Tee {
    parts: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
    out: OutputFile,
}

impl Read for Tee {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Some(part) = self.parts.blocking_recv() else {
                return Ok(0);
            };
            self.out.write_all(&part)?;
            self.current = Cursor::new(part);
        }
    }
}
