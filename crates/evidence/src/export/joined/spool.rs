//! Keeps records in a temporary file, to read them again from the newest to the oldest.
//!
//! The file is a series of blocks. Each ends with its length, so it can be found from behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use domain::audit::Row;
use domain::primitives::encoding;

const BLOCK_ROWS: usize = 64;
const LENGTH_BYTES: u64 = 8;
const FILE_BYTES_MAX: u64 = 8 << 30;

/// A stack of records, of which only one block is in memory.
#[derive(Debug)]
pub struct RowSpool {
    file: File,
    /// The length of the blocks in the file.
    bytes: u64,
    /// The records after the last block.
    newest: Vec<Row>,
}

impl RowSpool {
    /// Uses an empty file that is open for reading and writing.
    #[must_use]
    pub fn new(file: File) -> Self {
        Self {
            file,
            bytes: 0,
            newest: Vec::new(),
        }
    }

    /// Adds a record.
    ///
    /// # Errors
    /// A message for people, if the file cannot be written or has reached its limit.
    pub fn push(&mut self, row: &Row) -> Result<(), String> {
        self.newest.push(row.clone());
        if self.newest.len() < BLOCK_ROWS {
            return Ok(());
        }
        if self.bytes > FILE_BYTES_MAX {
            return Err("the changes of access take over 8 GiB; pass fewer archives".to_owned());
        }
        let mut block = encoding::encode(&self.newest);
        let length = block.len() as u64;
        block.extend(length.to_be_bytes());
        let written = self.file.write_all_at(&block, self.bytes);
        written.map_err(|error| format!("cannot write a temporary file: {error}"))?;
        self.bytes += length + LENGTH_BYTES;
        self.newest.clear();
        Ok(())
    }

    /// Forgets all records.
    pub fn clear(&mut self) {
        self.bytes = 0;
        self.newest.clear();
    }

    /// Passes every record to `take`, starting with the last one added.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read_backwards(&self, mut take: impl FnMut(&Row)) -> io::Result<()> {
        self.newest.iter().rev().for_each(&mut take);
        let mut end = self.bytes;
        while let Some(trailer) = end.checked_sub(LENGTH_BYTES) {
            let mut length = [0; 8];
            self.file.read_exact_at(&mut length, trailer)?;
            let length = u64::from_be_bytes(length).min(trailer);
            let mut block = vec![0; usize::try_from(length).map_err(io::Error::other)?];
            end = trailer - length;
            self.file.read_exact_at(&mut block, end)?;
            let rows = encoding::decode::<Vec<Row>>(&block);
            let rows = rows.map_err(|error| io::Error::other(error.to_string()))?;
            rows.iter().rev().for_each(&mut take);
        }
        Ok(())
    }
}
