//! The search index's entry for one audit segment file: how it is built, encoded and queried.
//!
//! A segment is divided into at most 128 blocks with the same number of rows. Its entry has these
//! values, all little-endian:
//!
//! | Slot | Value |
//! |---|---|
//! | 0 to 63 | A bucket of `u32` postings: 25 bits of an id's hash, and the block that names the id |
//! | 64 | The segment's earliest and latest time |
//! | 65 | For each block its file offset, earliest time and latest time |
//!
//! A hash collision is harmless: the search only reads an extra block.

use std::ops::Range;

use domain::audit::access;
use domain::{AccountId, ParticipantId, UnixMs};

use crate::storage::audit::segment::{self, Segment};
use crate::storage::audit::{Error, Selector, is_cluster_event};

/// The encoding's version, which is part of every key. Raise it when the encoding changes, so that
/// older entries are rebuilt.
pub(super) const FORMAT: u8 = 3;
const BUCKETS: u8 = 64;
const BLOCK_BITS: u32 = 7;
const BLOCKS_MAX: u64 = 1 << BLOCK_BITS;
const BLOCK_MASK: u32 = (1 << BLOCK_BITS) - 1;

/// Identifies one value of an index entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot(pub(super) u8);

impl Slot {
    const TIMES: Self = Self(BUCKETS);
    const BLOCKS: Self = Self(BUCKETS + 1);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..=Self::BLOCKS.0).map(Self)
    }
}

/// Consecutive rows of a segment.
#[derive(Debug, Clone)]
pub(in crate::storage::audit) struct Block {
    pub(in crate::storage::audit) rows: Range<u64>,
    /// The position of the first row in the file.
    pub(in crate::storage::audit) offset: u64,
}

/// The hash of an account or participant id.
#[derive(Clone, Copy)]
struct Term(u32);

impl Term {
    fn all(
        account: Option<&AccountId>,
        participant: Option<&ParticipantId>,
    ) -> impl Iterator<Item = Self> {
        let hash = |seed, id: &str| Self(crc32c::crc32c_append(seed, id.as_bytes()));
        let account = account.map(|id| hash(0, id.as_str()));
        account
            .into_iter()
            .chain(participant.map(|id| hash(1, id.as_str())))
    }

    /// Marks every row that the cluster's history reads.
    const CLUSTER_EVENT: Self = Self(0xc105_7e2e);

    /// Marks every row that the access report reads.
    const ACCESS: Self = Self(0xacce_55ed);

    /// Marks those of them that name this participant, or that name none.
    fn access(participant: Option<&ParticipantId>) -> Self {
        let id = participant.map_or("", ParticipantId::as_str);
        Self(crc32c::crc32c_append(
            Self::ACCESS.0.rotate_left(8),
            id.as_bytes(),
        ))
    }

    /// Returns a bit for each block that has this term.
    fn blocks(self, value: impl Fn(Slot) -> Option<Vec<u8>>) -> Option<u128> {
        let bucket = value(self.bucket())?;
        let (postings, _) = bucket.as_chunks();
        let start = postings.partition_point(|at| u32::from_le_bytes(*at) < self.tag());
        let postings = postings
            .get(start..)?
            .iter()
            .copied()
            .map(u32::from_le_bytes);
        let own = postings.take_while(|posting| posting & !BLOCK_MASK == self.tag());
        Some(own.fold(0, |blocks, posting| blocks | 1 << (posting & BLOCK_MASK)))
    }

    fn bucket(self) -> Slot {
        Slot(self.0.to_le_bytes()[0] % BUCKETS)
    }

    fn tag(self) -> u32 {
        self.0 & !BLOCK_MASK
    }
}

/// The earliest and latest time of some rows. These need not be the first and last row's times,
/// because an operator can set a line's clock back.
#[derive(Clone, Copy)]
struct TimeSpan {
    earliest: u64,
    latest: u64,
}

impl TimeSpan {
    const EMPTY: Self = Self {
        earliest: u64::MAX,
        latest: 0,
    };

    fn include(&mut self, at: UnixMs) {
        self.earliest = self.earliest.min(at.0);
        self.latest = self.latest.max(at.0);
    }

    fn overlaps(self, selector: &Selector) -> bool {
        selector.from.is_none_or(|from| self.latest >= from.0)
            && selector.until.is_none_or(|until| self.earliest < until.0)
    }
}

fn rows_per_block(segment: &Segment) -> u64 {
    let rows = segment.head.sequence - segment.first;
    rows.div_ceil(BLOCKS_MAX).max(1)
}

/// The index entry of a segment.
pub(in crate::storage::audit) struct Entry {
    buckets: Vec<Vec<u32>>,
    times: TimeSpan,
    blocks: Vec<(u64, TimeSpan)>,
}

impl Entry {
    /// Builds the index entry by reading a closed segment. Blocks the thread.
    pub(in crate::storage::audit) fn build(line: &str, segment: &Segment) -> Result<Self, Error> {
        let mut entry = Self {
            buckets: vec![Vec::new(); BUCKETS.into()],
            times: TimeSpan::EMPTY,
            blocks: Vec::new(),
        };
        let (block_rows, mut block) = (rows_per_block(segment), 0);
        segment::visit(line, segment, |row, offset| {
            if (row.sequence - segment.first).is_multiple_of(block_rows) {
                block += u32::from(!entry.blocks.is_empty());
                entry.blocks.push((offset, TimeSpan::EMPTY));
            }
            entry.times.include(row.at);
            if let Some((_, times)) = entry.blocks.last_mut() {
                times.include(row.at);
            }
            let access = access::is_relevant(row)
                .then(|| [Term::ACCESS, Term::access(row.participant.as_ref())]);
            for term in Term::all(row.account.as_ref(), row.participant.as_ref())
                .chain(access.into_iter().flatten())
                .chain(is_cluster_event(row).then_some(Term::CLUSTER_EVENT))
            {
                if let Some(bucket) = entry.buckets.get_mut(usize::from(term.bucket().0)) {
                    bucket.push(term.tag() | block);
                }
            }
        })?;
        Ok(entry)
    }

    /// Encodes this entry as the values to store, one for each `Slot`.
    pub(super) fn into_values(self) -> impl Iterator<Item = (Slot, Vec<u8>)> {
        let buckets = self.buckets.into_iter().map(|mut postings| {
            postings.sort_unstable();
            postings.dedup();
            postings.into_iter().flat_map(u32::to_le_bytes).collect()
        });
        let times = [self.times.earliest, self.times.latest];
        let blocks = self.blocks.into_iter();
        let blocks = blocks.flat_map(|(offset, times)| [offset, times.earliest, times.latest]);
        let rest: [Vec<u8>; 2] = [
            times.into_iter().flat_map(u64::to_le_bytes).collect(),
            blocks.flat_map(u64::to_le_bytes).collect(),
        ];
        Slot::all().zip(buckets.chain(rest))
    }
}

fn numbers(value: &[u8]) -> Vec<u64> {
    let (chunks, _) = value.as_chunks();
    chunks.iter().copied().map(u64::from_le_bytes).collect()
}

/// Returns the blocks that may hold rows matching `selector`, in order. `None` if the index lacks a
/// value that the search needs.
pub(super) fn select(
    segment: &Segment,
    selector: &Selector,
    value: impl Fn(Slot) -> Option<Vec<u8>>,
) -> Option<Vec<Block>> {
    if selector.from.or(selector.until).is_some() {
        let [earliest, latest] = numbers(&value(Slot::TIMES)?).try_into().ok()?;
        if !(TimeSpan { earliest, latest }).overlaps(selector) {
            return Some(Vec::new());
        }
    }
    // Bit n is set while block n may still hold a matching row.
    let (mut selected, participant) = match (selector.access_only, selector.participant.as_ref()) {
        (false, participant) => (u128::MAX, participant),
        (true, None) => (Term::ACCESS.blocks(&value)?, None),
        (true, own) => (
            Term::access(own).blocks(&value)? | Term::access(None).blocks(&value)?,
            None,
        ),
    };
    for term in Term::all(selector.account.as_ref(), participant) {
        selected &= term.blocks(&value)?;
    }
    if selector.cluster_events_only {
        selected &= Term::CLUSTER_EVENT.blocks(&value)?;
    }
    if selected == 0 {
        return Some(Vec::new());
    }
    let table = numbers(&value(Slot::BLOCKS)?);
    let block_rows = rows_per_block(segment);
    let mut blocks = Vec::new();
    for (number, &[offset, earliest, latest]) in (0..BLOCKS_MAX).zip(table.as_chunks().0) {
        if (selected >> number) & 1 == 1 && (TimeSpan { earliest, latest }).overlaps(selector) {
            let first = segment.first + number * block_rows;
            let rows = first..segment.head.sequence.min(first + block_rows);
            blocks.push(Block { rows, offset });
        }
    }
    Some(blocks)
}
