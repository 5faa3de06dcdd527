//! Reads the journal of release 0.2.0: the latest appends, which sled did not have yet.
//!
//! Each record is one write batch, and its checksum covers the batch's number. Whenever sled had
//! caught up, that release overwrote the file from its start. So stale records follow the current
//! ones.

use std::path::Path;
use std::{fs, io};

use domain::LogId;
use serde::Deserialize;
use serde_bytes::ByteBuf;

use crate::storage::frame::{self, Unreadable};
use crate::storage::store::error::{Error, at};

pub(super) const FILE: &str = "journal";

/// Every payload has these bytes after its first byte. They start a MessagePack map whose first key
/// is `line`, and help `later_batch` to find records.
const SIGNATURE: &[u8] = b"\x83\xa4line";
/// `later_batch` examines at most this many records, and tries `SEARCHED_NUMBERS` batch numbers on
/// each.
const SEARCHED_RECORDS: usize = 16;
const SEARCHED_NUMBERS: u64 = 1024;

/// Entries that one batch appended to one line.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(serde::Serialize))]
pub(super) struct Appends {
    pub(super) line: String,
    pub(super) entries: Vec<(u64, ByteBuf)>,
    pub(super) committed: Option<LogId>,
}

pub(super) fn context(batch: u64) -> Vec<u8> {
    [b"journal".as_slice(), &batch.to_be_bytes()].concat()
}

/// Reads the batches after number `stored`. Returns the last batch's number, and all their appends.
pub(super) fn read(store: &Path, stored: u64) -> Result<(u64, Vec<Appends>), Error> {
    let path = store.join(FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        bytes => at(&path, bytes)?,
    };
    let invalid = |why| Error::file(&path, io::Error::new(io::ErrorKind::InvalidData, why));
    let (mut last, mut offset, mut appends) = (stored, 0, Vec::new());
    while let Some(framed) = frame::at(&bytes, offset) {
        let payload = match frame::open(&context(last + 1), framed) {
            Ok(payload) => payload,
            Err(Unreadable::Damaged(_)) => break,
            Err(later @ Unreadable::NewerVersion(_)) => return Err(invalid(later)),
        };
        appends.extend(frame::decode::<Vec<Appends>>(payload).map_err(invalid)?);
        last += 1;
        offset += 4 + framed.len();
    }
    match later_batch(&bytes, offset, last + 1) {
        None => Ok((last, appends)),
        Some(later) => Err(Error::OldStore {
            folder: store.to_owned(),
            why: format!(
                "batch {} is unreadable at byte {offset} of {}, but batch {later} follows it",
                last + 1,
                path.display()
            ),
        }),
    }
}

/// Searches for a batch with a higher number than `missing`. Finding one proves that `missing` had
/// been fsynced, and so is damaged.
fn later_batch(bytes: &[u8], from: usize, missing: u64) -> Option<u64> {
    let records = (from..bytes.len()).filter_map(|offset| {
        let framed = frame::at(bytes, offset)?;
        let payload = framed.get(frame::HEAD_BYTES + 1..)?;
        payload.starts_with(SIGNATURE).then_some(framed)
    });
    records.take(SEARCHED_RECORDS).find_map(|framed| {
        let mut numbers = missing + 1..=missing + SEARCHED_NUMBERS;
        numbers.find(|number| frame::open(&context(*number), framed).is_ok())
    })
}
