//! How log entries and a line's few other facts are written as rows of the store.
//!
//! An entry is MessagePack with named fields in our own words. Small ones that are written together
//! share a row, since the store's work is by the row; a large one is cut into parts: the store
//! keeps some twenty rows on a page, and a page past 128 KiB would leave the file that we sync
//! (docs/decisions/003).

use std::io;
use std::sync::Arc;

use domain::primitives::encoding;
use domain::{Envelope, LogId};
use openraft::EntryPayload;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::storage::frame::{self, Unreadable};
use crate::storage::raft::{self, Entry, Members, Membership, Proposed, Vote};

/// The most that one row holds, of one entry or of several.
pub(super) const PART_BYTES: usize = 4000;
/// In the count that a row begins with: it is of the entries in the row, not of an entry's rows.
const TOGETHER: u16 = 1 << 15;
/// The largest entry that a log takes; proposers check against it before they propose.
pub const ENTRY_BYTES_MAX: usize = 8 << 20;

/// A log entry as it is stored and exported.
#[derive(Serialize)]
struct StoredRef<'a> {
    id: LogId,
    body: BodyRef<'a>,
}

#[derive(Serialize)]
enum BodyRef<'a> {
    Blank,
    Envelope(&'a Envelope),
    Members(Members),
}

#[derive(Deserialize)]
struct Stored {
    id: LogId,
    body: Body,
}

#[derive(Deserialize)]
enum Body {
    Blank,
    Envelope(Arc<Envelope>),
    Members(Members),
}

/// Encodes an entry.
pub(crate) fn encode_entry(entry: &Entry) -> io::Result<Vec<u8>> {
    let body = match &entry.payload {
        EntryPayload::Blank => BodyRef::Blank,
        EntryPayload::Normal(Proposed(envelope)) => BodyRef::Envelope(envelope),
        EntryPayload::Membership(membership) => BodyRef::Members(Members::from(membership)),
    };
    let id = raft::log_id(&entry.log_id);
    let bytes = encoding::encode(&StoredRef { id, body });
    if bytes.is_empty() || bytes.len() > ENTRY_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!(
                "entry {id} of {} bytes cannot be stored: at most {ENTRY_BYTES_MAX}",
                bytes.len()
            ),
        ));
    }
    Ok(bytes)
}

/// Decodes an entry whose frames were found whole; the error says why not.
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, Unreadable> {
    let stored: Stored = frame::decode(bytes)?;
    let payload = match stored.body {
        Body::Blank => EntryPayload::Blank,
        Body::Envelope(envelope) => EntryPayload::Normal(Proposed(envelope)),
        Body::Members(members) => {
            let membership = Membership::try_from(members).map_err(Unreadable::Damaged)?;
            EntryPayload::Membership(membership)
        }
    };
    Ok(Entry {
        log_id: raft::raft_log_id(stored.id),
        payload,
    })
}

/// The key of a part of an entry.
pub(super) fn key(index: u64, part: u16) -> [u8; 10] {
    let mut key = [0_u8; 10];
    let (high, low) = key.split_at_mut(8);
    high.copy_from_slice(&index.to_be_bytes());
    low.copy_from_slice(&part.to_be_bytes());
    key
}

/// Reads a key back.
pub(super) fn index_of(key: &[u8]) -> Option<(u64, u16)> {
    let (index, rest) = key.split_first_chunk::<8>()?;
    let (part, rest) = rest.split_first_chunk::<2>()?;
    rest.is_empty()
        .then(|| (u64::from_be_bytes(*index), u16::from_be_bytes(*part)))
}

/// What the checksum of a row covers besides its payload: the line and the key.
pub(super) fn context(kind: &str, line: &str, key: &[u8]) -> Vec<u8> {
    let mut context = Vec::with_capacity(kind.len() + line.len() + key.len() + 2);
    context.extend_from_slice(kind.as_bytes());
    context.push(0);
    context.extend_from_slice(line.as_bytes());
    context.push(0);
    context.extend_from_slice(key);
    context
}

/// A row of the store: key and value.
pub(super) type Row = ([u8; 10], Vec<u8>);

/// An encoded entry, with its index.
pub(super) type Encoded = (u64, Vec<u8>);

/// The rows of encoded entries that follow on each other.
pub(super) fn rows(line: &str, entries: &[Encoded]) -> io::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut rest = entries;
    while let Some((index, encoded)) = rest.first() {
        let (run, after) = rest.split_at(fitting(rest));
        if run.len() > 1 {
            let together: Vec<&[u8]> = run.iter().map(|(_, bytes)| bytes.as_slice()).collect();
            rows.push(together_row(line, *index, &together)?);
        } else {
            cut(line, *index, encoded, &mut rows)?;
        }
        rest = after;
    }
    Ok(rows)
}

/// How many of the entries, from the first on, go into one row; the first always does.
fn fitting(entries: &[Encoded]) -> usize {
    let mut bytes = 0;
    let fits = entries.iter().take_while(|(_, encoded)| {
        bytes += encoded.len() + 2;
        bytes <= PART_BYTES
    });
    fits.count().max(1)
}

/// A row of whole entries, each with its length before it.
fn together_row(line: &str, index: u64, entries: &[&[u8]]) -> io::Result<Row> {
    let key = key(index, 0);
    let count = u16::try_from(entries.len()).map_err(io::Error::other)?;
    let mut payload = (TOGETHER | count).to_le_bytes().to_vec();
    for entry in entries {
        let length = u16::try_from(entry.len()).map_err(io::Error::other)?;
        payload.extend_from_slice(&length.to_le_bytes());
        payload.extend_from_slice(entry);
    }
    Ok((key, frame::seal(&context("log", line, &key), &payload)))
}

/// The rows of one entry. The first says how many there are.
fn cut(line: &str, index: u64, encoded: &[u8], rows: &mut Vec<Row>) -> io::Result<()> {
    let parts = encoded.len().div_ceil(PART_BYTES).max(1);
    let count = u16::try_from(parts).map_err(io::Error::other)?;
    for (part, bytes) in (0..count).zip(encoded.chunks(PART_BYTES)) {
        let key = key(index, part);
        let context = context("log", line, &key);
        let value = if part == 0 {
            let mut payload = Vec::with_capacity(bytes.len() + 2);
            payload.extend_from_slice(&count.to_le_bytes());
            payload.extend_from_slice(bytes);
            frame::seal(&context, &payload)
        } else {
            frame::seal(&context, bytes)
        };
        rows.push((key, value));
    }
    Ok(())
}

/// The indexes of the first and the last entry that a row has something of.
pub(super) fn span(key: &[u8], value: &[u8]) -> Option<(u64, u64)> {
    let (index, part) = index_of(key)?;
    let count = value.get(frame::HEAD_BYTES..)?.first_chunk::<2>();
    let count = count.map_or(1, |count| u16::from_le_bytes(*count));
    let together = part == 0 && count & TOGETHER != 0;
    let others = if together {
        (count & !TOGETHER).saturating_sub(1)
    } else {
        0
    };
    Some((index, index.saturating_add(others.into())))
}

/// The row without the entries from `end` on; it begins before that.
pub(super) fn shortened(line: &str, key: &[u8], value: &[u8], end: u64) -> io::Result<Row> {
    let damaged = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
    let payload =
        frame::open(&context("log", line, key), value).map_err(|why| damaged(&why.to_string()))?;
    let (index, _) = index_of(key).ok_or_else(|| damaged("invalid key"))?;
    let entries = whole(payload).ok_or_else(|| damaged(UNEVEN))?;
    let left = usize::try_from(end.saturating_sub(index)).unwrap_or(usize::MAX);
    together_row(line, index, entries.get(..left).unwrap_or(&entries))
}

const UNEVEN: &str = "its entries do not have the recorded lengths";

/// The encoded entries of a row that holds whole ones.
fn whole(payload: &[u8]) -> Option<Vec<&[u8]>> {
    let (count, mut rest) = payload.split_first_chunk::<2>()?;
    let mut entries = Vec::new();
    for _ in 0..(u16::from_le_bytes(*count) & !TOGETHER) {
        let (length, after) = rest.split_first_chunk::<2>()?;
        let (entry, after) = after.split_at_checked(u16::from_le_bytes(*length).into())?;
        entries.push(entry);
        rest = after;
    }
    rest.is_empty().then_some(entries)
}

/// Puts rows, fed in the order of their keys, together to entries.
pub(super) struct Assembly<'a> {
    line: &'a str,
    open: Option<Open>,
}

struct Open {
    index: u64,
    parts: u16,
    next: u16,
    bytes: Vec<u8>,
}

impl Open {
    fn unfinished(&self) -> Fault {
        let why = format!("entry has {} of its {} parts", self.next, self.parts);
        (Some(self.index), Unreadable::Damaged(why))
    }
}

/// A row that cannot be read: the index that it was under, if it had one, and why.
pub(super) type Fault = (Option<u64>, Unreadable);

impl<'a> Assembly<'a> {
    pub(super) fn new(line: &'a str) -> Self {
        Self { line, open: None }
    }

    /// Takes the next row; gives the entries, and their sizes, that are complete with it.
    pub(super) fn take(&mut self, key: &[u8], value: &[u8]) -> Result<Vec<(Entry, usize)>, Fault> {
        let Some((index, part)) = index_of(key) else {
            let why = format!("invalid key {key:02x?}");
            return Err((None, Unreadable::Damaged(why)));
        };
        let fault = |why: Unreadable| (Some(index), why);
        let damaged = |why: String| fault(Unreadable::Damaged(why));
        let payload = frame::open(&context("log", self.line, key), value).map_err(fault)?;
        let mut open = match self.open.take() {
            None if part == 0 => {
                let (count, bytes) = payload
                    .split_first_chunk::<2>()
                    .ok_or_else(|| damaged("first part has no count".to_owned()))?;
                let count = u16::from_le_bytes(*count);
                if count & TOGETHER != 0 {
                    let entries = whole(payload).ok_or_else(|| damaged(UNEVEN.to_owned()))?;
                    let entries = (index..).zip(entries);
                    return entries
                        .map(|(index, bytes)| entry_at(index, bytes))
                        .collect();
                }
                Open {
                    index,
                    parts: count,
                    next: 1,
                    bytes: bytes.to_vec(),
                }
            }
            Some(mut open) if open.index == index && open.next == part => {
                open.bytes.extend_from_slice(payload);
                open.next = open.next.saturating_add(1);
                open
            }
            Some(open) => return Err(open.unfinished()),
            None => {
                return Err(damaged(format!(
                    "part {part} is present without the earlier parts"
                )));
            }
        };
        if open.next < open.parts {
            self.open = Some(open);
            return Ok(Vec::new());
        }
        let bytes = std::mem::take(&mut open.bytes);
        Ok(vec![entry_at(index, &bytes)?])
    }

    /// Checks that no entry was left half read.
    pub(super) fn finish(self) -> Result<(), Fault> {
        match self.open {
            None => Ok(()),
            Some(open) => Err(open.unfinished()),
        }
    }
}

/// Decodes the entry that is stored for this index; gives its size too.
fn entry_at(index: u64, bytes: &[u8]) -> Result<(Entry, usize), Fault> {
    let entry = decode_entry(bytes).map_err(|why| (Some(index), why))?;
    if entry.log_id.index == index {
        Ok((entry, bytes.len()))
    } else {
        let why = format!("entry says index {}", entry.log_id.index);
        Err((Some(index), Unreadable::Damaged(why)))
    }
}

/// A vote as it is stored.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct StoredVote {
    term: u64,
    node: u64,
    committed: bool,
}

impl From<&Vote> for StoredVote {
    fn from(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<StoredVote> for Vote {
    fn from(stored: StoredVote) -> Self {
        Self {
            leader_id: openraft::impls::leader_id_adv::LeaderId {
                term: stored.term,
                node_id: stored.node,
            },
            committed: stored.committed,
        }
    }
}

/// Frames one of a line's few facts.
pub(super) fn seal_fact<T: Serialize>(line: &str, key: &[u8], fact: &T) -> Vec<u8> {
    frame::seal(&context("meta", line, key), &encoding::encode(fact))
}

/// Reads one of a line's few facts.
pub(super) fn open_fact<T: DeserializeOwned>(
    line: &str,
    key: &[u8],
    value: &[u8],
) -> Result<T, Unreadable> {
    frame::decode(frame::open(&context("meta", line, key), value)?)
}
