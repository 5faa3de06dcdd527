//! A count of the batches that the store acknowledged, kept beside sled's file.
//!
//! sled takes a damaged record near the end of its file for one that a crash cut short, and drops
//! it with all that follows: votes and entries that were acknowledged would be gone, and nobody
//! would know. So every batch carries its number into the store, and the number is written here
//! once the batch is durable. A store that knows of fewer batches than its witness lost some.
//!
//! The witness is never synced: it must not be ahead of the store, and being behind costs nothing
//! but what it could have found.

use std::io::{self, Read as _};
use std::path::Path;

use super::rows::Tree;
use crate::storage::files::{File, FileExt as _};
use crate::storage::frame::{self, Later, Unreadable};

/// The key of the count in sled's default tree.
const COUNT: &[u8] = b"batches";
/// What the frame is checked with, besides the number.
const CONTEXT: &[u8] = b"witness";

/// Follows the count in sled while the journal is in use. A version without a journal would miss
/// its entries; this makes it report data of a newer version instead.
const JOURNAL_IN_USE: &[u8] = b"journal";

const FRAMED_BYTES: usize = frame::HEAD_BYTES + 8;

/// The file that knows how many batches there must be.
pub(super) struct Witness {
    file: File,
    count: u64,
}

/// What the witness found.
pub(super) enum Found {
    /// The store has all that was acknowledged.
    Whole(Witness),
    /// It has fewer batches than it acknowledged.
    Lost {
        /// Batches that were acknowledged.
        acknowledged: u64,
        /// Batches that are there.
        there: u64,
    },
}

impl Witness {
    /// The number of the last batch that sled holds.
    ///
    /// # Errors
    /// The disk's; `InvalidData` when the count is damaged, or a newer version's.
    pub(super) fn stored(rows: &Tree) -> io::Result<u64> {
        rows.get(COUNT)?.map_or(Ok(0), |framed| read(&framed))
    }

    /// Opens or creates the witness, and compares it with the number of batches that are `there`.
    ///
    /// # Errors
    /// The disk's; `InvalidData` when the witness is damaged, or a newer version's.
    pub(super) fn open(path: &Path, there: u64) -> io::Result<Found> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        // All of it: a later program may note more.
        let mut framed = Vec::new();
        (&file).read_to_end(&mut framed)?;
        // A power cut before its bytes arrived leaves it short, or zeros.
        let arrived = framed.len() >= FRAMED_BYTES && framed.iter().any(|byte| *byte != 0);
        let acknowledged = if arrived { read(&framed)? } else { 0 };
        Ok(if there < acknowledged {
            Found::Lost {
                acknowledged,
                there,
            }
        } else {
            let count = there;
            Found::Whole(Self { file, count })
        })
    }

    /// The number of the latest batch.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Counts a new batch, and returns its number.
    pub(super) fn advance(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    /// Puts the latest number into sled, after the rows of its batch.
    pub(super) fn store(&self, rows: &Tree) -> io::Result<()> {
        let payload = [&self.count.to_le_bytes(), JOURNAL_IN_USE].concat();
        rows.insert(COUNT, frame::seal(CONTEXT, &payload))?;
        Ok(())
    }

    /// As `store`, for the last batch before a clean stop.
    #[cfg(not(feature = "simulation"))]
    pub(super) fn store_final(&self, rows: &Tree) -> io::Result<()> {
        rows.insert(COUNT, self.framed())?;
        Ok(())
    }

    /// Notes that the batch of the last number is durable.
    pub(super) fn note(&self) -> io::Result<()> {
        self.file.write_all_at(&self.framed(), 0)
    }

    fn framed(&self) -> Vec<u8> {
        frame::seal(CONTEXT, &self.count.to_le_bytes())
    }
}

fn read(framed: &[u8]) -> io::Result<u64> {
    let wrong = |why: Unreadable| io::Error::new(io::ErrorKind::InvalidData, why);
    let payload = frame::open(CONTEXT, framed).map_err(wrong)?;
    payload
        .strip_suffix(JOURNAL_IN_USE)
        .unwrap_or(payload)
        .try_into()
        .map(u64::from_le_bytes)
        .map_err(|_| wrong(Later(format!("a count of {} bytes", payload.len())).into()))
}
