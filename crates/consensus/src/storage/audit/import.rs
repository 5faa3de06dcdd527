//! Imports audit rows from another node: rows that this node missed, or another line's trail. Every
//! import is verified against a hash that this node already knows.

use std::io::{self, Write};

use domain::audit::{Head, Row};

use super::segment::{self, Segment};
use super::{Error, Trail, verify_chain};
use crate::storage::files::File;
use crate::storage::layout;

impl Trail {
    /// Stores rows at the end of a gap. A gap is filled backwards, so that each batch can be
    /// verified against a known hash: that in the next stored row, or the last hash in the line's
    /// state. Blocks until the rows are durable.
    ///
    /// # Errors
    /// `ChainMismatch` if the rows do not fit the gap. Nothing is stored then.
    pub fn fill(&self, rows: &[Row]) -> Result<(), Error> {
        let mut inner = self.inner();
        let (Some(first), Some(last)) = (rows.first(), rows.last()) else {
            return Ok(());
        };
        let mismatch = |why| Error::ChainMismatch {
            sequence: last.sequence,
            why,
        };
        let gaps = inner.gaps();
        let gap = gaps
            .iter()
            .find(|gap| gap.contains(&last.sequence))
            .ok_or_else(|| mismatch("the record is already stored"))?;
        let end = last.sequence + 1;
        let after = match inner.segments.get(&end) {
            Some(segment) => segment.previous,
            None if inner.next.sequence == end => inner.next.hash,
            None => return Err(mismatch("a gap must be filled from its end")),
        };
        let start = Head {
            sequence: first.sequence,
            hash: first.previous,
        };
        if verify_chain(rows, start)?.hash != after {
            return Err(mismatch("the hash chain diverges after it"));
        }
        if first.sequence < gap.start {
            return Err(mismatch("the record is already stored"));
        }
        let before = inner.segments.range(..end).next_back();
        let joined = before.map_or(inner.origin, |(_, segment)| segment.head);
        let joined = std::cmp::max_by_key(inner.floor, joined, |head| head.sequence);
        if first.sequence == gap.start && !first.follows(&joined) {
            return Err(mismatch("the hash chain diverges before it"));
        }
        let path = self.path(first.sequence);
        let bytes = (|| {
            // Fsync the previous segment first, because the new file continues its hash chain.
            if let Some((_, before)) = before {
                super::resync(&before.path)?;
            }
            let bytes = segment::encode(&self.0.line, rows)?;
            let unfinished = path.with_extension("unfinished");
            let mut file = File::create(&unfinished)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            layout::rename(&unfinished, &path)?;
            io::Result::Ok(bytes.len())
        })()
        .map_err(|source| Error::file(&path, source))?;
        let segment = Segment {
            path,
            first: first.sequence,
            previous: first.previous,
            head: last.head(),
            bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
            began: first.at,
            backup: segment::last_backup_time(rows),
        };
        self.add_segment(&mut inner, segment);
        if end == inner.next.sequence {
            inner.synced = end;
            inner.open = None;
        }
        Ok(())
    }

    /// Appends the next rows of another line's trail, whose chain must end at `head`. Skips rows
    /// that are already stored. Blocks until the rows are durable.
    ///
    /// # Errors
    /// `ChainMismatch` if the rows do not continue the trail, or do not lead to `head`.
    pub fn append_copied(&self, rows: &[Row], head: &Head) -> Result<(), Error> {
        if let Some(last) = rows.last() {
            let end = last.head();
            if end.sequence > head.sequence || (end.sequence == head.sequence && end != *head) {
                return Err(Error::ChainMismatch {
                    sequence: last.sequence,
                    why: "it does not lead to the finalised head",
                });
            }
        }
        self.append(rows)?;
        self.sync()
    }

    /// Reads the whole trail and verifies that it is one unbroken hash chain that ends at `head`.
    /// Returns the number of rows. Blocks.
    ///
    /// # Errors
    /// `Damaged` or `ChainMismatch`, naming the first invalid row.
    pub fn verify(&self, head: &Head) -> Result<u64, Error> {
        let origin = self.inner().origin;
        let mut at = origin;
        while at.sequence < head.sequence {
            let upto = at.sequence.saturating_add(4096).min(head.sequence);
            let rows = self.rows(at.sequence..upto, usize::MAX)?;
            if rows.is_empty() {
                return Err(Error::ChainMismatch {
                    sequence: at.sequence,
                    why: "the record is missing",
                });
            }
            at = verify_chain(&rows, at)?;
        }
        if at == *head {
            Ok(at.sequence.saturating_sub(origin.sequence))
        } else {
            Err(Error::ChainMismatch {
                sequence: at.sequence.saturating_sub(1),
                why: "the hash chain does not end at the expected head",
            })
        }
    }
}
