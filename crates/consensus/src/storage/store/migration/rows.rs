//! Reads the sled database of releases 0.1.0 and 0.2.0.
//!
//! Each line has the trees `meta/<name>` and `log/<name>`, and every value is checksummed
//! (`frame`). A log key is an index and a part number, both big-endian. Part 0 starts with a count.
//! If its top bit is set, it counts the small entries that share the row. Otherwise it counts the
//! parts of one entry.

use std::path::{Path, PathBuf};

use domain::LineRef;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::storage::frame::{self, NewerVersion, Unreadable};
use crate::storage::store::acknowledged;
use crate::storage::store::error::Error;
use crate::storage::store::pin::{Pin, PinnedRanges};
use crate::storage::store::record::Encoded;
use crate::storage::store::wal::Metadata;

/// sled's main file.
pub(super) const DATABASE: &str = "db";
/// Marks a row that several entries share.
pub(super) const SHARED_ROW: u16 = 1 << 15;
/// The size of sled's cache. It is small, because each row is read only once.
const CACHE_BYTES: u64 = 16 << 20;

/// An open copy of an earlier release's database.
pub(super) struct OldStore {
    /// The folder of the original database. Error messages name it instead of the copy.
    folder: PathBuf,
    db: sled::Db,
}

/// A line in an earlier release's database.
pub(super) struct OldLine {
    name: String,
    pub(super) reference: LineRef,
    pub(super) metadata: Metadata,
}

/// The bytes that a row's checksum covers in addition to its payload.
pub(super) fn context(kind: &str, line: &str, key: &[u8]) -> Vec<u8> {
    [kind.as_bytes(), line.as_bytes(), key].join(&0)
}

fn sled_error(folder: &Path, error: sled::Error) -> Error {
    let why = error.to_string();
    let source = std::io::Error::from(error);
    // An operating system error, such as a full disk, does not mean that the store is damaged.
    if source.raw_os_error().is_some() {
        return Error::file(folder, source);
    }
    let folder = folder.to_owned();
    Error::OldStore { folder, why }
}

impl OldStore {
    pub(super) fn open(original: &Path, copy: &Path) -> Result<Self, Error> {
        let config = sled::Config::new().path(copy).flush_every_ms(None);
        let db = config.cache_capacity(CACHE_BYTES).open();
        Ok(Self {
            db: db.map_err(|error| sled_error(original, error))?,
            folder: original.to_owned(),
        })
    }

    fn checked<T>(&self, result: sled::Result<T>) -> Result<T, Error> {
        result.map_err(|error| sled_error(&self.folder, error))
    }

    fn unreadable(&self, line: &str, index: Option<u64>, why: Unreadable) -> Error {
        Error::unreadable(line, index, &self.folder.join(DATABASE), why)
    }

    /// The number of the last batch in the database.
    pub(super) fn batches(&self) -> Result<u64, Error> {
        let Some(framed) = self.checked(self.db.get(b"batches"))? else {
            return Ok(0);
        };
        // Release 0.2.0 adds the suffix `journal` to the count, and removes it only when it stops
        // cleanly.
        let count = frame::open(acknowledged::CONTEXT, &framed)
            .map(|payload| payload.strip_suffix(b"journal").unwrap_or(payload))
            .and_then(acknowledged::decode_count);
        count.map_err(|why| self.unreadable("all lines", None, why))
    }

    pub(super) fn lines(&self) -> Result<Vec<OldLine>, Error> {
        let mut lines = Vec::new();
        for tree in self.db.tree_names() {
            if let Some(name) = tree.strip_prefix(b"meta/") {
                lines.extend(self.line(&String::from_utf8_lossy(name))?);
            }
        }
        Ok(lines)
    }

    fn line(&self, name: &str) -> Result<Option<OldLine>, Error> {
        let (mut reference, mut metadata) = (None, Metadata::default());
        for row in &self.checked(self.db.open_tree(format!("meta/{name}")))? {
            let (key, value) = self.checked(row)?;
            let read = match &*key {
                b"reference" => {
                    decode_metadata(name, &key, &value).map(|line| reference = Some(line))
                }
                b"vote" => {
                    decode_metadata(name, &key, &value).map(|vote| metadata.vote = Some(vote))
                }
                b"purged" => {
                    decode_metadata(name, &key, &value).map(|id| metadata.purged = Some(id))
                }
                b"committed" => {
                    decode_metadata(name, &key, &value).map(|id| metadata.committed = Some(id))
                }
                pin if pin.starts_with(b"pin/") => {
                    decode_metadata(name, &key, &value).map(|pin: Pin| {
                        metadata.pins.insert(pin.boundary, pin);
                    })
                }
                unknown => decode_metadata(name, &key, &value).and_then(|_: IgnoredAny| {
                    Err(
                        NewerVersion(format!("the key {}", String::from_utf8_lossy(unknown)))
                            .into(),
                    )
                }),
            };
            read.map_err(|why| self.unreadable(name, None, why))?;
        }
        let name = name.to_owned();
        match reference {
            Some(reference) => Ok(Some(OldLine {
                name,
                reference,
                metadata,
            })),
            // The line was being created, and nothing was acknowledged on it.
            None if metadata.changes().next().is_none() => Ok(None),
            None => {
                let why = Unreadable::Damaged("its reference is missing".to_owned());
                Err(self.unreadable(&name, None, why))
            }
        }
    }

    /// Visits the line's entries in order. Skips purged entries, unless a genesis still needs them.
    pub(super) fn for_each_entry(
        &self,
        line: &OldLine,
        mut visit: impl FnMut(Encoded) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (name, purged) = (line.name.as_str(), line.metadata.purged);
        let kept = PinnedRanges::from_pins(line.metadata.pins.values());
        let is_needed = |index| purged.is_none_or(|id| index > id.index) || kept.contains(index);
        let damaged = |index, why: &str| {
            let why = Unreadable::Damaged(why.to_owned());
            self.unreadable(name, index, why)
        };
        let tree = self.checked(self.db.open_tree(format!("log/{name}")))?;
        let mut rows = tree.iter().map(|row| {
            let (key, value) = self.checked(row)?;
            let position = position(&key).ok_or_else(|| damaged(None, "a key is invalid"))?;
            let payload = frame::open(&context("log", name, &key), &value);
            let payload = payload.map_err(|why| self.unreadable(name, Some(position.0), why))?;
            Ok::<_, Error>((position, payload.to_vec()))
        });
        while let Some(((first, part), payload)) = rows.next().transpose()? {
            let incomplete = || damaged(Some(first), "a part of the entry is missing");
            let head = payload.split_first_chunk().filter(|_| part == 0);
            let (count, body) = head.ok_or_else(incomplete)?;
            let count = u16::from_le_bytes(*count);
            let entries = if count & SHARED_ROW == 0 {
                let mut entry = body.to_vec();
                for part in 1..count {
                    let next = rows.next().transpose()?;
                    let next = next.filter(|(position, _)| *position == (first, part));
                    entry.extend(next.ok_or_else(incomplete)?.1);
                }
                vec![entry]
            } else {
                split_shared_row(count & !SHARED_ROW, body).ok_or_else(incomplete)?
            };
            let mut entries = (first..).zip(entries).filter(|(at, _)| is_needed(*at));
            entries.try_for_each(&mut visit)?;
        }
        Ok(())
    }
}

fn decode_metadata<T: DeserializeOwned>(
    line: &str,
    key: &[u8],
    value: &[u8],
) -> Result<T, Unreadable> {
    frame::decode(frame::open(&context("meta", line, key), value)?)
}

fn position(key: &[u8]) -> Option<(u64, u16)> {
    let (index, part) = key.split_first_chunk()?;
    let part = u16::from_be_bytes(part.try_into().ok()?);
    Some((u64::from_be_bytes(*index), part))
}

/// Splits a shared row into its length-prefixed entries.
fn split_shared_row(count: u16, mut rest: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut entries = Vec::new();
    for _ in 0..count {
        let (length, after) = rest.split_first_chunk()?;
        let (entry, after) = after.split_at_checked(u16::from_le_bytes(*length).into())?;
        entries.push(entry.to_vec());
        rest = after;
    }
    rest.is_empty().then_some(entries)
}
