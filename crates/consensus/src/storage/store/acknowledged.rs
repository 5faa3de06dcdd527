//! The `acknowledged` file, which holds the number of the last batch that the store acknowledged.
//!
//! It detects lost writes that the log alone cannot: damage to the last record looks like an
//! interrupted write, and a missing newest segment leaves no trace. A log with fewer batches than
//! this file states has lost data.
//!
//! The file is written after each fsync of the log, and is never fsynced itself. It can therefore
//! lag behind the log after a power cut, but it is never ahead.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::error::{Error, at};
use crate::storage::files::{File, FileExt as _};
use crate::storage::frame::{self, NewerVersion, Unreadable};
use crate::storage::layout;

pub(super) const CONTEXT: &[u8] = b"witness";
const FRAMED_BYTES: usize = frame::HEAD_BYTES + 8;

/// The open `acknowledged` file.
pub(super) struct AcknowledgedFile {
    path: PathBuf,
    file: File,
}

impl AcknowledgedFile {
    /// Reads the number of acknowledged batches from a data folder; 0 if no number has reached the
    /// disk.
    pub(super) fn read(data: &Path) -> Result<u64, Error> {
        let path = layout::acknowledged(data);
        let mut framed = Vec::new();
        match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            file => at(
                &path,
                file.and_then(|mut file| file.read_to_end(&mut framed)),
            )?,
        };
        // A power cut can leave a new file short, or filled with zeros.
        if framed.len() < FRAMED_BYTES || framed.iter().all(|byte| *byte == 0) {
            return Ok(0);
        }
        let count = frame::open(CONTEXT, &framed).and_then(decode_count);
        let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
        at(&path, count.map_err(invalid))
    }

    pub(super) fn open(data: &Path) -> Result<Self, Error> {
        let path = layout::acknowledged(data);
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(false);
        let file = at(&path, options.open(&path))?;
        Ok(Self { path, file })
    }

    /// Records that this batch is durable.
    pub(super) fn write(&self, batch: u64) -> Result<(), Error> {
        let framed = frame::wrap(CONTEXT, &batch.to_le_bytes());
        at(&self.path, self.file.write_all_at(&framed, 0))
    }
}

pub(super) fn decode_count(payload: &[u8]) -> Result<u64, Unreadable> {
    let count = payload.try_into().map(u64::from_le_bytes);
    count.map_err(|_| NewerVersion(format!("a count of {} bytes", payload.len())).into())
}
