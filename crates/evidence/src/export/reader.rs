//! Splits an audit export into records.

use credential::keys::checkpoint::Checkpoint;
use domain::audit::{Link, Row};
use domain::primitives::encoding;

use super::{
    BEGINNING, BEGINNING_WITH_EPOCHS, CHECKPOINT, Fault, LENGTH_BYTES, RECORD_BYTES_MAX, ROW,
};

/// Every version of an export starts with this.
pub(super) const PREFIX: &[u8] = b"tidemark audit ";

/// A decoded record of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A row.
    Row(Box<Row>),
    /// A row that this version cannot decode whole. Only the chain shows whether it is newer or
    /// damaged.
    UnknownRow(Link),
    /// A checkpoint.
    Checkpoint(Box<Checkpoint>),
}

/// An incremental parser that splits an export into records.
#[derive(Debug, Clone, Default)]
pub struct Reader {
    pending: Vec<u8>,
    begun: bool,
    pub(super) spans_epochs: bool,
    records: u64,
    bytes: u64,
}

impl Reader {
    /// Consumes the next chunk of the file, and returns the records that it completes.
    ///
    /// # Errors
    /// `NotAnExport`, `NewerFormat` or `Unreadable`.
    pub fn take(&mut self, part: &[u8]) -> Result<Vec<Record>, Fault> {
        self.pending.extend_from_slice(part);
        let mut used = 0;
        if !self.begun {
            let Some(beginning) = self.pending.get(..BEGINNING.len()) else {
                let is_prefix = self.pending.iter().zip(PREFIX).all(|(a, b)| a == b);
                return is_prefix.then(Vec::new).ok_or(Fault::NotAnExport);
            };
            if encoding::is_newer_format(beginning, BEGINNING_WITH_EPOCHS) {
                return Err(Fault::NewerFormat);
            }
            self.spans_epochs = beginning == BEGINNING_WITH_EPOCHS;
            if !self.spans_epochs && beginning != BEGINNING {
                return Err(Fault::NotAnExport);
            }
            self.begun = true;
            used = beginning.len();
        }
        let mut found = Vec::new();
        while let Some((record, length)) = self.next(used)? {
            found.push(record);
            used += length;
            self.records += 1;
        }
        self.pending.drain(..used);
        self.bytes += u64::try_from(used).unwrap_or(u64::MAX);
        Ok(found)
    }

    fn next(&self, from: usize) -> Result<Option<(Record, usize)>, Fault> {
        let unreadable = |why: &dyn std::fmt::Display| Fault::Unreadable {
            number: self.records + 1,
            why: why.to_string(),
        };
        let Some((kind, rest)) = self.pending.get(from..).and_then(<[u8]>::split_first) else {
            return Ok(None);
        };
        let Some((length, rest)) = rest.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        if length > RECORD_BYTES_MAX {
            return Err(unreadable(&format_args!("it has {length} bytes")));
        }
        let Some(content) = rest.get(..length) else {
            return Ok(None);
        };
        // Hashes and signatures cover the decoded content, so only its canonical encoding is valid.
        let record = match *kind {
            ROW => match encoding::decode::<Row>(content) {
                Ok(row) if encoding::encode(&row) == content => Record::Row(Box::new(row)),
                Ok(_) | Err(_) => Record::UnknownRow(
                    Link::from_encoding(content)
                        .ok_or_else(|| unreadable(&"it has no place in the chain"))?,
                ),
            },
            CHECKPOINT => {
                let checkpoint: Checkpoint =
                    encoding::decode(content).map_err(|error| unreadable(&error))?;
                if encoding::encode(&checkpoint) != content {
                    return Err(unreadable(&"its encoding is not canonical"));
                }
                Record::Checkpoint(Box::new(checkpoint))
            }
            other => return Err(unreadable(&format_args!("its kind is {other}"))),
        };
        Ok(Some((record, 1 + LENGTH_BYTES + length)))
    }

    /// The file offset at which the last complete record ends.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the input so far ends inside a record or inside the file's header.
    #[must_use]
    pub fn torn(&self) -> bool {
        !self.begun || !self.pending.is_empty()
    }
}
